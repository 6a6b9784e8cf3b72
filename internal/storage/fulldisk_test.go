package storage

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

var fullDiskSeeds = flag.Uint64("fulldisk.seeds", 0, "how many seeds TestMakingSpaceOnFullDisk tries")

// smallDisk has files in memory, and fails the writes that exceed its capacity.
type smallDisk struct {
	Files
	mu             sync.Mutex
	sizes          map[storage.FileDesc]int64
	used, capacity int64
}

func newSmallDisk() *smallDisk {
	return &smallDisk{Files: newMemoryFiles(), sizes: map[storage.FileDesc]int64{}, capacity: math.MaxInt64}
}

func (d *smallDisk) free() (int64, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.capacity - d.used, true
}

func (d *smallDisk) setFree(free int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.capacity = d.used + free
}

// Close keeps the files for a restart.
func (d *smallDisk) Close() error { return nil }

func (d *smallDisk) Create(fd storage.FileDesc) (storage.Writer, error) {
	w, err := d.Files.Create(fd)
	if fd.Type == storage.TypeManifest { // beside real tables, its size does not matter
		return w, err
	}
	return smallDiskWriter{w, d, fd}, err
}

func (d *smallDisk) Remove(fd storage.FileDesc) error {
	d.mu.Lock()
	d.used -= d.sizes[fd]
	delete(d.sizes, fd)
	d.mu.Unlock()
	return d.Files.Remove(fd)
}

type smallDiskWriter struct {
	storage.Writer
	disk *smallDisk
	fd   storage.FileDesc
}

func (w smallDiskWriter) Write(b []byte) (int, error) {
	w.disk.mu.Lock()
	defer w.disk.mu.Unlock()
	if w.disk.used+int64(len(b)) > w.disk.capacity {
		return 0, syscall.ENOSPC
	}
	w.disk.used += int64(len(b))
	w.disk.sizes[w.fd] += int64(len(b))
	return w.Writer.Write(b)
}

// column is a kind of value. Each record has one value of each column.
type column struct {
	size           int
	content        string
	deletedPercent int
}

func (c column) value(s *smallStore, record []byte) []byte {
	switch c.content {
	case "noise":
		return s.noise(c.size)
	case "text":
		return bytes.Repeat(s.noise(c.size/4+1), 4)[:c.size]
	case "copy": // compresses only beside the other copies of its record
		return record[:c.size]
	}
	return make([]byte, c.size)
}

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

// fillAndDelete writes random records, and then deletes some of their values.
func (s *smallStore) fillAndDelete(r *rand.Rand) {
	columns := make([]column, 1+r.IntN(4))
	for i := range columns {
		columns[i] = column{
			oneOf(r, 20, 200, 800, 2<<10, smallTable),
			oneOf(r, "noise", "text", "copy", "zeros"),
			oneOf(r, 0, 0, 50, 100, 100),
		}
	}
	size, order := oneOf[int64](r, 3, 6, 20)*smallTable, oneOf(r, "ascending", "descending", "random")
	s.t.Logf("%d bytes of %+v, in %s order", size, columns, order)

	var deleted []string
	for n := 0; s.Size() < size && n < 500; n++ {
		id, record := map[string]int{"ascending": n, "descending": 999_999 - n, "random": r.IntN(1e6)}[order], s.noise(smallTable)
		for i, c := range columns {
			key := fmt.Sprintf("%06d/%d", id, i)
			s.set(key, c.value(s, record))
			if r.IntN(100) < c.deletedPercent {
				deleted = append(deleted, key)
			}
		}
		synctest.Wait()
	}

	if r.IntN(2) == 0 {
		s.compactAll()
	}
	s.setAll(deleted, nil)
	synctest.Wait()
}

// makeSpaceAsNodeDoes lets the store free space by itself or on request. It reports whether a write
// has failed.
func (s *smallStore) makeSpaceAsNodeDoes(onRequest bool) (failed bool) {
	var err error
	if onRequest {
		err = s.CompactRange(util.Range{})
	} else {
		s.idle(time.Minute, true)
	}
	synctest.Wait()
	failed = s.failure.get() != nil
	if err != nil && !failed && !errors.Is(err, errs.ErrNoSpace) {
		s.t.Error(err)
	}
	return failed
}

// Whatever the data and the free space are, the merge of makeSpace fits. Any other compaction that
// fills the disk is not repeated after a restart. With enough space, the garbage goes. A neighbor
// that once filled the disk changes none of that.
func TestMakingSpaceOnFullDisk(t *testing.T) {
	testmode.OnlyFull(t)
	seeds := uint64(10)
	switch {
	case *fullDiskSeeds > 0:
		seeds = *fullDiskSeeds
	case testmode.Deep():
		seeds = 1000
	case testmode.Full() && !testmode.Race:
		seeds = 80
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			disk := newSmallDisk()
			withSmallStoreOn(t, disk, func(s *smallStore) { s.growFreeSpace(disk, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

// With this seed, a small value in the memtable keeps its large neighbor from compressing. The merge
// then writes a quarter more than its dry run.
func TestMergeFitsIfALargeValueCompressesWorse(t *testing.T) {
	const seed = 264
	disk := newSmallDisk()
	withSmallStoreOn(t, disk, func(s *smallStore) { s.growFreeSpace(disk, rand.New(rand.NewPCG(seed, 0))) })
}

// growFreeSpace raises the free space in small steps, so that each compaction starts with little to
// spare.
func (s *smallStore) growFreeSpace(disk *smallDisk, r *rand.Rand) {
	if r.IntN(2) == 0 {
		s.surviveNeighbor(disk)
	}
	s.fillAndDelete(r)

	s.free = disk.free
	for free, size := int64(1<<10), s.DiskUsage(); free < 2*size; free += 1 + r.Int64N(size/16+1) {
		disk.setFree(free)
		if err := s.makeSpace(); err != nil {
			s.t.Fatalf("makeSpace with %d bytes free beside %d: %v", free, size, err)
		}
		synctest.Wait()

		if onRequest := r.IntN(2) == 0; s.makeSpaceAsNodeDoes(onRequest) {
			s.t.Logf("a compaction did not fit into %d bytes", free)
			s.restartOn(disk)
			if s.failure.get() != nil {
				s.t.Log("goleveldb's own compaction does not fit either, and the store cannot refuse that")
				disk.setFree(1 << 30)
				s.restartOn(disk)
			} else if s.makeSpaceAsNodeDoes(onRequest) {
				s.t.Fatalf("the disk is full again after a restart: %v", s.failure.get())
			}
		}
	}

	disk.setFree(1 << 30)
	s.compactAll()
	s.wantAtMost(2*s.live() + smallTable)
}

// surviveNeighbor lets another program fill the disk during a compaction, and then free it. The
// store must then ask for no more space than before.
func (s *smallStore) surviveNeighbor(disk *smallDisk) {
	s.set("key", s.noise(100))
	s.free = func() (int64, bool) { disk.setFree(0); return 1 << 30, true }
	if failed := s.makeSpaceAsNodeDoes(true); !failed {
		s.t.Fatal("the compaction has succeeded on a full disk")
	}
	disk.setFree(1 << 30)
	s.restartOn(disk)
	s.idle(time.Minute, false)
	disk.setFree(s.CompactionSpace() + s.Unflushed())
	require.NoError(s.t, s.checkSpace())
	disk.setFree(1 << 30)
}

func (s *smallStore) restartOn(disk *smallDisk) {
	_ = s.Close() // returns the write error
	s.open(disk)
	s.free = disk.free
	synctest.Wait()
}

// A compaction fills the disk, because less is free than the disk reports. After the restart the
// store refuses it, until there is much more space.
func TestCompactionThatFilledTheDiskIsNotRepeated(t *testing.T) {
	testmode.OnlyFull(t)
	disk := newSmallDisk()
	withSmallStoreOn(t, disk, func(s *smallStore) {
		keys := s.fill("k", 0, 2<<10)
		s.compactAll()
		s.setAll(slices.DeleteFunc(keys, func(key string) bool { return key[len(key)-1]%2 == 0 }), nil)
		synctest.Wait()

		disk.setFree(smallTable)
		reported := 2 * s.CompactionSpace()
		for start, wantFailure := range []bool{true, false, false} {
			s.free = func() (int64, bool) { return reported, true }
			if failed := s.makeSpaceAsNodeDoes(false); failed != wantFailure {
				t.Fatalf("start %d: got the failure %v, want one: %t", start, s.failure.get(), wantFailure)
			}
			s.restartOn(disk)
		}

		disk.setFree(1 << 30)
		s.compactAll()
		s.restartOn(disk)
		if s.overrun.Load() {
			t.Error("the marker has outlived a successful compaction")
		}
	})
}

// lateFlushes delays the creation of each table until resume is closed.
type lateFlushes struct {
	Files
	resume chan struct{}
}

func (f *lateFlushes) Create(fd storage.FileDesc) (storage.Writer, error) {
	if fd.Type == storage.TypeTable {
		<-f.resume
	}
	return f.Files.Create(fd)
}

// A compaction begins with the flush of a full memtable. If that fills the disk, the store cannot
// even reopen.
func TestFullMemtableNeedsSpaceUntilItIsFlushed(t *testing.T) {
	files := &lateFlushes{Files: newMemoryFiles()}
	withSmallStoreOn(t, files, func(s *smallStore) {
		files.resume = make(chan struct{}) // belongs to the bubble
		s.free = func() (int64, bool) { return smallTable, true }
		s.set("a", s.noise(smallTable*3/4))
		s.set("b", s.noise(smallTable/2)) // begins the second journal
		synctest.Wait()
		if err := s.checkSpace(); !errors.Is(err, errs.ErrNoSpace) {
			t.Errorf("before the flush, checkSpace returned %v, want ErrNoSpace", err)
		}

		close(files.resume)
		s.free = func() (int64, bool) { return 1 << 30, true }
		s.compactAll()
		if got := s.Unflushed(); got != 0 {
			t.Errorf("after the flush, %d bytes are unflushed, want 0", got)
		}
	})
}

// Another program may have filled the disk. The marker must not outlive that.
func TestMarkerGoesWhenTheDiskHasHadSpace(t *testing.T) {
	disk := newSmallDisk()
	withSmallStoreOn(t, disk, func(s *smallStore) {
		s.fill("k", 0, 2<<10)
		s.compactAll()
		marker, err := s.files.Create(overrunMarker)
		require.NoError(t, err)
		require.NoError(t, marker.Close())
		s.restartOn(disk)
		for _, factor := range []int64{overrunFactor - 1, overrunFactor + 1} {
			disk.setFree(factor * s.CompactionSpace())
			s.Reclaim(false)
			synctest.Wait()
			s.restartOn(disk)
			if s.overrun.Load() != (factor < overrunFactor) {
				t.Errorf("with %d times the space, the marker exists: %v, want %v",
					factor, s.overrun.Load(), factor < overrunFactor)
			}
		}
	})
}

// Scattered overwrites make sparse tables, each of which overlaps levelRatio tables of the next
// level. A compaction across the boundary between two of them rewrites both sets in one step.
func TestCompactionSpaceCoversTwoSparseTables(t *testing.T) {
	testmode.OnlyFull(t)
	disk := newSmallDisk()
	withSmallStoreOn(t, disk, func(s *smallStore) {
		keys := s.fill("k", 0, 256)
		s.compactAll()
		for i := 0; i < len(keys); i += 50 {
			s.set(keys[i], s.noise(256))
		}
		synctest.Wait()

		s.free = disk.free
		for i := 0; i+200 < len(keys); i += 1500 {
			disk.setFree(s.CompactionSpace() + s.Unflushed())
			require.NoError(t, s.CompactRange(util.Range{Start: []byte(keys[i]), Limit: []byte(keys[i+200])}))
			synctest.Wait()
		}
	})
}
