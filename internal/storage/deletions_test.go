package storage

import (
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// The store compacts ranges with many tombstones as soon as no older snapshot is open. goleveldb
// alone would not.
func TestDeletedKeysAreCompactedAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// The memtable must never fill up. goleveldb can delay the flush of a full memtable until the
		// next one is full, and a manual compaction misses the tombstones in it.
		s, err := OpenMemory(&opt.Options{WriteBuffer: 8 << 20})
		require.NoError(t, err)
		defer time.Sleep(time.Minute) // one goleveldb goroutine briefly outlives Close
		defer s.Close()

		const jobs = 2 * minDeletions
		each := func(format string, do func(b *Batch, key []byte)) {
			write(t, s, func(b *Batch) {
				for i := range jobs {
					do(b, fmt.Appendf(nil, format, i))
				}
			})
		}
		put := func(b *Batch, key []byte) { b.Put(key, make([]byte, 100), 1) }
		remove := func(b *Batch, key []byte) { b.Delete(key) }
		size := func(prefix string) int64 {
			sizes, err := s.SizeOf([]util.Range{*util.BytesPrefix([]byte(prefix))})
			require.NoError(t, err)
			return sizes.Sum()
		}

		each("a/%06d", put)
		each("k/%06d", put)
		each("z/%06d", put)
		require.NoError(t, s.CompactRange(util.Range{}))
		live := size("k/")

		view, err := s.Snapshot()
		require.NoError(t, err)
		each("a/%06d", remove)
		each("z/%06d", remove)
		time.Sleep(time.Minute)
		if size("a/") == 0 || size("z/") == 0 {
			t.Error("keys that an open snapshot can read were compacted away")
		}

		view.Release()
		time.Sleep(time.Minute)
		if a, z := size("a/"), size("z/"); a != 0 || z != 0 {
			tables, _ := s.db.GetProperty("leveldb.sstables")
			t.Errorf("the deleted ranges take %d and %d bytes, want 0; tables:\n%s", a, z, tables)
		}
		if now := size("k/"); now < live/2 {
			t.Errorf("the live range takes %d bytes, of %d; want at least half", now, live)
		}
	})
}

// Tombstones whose compaction does not fit on the disk are compacted once it fits, even if no more
// keys are deleted. A full disk shortens the pause between compactions.
func TestSweepOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := OpenMemory(nil)
		require.NoError(t, err)
		defer time.Sleep(time.Minute) // one goleveldb goroutine briefly outlives Close
		defer s.Close()
		var free atomic.Int64
		free.Store(1 << 30)
		s.free = func() (int64, bool) { return free.Load(), true }
		each := func(do func(b *Batch, key []byte)) {
			write(t, s, func(b *Batch) {
				for i := range 2 * minDeletions {
					do(b, fmt.Appendf(nil, "%06d", i))
				}
			})
		}
		each(func(b *Batch, key []byte) { b.Put(key, nil, 1) })
		require.NoError(t, s.CompactRange(util.Range{}))
		before := s.Size()

		begun := time.Now()
		time.AfterFunc(time.Second, func() { free.Store(1) })
		if !s.pauseUnless(time.Hour, s.nearlyFull) || time.Since(begun) > sweepInterval {
			t.Errorf("the pause took %v on a full disk, want true after at most %v", time.Since(begun), sweepInterval)
		}

		each(func(b *Batch, key []byte) { b.Delete(key) })
		time.Sleep(time.Minute)
		if s.Size() < before {
			t.Error("the store was compacted without space")
		}
		free.Store(1 << 30)
		time.Sleep(time.Minute)
		if s.Size() > before/4 {
			t.Errorf("the store has %d bytes, and had %d before the deletions; want at most a quarter",
				s.Size(), before)
		}
	})
}

// Sparse tombstones are not swept, because that would cost more than skipping them.
func TestNoCompactionForFewDeletions(t *testing.T) {
	testmode.OnlyFull(t)
	s := newStore(t, "")
	for i := range 100 {
		write(t, s, func(b *Batch) {
			for j := range 200 {
				b.Put(fmt.Appendf(nil, "%03d/%03d", i, j), make([]byte, 1000), 1)
			}
		})
	}
	require.NoError(t, s.CompactRange(util.Range{}))
	d := &s.deletions
	for i := range 100 {
		d.keys = append(d.keys, fmt.Sprintf("%03d/000", i))
	}
	d.stride = 1
	d.count.Store(100)
	if ranges := s.rangesToSweep(); len(ranges) > 0 || len(d.keys) > 0 {
		t.Errorf("%q is to be compacted, and %d keys stay in the sample, want neither", ranges, len(d.keys))
	}
}

// The sample of deleted keys is bounded, and still represents all deletions.
func TestDeletionCountsAreBounded(t *testing.T) {
	var d deletionSample
	const n = 10 * maxDeletionKeys
	for i := range n {
		(*deletionCollector)(&d).Delete(fmt.Appendf(nil, "%09d", i))
	}
	if len(d.keys) >= maxDeletionKeys || len(d.keys)*d.stride < n*9/10 || len(d.keys)*d.stride > n*11/10 {
		t.Errorf("%d keys, each for %d, of %d deletions; want fewer than %d keys that stand for all deletions, within 10%%",
			len(d.keys), d.stride, n, maxDeletionKeys)
	}
	(*deletionCollector)(&d).Delete([]byte("\x00system"))
	if d.count.Load() != n {
		t.Error("a key of the system was counted")
	}
}

// slowTables wraps Files so that a test can block the opening of tables.
type slowTables struct {
	Files
	mu      sync.Mutex
	opening chan struct{} // Open sends on it, then waits to receive; nil disables blocking
}

func (f *slowTables) Open(fd storage.FileDesc) (storage.Reader, error) {
	f.mu.Lock()
	opening := f.opening
	f.mu.Unlock()
	if opening != nil && fd.Type == storage.TypeTable {
		opening <- struct{}{}
		<-opening
	}
	return f.Files.Open(fd)
}

// rangesToSweep may have to read from a slow disk. That must not block the state machine's writes.
func TestDeletionScanDoesNotBlockWrites(t *testing.T) {
	files := &slowTables{Files: newMemoryFiles()}
	s, err := openFiles(files, "", nil)
	require.NoError(t, err)
	defer s.Close()

	write(t, s, func(b *Batch) {
		for i := range 1000 {
			b.Put(fmt.Appendf(nil, "%06d", i), make([]byte, 1000), 1)
		}
	})
	require.NoError(t, s.CompactRange(util.Range{}))
	write(t, s, func(b *Batch) {
		for i := 100; i < 900; i++ {
			b.Delete(fmt.Appendf(nil, "%06d", i))
		}
	})

	opening := make(chan struct{})
	files.mu.Lock()
	files.opening = opening
	files.mu.Unlock()
	looked := make(chan []util.Range)
	go func() { looked <- s.rangesToSweep() }()
	<-opening
	files.mu.Lock()
	files.opening = nil
	files.mu.Unlock()

	written := make(chan error)
	go func() {
		var b Batch
		b.Delete([]byte("000900"))
		written <- s.Write(&b)
	}()
	select {
	case err := <-written:
		require.NoError(t, err)
	case <-time.After(5 * time.Minute):
		t.Error("a write waits")
		defer func() { <-written }()
	}

	opening <- struct{}{}
	if ranges := <-looked; len(ranges) == 0 {
		t.Error("nothing is to be compacted")
	}
	s.deletions.mu.Lock()
	defer s.deletions.mu.Unlock()
	if len(s.deletions.keys) != 1 {
		t.Errorf("%d deletions are left, want the one that came meanwhile", len(s.deletions.keys))
	}
}

// goleveldb can lose its request to flush a full memtable; see crashSafeStorage.Create. With one
// processor, it does so after each burst. The workaround depends on the scheduler, so it may miss some.
func TestFullMemtablesAreFlushed(t *testing.T) {
	const rounds, size = 100, 4 << 10
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		s, err := OpenMemory(&opt.Options{WriteBuffer: size})
		require.NoError(t, err)
		defer time.Sleep(time.Minute) // one goleveldb goroutine briefly outlives Close
		defer s.Close()

		late := 0
		for i := range rounds {
			for range 2 { // the second write waits for the flush that the first has started
				write(t, s, func(b *Batch) { b.Put(fmt.Append(nil, i), make([]byte, size*3/4), 1) })
			}
			synctest.Wait()
			journals, err := s.files.List(storage.TypeJournal) // a flush removes its memtable's journal
			require.NoError(t, err)
			late += len(journals) - 1
		}

		if late > rounds/4 {
			t.Errorf("%d of %d rounds left a full memtable unflushed, want at most %d", late, rounds, rounds/4)
		}
	})
}
