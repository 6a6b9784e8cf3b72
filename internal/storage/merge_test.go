package storage

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// The store merges level 0 into level 1 only if there are enough reads between two flushes.
func TestFrequentReadsTriggerLevel0Merge(t *testing.T) {
	testmode.OnlyFull(t)
	synctest.Test(t, func(t *testing.T) {
		s, err := OpenMemory(&opt.Options{
			WriteBuffer:            256 << 10,
			CompactionL0Trigger:    1000,
			WriteL0SlowdownTrigger: 1000,
			WriteL0PauseTrigger:    1000,
			Compression:            opt.NoCompression,
		})
		require.NoError(t, err)
		defer time.Sleep(time.Minute) // one goleveldb goroutine briefly outlives Close
		defer s.Close()

		const keys = 1500
		key := func(i int) []byte { return fmt.Appendf(nil, "k/%06d", i*7919%keys) }
		var writes uint64
		writeAll := func() {
			for i := range keys {
				writes++
				write(t, s, func(b *Batch) {
					require.NoError(t, b.SetApplied(Position{Index: writes, Term: 1}))
					b.Put(key(i), make([]byte, 1<<10), writes)
				})
			}
		}

		readAll := func() {
			for i := range readsPerCheck {
				_, _, err := s.Get(key(i), nil)
				require.NoError(t, err)
			}
			synctest.Wait()
			require.NoError(t, s.CompactRange(util.Range{Start: []byte{0xff}})) // waits for goleveldb's running compactions
		}

		tables := func() int {
			var stats leveldb.DBStats
			require.NoError(t, s.Stats(&stats))
			return stats.LevelTablesCounts[0]
		}

		for before := 0; before < 12; {
			writeAll()
			readAll()
			now := tables()
			if now < before+4 {
				t.Fatalf("level 0 had %d tables, and %d after some more flushes and a few reads, want at least %d",
					before, now, before+4)
			}
			before = now
		}

		readAll()
		if now := tables(); now != 0 {
			t.Errorf("%d tables are still in level 0, although there are no writes; want 0", now)
		}
	})
}

// goleveldb repeats a manual compaction while level 0 overlaps its range, and runs no other
// compaction until it is done. Here each pass takes longer than the writer needs to fill a write
// buffer, and the compaction must still finish.
func TestCompactionsEndDuringALoad(t *testing.T) {
	for _, test := range []struct {
		name    string
		compact func(*Store) error
		paced   bool
	}{
		{"merge of level 0", (*Store).mergeLevel0, false},
		{"CompactRange", func(s *Store) error { return s.CompactRange(util.Range{}) }, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				files, err := NewMemoryRoot().Open("")
				require.NoError(t, err)
				s, err := openFiles(slowDisk{files, 5 * time.Millisecond}, "memory", &opt.Options{
					WriteBuffer:            256 << 10,
					CompactionTableSize:    128 << 10,
					Compression:            opt.NoCompression,
					CompactionL0Trigger:    l0CompactionTrigger,
					WriteL0SlowdownTrigger: 1000,
					WriteL0PauseTrigger:    2000,
				})
				require.NoError(t, err)
				defer time.Sleep(time.Minute) // one goleveldb goroutine briefly outlives Close
				defer s.Close()

				const before, most = 256, 4096 // writes of 4 KiB, at 16 MiB/s
				ended := make(chan error, 1)
				for i := range uint64(most) {
					if i == before {
						go func() { ended <- test.compact(s) }()
					}
					write(t, s, func(b *Batch) {
						require.NoError(t, b.SetApplied(Position{Index: i, Term: 1}))
						b.Put(fmt.Appendf(nil, "k/%016x", i*0x9e3779b97f4a7c15), make([]byte, 4<<10), i)
					})
					if test.paced {
						s.Throttle(t.Context(), true, time.Second)
					}
					select {
					case err := <-ended:
						require.NoError(t, err)
						return
					case <-time.After(250 * time.Microsecond):
					}
				}
				t.Error("the compaction did not finish under load")
				<-ended
			})
		})
	}
}
