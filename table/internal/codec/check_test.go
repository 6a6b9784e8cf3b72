package codec_test

import (
	"container/list"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"math/big"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/table"
)

type (
	Job struct {
		Name      string
		LastError error
	}
	// Event has the shape that protoc generates for a oneof.
	Event        struct{ Payload isPayload }
	isPayload    interface{ isPayload() }
	EventText    struct{ Text string }
	Color        int // has only MarshalText
	Size         int // has only UnmarshalText
	Day          time.Time
	Private      struct{ name string }
	Base         struct{ ID int }
	base         struct{ ID int }
	privateState struct{ cache int }

	// Stamped inherits the marshalers of time.Time.
	Stamped struct {
		time.Time
		Name string
	}
	// Date declares its own marshalers, which leave out Layout on purpose.
	Date[T any] struct {
		time.Time
		Layout T
	}
	// Secret stores an unexported field by its own marshalers.
	Secret struct{ text string }
	// Message has the shape that protoc generates. Its opaque API has no exported fields.
	Message struct {
		state         struct{ info *int }
		hiddenName    string
		unknownFields []byte
		sizeCache     int32
	}
	// Money has an unexported field in its text.
	Money struct {
		Currency string
		cents    int64
	}
)

func (*Message) ProtoMessage() {}

func (m *Money) MarshalText() ([]byte, error) { return fmt.Append(nil, m.cents, " ", m.Currency), nil }

func (*EventText) isPayload()                    {}
func (Color) MarshalText() ([]byte, error)       { return []byte("red"), nil }
func (*Size) UnmarshalText([]byte) error         { return nil }
func (d Date[T]) MarshalJSON() ([]byte, error)   { return d.Time.MarshalJSON() }
func (d Date[T]) MarshalBinary() ([]byte, error) { return d.Time.MarshalBinary() }
func (s *Secret) MarshalText() ([]byte, error)   { return []byte(s.text), nil }
func (s *Secret) MarshalBinary() ([]byte, error) { return s.MarshalText() }
func (s *Secret) UnmarshalBinary(b []byte) error { return s.UnmarshalText(b) }

func (s *Secret) UnmarshalText(b []byte) error {
	s.text = string(b)
	return nil
}

// results holds the errors of storing a value and reading it back, with each built-in codec.
type results struct{ json, strict, msgpack error }

func store[T any](v T) results {
	return results{storeWith(table.JSON[T]{}, v), storeWith(table.StrictJSON[T]{}, v), storeWith(table.Msgpack[T]{}, v)}
}

var errUnreadable = errors.New("stored, but unreadable")

func storeWith[T any](c table.Codec[T], v T) error {
	b, err := c.Encode(v)
	if err != nil {
		return err
	}
	if _, err := c.Decode(b); err != nil {
		return errors.Join(errUnreadable, err)
	}
	return nil
}

func wantRefused(t *testing.T, name string, err error, path string) {
	t.Helper()
	if err == nil || errors.Is(err, errUnreadable) || !strings.Contains(err.Error(), path+": ") {
		t.Errorf("%s: got %v, want a refusal of %s", name, err, path)
	}
}

func TestLossyValuesAreRefused(t *testing.T) {
	var counter struct{ Hits atomic.Int64 }
	counter.Hits.Store(1)
	var flag atomic.Bool
	flag.Store(true)
	queue := list.New()
	queue.PushBack(1)

	type Created struct{ time.Time }
	type Updated struct{ time.Time }
	type Amount big.Int
	type day time.Time
	type Birth struct{ day }
	type Logger struct{ Readings []int }

	for _, test := range []struct {
		name string
		got  results
		path string
	}{
		{"error", store(Job{LastError: errors.New("timeout")}), "Job.LastError"},
		{"error with fields", store(&Job{LastError: &json.SyntaxError{Offset: 1}}), "Job.LastError"},
		{"oneof", store(Event{&EventText{"hi"}}), "Event.Payload"},
		{"in a slice", store([]Event{{}, {&EventText{}}}), "value[1].Payload"},
		{"in a map", store(map[string]*Event{"a": {&EventText{}}}), "value[a].Payload"},
		{"in an embedded struct", store(struct{ Event }{Event{&EventText{}}}), "value.Payload"},
		{"only private fields", store(Private{"Ada"}), "Private"},
		{"named time", store(struct{ Born Day }{Day(someTime)}), "value.Born"},
		{"embedded named time", store(struct {
			Day
			Name string
		}{Day: Day(someTime)}), "value.Day"},
		{"atomic", store(&counter), "value.Hits"},
		{"set atomic.Bool", store(struct{ Done *atomic.Bool }{&flag}), "value.Done"},
		{"list", store(struct{ Queue *list.List }{queue}), "value.Queue"},
		{"location", store(struct{ Zone *time.Location }{time.FixedZone("UTC", 3600)}), "value.Zone"},
		{"opaque protobuf message", store(&Message{hiddenName: "Ada"}), "Message"},
		{"field named like protobuf's", store(struct{ state int }{1}), "value"},
		{"only an embedded private struct", store(struct{ Private }{Private{"Ada"}}), "value"},
		{"embedded named number", store(struct {
			*Amount
			Name string
		}{Amount: (*Amount)(big.NewInt(7))}), "value.Amount"},
		{"named time, embedded twice", store(struct {
			Birth
			Name string
		}{Birth: Birth{day(someTime)}}), "value.Birth"},
		{"data named Logger", store(struct {
			time.Time
			Device Logger
		}{Device: Logger{[]int{1}}}), "value.Device"},
		{"ambiguous marshalers", store(struct {
			Created
			Updated
			Name string
		}{Created: Created{someTime}}), "value.Time"},
		{"in an interface", store(map[string]any{"err": errors.New("timeout")}), "value[err]"},
		{"promoted marshaler", store(Stamped{someTime, "Ada"}), "Stamped.Name"},
		{"promoted, behind an interface", store[any](&Stamped{someTime, "Ada"}), "value.Name"},
		{"promoted twice", store(struct{ Stamped }{Stamped{someTime, "Ada"}}), "value.Name"},
		{"promoted over an embedded struct", store(struct {
			netip.Addr
			base
		}{netip.IPv6Loopback(), base{7}}), "value.ID"},
		{"promoted from a pointer", store(struct{ *time.Time }{&someTime}), "value"},
	} {
		wantRefused(t, test.name+", JSON", test.got.json, test.path)
		wantRefused(t, test.name+", StrictJSON", test.got.strict, test.path)
		wantRefused(t, test.name+", Msgpack", test.got.msgpack, test.path)
	}
}

// MessagePack ignores text marshalers, and calls pointer methods on any value.
func TestValuesThatOnlyJSONRefuses(t *testing.T) {
	for _, test := range []struct {
		name string
		got  results
		path string
	}{
		{"only MarshalText", store(struct{ Paint Color }{}), "value.Paint"},
		{"only UnmarshalText", store(struct{ Shirt Size }{}), "value.Shirt"},
		{"map key", store(map[Color]int{1: 1}), "value[1]"},
		{"pointer method of a map's value", store(map[string]Secret{"a": {"x"}}), "value[a]"},
		{"embedded private pointer", store(struct {
			*base
			Name string
		}{base: &base{}}), "value"},
	} {
		wantRefused(t, test.name+", JSON", test.got.json, test.path)
		wantRefused(t, test.name+", StrictJSON", test.got.strict, test.path)
		if test.got.msgpack != nil {
			t.Errorf("%s, Msgpack: %v", test.name, test.got.msgpack)
		}
	}
}

func TestValuesThatStayValid(t *testing.T) {
	type guarded struct {
		sync.Mutex
		Named  sync.RWMutex
		Hidden struct{ mu sync.Mutex }
		N      int
	}

	var locked guarded
	locked.Lock()
	locked.Named.RLock()
	locked.Hidden.mu.Lock()
	type Dated struct{ Born Day }

	for name, got := range map[string]results{
		"nil error":            store(Job{Name: "backup"}),
		"nil oneof":            store(Event{}),
		"no elements":          store(struct{ Colors []Color }{}),
		"zero private field":   store(Private{}),
		"zero named time":      store(struct{ Born Day }{}),
		"empty private map":    store(struct{ seen map[string]bool }{map[string]bool{}}),
		"zero sibling":         store(Stamped{Time: someTime}),
		"embedded alone":       store(struct{ time.Time }{someTime}),
		"empty struct":         store(struct{}{}),
		"set":                  store(map[string]struct{}{"a": {}}),
		"locked mutexes":       store(&locked),
		"own marshaler":        store(Secret{"x"}),
		"own marshaler, field": store([]Secret{{"x"}}),
		"own, not promoted":    store(Date[string]{someTime, time.DateOnly}),
		"any":                  store(map[string]any{"a": []any{1, Base{2}, someTime, nil}}),
		"loggers":              store([]any{slog.Default(), struct{ Log *log.Logger }{log.Default()}}),
		"empty list":           store(struct{ Queue *list.List }{list.New()}),
		"UTC":                  store(struct{ Zone *time.Location }{time.UTC}),
		"used protobuf message": store(&Message{
			state:         struct{ info *int }{new(1)},
			unknownFields: []byte{8, 1},
			sizeCache:     1,
		}),
		"embedded private state": store(struct {
			Private
			Balance int
		}{Private{"unsent"}, 5}),
		"embedded pointer to private state": store(struct {
			*Private
			Balance int
		}{&Private{"unsent"}, 5}),
		"omitted": store(struct {
			Err error `json:"-"`
			Day Day   `json:"-"`
		}{errors.New("timeout"), Day(someTime)}),
		"omitted sibling": store(struct {
			time.Time
			Name string `json:"-"`
			note string
		}{someTime, "Ada", "x"}),
		"some private fields": store(struct {
			Name string
			born Day
			privateState
		}{"Ada", Day(someTime), privateState{1}}),
		"empty embedded pointer": store(struct {
			*Private
			Name string
		}{Private: &Private{}}),
		"nil embedded pointer": store(struct{ *Job }{}),
		"hidden field without content": store(struct {
			Dated
			Born string
		}{Born: "1815-12-10"}),
	} {
		if err := errors.Join(got.json, got.strict, got.msgpack); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}

	require.NoError(t, storeWith(table.JSON[struct{ N *big.Int }]{}, struct{ N *big.Int }{big.NewInt(7)}))
}

// throughMsgpack encodes and decodes a value.
func throughMsgpack[T any](t *testing.T, v T) T {
	t.Helper()
	b, err := table.Msgpack[T]{}.Encode(v)
	require.NoError(t, err)
	v, err = table.Msgpack[T]{}.Decode(b)
	require.NoError(t, err)
	return v
}

func TestUncheckedJSON(t *testing.T) {
	event := Event{&EventText{"hi"}}
	if err := store(event).json; err == nil || !strings.Contains(err.Error(), "table.UncheckedJSON") {
		t.Errorf("got %v, want a refusal that names UncheckedJSON", err)
	}

	b, err := table.UncheckedJSON[Event]{}.Encode(event)
	require.NoError(t, err)
	read, err := table.UncheckedJSON[struct{ Payload json.RawMessage }]{}.Decode(b)
	require.NoError(t, err)
	equal(t, "payload", string(read.Payload), `{"Text":"hi"}`)
}

// In a key, an embedded struct with unexported fields is not run-time state.
func TestKeysThatWouldCollideAreRefused(t *testing.T) {
	type inner struct {
		time.Time
		Private
	}
	type key struct{ inner }
	if b, err := (table.Ordered[key]{}).Encode(key{inner{someTime, Private{"a"}}}); err == nil {
		t.Errorf("got %q, want an error", b)
	}
}

// encoding/json ignores both fields called Next, so it does not notice the cycle.
func TestCycleThroughIgnoredField(t *testing.T) {
	type Left struct{ Next any }
	type Right struct{ Next any }
	type ring struct {
		Left
		Right
	}

	var r ring
	r.Left.Next = &r
	if err := storeWith(table.JSON[*ring]{}, &r); err == nil || len(err.Error()) > 200 {
		t.Errorf("got %.300v, want an error of at most 200 bytes", err)
	}
}

func TestPlainStructsPayForNoCheck(t *testing.T) {
	plain := testing.AllocsPerRun(100, func() {
		v := someRecord
		json.Marshal(&v)
	})
	checked := testing.AllocsPerRun(100, func() { table.JSON[record]{}.Encode(someRecord) })
	if checked > plain+2 { // the race detector drops pooled buffers at random
		t.Errorf("Encode makes %v allocations, json.Marshal %v, want at most 2 more", checked, plain)
	}
}

// These are stored rows with values that a write would refuse.
func TestStoredRowsStayReadable(t *testing.T) {
	private, err := table.JSON[Private]{}.Decode([]byte(`{}`))
	require.NoError(t, err)
	equal(t, "private", private, Private{})

	stamped, err := table.JSON[Stamped]{}.Decode([]byte(`"2026-01-02T15:04:05.00000006Z"`))
	require.NoError(t, err)
	equal(t, "stamped", stamped, Stamped{Time: someTime})
}

func TestLargeNumbersInAnInterface(t *testing.T) {
	for want, c := range map[string]table.Codec[map[string]any]{
		"9007199254740992": table.JSON[map[string]any]{},
		"9007199254740993": table.StrictJSON[map[string]any]{},
	} {
		v, err := c.Decode([]byte(`{"id":9007199254740993}`))
		require.NoError(t, err)
		b, err := c.Encode(v)
		require.NoError(t, err)
		equal(t, "rewritten", string(b), fmt.Sprintf(`{"id":%s}`, want))
	}
}

func TestInvalidStrictJSON(t *testing.T) {
	wantInvalid(t, table.StrictJSON[record]{}, "", " ", "{", "{} {}", "{}}", "{}]", `{"Next":{"unknown":1}}`)
}

// The documentation of Msgpack lists these losses.
func TestWhatMsgpackDropsOrReplaces(t *testing.T) {
	type value struct {
		*base
		private      int
		Func         func()
		Complex      complex128
		Time         time.Time
		Empty        []int `json:",omitempty"`
		ZeroTime     *time.Time
		NilSlice     *[]int
		InInterfaces []any
	}

	b, err := table.Msgpack[value]{}.Encode(value{
		base: &base{1},

		private: 1,
		Func:    func() {},
		Complex: 1i,

		Time:     someTime.In(time.FixedZone("", 3600)),
		Empty:    []int{},
		ZeroTime: new(time.Time),
		NilSlice: new([]int),

		InInterfaces: []any{Base{1}, int8(-1), uint8(200), float32(0.5)},
	})
	require.NoError(t, err)

	got, err := table.Msgpack[value]{}.Decode(b)
	require.NoError(t, err)
	equal(t, "decoded", got, value{
		Time:         someTime,
		InInterfaces: []any{map[any]any{"ID": int64(1)}, int64(-1), uint64(200), 0.5},
	})
}
