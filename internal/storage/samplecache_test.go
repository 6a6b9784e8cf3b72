package storage

import (
	"io/fs"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// garbageKeys surveys all levels, and returns the keys of the samples that are garbage.
func (s *smallStore) garbageKeys() (keys []string) {
	v, err := s.survey(0)
	require.NoError(s.t, err)
	for _, entry := range v {
		if entry.garbage {
			keys = append(keys, entry.key)
		}
	}
	return keys
}

// withSampledStore runs a test on a store without rounds, in which each key has a table of its own.
func withSampledStore(t *testing.T, test func(s *smallStore, keys []string)) {
	withSmallStore(t, func(s *smallStore) {
		s.reclaimer.running.Store(true)
		keys := s.fill("k", 0, 3*smallTable)
		s.set("k", nil) // CompactRange can miss a full write buffer if the next one is empty
		require.NoError(s.t, s.compactInParts(util.Range{}, maxCompaction))
		test(s, keys)
	})
}

func TestSamplesFollowWritesWithoutReads(t *testing.T) {
	withSampledStore(t, func(s *smallStore, keys []string) {
		if got := s.garbageKeys(); got != nil {
			s.t.Fatalf("got garbage %q, want none", got)
		}

		// Each of keys is the only key of its table, and so that table's sample. A deletion or an
		// overwrite makes the sample garbage. A key that is in no table has no sample.
		deleted, overwritten := keys[0], keys[1]
		s.set(deleted, nil)
		s.set(overwritten, []byte("small"))
		s.set("in no table", []byte("small"))
		want := []string{deleted, overwritten}

		s.wantNoIO(func() {
			for range 2 { // the second survey must remember what the first has found
				if got := s.garbageKeys(); !slices.Equal(got, want) {
					s.t.Errorf("got garbage %q, want %q", got, want)
				}
			}
		})
	})
}

func TestWriteDuringARefreshIsNeitherBlockedNorMissed(t *testing.T) {
	withSampledStore(t, func(s *smallStore, keys []string) {
		s.garbageKeys()
		s.samples.refresh(func(yield func(Table) bool) {
			slices.Values(s.Tables())(yield)
			// refresh has found all samples live, and has not yet replaced its map.
			if !s.samples.mu.TryLock() {
				s.t.Fatal("refresh holds the lock that the writer needs")
			}
			s.samples.mu.Unlock()
			s.set(keys[0], nil)
		})
		if got := s.garbageKeys(); !slices.Equal(got, keys[:1]) {
			s.t.Errorf("got garbage %q, want %q", got, keys[:1])
		}
	})
}

func TestSamplesOfRemovedTablesAreForgotten(t *testing.T) {
	withSampledStore(t, func(s *smallStore, keys []string) {
		s.garbageKeys()
		s.setAll(keys[1:], nil)
		require.NoError(s.t, s.compactInParts(util.Range{}, maxCompaction))
		s.garbageKeys()
		if tables, watched := len(s.samples.tables), len(s.samples.writes); tables != 1 || watched != 1 {
			s.t.Errorf("the cache has %d tables and %d keys, want one of each", tables, watched)
		}
	})
}

func TestStatsIncludeSurveys(t *testing.T) {
	withSampledStore(t, func(s *smallStore, _ []string) {
		var before, after leveldb.DBStats
		require.NoError(s.t, s.Stats(&before))
		s.garbageKeys()
		require.NoError(s.t, s.Stats(&after))
		if got, want := int64(after.IORead-before.IORead), 2*s.live()*99/100; got < want {
			s.t.Errorf("IORead rose by %d bytes, want at least %d: each value and its lookup", got, want)
		}
	})
}

// The tables can grow during the round that the last write has started, since that write is still
// being flushed. That does not show that further rounds are futile.
func TestRoundThatSeemsFutileIsRepeated(t *testing.T) {
	withSampledStore(t, func(s *smallStore, keys []string) {
		s.setAll(keys[:4], nil)
		s.set(keys[20], nil) // too little for routinePolicy
		written := s.reclaimer.written.Load()
		s.files = openHook{s.files, sync.OnceFunc(func() {
			s.set("large", s.noise(20*smallTable))
			s.reclaimer.written.Store(written)
		})}
		s.reclaimIfDue()
		s.reclaimer.running.Store(false)
		s.idle(5*time.Minute, false)
		s.wantAtMost(s.live() + smallTable)
	})
}

// unreadableTables fails to open any file.
type unreadableTables struct{ storage.Storage }

func (unreadableTables) Open(storage.FileDesc) (storage.Reader, error) { return nil, fs.ErrNotExist }

// A survey that misses tables neither remembers them, nor concludes that no range is drained.
func TestFailedSurveyIsRepeated(t *testing.T) {
	withSampledStore(t, func(s *smallStore, keys []string) {
		files := s.files
		s.files = unreadableTables{files}
		s.set(keys[0], nil) // too little for routinePolicy
		s.reclaimIfDue()
		time.Sleep(reclaimInterval)
		s.reclaimIfDue()
		s.files = files
		s.reclaimer.running.Store(false)
		before := s.Size()
		s.idle(5*time.Minute, false)
		s.wantAtMost(before - drainedTables*smallTable)
	})
}
