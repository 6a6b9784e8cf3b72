package storage

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

const (
	smallTable = 16 << 10
	// smallSlack is the constant in the bound on a smallStore: levels 0 and 1, and reclaimTables.
	smallSlack = (4 + 8 + reclaimTables) * smallTable
	smallData  = 128 * smallTable
)

// smallStore is a store with small tables and levels, in a synctest bubble.
type smallStore struct {
	*Store
	t       *testing.T
	random  *rand.ChaCha8
	version uint64
	want    map[string][]byte
}

func withSmallStore(t *testing.T, test func(*smallStore)) {
	withSmallStoreOn(t, newMemoryFiles(), test)
}

func withSmallStoreOn(t *testing.T, files Files, test func(*smallStore)) {
	synctest.Test(t, func(t *testing.T) {
		s := &smallStore{t: t, random: rand.NewChaCha8([32]byte{}), want: map[string][]byte{}}
		s.open(files)
		defer time.Sleep(time.Minute) // one goleveldb goroutine briefly outlives Close
		defer func() { s.Close() }()
		test(s)
		s.wantContent()
	})
}

func (s *smallStore) open(files Files) {
	store, err := openFiles(files, "", &opt.Options{
		WriteBuffer:         smallTable,
		CompactionTableSize: smallTable,
		CompactionTotalSize: 8 * smallTable / 10,
	})
	require.NoError(s.t, err)
	s.Store = store
}

func (s *smallStore) noise(n int) []byte {
	b := make([]byte, n)
	s.random.Read(b)
	return b
}

// set writes a key, or deletes it if value is nil.
func (s *smallStore) set(key string, value []byte) {
	s.version++
	write(s.t, s.Store, func(b *Batch) {
		if value == nil {
			b.Delete([]byte(key))
			delete(s.want, key)
		} else {
			b.Put([]byte(key), value, s.version)
			s.want[key] = value
		}
	})
}

// fill writes smallData bytes, and returns the keys in ascending order.
func (s *smallStore) fill(prefix string, keySize, valueSize int) (keys []string) {
	for i := range smallData / (keySize + valueSize) {
		keys = append(keys, fmt.Sprintf("%s%06d%s", prefix, i, s.noise(keySize)))
		s.set(keys[i], s.noise(valueSize))
	}
	synctest.Wait()
	return keys
}

func (s *smallStore) setAll(keys []string, value []byte) {
	for _, key := range keys {
		s.set(key, value)
	}
}

// compactAll compacts all user keys. It first waits for background work, because goleveldb's
// CompactRange misses a memtable that is being flushed.
func (s *smallStore) compactAll() {
	synctest.Wait()
	require.NoError(s.t, s.CompactRange(util.Range{}))
}

// idle calls Reclaim as a node does, for d.
func (s *smallStore) idle(d time.Duration, lowSpace bool) {
	for range d / (10 * time.Second) {
		s.Reclaim(lowSpace)
		time.Sleep(10 * time.Second)
	}
}

func (s *smallStore) live() (bytes int64) {
	for key, value := range s.want {
		bytes += int64(len(key) + len(value) + versionSize + keyTrailer)
	}
	return bytes
}

func (s *smallStore) wantAtMost(limit int64) {
	s.t.Helper()
	if got := s.Size(); got > limit {
		s.t.Errorf("the tables have %d bytes for %d live bytes, want at most %d", got, s.live(), limit)
	}
}

func (s *smallStore) wantNoIO(during func()) {
	s.t.Helper()
	var before, after leveldb.DBStats
	require.NoError(s.t, s.Stats(&before))
	during()
	require.NoError(s.t, s.Stats(&after))
	if after.IOWrite != before.IOWrite || after.IORead != before.IORead {
		s.t.Errorf("the store wrote %d bytes and read %d, want none", after.IOWrite-before.IOWrite, after.IORead-before.IORead)
	}
}

func (s *smallStore) wantContent() {
	it := s.db.NewIterator(nil, nil)
	defer it.Release()
	count := 0
	for ; it.Next(); count++ {
		if want, ok := s.want[string(it.Key())]; !ok || !bytes.Equal(it.Value()[versionSize:], want) {
			s.t.Fatalf("key %.20q is %.20q, want %.20q (present: %t)", it.Key(), it.Value()[versionSize:], want, ok)
		}
	}
	if count != len(s.want) {
		s.t.Errorf("got %d keys (%v), want %d", count, it.Error(), len(s.want))
	}
}

// deleteUnderSnapshot leaves values together with their tombstones in the last level.
func (s *smallStore) deleteUnderSnapshot(valueSize int) {
	keys := s.fill("k", 0, valueSize)
	view, err := s.Snapshot()
	require.NoError(s.t, err)
	defer view.Release()
	s.setAll(keys, nil)
	s.compactAll()
	if _, _, err := view.Get([]byte(keys[0]), nil); err != nil {
		s.t.Errorf("reading a deleted key from an older snapshot: %v", err)
	}
}

// However garbage came about, the tables shrink to about twice the live data. Then the store rests.
func TestGarbageIsReclaimed(t *testing.T) {
	testmode.OnlyFull(t)
	for name, makeGarbage := range map[string]func(*smallStore){
		"the oldest keys":             func(s *smallStore) { s.setAll(s.fill("k", 0, 2<<10)[:900], nil) },
		"few, very large values":      func(s *smallStore) { s.setAll(s.fill("k", 0, 4*smallTable), nil) },
		"long keys":                   func(s *smallStore) { s.setAll(s.fill("k", 4<<10, 0), nil) },
		"system keys":                 func(s *smallStore) { s.setAll(s.fill("\x00k", 0, 2<<10), nil) },
		"overwritten by small values": func(s *smallStore) { s.setAll(s.fill("k", 0, 8<<10), []byte("done")) },
		"under a snapshot":            func(s *smallStore) { s.deleteUnderSnapshot(2 << 10) },
		"tables of one key":           func(s *smallStore) { s.deleteUnderSnapshot(2 * smallTable) },
		"random keys": func(s *smallStore) {
			r := rand.New(s.random)
			s.setAll(slices.DeleteFunc(s.fill("k", 0, 2<<10), func(string) bool { return r.IntN(6) == 0 }), nil)
		},
		"before a restart": func(s *smallStore) {
			s.setAll(s.fill("k", 0, 8<<10), nil)
			require.NoError(s.t, s.Close())
			s.open(s.files.(Files))
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSmallStore(t, func(s *smallStore) {
				makeGarbage(s)
				s.idle(10*time.Minute, false)
				s.wantAtMost(2*s.live() + smallSlack)
				s.wantNoIO(func() { s.idle(time.Hour, false) })
			})
		})
	}
}

func TestReclaimWaitsForOlderSnapshots(t *testing.T) {
	withSmallStore(t, func(s *smallStore) {
		keys := s.fill("k", 0, 8<<10)
		older, err := s.Snapshot()
		require.NoError(s.t, err)
		// A round that started amid the deletions would plan only for some, and the next would wait for newer.
		s.scheduleReclaim()
		s.setAll(keys, nil)
		s.idle(2*time.Minute, false)
		s.wantNoIO(func() { s.idle(5*time.Minute, false) })
		newer, err := s.Snapshot()
		require.NoError(s.t, err)
		defer newer.Release()
		older.Release()
		s.idle(time.Minute, false)
		s.wantAtMost(smallSlack)
	})
}

func TestCompactRangeFreesTheLastLevel(t *testing.T) {
	withSmallStore(t, func(s *smallStore) {
		s.deleteUnderSnapshot(2 << 10)
		s.compactAll()
		s.wantAtMost(smallTable)
	})
}

// Sparse garbage is not worth a compaction until space is low. Then it waits only for the space
// that the compaction needs.
func TestReclaimOnAFullDisk(t *testing.T) {
	withSmallStore(t, func(s *smallStore) {
		var free atomic.Int64
		free.Store(1 << 30)
		s.free = func() (int64, bool) { return free.Load(), true }
		for i, key := range s.fill("k", 0, 4<<10) {
			if i%4 == 0 {
				s.set(key, nil)
			}
		}
		s.idle(5*time.Minute, false)
		free.Store(1)
		s.idle(time.Minute, true)
		if got, want := s.Size(), int64(smallData-smallSlack); got < want {
			s.t.Errorf("the tables have %d bytes, want at least %d", got, want)
		}
		free.Store(1 << 30)
		s.idle(10*time.Second, true)
		s.wantAtMost(s.live() * 11 / 10)
	})
}

// The pause between rounds depends on how long they work, and not on how long they wait.
func TestReclaimIsPromptAfterALongScan(t *testing.T) {
	withSmallStore(t, func(s *smallStore) {
		keys := s.fill("k", 0, 4<<10)
		s.compactAll()
		scan := s.NewIterator(nil, nil)
		s.idle(10*time.Minute, true)
		scan.Release()
		s.idle(time.Minute, true)
		s.setAll(keys[:len(keys)/2], nil)
		s.idle(10*time.Second, true)
		s.wantAtMost(s.live() * 11 / 10)
	})
}

func TestReclaimRetriesARefusedFlush(t *testing.T) {
	withSmallStore(t, func(s *smallStore) {
		var free atomic.Int64
		s.free = func() (int64, bool) { return free.Load(), true }
		s.set("k", s.noise(smallTable/2))
		s.set("k", nil)
		s.idle(time.Minute, true)
		free.Store(1 << 30)
		s.idle(10*time.Second, true)
		if got, want := s.DiskUsage(), int64(smallTable/8); got > want {
			s.t.Errorf("the store has %d bytes and no keys, want at most %d", got, want)
		}
	})
}

// openHook calls a function before a file is opened.
type openHook struct {
	storage.Storage
	before func()
}

func (h openHook) Open(fd storage.FileDesc) (storage.Reader, error) {
	h.before()
	return h.Storage.Open(fd)
}

// A survey misses the tables that a compaction replaces meanwhile, so it proves nothing.
func TestReclaimRepeatsASurveyDuringACompaction(t *testing.T) {
	withSmallStore(t, func(s *smallStore) {
		s.reclaimer.running.Store(true) // no round starts yet
		keys := s.fill("k", 0, 4<<10)
		view, err := s.Snapshot() // makes the compaction keep the garbage
		require.NoError(s.t, err)
		s.setAll(keys, nil)
		s.files = openHook{s.files, sync.OnceFunc(func() {
			if err := s.db.CompactRange(util.Range{}); err != nil {
				s.t.Error(err)
			}
			view.Release()
			synctest.Wait() // until the old tables are removed
		})}
		s.reclaimIfDue()
		s.reclaimer.running.Store(false)
		s.idle(10*time.Minute, false)
		s.wantAtMost(smallSlack)
	})
}

// On a full disk, any write could fail and stop the node. With little space, so could a compaction
// whose input an iterator keeps.
func TestReclaimDoesNotFillTheDisk(t *testing.T) {
	for name, free := range map[string]int64{"no space": 0, "an open iterator": 20 * smallTable} {
		t.Run(name, func(t *testing.T) {
			withSmallStore(t, func(s *smallStore) {
				s.free = func() (int64, bool) { return free, true }
				s.setAll(s.fill("k", 0, 4<<10)[:200], nil)
				s.set("unflushed", s.noise(smallTable/4))
				if free > 0 {
					defer s.NewIterator(nil, nil).Release()
				}
				synctest.Wait()
				before := s.diskWrites()
				s.idle(10*time.Minute, true)
				if got := s.diskWrites() - before; got > 0 {
					s.t.Errorf("the store wrote %d bytes, want none", got)
				}
			})
		})
	}
}

func TestRewriteKeepsConcurrentWrites(t *testing.T) {
	testmode.OnlyFull(t)
	s := newStore(t, "")
	key := []byte("k")
	var done atomic.Bool
	var rewriting sync.WaitGroup
	defer rewriting.Wait()
	defer done.Store(true)
	rewriting.Go(func() {
		for !done.Load() && s.rewrite(key) == nil {
		}
	})
	for want := range uint64(20_000) {
		write(t, s, func(b *Batch) { b.Put(key, nil, want) })
		if _, got, err := s.Get(key, nil); err != nil || got != want {
			t.Fatalf("a rewrite undid a write: got version %d (%v), want %d", got, err, want)
		}
	}
}

func TestRoundIsDue(t *testing.T) {
	const written, diskWrites = 10, 100
	for _, test := range []struct {
		name string
		last lastRound
		want bool
	}{
		{"after a start", lastRound{}, true},
		{"too soon", lastRound{notBefore: time.Now().Add(time.Hour)}, false},
		{"futile, and only compactions since", lastRound{written: written, futile: true}, false},
		{"futile, and a write since", lastRound{written: written - 1, futile: true}, true},
		{"clean, and nothing since", lastRound{written: written, cleanAt: diskWrites}, false},
		{"clean, and a compaction since", lastRound{written: written, cleanAt: diskWrites - 1}, true},
	} {
		if got := test.last.isDue(written, diskWrites); got != test.want {
			t.Errorf("%s: got %t, want %t", test.name, got, test.want)
		}
	}
}

// Manual compactions delay the writer, so a store within its bound compacts only ranges that are
// nearly all garbage.
func TestRoutinePolicy(t *testing.T) {
	for _, test := range []struct {
		name, samples string
		want          []sampleSpan
	}{
		{"mostly garbage, within the bound", "xx.xx.xx.xx.....", nil},
		{"mostly garbage, beyond the bound", "xx.xx.xx.xx", []sampleSpan{{0, 11}}},
		{"only garbage, within the bound", "xxxx............", []sampleSpan{{0, 4}}},
	} {
		v := surveyOf(test.samples)
		if got := v.worthCompacting((&Store{tableSize: 1}).routinePolicy(v)); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}

// surveyOf returns samples of one byte: x is garbage, o is garbage in level 0, and a dot is live.
func surveyOf(samples string) (v survey) {
	for _, c := range samples {
		v = append(v, sample{bytes: 1, garbage: c != '.', table: Table{Level: map[rune]int{'x': firstDeepLevel}[c]}})
	}
	return v
}

func TestWorthCompacting(t *testing.T) {
	for samples, want := range map[string][]sampleSpan{
		"":                nil,
		"x.x.x.x.":        nil,
		"oooooo":          nil,
		"..xxx..":         {{2, 5}},
		"xx.xox.":         {{0, 6}},
		"xxxxxx....xxx..": {{0, 6}, {10, 13}},
	} {
		if got := surveyOf(samples).worthCompacting(reclaimPolicy{minLevel: 2, worth: 1, minGain: 3}); !slices.Equal(got, want) {
			t.Errorf("%q: got %v, want %v", samples, got, want)
		}
	}
}
