package codec_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/table/internal/codec"
)

// TestFieldsMatchEncodingJSON compares the fields that table expects of a struct with those that
// encoding/json writes and reads. If it fails after an upgrade of Go, update jsontags.go.
func TestFieldsMatchEncodingJSON(t *testing.T) {
	seeds := uint64(400)
	if testmode.Full() {
		seeds = 3000
	}

	for seed := range seeds {
		g := tagGenerator{Rand: rand.New(rand.NewPCG(seed, 0))}
		v := reflect.New(g.newStruct(2 /* depth */)).Elem()
		g.fill(v)

		if err := checkJSONFields(v); err != nil {
			t.Fatalf("seed %d, %v: %v", seed, v.Type(), err)
		}
	}
}

// checkJSONFields compares table's and the library's view of a struct whose parts all differ.
func checkJSONFields(v reflect.Value) error {
	b, err := json.Marshal(v.Interface())
	if err != nil {
		return err
	}
	if want := expectedJSON(v); string(b) != want {
		return fmt.Errorf("encoding/json writes %s, table expects %s", b, want)
	}

	for _, name := range tagNames {
		for _, spelling := range []string{name, strings.ToUpper(name), strings.ReplaceAll(name, "_", "")} {
			spelling = strings.ToValidUTF8(spelling, replacement)
			if got, want := hasMember(v.Type(), spelling), codec.HasJSONMember(v.Type(), spelling); got != want {
				return fmt.Errorf("encoding/json has a field for %q: %v, table expects %v", spelling, got, want)
			}
		}
	}
	return nil
}

// expectedJSON encodes a struct by table's list of its fields.
func expectedJSON(v reflect.Value) string {
	var members, entries []string
	for _, fld := range codec.JSONFields(v.Type()) {
		part := v.FieldByIndex(fld.Index)
		key, _ := json.Marshal(fld.Key)
		value, _ := json.Marshal(part.Interface())

		switch {
		case fld.IsFallback:
			entries = append(entries, string(value[1:len(value)-1]))
		case fld.Quoted && reflect.Indirect(part).CanInt():
			members = append(members, fmt.Sprintf(`%s:"%s"`, key, value))
		default:
			members = append(members, fmt.Sprintf("%s:%s", key, value))
		}
	}
	return "{" + strings.Join(append(members, entries...), ",") + "}"
}

// hasMember reports whether encoding/json decodes a name into any part of a t.
func hasMember(t reflect.Type, name string) bool {
	b, _ := json.Marshal(map[string]any{name: nil})
	d := json.NewDecoder(strings.NewReader(string(b)))
	d.DisallowUnknownFields()

	err := d.Decode(reflect.New(t).Interface())
	return err == nil
}

// The names and options include malformed ones, and some that a later Go may give a meaning.
var (
	tagNames = []string{
		"", "", "", "", "-", "a", "A", "B", "a_b", "a-b", "a b", "$a", "1", "temp_°C", "नाम", "<a>", "\xff",
		"'a'", "'a,b'", "a'b", `a\b`, `"a"`, "a`", "1'", "a-b'",
	}
	tagOptions = []string{
		"", "embed", "embed", "embed", "string", "omitempty", "omitzero", "case:strict", "case:strict", "case:ignore",
		"case", "case:", "case:Strict", "case:strict;", "embed ", " embed", "Embed", "embed2", "'embed'", "string:x",
		"inline", "unknown", "nocase", "strictcase", "required", "format",
	}
)

// tagGenerator makes structs with random tags, whose names often collide.
type tagGenerator struct {
	*rand.Rand
	last int // the latest number that was handed out
}

func (g *tagGenerator) next() int {
	g.last++
	return g.last
}

func (g *tagGenerator) newStruct(depth int) reflect.Type {
	// The first field keeps the types apart. Of a type that is embedded twice, the library stores some
	// fields that table takes for hidden, which causes a refusal and no loss.
	fields := []reflect.StructField{{Name: fmt.Sprint("Type", g.next()), Type: reflect.TypeFor[int](), Tag: `json:"-"`}}

	for _, name := range []string{"A", "B", "C"}[:1+g.IntN(3)] {
		t := g.newFieldType(depth)
		isStruct := t.Kind() == reflect.Struct || t.Kind() == reflect.Pointer && t.Elem().Kind() == reflect.Struct
		isEmbedded := isStruct && g.IntN(2) == 0
		fields = append(fields, reflect.StructField{Name: name, Type: t, Tag: g.newTag(), Anonymous: isEmbedded})
	}
	return reflect.StructOf(fields)
}

func (g *tagGenerator) newFieldType(depth int) reflect.Type {
	leaves := []reflect.Type{
		reflect.TypeFor[int](), reflect.TypeFor[int](), reflect.TypeFor[int](), reflect.TypeFor[json.RawMessage](),
		reflect.TypeFor[map[string]int](), reflect.TypeFor[map[int]int](), reflect.TypeFor[map[maskedKey]int](),
	}

	t := leaves[g.IntN(len(leaves))]
	if depth > 0 && g.IntN(2) == 0 {
		t = g.newStruct(depth - 1)
	}
	if g.IntN(4) == 0 {
		t = reflect.PointerTo(t)
	}
	return t
}

func (g *tagGenerator) newTag() reflect.StructTag {
	var tag strings.Builder
	if g.IntN(2) == 0 {
		tag.WriteString(tagNames[g.IntN(len(tagNames))])
	}
	for range g.IntN(3) {
		tag.WriteString("," + tagOptions[g.IntN(len(tagOptions))])
	}
	return reflect.StructTag("json:" + strconv.Quote(tag.String()))
}

// fill gives each part of v another number, so that the output shows which field was written.
func (g *tagGenerator) fill(v reflect.Value) {
	switch v.Kind() {
	case reflect.Int:
		v.SetInt(int64(g.next()))
	case reflect.String:
		v.SetString(fmt.Sprint("key", g.next()))
	case reflect.Slice:
		v.SetBytes(fmt.Appendf(nil, `{"raw":%d}`, g.next()))
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		g.fill(v.Elem())
	case reflect.Map:
		key := reflect.New(v.Type().Key()).Elem()
		g.fill(key)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, reflect.ValueOf(g.next()))
	default:
		for _, part := range v.Fields() {
			g.fill(part)
		}
	}
}
