package storage

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// Run with -race: closing goleveldb during a manual compaction is a data race.
func TestCloseDuringCompaction(t *testing.T) {
	for range 20 {
		s, err := OpenMemory(&opt.Options{WriteBuffer: 64 << 10, CompactionTableSize: 64 << 10})
		require.NoError(t, err)
		for i := range 40 {
			write(t, s, func(b *Batch) { b.Put(fmt.Appendf(nil, "%02d", i), make([]byte, 20<<10), 1) })
		}
		var compactions sync.WaitGroup
		started := make(chan struct{})
		compactions.Go(func() {
			close(started)
			if err := s.CompactRange(util.Range{}); err != nil && err != leveldb.ErrClosed {
				t.Error(err)
			}
		})
		<-started
		require.NoError(t, s.Close())
		compactions.Wait()
	}
}

// A large range is compacted in parts, so that goleveldb can run other compactions in between, and
// Close does not wait for the whole range.
func TestLargeRangeIsCompactedInParts(t *testing.T) {
	s, err := OpenMemory(&opt.Options{Compression: opt.NoCompression, WriteBuffer: 1 << 20})
	require.NoError(t, err)
	defer s.Close()

	const prefix = "a long prefix that all keys have/"
	const keys, size, most = 1000, 10 << 10, 1 << 20
	for i := range keys {
		write(t, s, func(b *Batch) { b.Put(fmt.Appendf(nil, "%s%04d", prefix, i), make([]byte, size), 1) })
	}

	rest := *withoutSystem(nil)
	parts := 1
	for {
		limit, more := s.endOfPart(rest, most)
		if !more {
			break
		}
		if bytes.Compare(limit, rest.Start) <= 0 {
			t.Fatalf("part from %q to %q, want a limit after the start", rest.Start, limit)
		}
		rest.Start = limit
		parts++
	}
	if least, most := keys*size/most, 2*keys*size/most+1; parts < least || parts > most {
		t.Errorf("%d parts, want %d to %d", parts, least, most)
	}

	require.NoError(t, s.compactInParts(util.Range{}, most))
	var stats leveldb.DBStats
	require.NoError(t, s.Stats(&stats))
	if stats.LevelTablesCounts[0] != 0 {
		t.Errorf("%d tables are left in level 0, want 0", stats.LevelTablesCounts[0])
	}
}

// A value that is larger than a part becomes a part of its own.
func TestHugeValueIsOnePart(t *testing.T) {
	s, err := OpenMemory(&opt.Options{Compression: opt.NoCompression, WriteBuffer: 1 << 16})
	require.NoError(t, err)
	defer s.Close()
	const most = 1 << 20
	for _, key := range []string{"a", "b", "c"} {
		write(t, s, func(b *Batch) { b.Put([]byte(key), make([]byte, most+1), 1) })
	}
	require.NoError(t, s.compactInParts(util.Range{}, most))
	for _, key := range []string{"a", "b", "c"} {
		if _, _, err := s.Get([]byte(key), nil); err != nil {
			t.Errorf("%s: %v", key, err)
		}
	}
}

func TestKeyBetween(t *testing.T) {
	for _, c := range []struct{ low, high, want string }{
		{"a", "c", "b"},
		{"", "\x80", "\x40"},
		{"a", "b", "a\x80"},
		{"a", "a\x01", "a\x00\x80"},
	} {
		if got := keyBetween([]byte(c.low), []byte(c.high)); string(got) != c.want {
			t.Errorf("between %q and %q: %q, want %q", c.low, c.high, got, c.want)
		}
	}
	if got := keyBetween(nil, nil); string(got) != "\x80" {
		t.Errorf("between the ends: %q, want %q", got, "\x80")
	}

	random := func() []byte {
		key := make([]byte, rand.IntN(8))
		for i := range key {
			key[i] = byte(rand.IntN(256))
		}
		return bytes.TrimRight(key, "\x00")
	}
	for range 10_000 {
		low, high := random(), random()
		if bytes.Compare(low, high) > 0 {
			low, high = high, low
		}
		if got := keyBetween(low, high); !bytes.Equal(low, high) && (bytes.Compare(got, low) <= 0 || bytes.Compare(got, high) >= 0) {
			t.Fatalf("between %x and %x: %x, want a key strictly between them", low, high, got)
		}
	}
}
