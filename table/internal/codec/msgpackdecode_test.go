package codec_test

import (
	"reflect"
	"strings"
	"testing"

	gomsgpack "github.com/hashicorp/go-msgpack/v2/codec"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/table"
)

type (
	member struct {
		Admin bool `json:",omitempty"`
		Keys  []string
	}
	team struct {
		Name     string
		Members  map[string]member
		Subteams []team `json:",omitempty"`
	}
	cell struct {
		Row    int `json:",omitempty"`
		Column int `json:",omitempty"`
	}

	// Roster is exported, so that it can be embedded as a pointer.
	Roster struct{ Members map[string]member }

	// bitSet and byteLog have unmarshalers that expect a zero receiver.
	bitSet  uint8
	byteLog struct{ data []byte }

	// defaultedKey encodes its default as nil.
	defaultedKey struct{ name string }

	// twoValues encodes itself as two values in a row.
	twoValues struct{ first, second []int }

	// openTeam keeps the fields that it does not know.
	openTeam struct {
		Members map[string]member
		unknown map[string]any
	}

	// rosterPairs is encoded as a map.
	rosterPairs []Roster
)

func (s bitSet) MarshalBinary() ([]byte, error)  { return []byte{byte(s)}, nil }
func (l byteLog) MarshalBinary() ([]byte, error) { return l.data, nil }

func (s *bitSet) UnmarshalBinary(b []byte) error {
	for _, bits := range b {
		*s |= bitSet(bits)
	}
	return nil
}

func (l *byteLog) UnmarshalBinary(b []byte) error {
	l.data = append(l.data, b...)
	return nil
}

func (k defaultedKey) MarshalBinary() ([]byte, error) {
	if k.name == "default" {
		return nil, nil
	}
	return []byte(k.name), nil
}

func (k *defaultedKey) UnmarshalBinary(b []byte) error {
	k.name = string(b)
	if b == nil {
		k.name = "default"
	}
	return nil
}

func (v *twoValues) CodecEncodeSelf(e *gomsgpack.Encoder) {
	e.MustEncode(v.first)
	e.MustEncode(v.second)
}

func (v *twoValues) CodecDecodeSelf(d *gomsgpack.Decoder) {
	d.MustDecode(&v.first)
	d.MustDecode(&v.second)
}

func (o *openTeam) CodecMissingFields() map[string]any { return o.unknown }

func (o *openTeam) CodecMissingField(name []byte, value any) bool {
	o.unknown = map[string]any{string(name): value}
	return true
}

func (rosterPairs) MapBySlice() {}

// twoMembers are mixed up in either order of their entries, because they would share Keys.
var twoMembers = map[string]member{
	"alice": {Admin: true, Keys: []string{"a"}},
	"bob":   {Keys: []string{"b"}},
}

// plainLibrary is the configuration of table.Msgpack, for the library without the workaround.
var plainLibrary = &gomsgpack.MsgpackHandle{WriteExt: true}

func TestUpstreamMapEntriesShareAVariable(t *testing.T) {
	var encoded []byte
	require.NoError(t, gomsgpack.NewEncoderBytes(&encoded, plainLibrary).Encode(twoMembers))

	var got map[string]member
	require.NoError(t, gomsgpack.NewDecoderBytes(encoded, plainLibrary).Decode(&got))
	if reflect.DeepEqual(got, twoMembers) {
		t.Error("fixed upstream: remove msgpackdecode.go")
	}
}

// wantMsgpackRoundTrip checks several encodings of v, because a map's order is random.
func wantMsgpackRoundTrip[T any](t *testing.T, name string, v T) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		for i := 0; i < 50 && !t.Failed(); i++ {
			equal(t, "decoded", throughMsgpack(t, v), v)
		}
	})
}

func TestMsgpackKeepsMapEntriesApart(t *testing.T) {
	type boxed struct{ Value any }
	type pointing struct{ Count *int }
	type embedding struct{ *Roster }

	type inOrder struct {
		_struct struct{} `codec:",toarray"` //nolint:unused // the library reads its tag
		Name    string
		Members map[string]member
	}
	type numbered struct {
		_struct struct{}          `codec:",int"` //nolint:unused // the library reads its tag
		Members map[string]member `codec:"1"`
	}

	type Audit struct{ ID int }
	type Owner struct{ ID int }
	type shadowing struct {
		_struct struct{} `codec:",toarray"` //nolint:unused // the library reads its tag
		Members map[string]member
		Audit
		Owner
		ID, Next int
	}

	wantMsgpackRoundTrip(t, "struct values", twoMembers)
	wantMsgpackRoundTrip(t, "struct keys", map[cell]int{{Row: 1}: 1, {Column: 2}: 2})
	wantMsgpackRoundTrip(t, "array keys", map[[1]cell][1]cell{{{Row: 1}}: {{Row: 1}}, {{Column: 2}}: {{Column: 2}}})
	wantMsgpackRoundTrip(t, "interface keys", map[any]member{"alice": twoMembers["alice"], int64(2): twoMembers["bob"]})
	wantMsgpackRoundTrip(t, "pointer fields", map[int]pointing{1: {new(1)}, 2: {new(2)}})
	wantMsgpackRoundTrip(t, "interface fields", map[int]boxed{1: {"text"}, 2: {true}})
	wantMsgpackRoundTrip(t, "map fields", map[int]Roster{1: {twoMembers}, 2: {map[string]member{"eve": {}}}})

	wantMsgpackRoundTrip(t, "shadowed fields in an array", shadowing{Members: twoMembers, ID: 7, Next: 8})
	wantMsgpackRoundTrip(t, "scalar with an unmarshaler", map[bitSet]bitSet{1: 4, 2: 8})
	wantMsgpackRoundTrip(t, "struct with an unmarshaler", map[int]byteLog{1: {[]byte("a")}, 2: {[]byte("b")}})
	wantMsgpackRoundTrip(t, "key encoded as nil", map[defaultedKey]int{{"default"}: 1, {"other"}: 2})
	wantMsgpackRoundTrip(t, "Selfer", map[int]twoValues{1: {[]int{1}, []int{2}}, 2: {[]int{3}, []int{4}}})

	wantMsgpackRoundTrip(t, "in a recursive type", &team{Subteams: []team{{Members: twoMembers}, {}}})
	wantMsgpackRoundTrip(t, "in an array", [2]*Roster{nil, {twoMembers}})
	wantMsgpackRoundTrip(t, "in an embedded pointer", []embedding{{&Roster{twoMembers}}, {nil}})
	wantMsgpackRoundTrip(t, "in a struct as an array", inOrder{Name: "ops", Members: twoMembers})
	wantMsgpackRoundTrip(t, "in a struct with numbered fields", numbered{Members: twoMembers})
	wantMsgpackRoundTrip(t, "in a MissingFielder", openTeam{twoMembers, map[string]any{"Name": "ops"}})
	wantMsgpackRoundTrip(t, "in a MapBySlice", rosterPairs{{twoMembers}, {twoMembers}})
}

func TestMsgpackKeepsChannelElementsApart(t *testing.T) {
	queue := make(chan member, 2)
	queue <- twoMembers["alice"]
	queue <- twoMembers["bob"]

	got := throughMsgpack(t, queue)
	equal(t, "elements", []member{<-got, <-got}, []member{twoMembers["alice"], twoMembers["bob"]})
}

// The sizes need each of the three forms of a header.
func TestMsgpackDecodesLongContainers(t *testing.T) {
	for _, size := range []int{15, 16, 1 << 16} {
		cells := map[int]cell{}
		for i := range size {
			cells[i] = cell{Row: i % 2, Column: i % 3}
		}
		sheets := make([]map[int]cell, size)
		sheets[size-1] = cells

		if !reflect.DeepEqual(throughMsgpack(t, sheets), sheets) {
			t.Errorf("containers of %d elements changed in a round trip", size)
		}
	}
}

// wantSameAsLibrary decodes another type's encoding as a T. The library is the reference, since no
// map in stored has two entries.
func wantSameAsLibrary[T any](t *testing.T, name string, stored any) {
	t.Helper()
	var encoded []byte
	require.NoError(t, gomsgpack.NewEncoderBytes(&encoded, plainLibrary).Encode(stored))

	var want T
	wantErr := gomsgpack.NewDecoderBytes(encoded, plainLibrary).Decode(&want)
	got, err := table.Msgpack[T]{}.Decode(encoded)
	if (err == nil) != (wantErr == nil) || err == nil && !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %+v and %v, want %+v and %v", name, got, err, want, wantErr)
	}
}

func TestMsgpackFollowsTheLibraryAroundMaps(t *testing.T) {
	type hidden struct{ Members map[string]member }
	type shadowing struct {
		team
		hidden  `json:"hidden"`
		Name    int
		Renamed Roster `codec:"codec" json:"json"`
		Omitted Roster `json:"-"`
	}
	type object = map[string]any
	one := map[string]member{"alice": twoMembers["alice"]}

	wantSameAsLibrary[team](t, "unknown field", object{"Members": one, "New": []any{1, one}, "name": "ops"})
	wantSameAsLibrary[team](t, "name as bytes", map[[4]byte]string{{'N', 'a', 'm', 'e'}: "ops"})
	wantSameAsLibrary[team](t, "name as a number", map[int]string{1: "ops"})
	wantSameAsLibrary[team](t, "short array", []any{"ops"})
	wantSameAsLibrary[team](t, "long array", []any{"ops", one, []any{}, "extra"})
	wantSameAsLibrary[team](t, "string", "ops")
	wantSameAsLibrary[team](t, "array as a map", object{"Members": []int{1}})
	wantSameAsLibrary[[1]Roster](t, "array that is too long", []Roster{{one}, {one}})
	wantSameAsLibrary[map[any]member](t, "bytes as a key", map[[1]byte]member{{'a'}: {}})
	wantSameAsLibrary[map[any]member](t, "unhashable key", map[cell]member{{}: {}})
	wantSameAsLibrary[map[struct{ Row any }]int](t, "unhashable field", map[struct{ Row cell }]int{{}: 1})
	wantSameAsLibrary[shadowing](t, "names", object{
		"Name":    7,
		"Members": one,
		"hidden":  Roster{one},
		"codec":   Roster{one},
		"json":    Roster{},
		"Omitted": Roster{one},
	})
}

func TestInvalidMsgpackAroundMaps(t *testing.T) {
	encoded, err := table.Msgpack[team]{}.Encode(team{Members: twoMembers, Subteams: make([]team, 16)})
	require.NoError(t, err)
	for length := range len(encoded) {
		wantInvalid(t, table.Msgpack[team]{}, string(encoded[:length]))
	}

	wantInvalid(t, table.Msgpack[team]{},
		string(encoded)+"\x00",
		"\x81\xa7Members\xdf\xff\xff\xff\xff",
		"\x81\xa8Subteams\xdd\xff\xff\xff\xff",
		strings.Repeat("\x81\xa8Subteams\x91", 600)+"\x80",
	)
}
