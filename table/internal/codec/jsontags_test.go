package codec_test

import (
	"encoding/json"
	"encoding/json/jsontext"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/table"
)

// extensible keeps the members that have no field in Extra.
type extensible[T any] struct {
	Role  string `json:",omitempty"`
	ID    int    `json:"id,omitempty,case:strict"`
	Extra T      `json:",embed"`
}

type (
	entries = map[string]any
	// textMap has methods that the option embed bypasses.
	textMap map[string]string

	createdAt struct{ time.Time }
	updatedAt struct{ time.Time }
)

func (textMap) MarshalText() ([]byte, error) { return nil, nil }
func (*textMap) UnmarshalText([]byte) error  { return nil }

func TestLossesThroughEmbedAreRefused(t *testing.T) {
	type shadowed struct {
		ID    string
		Inner *Base `json:",embed"`
	}
	type twoMaps struct {
		A entries `json:",embed"`
		B entries `json:",embed"`
	}
	type nested = extensible[extensible[entries]]
	type unexported struct {
		Name      string
		createdAt `json:"created"`
		updatedAt `json:"updated"`
	}
	role := entries{"role": "admin"}

	for _, test := range []struct {
		name string
		got  results
		path string
	}{
		{name: "hidden field", got: store(shadowed{Inner: &Base{7}}), path: "shadowed.Inner.ID"},
		{name: "bypassed marshaler", got: store(extensible[time.Time]{Extra: someTime}), path: ".Extra"},
		{name: "no exported field", got: store(extensible[Private]{Extra: Private{"a"}}), path: ".Extra"},
		{name: "unexported type", got: store(unexported{createdAt: createdAt{someTime}}), path: "unexported.createdAt"},

		{name: "entry", got: store(extensible[entries]{Extra: entries{"Role": "admin"}}), path: ".Extra[Role]"},
		{name: "entry in another case", got: store(extensible[entries]{Extra: role}), path: ".Extra[role]"},
		{name: "entry behind a pointer", got: store(extensible[*entries]{Extra: &role}), path: ".Extra[role]"},
		{name: "entry in an interface", got: store([]any{extensible[entries]{Extra: role}}), path: "[0].Extra[role]"},
		{name: "entry of a struct", got: store(nested{Extra: extensible[entries]{Extra: role}}), path: ".Extra[role]"},
		{name: "raw entry", got: store(extensible[jsontext.Value]{Extra: []byte(`{"r\u006fle":"a"}`)}), path: "[role]"},

		{name: "two maps", got: store(twoMaps{B: entries{"a": 1}}), path: "twoMaps.B"},
		{name: "map with methods", got: store(extensible[textMap]{Extra: textMap{"a": "b"}}), path: ".Extra"},
		{name: "invalid key", got: store(extensible[entries]{Extra: entries{invalidUTF8: 1}}), path: "]"},
		{name: "lossy value", got: store(extensible[entries]{Extra: entries{"a": Private{"a"}}}), path: ".Extra[a]"},
	} {
		wantRefused(t, test.name+", JSON", test.got.json, test.path)
		wantRefused(t, test.name+", StrictJSON", test.got.strict, test.path)
	}
}

func wantRoundTrip[T any](t *testing.T, v T, want string) {
	t.Helper()
	equal(t, "encoding", encodeJSON(t, v), want)

	got, err := table.JSON[T]{}.Decode([]byte(want))
	require.NoError(t, err)
	equal(t, "decoded value", got, v)
}

func TestEmbedWithoutALossIsAccepted(t *testing.T) {
	wantRoundTrip(t, extensible[Base]{ID: 1, Extra: Base{2}}, `{"id":1,"ID":2}`)
	wantRoundTrip(t, extensible[entries]{Extra: entries{"": "a", "Extra": "b", "ID": "c"}}, `{"":"a","Extra":"b","ID":"c"}`)
	wantRoundTrip(t, extensible[*entries]{Role: "user"}, `{"Role":"user"}`)
	wantRoundTrip(t, extensible[jsontext.Value]{Extra: []byte(`{"a":"&"}`)}, `{"a":"&"}`)
	wantRoundTrip(t, extensible[[]int]{Extra: []int{1}}, `{"Extra":[1]}`)

	// MessagePack does not know the option.
	want := extensible[map[string]int]{Extra: map[string]int{"Role": 1}}
	equal(t, "Msgpack", throughMsgpack(t, want), want)
}

type (
	strictID struct {
		ID int `json:"id,omitempty,case:strict"`
	}
	aliasedStrictID strictID

	taggedDocument struct {
		strictID
		N     int                  `json:",omitempty"`
		List  []*strictID          `json:",omitempty"`
		Map   map[string]strictID  `json:",omitempty"`
		Own   *aliasedStrictID     `json:",omitempty"`
		Inner struct{ A *oldRule } `json:",embed"`
		Open  *extensible[ruleMap] `json:",omitempty"`
	}
	ruleMap = map[string]strictID
)

func (a aliasedStrictID) MarshalJSON() ([]byte, error)  { return json.Marshal(strictID(a)) }
func (a *aliasedStrictID) UnmarshalJSON(b []byte) error { return json.Unmarshal(b, (*strictID)(a)) }

func TestRewriteFollowsTagOptions(t *testing.T) {
	count := func(d *taggedDocument) { d.N++ }

	for _, test := range []struct {
		name, stored string
		change       func(*taggedDocument)
		want         string
	}{
		{name: "strict", stored: `{"ID":7}`, change: count, want: `{"N":1,"A":null,"ID":7}`},
		{
			name:   "strict field is set",
			stored: `{"ID":7}`,
			change: func(d *taggedDocument) { d.ID = 1 },
			want:   `{"id":1,"A":null,"ID":7}`,
		},
		{
			name:   "strict in parts",
			stored: `{"List":[{"ID":1}],"Map":{"a":{"ID":2}},"Own":{"ID":3}}`,
			change: count,
			want:   `{"N":1,"List":[{"ID":1}],"Map":{"a":{"ID":2}},"Own":{"ID":3},"A":null}`,
		},
		{
			name:   "name of an embedded field",
			stored: `{"Inner":1,"a":{"Port":1,"x":1}}`,
			change: func(d *taggedDocument) { d.Inner.A.Port++ },
			want:   `{"A":{"Port":2,"x":1},"Inner":1}`,
		},
		{
			name:   "entries of an embedded map",
			stored: `{"Open":{"role":"user","a":{"x":1},"b":{"ID":2}}}`,
			change: func(d *taggedDocument) { delete(d.Open.Extra, "a") },
			want:   `{"A":null,"Open":{"Role":"user","b":{"ID":2}}}`,
		},
	} {
		got, err := rewrite("JSON", []byte(test.stored), test.change)
		if string(got) != test.want {
			t.Errorf("%s: got %s and %v, want %s", test.name, got, err, test.want)
		}
	}
}
