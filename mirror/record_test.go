package mirror

import (
	"encoding/json"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func sampleRecord() *record {
	at := time.Date(2026, 1, 2, 3, 4, 5, 6000, time.UTC)
	return &record{
		Source:  "0123",
		Prefix:  []byte("a/"),
		Into:    []byte("copy/"),
		Exclude: [][]byte{[]byte("a/tmp/")},

		Run: "RUN",

		Cursor:  "0123:7",
		Version: 7,
		Time:    at,
		Current: at,

		Copying: true,
		Merged:  true,
		Origins: []origin{{"0123", []byte("a/")}, {"4567", []byte{}}},
	}
}

func sampleStored(at time.Time) *Stored {
	return &Stored{
		Name:  "berlin",
		Nodes: []string{"/ip4/10.0.0.1/tcp/9490"},

		Prefix:  []byte("a/"),
		Into:    []byte("copy/"),
		Exclude: [][]byte{[]byte("a/tmp/")},
		Rate:    1000,

		Compare:      true,
		OnDifference: Merge,

		Paused: true,
		Added:  at,
	}
}

func encodeJSON(t *testing.T, v any) []byte {
	t.Helper()
	encoded, err := json.Marshal(v)
	require.NoError(t, err)
	return encoded
}

// Records are a stored format, so their encoding must not change.
func TestRecordFormat(t *testing.T) {
	first, next := sampleRecord(), sampleRecord()
	if _, _, err := first.encodeAfter(nil); err != nil {
		t.Fatal(err)
	}
	before, encoded, err := next.encodeAfter(first)
	if err != nil || &before[0] != &first.stored[0] || next.Writes != 1 {
		t.Errorf("got %v after %d writes, want one write and the same stored record", err, next.Writes)
	}

	at := time.Date(2026, 1, 2, 3, 4, 5, 6000, time.UTC)
	stored, last, why := sampleStored(at),
		&heartbeat{"RUN", "berlin", at, true, "no answer", false, 7},
		&failure{at, "no answer"}
	golden.Compare(t, "testdata/record.golden", []golden.Encoding{
		{Name: "record", Bytes: encoded},
		{Name: "stored", Bytes: encodeJSON(t, stored)},
		{Name: "life", Bytes: encodeJSON(t, last)},
		{Name: "failure", Bytes: encodeJSON(t, why)},
	})

	decoded, err := decodeRecord(encoded)
	decoded.Time, decoded.Current = decoded.Time.UTC(), decoded.Current.UTC()
	if err != nil || !reflect.DeepEqual(&decoded, next) {
		t.Errorf("got %+v, want %+v, %v", decoded, *next, err)
	}
}

func FuzzDecodeRecord(f *testing.F) {
	r := sampleRecord()
	_, encoded, err := r.encodeAfter(nil)
	require.NoError(f, err)
	f.Add(encoded)
	f.Add(encoded[:len(encoded)/2])

	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeRecord(b)
		if err == nil {
			_ = r.status()
		}
	})
}

// A heartbeat keeps the kind of its trouble, whatever the wording.
func TestHeartbeatKeepsNoSpace(t *testing.T) {
	for beat, want := range map[heartbeat]bool{
		{Trouble: "reworded", NoSpace: true}:      true,
		{Trouble: "write: not enough disk space"}: false,
		{Trouble: "no leader"}:                    false,
	} {
		if got := errors.Is(beat.trouble(), skiff.ErrNoSpace); got != want {
			t.Errorf("%+v: matches ErrNoSpace: got %t, want %t", beat, got, want)
		}
	}
}
