package codec_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/table"
)

// aliased has the usual kind of MarshalJSON, which calls encoding/json again.
type aliased struct {
	Name  string
	cache int
}

func (a aliased) MarshalJSON() ([]byte, error) {
	type plain aliased
	return json.Marshal(plain(a))
}

func (a *aliased) UnmarshalJSON(b []byte) error {
	type plain aliased
	return json.Unmarshal(b, (*plain)(a))
}

type embeddedTime struct{ time.Time }

func encodeJSON[T any](t *testing.T, v T) string {
	t.Helper()
	b, err := table.JSON[T]{}.Encode(v)
	require.NoError(t, err)
	return string(b)
}

func TestRoundedIntegersAreRefusedInJSON(t *testing.T) {
	const odd = 1<<53 + 1
	for name, v := range map[string]any{
		"int64":               int64(odd),
		"negative":            int64(-odd),
		"uint64":              uint64(math.MaxUint64),
		"spelled like floats": int64(1700000000123456100),
		"in a struct":         &struct{ ID int64 }{odd},
		"in a slice":          []int64{1, odd},
		"json.Number":         json.Number("9007199254740993"),
		"big.Int":             big.NewInt(odd),
		"raw":                 json.RawMessage(`{"id":9007199254740993}`),
	} {
		got := store(struct{ Extra any }{v})
		if got.json == nil || got.strict != nil {
			t.Errorf("%s: got %v from JSON and %v from StrictJSON, want a refusal only from JSON",
				name, got.json, got.strict)
		}
	}

	type quoted struct {
		ID *int64 `json:",string"`
	}
	require.NoError(t, store(struct {
		ID    int64
		Extra []any
	}{odd, []any{
		int64(1 << 53), int64(1 << 60), 1.2345678901234567e20, "9007199254740993", someTime,
		map[int64]int{odd: 1}, quoted{new(int64(odd))}, netip.IPv6Loopback(),
	}}).json)
}

func TestHiddenFieldsAreRefused(t *testing.T) {
	type Other struct{ ID int }
	type shadowed struct {
		*Base
		ID string
	}
	type tie struct {
		Base
		Other
	}

	for path, got := range map[string]results{
		"shadowed.Base.ID": store(shadowed{&Base{7}, "a"}),
		"tie.Base.ID":      store(tie{Base: Base{7}}),
		"tie.Other.ID":     store(tie{Other: Other{7}}),
	} {
		wantRefused(t, "JSON", got.json, path)
		wantRefused(t, "StrictJSON", got.strict, path)
		wantRefused(t, "Msgpack", got.msgpack, path)
	}

	// go-msgpack stores Other.ID beside the outer field, and decodes both into Other.ID.
	type outer struct {
		Base
		Other
		ID int
	}
	wantRefused(t, "Msgpack", store(outer{ID: 7}).msgpack, "outer.ID")
	equal(t, "JSON", encodeJSON(t, outer{ID: 7}), `{"ID":7}`)

	// In JSON, a tag breaks a tie.
	type Tagged struct {
		Number int `json:"ID"`
	}
	type decided struct {
		Base
		Tagged
	}
	equal(t, "tagged", encodeJSON(t, decided{Tagged: Tagged{7}}), `{"ID":7}`)
	wantRefused(t, "untagged", store(decided{Base: Base{7}}).json, "decided.Base.ID")
}

func TestRawMessageIsNotEscaped(t *testing.T) {
	type hook struct {
		Name string
		Body json.RawMessage
	}
	equal(t, "field", encodeJSON(t, hook{"a", json.RawMessage(`{"url": "?a&b<c>"}`)}),
		`{"Name":"a","Body":{"url":"?a&b<c>"}}`)
	equal(t, "row", encodeJSON(t, json.RawMessage(`"&"`)), `"&"`)
	equal(t, "embedded", encodeJSON(t, struct{ json.RawMessage }{json.RawMessage(`"&"`)}), `"&"`)

	// Stored keys have this escape, so it must stay.
	equal(t, "line separator", encodeJSON(t, json.RawMessage("\"\u2028\"")), `"\u2028"`)

	// Values that always read back correctly keep their bytes.
	equal(t, "string", encodeJSON(t, "&"), `"\u0026"`)
	equal(t, "line separator beside raw HTML", encodeJSON(t, hook{"\u2028", json.RawMessage(`"&"`)}),
		`{"Name":"\u2028","Body":"&"}`)
	equal(t, "stored escaped", encodeJSON(t, hook{"&", json.RawMessage(`"\u0026"`)}),
		`{"Name":"\u0026","Body":"\u0026"}`)
}

func TestTimesKeepTheirInstantInJSON(t *testing.T) {
	type Inner struct{ At time.Time }
	type zoned struct {
		*embeddedTime
		Zone string `json:"-"` // hides the method of time.Time
	}
	type value struct {
		*Inner
		Zoned    any
		Promoted embeddedTime
		List     []*time.Time
		ByTime   map[time.Time][1]time.Time
		Any      any
		Modern   time.Time
	}
	valueAt := func(at time.Time) *value {
		return &value{
			Inner:    &Inner{at},
			Zoned:    zoned{embeddedTime: &embeddedTime{at}},
			Promoted: embeddedTime{at},
			List:     []*time.Time{&at, nil},
			ByTime:   map[time.Time][1]time.Time{at: {at}},
			Any:      at,
			Modern:   someTime.In(time.FixedZone("", 3600)),
		}
	}

	for _, offset := range []int{53*60 + 28, -(4*3600 + 56*60 + 2), 30} {
		for _, at := range []time.Time{{}, someTime} {
			local := at.In(time.FixedZone("LMT", offset))
			want, err := json.Marshal(valueAt(at))
			require.NoError(t, err)

			v := valueAt(local)
			equal(t, "encoding", encodeJSON(t, v), string(want))
			equal(t, "the caller's value", v, valueAt(local))
		}
	}
}

// Price counts as zero in any currency.
type Price struct {
	Currency string
	Cents    int
	cache    string
}

func (p Price) IsZero() bool { return p.Cents == 0 }

func TestMsgpackRefusesOmittedContent(t *testing.T) {
	type item struct {
		Price Price        `codec:",omitempty"`
		Sold  time.Time    `codec:",omitempty"`
		Paid  embeddedTime `codec:",omitempty"`
	}
	type allOmitted struct {
		_struct struct{} `codec:",omitempty"` //nolint:unused // the library reads its tag
		Price   Price
	}
	wantRefused(t, "field", store([]item{{Price: Price{Currency: "EUR"}}}).msgpack, "value[0].Price")
	wantRefused(t, "whole struct", store(allOmitted{Price: Price{Currency: "EUR"}}).msgpack, "allOmitted.Price")

	zero := time.Time{}.In(time.FixedZone("", 3600))
	require.NoError(t, errors.Join(
		store(item{Price: Price{cache: "0.00"}, Sold: zero, Paid: embeddedTime{zero}}).msgpack,
		store(item{Price: Price{Currency: "EUR", Cents: 1}}).msgpack,
		store(struct{ Price Price }{Price{Currency: "EUR"}}).msgpack))
}

func TestMsgpackRefusesContentThatOnlyTextHas(t *testing.T) {
	money := Money{Currency: "EUR", cents: 250}
	for path, got := range map[string]results{
		"Money":    store(money),
		"value[0]": store([]*Money{&money}),
		"value[a]": store(map[string]Money{"a": money}),
		"value":    store(struct{ *Money }{&money}),
		"value.Int": store(struct {
			time.Time
			*big.Int
		}{Int: big.NewInt(7)}),
	} {
		wantRefused(t, "Msgpack", got.msgpack, path)
	}

	equal(t, "no content", throughMsgpack(t, Money{Currency: "EUR"}), Money{Currency: "EUR"})
	equal(t, "run-time state", throughMsgpack(t, aliased{Name: "a", cache: 1}), aliased{Name: "a"})
}

// lockedCounter takes its lock in MarshalText.
type lockedCounter struct {
	mu     sync.Mutex
	N      int
	writes int
}

func (c *lockedCounter) MarshalText() ([]byte, error) {
	if !c.mu.TryLock() {
		return []byte("deadlock"), nil
	}
	defer c.mu.Unlock()
	return fmt.Append(nil, c.N), nil
}

func TestMsgpackStoresAValueWhoseLockIsHeld(t *testing.T) {
	counter := &lockedCounter{N: 1, writes: 1}
	counter.mu.Lock()
	defer counter.mu.Unlock()
	equal(t, "counter", throughMsgpack(t, counter).N, 1)
}
