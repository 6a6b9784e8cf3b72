package storage

import (
	"bytes"
	"errors"
	"testing"

	"github.com/golang/snappy"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// Reads, the value cache and the size that conditions compare all have the plain value.
func TestCompressedValue(t *testing.T) {
	s, err := OpenMemory(nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()

	key, value := []byte("\x01k"), bytes.Repeat([]byte("text"), 5000)
	want := Header{Version: 7, Lease: 3, Expiry: 9, Compressed: true}
	var b Batch
	b.PutWith(key, snappy.Encode(nil, value), want)
	require.NoError(t, s.Write(&b))

	if h, size, err := s.Header(key); h != want || size != len(value) || err != nil {
		t.Errorf("got the header %+v, size %d, %v, want %+v, size %d", h, size, err, want, len(value))
	}

	for _, wantCached := range []bool{false, true} {
		if _, _, cached := s.values.get(key); cached != wantCached {
			t.Errorf("cached: got %v, want %v", cached, wantCached)
		}
		if got, h, err := s.GetWithHeader(key, nil); h != want || !bytes.Equal(got, value) || err != nil {
			t.Errorf("got the header %+v, %d bytes, %v, want %+v and the plain value", h, len(got), err, want)
		}
	}
}

func TestInvalidCompressedValueIsDamage(t *testing.T) {
	for _, block := range []string{"", "\x05\x00v", "\xff\xff\xff\xff\x07v"} {
		s, err := OpenMemory(nil)
		require.NoError(t, err)
		key, h := []byte("\x01k"), Header{Version: 1, Compressed: true}
		var b Batch
		b.PutWith(key, []byte(block), h)
		b.Put([]byte("\x01next"), nil, 1)
		require.NoError(t, s.Write(&b))

		_, _, getErr := s.Get(key, nil)
		it := s.NewIterator(nil, nil)
		for it.Next() {
			it.Value()
		}
		for _, err := range []error{getErr, it.Error(), CheckPair(key, h.AppendValue(nil, []byte(block)), 1)} {
			if !errors.Is(err, ErrCorrupt) {
				t.Errorf("block %q: got %v, want ErrCorrupt", block, err)
			}
		}
		it.Release()
		require.NoError(t, s.Close())
	}
}
