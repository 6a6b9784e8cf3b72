package protocol

import (
	"bytes"
	"math"
	"reflect"
	"testing"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/testing/require"
)

var samplePairs = []Pair{
	{Key: []byte("a"), Value: []byte{}, Version: 1},
	{Key: []byte("b"), Value: nil, Version: math.MaxUint64},
	{Key: bytes.Repeat([]byte("c"), 255), Value: bytes.Repeat([]byte("v"), 70_000), Version: 300},
	{Key: bytes.Repeat([]byte("c"), 256), Value: []byte("v"), Version: 0},
}

func written(pairs []Pair) []byte {
	w := NewScanWriter(0)
	for _, p := range pairs {
		w.Add(p.Key, p.Value, p.Version)
	}
	return w.Bytes()
}

// The hand-written encoding is compatible with msgpack, so later versions may add fields.
func TestScanReplyIsMsgpack(t *testing.T) {
	for _, pairs := range [][]Pair{{}, samplePairs} {
		var old ScanReply
		if err := msgpackutil.Unmarshal(written(pairs), &old); err != nil || !reflect.DeepEqual(old.Pairs, pairs) {
			t.Errorf("msgpack reads %d of %d pairs, error %v", len(old.Pairs), len(pairs), err)
		}
		for name, reply := range map[string]any{
			"this version's":    ScanReply{Pairs: pairs},
			"a later version's": map[string]any{"New": []int{1, 2}, "Pairs": pairs},
		} {
			b, err := msgpack.Marshal(reply)
			require.NoError(t, err)
			if got, err := DecodeScan(b); err != nil || !reflect.DeepEqual(got.Pairs, pairs) {
				t.Errorf("%d of %d pairs of %s reply are read, error %v", len(got.Pairs), len(pairs), name, err)
			}
		}
	}
}

// A reply that waits for its client takes little more memory than its length.
func TestScanReplyFits(t *testing.T) {
	for _, size := range []int{0, 100, 10_000, 900_000} {
		w := NewScanWriter(1 << 20)
		w.Add([]byte("k"), make([]byte, size), 1)
		if reply := w.Bytes(); cap(reply) > 2*len(reply)+64 {
			t.Errorf("a reply of %d bytes takes %d, want at most %d", len(reply), cap(reply), 2*len(reply)+64)
		}
	}
}

// DecodeScan accepts and rejects the same inputs as msgpack, with the same results.
func FuzzDecodeScan(f *testing.F) {
	last := NewScanWriter(0)
	last.Add([]byte("k"), nil, 1)
	last.End()
	f.Add(last.Bytes())
	f.Add(written(nil))
	f.Add(written(samplePairs[:2]))
	f.Add(written(samplePairs[3:]))
	f.Add(append(written(samplePairs[:1]), 0))
	f.Add(append(bytes.Clone(scanReplyHeader), 0xff, 0xff, 0xff, 0xff))
	f.Fuzz(func(t *testing.T, b []byte) {
		var want ScanReply
		refused := msgpackutil.Unmarshal(b, &want)
		got, err := DecodeScan(b)
		if (err == nil) != (refused == nil) {
			t.Fatalf("%x: error %v, want %v", b, err, refused)
		}
		if err == nil && (got.End != want.End || !bytes.Equal(written(got.Pairs), written(want.Pairs))) {
			t.Errorf("%x: %v, want %v", b, got, want.Pairs)
		}
	})
}

// A full page is sent from its own buffer, and a short one does not keep a large buffer alive.
func TestScanReplyFillsItsBuffer(t *testing.T) {
	for size := 16 << 10; size <= MaxScanBytes; size *= 2 {
		full, short := NewScanWriter(size), NewScanWriter(size)
		buffer := &full.encoded[0]
		full.Add(nil, make([]byte, size), 1)
		short.Add(nil, make([]byte, size/4), 1)

		if reply := full.Bytes(); &reply[0] != buffer {
			t.Errorf("a full page of %d bytes was copied", size)
		}
		if reply := short.Bytes(); cap(reply) > 2*len(reply) {
			t.Errorf("a reply of %d bytes keeps %d bytes", len(reply), cap(reply))
		}
	}
}
