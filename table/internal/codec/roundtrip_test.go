package codec_test

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/table/internal/codec"
)

// TestRoundTripsOfGeneratedTypes checks that each value decodes to itself. A seed determines the
// type and its values.
func TestRoundTripsOfGeneratedTypes(t *testing.T) {
	const seeds, valuesPerType, depth = 500, 4, 4

	for _, c := range []struct {
		name      string
		roundTrip func(reflect.Value) (reflect.Value, error)
		anyKeys   bool
	}{
		{name: "JSON", roundTrip: codec.RoundTripJSON},
		{name: "Msgpack", roundTrip: codec.RoundTripMsgpack, anyKeys: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			for seed := range uint64(seeds) {
				g := generator{Rand: rand.New(rand.NewPCG(seed, 0)), anyKeys: c.anyKeys}
				typ := g.newType(depth)

				for range valuesPerType {
					want := g.newValue(typ)
					got, err := c.roundTrip(want)
					if err != nil || !reflect.DeepEqual(got.Interface(), want.Interface()) {
						t.Fatalf("seed %d, %v:\ngot  %+v and %v\nwant %+v", seed, typ, got, err, want)
					}
				}
			}
		})
	}
}

// generator makes random types and values. It avoids the values that the codecs are documented to
// change, such as a pointer to nil, or an empty slice with omitempty.
type generator struct {
	*rand.Rand
	anyKeys bool // whether the keys of a map may be structs and arrays, which JSON refuses
	fields  int  // the number of fields so far, which keeps their names unique
}

var (
	keyTypes = []reflect.Type{
		reflect.TypeFor[string](), reflect.TypeFor[int](), reflect.TypeFor[uint16](), reflect.TypeFor[netip.Addr](),
	}
	compositeKeyTypes = []reflect.Type{
		reflect.TypeFor[cell](), reflect.TypeFor[[2]cell](), reflect.TypeFor[bitSet](),
	}
	leafTypes = append([]reflect.Type{
		reflect.TypeFor[bool](), reflect.TypeFor[float64](), reflect.TypeFor[[]byte](), reflect.TypeFor[any](),
		reflect.TypeFor[time.Time](), reflect.TypeFor[bitSet](),
	}, keyTypes...)
)

func (g *generator) oneOf(types []reflect.Type) reflect.Type { return types[g.IntN(len(types))] }

func (g *generator) newType(depth int) reflect.Type {
	if depth == 0 {
		return g.oneOf(leafTypes)
	}

	switch g.IntN(9) {
	case 0:
		return g.oneOf(leafTypes)
	case 1:
		return reflect.PointerTo(g.newType(depth - 1))
	case 2:
		return reflect.SliceOf(g.newType(depth - 1))
	case 3:
		return reflect.ArrayOf(2, g.newType(depth-1))
	case 4, 5:
		return reflect.MapOf(g.newKeyType(), g.newType(depth-1))
	default:
		return g.newStructType(depth)
	}
}

func (g *generator) newKeyType() reflect.Type {
	if g.anyKeys && g.IntN(3) == 0 {
		return g.oneOf(compositeKeyTypes)
	}
	return g.oneOf(keyTypes)
}

func (g *generator) newStructType(depth int) reflect.Type {
	fields := make([]reflect.StructField, 1+g.IntN(3))
	for i := range fields {
		fields[i] = g.newField(depth - 1)
	}
	return reflect.StructOf(fields)
}

func (g *generator) newField(depth int) reflect.StructField {
	g.fields++
	f := reflect.StructField{Name: fmt.Sprint("F", g.fields)}

	if depth > 0 && g.IntN(4) == 0 {
		f.Anonymous = true
		f.Type = g.newStructType(depth)
		if g.IntN(2) == 0 {
			f.Type = reflect.PointerTo(f.Type)
		}
		return f
	}

	tags := []string{"", `json:",omitempty"`, fmt.Sprintf(`json:"f%d,omitempty"`, g.fields)}
	f.Tag = reflect.StructTag(tags[g.IntN(len(tags))])
	f.Type = g.newType(depth)
	return f
}

// newValue returns an addressable value. A quarter of its parts are zero.
func (g *generator) newValue(t reflect.Type) reflect.Value {
	v := reflect.New(t).Elem()
	if g.IntN(4) == 0 {
		return v
	}

	switch t {
	case reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(g.Int64N(1<<33), g.Int64N(1e9)).UTC()))
	case reflect.TypeFor[netip.Addr]():
		v.Set(reflect.ValueOf(netip.AddrFrom4([4]byte{127, 0, 0, byte(g.Uint32())})))
	default:
		g.fill(v)
	}
	return v
}

func (g *generator) fill(v reflect.Value) {
	t := v.Type()
	switch t.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int:
		v.SetInt(int64(g.Int32()) - 1<<30)
	case reflect.Uint8, reflect.Uint16:
		v.SetUint(g.Uint64N(1 << t.Bits()))
	case reflect.Float64:
		v.SetFloat(g.NormFloat64())
	case reflect.String:
		v.SetString(fmt.Sprint("s", g.IntN(1000)))
	case reflect.Interface:
		v.Set(reflect.ValueOf([]any{"text", true, 0.5, []any{"element"}}[g.IntN(4)]))
	case reflect.Pointer:
		if elem := g.newValue(t.Elem()); !elem.IsZero() {
			v.Set(elem.Addr())
		}
	case reflect.Slice:
		for range 1 + g.IntN(3) {
			v.Set(reflect.Append(v, g.newValue(t.Elem())))
		}
	case reflect.Array:
		for i := range v.Len() {
			v.Index(i).Set(g.newValue(t.Elem()))
		}
	case reflect.Map:
		v.Set(reflect.MakeMap(t))
		for range 1 + g.IntN(4) {
			v.SetMapIndex(g.newValue(t.Key()), g.newValue(t.Elem()))
		}
	default:
		for _, part := range v.Fields() {
			part.Set(g.newValue(part.Type()))
		}
	}
}

// TestRewritesOfGeneratedTypes gives an old program a type without some of the fields. Its rewrite of
// the same value loses nothing. Its write of another value fails, or reads back as that value.
func TestRewritesOfGeneratedTypes(t *testing.T) {
	const depth = 4
	seeds := uint64(200)
	if testmode.Full() {
		seeds = 1000
	}

	for _, format := range []string{"JSON", "Msgpack"} {
		for seed := range seeds {
			g := generator{Rand: rand.New(rand.NewPCG(seed, 0)), anyKeys: format == "Msgpack"}
			newType := g.newStructType(depth)
			oldType := g.withoutSomeFields(newType)
			check := func(err error) {
				if err != nil {
					t.Fatalf("%s, seed %d, %v as %v: %v", format, seed, newType, oldType, err)
				}
			}
			wantDecoded := func(b []byte, want reflect.Value) {
				got, err := codec.Decode(format, b, want.Type())
				check(err)
				if !reflect.DeepEqual(got.Interface(), want.Interface()) {
					check(fmt.Errorf("got %+v, want %+v", got, want))
				}
			}

			original := g.newValue(newType)
			stored, err := codec.Encode(format, original)
			check(err)
			seen, err := codec.Decode(format, stored, oldType)
			check(err)

			rewritten, err := codec.Rewrite(format, stored, seen)
			check(err)
			wantDecoded(rewritten, original)

			other := g.newValue(oldType)
			if rewritten, err := codec.Rewrite(format, stored, other); err == nil {
				// A kept field can allocate an embedded pointer, which is then omitted again.
				got, err := codec.Decode(format, rewritten, oldType)
				check(err)
				rewritten, err = codec.Encode(format, got)
				check(err)
				wantDecoded(rewritten, other)
			}
		}
	}
}

// withoutSomeFields returns an older version of a generated type. Each struct keeps its first field.
func (g *generator) withoutSomeFields(t reflect.Type) reflect.Type {
	if slices.Contains(leafTypes, t) {
		return t
	}

	switch t.Kind() {
	case reflect.Pointer:
		return reflect.PointerTo(g.withoutSomeFields(t.Elem()))
	case reflect.Slice:
		return reflect.SliceOf(g.withoutSomeFields(t.Elem()))
	case reflect.Array:
		return reflect.ArrayOf(t.Len(), g.withoutSomeFields(t.Elem()))
	case reflect.Map:
		return reflect.MapOf(t.Key(), g.withoutSomeFields(t.Elem()))
	}

	var fields []reflect.StructField
	for f := range t.Fields() {
		if len(fields) == 0 || g.IntN(2) == 0 {
			f.Type = g.withoutSomeFields(f.Type)
			fields = append(fields, f)
		}
	}
	return reflect.StructOf(fields)
}

// TestChangesInGeneratedTypesAreRefused puts one value that JSON would change into a generated one.
func TestChangesInGeneratedTypesAreRefused(t *testing.T) {
	planted := 0
	for seed := range uint64(500) {
		g := generator{Rand: rand.New(rand.NewPCG(seed, 0))}
		v := g.newValue(g.newType(4))
		if !plantChange(v) {
			continue
		}

		planted++
		if got, err := codec.RoundTripJSON(v); err == nil {
			t.Fatalf("seed %d, %v: got %+v, want a refusal of %+v", seed, v.Type(), got, v)
		}
	}

	if planted < 50 {
		t.Errorf("only %d values have a string or an interface", planted)
	}
}

// plantChange sets the first string in v to invalid UTF-8, or the first interface to a long integer.
func plantChange(v reflect.Value) bool {
	if !v.CanSet() {
		return false
	}

	var parts []reflect.Value
	switch v.Kind() {
	case reflect.String:
		v.SetString("\xff")
		return true
	case reflect.Interface:
		v.Set(reflect.ValueOf(int64(1<<53 + 1)))
		return true
	case reflect.Map:
		for key, value := range v.Seq2() {
			copied := reflect.New(value.Type()).Elem()
			copied.Set(value)
			if plantChange(copied) {
				v.SetMapIndex(key, copied)
				return true
			}
		}
	case reflect.Pointer:
		parts = append(parts, v.Elem())
	case reflect.Slice, reflect.Array:
		for _, element := range v.Seq2() {
			parts = append(parts, element)
		}
	case reflect.Struct:
		for _, part := range v.Fields() {
			parts = append(parts, part)
		}
	default:
	}
	return slices.ContainsFunc(parts, plantChange)
}
