package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"

	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// partsOf returns the stream that WriteParts writes for a store, and the number of parts.
func partsOf(t tb, s *Store) (stream []byte, parts int) {
	t.Helper()
	v := snapshot(t, s)
	defer v.Release()
	var w bytes.Buffer
	require.NoError(t, WriteParts(&w, func(after []byte) (Part, error) { parts++; return v.Part(after) }))
	return w.Bytes(), parts
}

// The parts contain the whole store except the keys in backupExcluded, however large the values
// are.
func TestParts(t *testing.T) {
	testmode.OnlyFull(t)
	for _, test := range []struct{ pairs, size, least int }{
		{0, 0, 1},
		{10, 0, 1},
		{5000, 1000, 5},
		{7, partSize, 7},
		{3, partSize - 200, 2},
	} {
		t.Run(fmt.Sprintf("%d values of %d bytes", test.pairs, test.size), func(t *testing.T) {
			s := sampleStore(t, "")
			want := sampleStore(t, "")
			for _, s := range []*Store{s, want} {
				write(t, s, func(b *Batch) {
					for i := range test.pairs {
						b.Put(fmt.Appendf(nil, "\x01%04d", i), bytes.Repeat([]byte{byte(i)}, test.size), uint64(i))
					}
				})
			}

			write(t, s, func(b *Batch) {
				for id := range uint64(2000) {
					b.SetSession(id, make([]byte, 1000))
					b.SetPrevious(id, []byte("deleted"))
					b.SetNoEffect(id, nil)
				}
				b.SetAdmitted("a", nil)
				require.NoError(t, b.SetLocation("a", Location{Zone: "z"}))
			})
			write(t, want, func(b *Batch) { b.DeleteSession(4) })

			stream, parts := partsOf(t, s)
			if parts < test.least {
				t.Errorf("%d parts, want %d at least", parts, test.least)
			}

			got, err := Import(t.Context(), NewMemoryRoot(), "", nil, bytes.NewReader(stream), sampleMarker)
			require.NoError(t, err)
			defer func() { require.NoError(t, got.Close()) }()
			if checksum(t, got) != checksum(t, want) {
				t.Errorf("the parts have %d keys, want %d",
					len(list(t, got.NewIterator(nil, nil))), len(list(t, want.NewIterator(nil, nil))))
			}
		})
	}
}

// A StreamReader returns the same pairs as the store.
func TestStreamReader(t *testing.T) {
	s := sampleStore(t, "")
	stream, _ := partsOf(t, s)
	var got []string
	r := NewStreamReader(bytes.NewReader(stream))
	var err error
	for err == nil {
		err = r.Next(func(key, value []byte) error {
			if !keyspace.IsSystem(key) {
				plain, h, err := DecodeValue(value)
				got = append(got, fmt.Sprintf("%s=%s@%d", key, plain, h.Version))
				return err
			}
			return nil
		})
	}
	if want := list(t, s.NewIterator(nil, nil)); !errors.Is(err, io.EOF) || !slices.Equal(got, want) {
		t.Errorf("%v, got %q, want %q", err, got, want)
	}
}

// WriteParts rejects a corrupt part, and a part that makes no progress.
func TestWrongParts(t *testing.T) {
	for name, p := range map[string]Part{
		"a wrong checksum": {Packed: []byte("x")},
		"the same again":   {Last: []byte("k")},
	} {
		calls := 0
		err := WriteParts(io.Discard, func([]byte) (Part, error) { calls++; return p, nil })
		if !errors.Is(err, ErrCorrupt) || calls > 2 {
			t.Errorf("%s: %v after %d parts, want ErrCorrupt after at most 2", name, err, calls)
		}
	}
}

func TestDeleteEntryRecords(t *testing.T) {
	s := sampleStore(t, "")
	write(t, s, func(b *Batch) {
		b.SetPrevious(3, []byte("deleted"))
		b.SetNoEffect(4, nil)
	})
	require.NoError(t, s.DeleteEntryRecords())
	require.NoError(t, s.EachPrevious(func(index uint64, _ int) { t.Errorf("there are previous values of entry %d", index) }))
	require.NoError(t, s.EachNoEffect(0, func(index uint64) { t.Errorf("there is a record of entry %d", index) }))
	if want := sampleStore(t, ""); checksum(t, s) != checksum(t, want) {
		t.Error("something else has changed")
	}
}
