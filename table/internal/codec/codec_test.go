package codec_test

import (
	"bytes"
	"math"
	"math/big"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/table"
)

// Most tests here call the codecs as users do, through the types of package table.

// record has each kind of field.
type record struct {
	Name    string `json:"name"`
	Count   int64
	Ratio   float64
	Done    bool
	Data    []byte
	Tags    []string
	Scores  map[string]int
	Next    *record
	At      time.Time
	Omitted string `json:",omitempty"`
}

var (
	someTime   = time.Date(2026, 1, 2, 15, 4, 5, 60, time.UTC)
	someRecord = record{
		"Ada", -300, 0.5, true, []byte{0, 255}, []string{"a"}, map[string]int{"x": 1}, nil, someTime, "",
	}
)

func equal[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s: got %+v, want %+v", what, got, want)
	}
}

// roundTrip returns the encoding of a value, and checks that it decodes to the value.
func roundTrip[T any](t *testing.T, name string, c table.Codec[T], v T) golden.Encoding {
	t.Helper()
	b, err := c.Encode(v)
	require.NoError(t, err)
	decoded, err := c.Decode(b)
	require.NoError(t, err)
	equal(t, name, decoded, v)
	return golden.Encoding{Name: name, Bytes: b}
}

func wantInvalid[T any](t *testing.T, c table.Codec[T], inputs ...string) {
	t.Helper()
	for _, input := range inputs {
		if v, err := c.Decode([]byte(input)); err == nil {
			t.Errorf("%T decodes %.40q to %v, want an error", c, input, v)
		}
	}
}

func TestGoldenValues(t *testing.T) {
	golden.Compare(t, "testdata/values.golden", []golden.Encoding{
		roundTrip(t, "json", table.JSON[record]{}, someRecord),
		roundTrip(t, "json number", table.JSON[int64]{}, math.MaxInt64),
		roundTrip(t, "json pointer methods", table.JSON[big.Int]{}, *big.NewInt(7)),
		roundTrip(t, "strict json", table.StrictJSON[record]{}, someRecord),
		roundTrip(t, "msgpack", table.Msgpack[record]{}, someRecord),
		roundTrip(t, "msgpack number", table.Msgpack[int64]{}, math.MaxInt64),
		roundTrip(t, "msgpack nil", table.Msgpack[*record]{}, nil),
		roundTrip(t, "raw", table.Raw{}, []byte{0, 255}),
	})
}

// Corrupt input neither exhausts the memory nor the stack.
func TestInvalidMsgpack(t *testing.T) {
	deep := string(bytes.Repeat([]byte{0x91}, 8<<20))
	wantInvalid(t, table.Msgpack[any]{},
		"", "\x01\x02", "\xdd\x7f\xff\xff\xff", "\xdf\x7f\xff\xff\xff", "\xdb\x7f\xff\xff\xff", deep)
	wantInvalid(t, table.Msgpack[[]record]{}, "\xdd\x7f\xff\xff\xff", "\x91\x81\xa7unknown"+deep)
}

func chain(length int) (head *record) {
	for range length {
		head = &record{Next: head}
	}
	return head
}

// A value that could be stored, but not read back, is refused.
func TestValuesThatWouldBeLost(t *testing.T) {
	pointers, entries, elements := &record{}, map[string]any{}, []any{nil}
	pointers.Next, entries["a"], entries["b"], elements[0] = pointers, entries, entries, elements

	for name, v := range map[string]any{
		"cyclic pointer": pointers, "cyclic map": entries, "cyclic slice": elements, "deep": chain(1100),
		"big.Int": big.NewInt(7), "field": struct{ N big.Rat }{},
		"embedded": struct{ big.Float }{}, "element": []*big.Int{big.NewInt(7)},
	} {
		if _, err := (table.Msgpack[any]{}).Encode(v); err == nil {
			t.Errorf("%s was encoded, want an error", name)
		}
	}

	if _, err := (table.JSON[*record]{}).Encode(chain(10_001)); err == nil {
		t.Error("a deep value encodes as JSON")
	}

	type host struct {
		Address netip.Addr // has MarshalBinary
		Cached  *big.Int   `json:"-"`
	}
	roundTrip(t, "deep", table.Msgpack[*record]{}, chain(120))

	b, err := table.Msgpack[host]{}.Encode(host{netip.IPv6Loopback(), big.NewInt(7)})
	require.NoError(t, err)
	decoded, err := table.Msgpack[host]{}.Decode(b)
	require.NoError(t, err)
	equal(t, "host", decoded, host{Address: netip.IPv6Loopback()})
}

func FuzzMsgpackValue(f *testing.F) {
	seed, err := table.Msgpack[record]{}.Encode(someRecord)
	require.NoError(f, err)
	f.Add(seed)
	seed, err = table.Msgpack[team]{}.Encode(team{Subteams: []team{{Members: twoMembers}}})
	require.NoError(f, err)
	f.Add(seed)

	f.Fuzz(func(t *testing.T, b []byte) {
		// These must not panic.
		table.Msgpack[any]{}.Decode(b)
		table.Msgpack[team]{}.Decode(b)
		table.Msgpack[map[any][1]map[struct{ Key any }]*team]{}.Decode(b)

		if r, err := (table.Msgpack[record]{}).Decode(b); err == nil {
			_, err = table.Msgpack[record]{}.Encode(r)
			require.NoError(t, err)
		}
	})
}

// The manual names these two differences from what users expect.
func TestMsgpackMatchesCaseAndIgnoresMsgpackTags(t *testing.T) {
	type before struct {
		Name   string `json:"Username"`
		Secret string `msgpack:"-"`
	}
	type after struct{ UserName, Secret string }

	encoded, err := table.Msgpack[before]{}.Encode(before{Name: "ada", Secret: "stored"})
	require.NoError(t, err)
	got, err := table.Msgpack[after]{}.Decode(encoded)
	if want := (after{UserName: "", Secret: "stored"}); got != want || err != nil {
		t.Errorf("got %+v and %v, want %+v", got, err, want)
	}
}
