package codec_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/table"
	"github.com/skiffdb/skiff/table/internal/codec"
)

type (
	oldRule struct{ Port int }
	newRule struct {
		Port int
		Deny bool
	}
)

type (
	// document has a field of each kind that a merge treats differently.
	document struct {
		UserID  int                `json:",omitempty"`
		Pointer *oldRule           `json:",omitempty"`
		Struct  oldRule            `json:",omitzero"`
		Map     map[string]oldRule `json:",omitempty"`
		ByPort  map[int]oldRule    `json:",omitempty"`
		List    []sparseRule       `json:",omitempty"`
		Any     map[string]any     `json:",omitempty"`
		Raw     json.RawMessage    `json:",omitempty"`
		Own     *aliased           `json:",omitempty"`
		Renamed *renamed           `json:",omitempty"`
		Set     ruleSet            `json:",omitempty"`
	}
	sparseRule struct {
		Port int    `json:",omitempty"`
		Note string `json:",omitempty"`
	}
	// renamed also reads its field under an old name.
	renamed struct{ Name string }
	// ruleSet writes its elements in sorted order.
	ruleSet map[sparseRule]bool
)

func (r *renamed) UnmarshalJSON(b []byte) error {
	var both struct{ Name, Title string }
	err := json.Unmarshal(b, &both)
	r.Name = cmp.Or(both.Name, both.Title)
	return err
}

func (s ruleSet) MarshalJSON() ([]byte, error) {
	return json.Marshal(slices.SortedFunc(maps.Keys(s), func(a, b sparseRule) int {
		return cmp.Or(cmp.Compare(a.Port, b.Port), cmp.Compare(a.Note, b.Note))
	}))
}

func (s *ruleSet) UnmarshalJSON(b []byte) error {
	var rules []sparseRule
	err := json.Unmarshal(b, &rules)
	*s = ruleSet{}
	for _, rule := range rules {
		(*s)[rule] = true
	}
	return err
}

const refused = "refused"

var mergeCases = []struct {
	name, stored string
	change       func(*document)
	want         string
}{
	{"white space and escapes", ` { "\u0078" : [ 1, "}\\\"," ] , "User\u0049D":1 } `,
		func(d *document) { d.UserID++ }, `{"UserID":2,"\u0078":[ 1, "}\\\"," ]}`},
	{"cleared field", `{"UserID":1,"x":1}`, func(d *document) { d.UserID = 0 }, `{"x":1}`},
	{"name in another case", `{"userId":1}`, func(d *document) { d.UserID++ }, `{"UserID":2}`},
	{"cleared name in another case", `{"userId":1}`, func(d *document) { d.UserID = 0 }, `{}`},
	{"within a name in another case", `{"pointer":{"port":1,"x":1}}`,
		func(d *document) { d.Pointer.Port++ }, `{"Pointer":{"Port":2,"x":1}}`},
	{"removed pointer", `{"Pointer":{"Port":1,"x":1}}`, func(d *document) { d.Pointer = nil }, `{}`},
	{"struct becomes omitted", `{"Struct":{"Port":1,"x":1}}`,
		func(d *document) { d.Struct.Port = 0 }, `{"Struct":{"x":1}}`},
	{"struct was omitted", `{"Struct":{"Port":0,"x":1}}`,
		func(d *document) { d.Struct.Port = 1 }, `{"Struct":{"Port":1,"x":1}}`},
	{"keys of a map keep their case", `{"Map":{"a":{"x":1},"A":{"x":2}}}`,
		func(d *document) { delete(d.Map, "a") }, `{"Map":{"A":{"Port":0,"x":2}}}`},
	{"key in another spelling", `{"ByPort":{"01":{"Port":1}}}`, func(*document) {}, `{"ByPort":{"1":{"Port":1}}}`},
	{"within a key in another spelling", `{"ByPort":{"01":{"x":1}}}`, func(*document) {}, refused},

	{"element is added", `{"List":[{"Port":1,"x":1}]}`,
		func(d *document) { d.List = slices.Insert(d.List, 0, sparseRule{}) }, `{"List":[{},{"Port":1,"x":1}]}`},
	{"element is removed", `{"List":[{"Port":1,"x":1},{"Port":2,"x":2}]}`,
		func(d *document) { d.List = d.List[1:] }, `{"List":[{"Port":2,"x":2}]}`},
	{"element moves to the front", `{"List":[{"Port":1},{"Port":2,"x":2}]}`,
		func(d *document) { d.List = d.List[1:] }, `{"List":[{"Port":2,"x":2}]}`},
	{"elements are reversed", `{"List":[{"Port":1,"x":1},{"Port":2}]}`,
		func(d *document) { slices.Reverse(d.List) }, `{"List":[{"Port":2},{"Port":1,"x":1}]}`},
	{"another element is changed", `{"List":[{"Port":1,"x":1},{"Port":2}]}`,
		func(d *document) { d.List[1].Port++ }, `{"List":[{"Port":1,"x":1},{"Port":3}]}`},
	{"omitted field is not unknown", `{"List":[{"port":1,"note":""}]}`,
		func(d *document) { d.List[0].Port++ }, `{"List":[{"Port":2}]}`},
	{"element is changed", `{"List":[{"Port":1,"x":1}]}`, func(d *document) { d.List[0].Port++ }, refused},
	{"element becomes like another", `{"List":[{"Port":1},{"Port":2,"x":1}]}`,
		func(d *document) { d.List = []sparseRule{{Port: 2}, {Port: 3}} }, refused},
	{"one of two twins is removed", `{"List":[{"x":1},{"x":2}]}`, func(d *document) { d.List = d.List[1:] }, refused},

	{"long integer", `{"Any":{"a":9007199254740993,"b":9007199254740993}}`,
		func(d *document) { d.Any["b"] = 1 }, `{"Any":{"a":9007199254740993,"b":1}}`},
	{"raw JSON, stored escaped", `{"Raw":{"a":"\u0026","b":1},"x":1}`,
		func(d *document) { d.Raw = json.RawMessage(`{"a":"&"}`) }, `{"Raw":{"a":"&"},"x":1}`},
	{"own marshaler", `{"Own":{"Name":"a","x":1}}`,
		func(d *document) { d.Own.Name = "b" }, `{"Own":{"Name":"b","x":1}}`},
	{"old name would return", `{"Renamed":{"Title":"a"}}`, func(d *document) { d.Renamed.Name = "" }, refused},
	{"set in another order", `{"Set":[{"Port":2,"Note":"a"},{"Port":1}]}`,
		func(d *document) { d.Set = ruleSet{{Port: 3}: true} }, `{"Set":[{"Port":3}]}`},
}

// rewrite returns what a read-modify-write of a stored row writes.
func rewrite[T any](format string, stored []byte, change func(*T)) ([]byte, error) {
	decoded, err := codec.Decode(format, stored, reflect.TypeFor[T]())
	if err != nil {
		return nil, err
	}
	change(decoded.Addr().Interface().(*T))
	return codec.Rewrite(format, stored, decoded)
}

func TestMergeOfJSON(t *testing.T) {
	for _, test := range mergeCases {
		got, err := rewrite("JSON", []byte(test.stored), test.change)
		if err != nil && strings.Contains(err.Error(), "could lose") {
			got = []byte(refused)
		}
		if string(got) != test.want {
			t.Errorf("%s: got %s and %v, want %s", test.name, got, err, test.want)
		}
	}
}

// login reads a password that it never writes. It keeps its input, and has cycles.
type login struct {
	Hash     string
	Password string    `json:"-"`
	Self     *login    `json:"-"`
	Siblings []login   `json:"-"`
	Expires  time.Time `json:"-"`
	input    string
}

func (l *login) UnmarshalJSON(b []byte) error {
	var stored struct {
		Hash, Password string
		Expires        time.Time
	}
	err := json.Unmarshal(b, &stored)
	*l = login{Hash: stored.Hash, Password: stored.Password, Expires: stored.Expires, Self: l, input: string(b)}
	l.Siblings = make([]login, 1)
	l.Siblings[0].Siblings = l.Siblings
	return err
}

func TestClearedFieldThatIsOnlyReadDoesNotReturn(t *testing.T) {
	hash := func(l *login) { l.Hash, l.Password, l.Expires = "h", "", time.Time{} }
	for _, stored := range []string{`{"Password":"plain"}`, `{"Expires":"2020-01-01T00:00:00Z"}`} {
		got, err := rewrite("JSON", []byte(stored), hash)
		if err == nil || !strings.Contains(err.Error(), "could lose") {
			t.Errorf("%s: got %s and %v, want a refusal", stored, got, err)
		}
	}

	got, err := rewrite("JSON", []byte(`{"x":1}`), hash)
	if want := `{"Hash":"h","x":1}`; string(got) != want {
		t.Errorf("with an unknown field: got %s and %v, want %s", got, err, want)
	}
}

// throughOldProgram returns a value after a program with type Old has changed it, in MessagePack.
func throughOldProgram[New, Old any](v New, change func(*Old)) (New, error) {
	b, err := table.Msgpack[New]{}.Encode(v)
	if err == nil {
		b, err = rewrite("Msgpack", b, change)
	}
	if err != nil {
		return v, err
	}
	return table.Msgpack[New]{}.Decode(b)
}

//nolint:unused // the library reads the tag of _struct
func TestMergeOfMsgpack(t *testing.T) {
	type oldTuple struct {
		_struct struct{} `codec:",toarray"`
		A       float64
		B       int
	}
	type newTuple struct {
		_struct struct{} `codec:",toarray"`
		A       float64
		B, C    int
	}
	tuple, err := throughOldProgram(newTuple{A: math.NaN(), C: 3}, func(v *oldTuple) { v.B = 2 })
	require.NoError(t, err)
	equal(t, "tuple", []int{tuple.B, tuple.C}, []int{2, 3})

	// The keys have another encoding in the old program, and the map needs a longer header.
	rules := map[uint16]newRule{}
	for port := range uint16(300) {
		rules[port] = newRule{Deny: true}
	}
	got, err := throughOldProgram(rules, func(v *map[int]oldRule) { (*v)[200] = oldRule{1} })
	require.NoError(t, err)
	rules[200] = newRule{1, true}
	equal(t, "map", got, rules)

	if _, err := throughOldProgram(map[newRule]int{{1, true}: 1}, func(*map[oldRule]int) {}); err == nil {
		t.Error("a key has lost a field without an error")
	}
}

// FuzzMerge checks that a rewrite of any row that decodes fails, or reads back as the new value.
func FuzzMerge(f *testing.F) {
	for _, test := range mergeCases {
		f.Add([]byte(test.stored), []byte(test.want))

		var stored, next map[string]any
		if json.Unmarshal([]byte(test.stored), &stored) == nil && json.Unmarshal([]byte(test.want), &next) == nil {
			a, _ := table.Msgpack[any]{}.Encode(stored)
			b, _ := table.Msgpack[any]{}.Encode(next)
			f.Add(a, b)
		}
	}

	f.Fuzz(func(t *testing.T, stored, changed []byte) {
		fuzzMerge(t, "JSON", table.JSON[document]{}, stored, changed)
		fuzzMerge(t, "Msgpack", table.Msgpack[document]{}, stored, changed)
	})
}

func fuzzMerge(t *testing.T, format string, c table.Codec[document], stored, changed []byte) {
	next, err := c.Decode(changed)
	if err != nil {
		return
	}
	merged, err := codec.Rewrite(format, stored, reflect.ValueOf(&next).Elem())
	if err != nil {
		return
	}

	plain, err := c.Encode(next)
	require.NoError(t, err)
	want, errWant := c.Decode(plain)
	got, errGot := c.Decode(merged)
	require.NoError(t, errors.Join(errWant, errGot))

	wantJSON, _ := json.Marshal(want)
	gotJSON, _ := json.Marshal(got)
	equal(t, format, string(gotJSON), string(wantJSON))
}
