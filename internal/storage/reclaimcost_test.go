package storage

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// scaledStore is a store whose sizes are the defaults divided by a scale, in a synctest bubble.
// Like the state machine, it writes a system key in each batch, and calls Throttle afterwards.
type scaledStore struct {
	*smallStore
	scale int
	disk  *readCounter
}

func withScaledStore(t *testing.T, scale int, files Files, test func(scaledStore)) {
	synctest.Test(t, func(t *testing.T) {
		s := scaledStore{&smallStore{t: t, random: rand.NewChaCha8([32]byte{})}, scale, &readCounter{Files: files}}
		s.open()
		defer time.Sleep(time.Minute) // one goleveldb goroutine briefly outlives Close
		defer s.close()
		test(s)
	})
}

func (s scaledStore) open() {
	o := WithBlockCache(nil, blockCacheSize/s.scale)
	o.WriteBuffer /= s.scale
	o.CompactionTableSize /= s.scale
	o.CompactionTotalSize /= s.scale
	o.CompactionTotalSizeMultiplierPerLevel = DefaultLevelMultipliers()
	o.BlockSize /= s.scale
	var err error
	s.Store, err = openFiles(s.disk, "", o)
	require.NoError(s.t, err)
}

// close first waits for the background compactions. Close would wait for them on a mutex, which
// stops the bubble's clock, and with it a slowDisk.
func (s scaledStore) close() {
	s.cancel()
	s.background.Wait()
	require.NoError(s.t, s.Close())
}

func (s scaledStore) restart() {
	s.close()
	s.open()
}

func (s scaledStore) apply(fill func(*Batch)) {
	s.version++
	write(s.t, s.Store, func(b *Batch) {
		fill(b)
		require.NoError(s.t, b.SetApplied(Position{Index: s.version}))
	})
	s.Throttle(s.t.Context(), true, time.Second/time.Duration(s.scale))
}

func numbered(prefix string, i int) []byte { return fmt.Appendf(nil, "%s%08d", prefix, i) }

// put writes a value whose size is given before scaling, and waits for the compactions.
func (s scaledStore) put(key []byte, size int) {
	s.apply(func(b *Batch) { b.Put(key, s.noise(size/s.scale), s.version) })
	synctest.Wait()
}

func (s scaledStore) remove(key []byte) {
	s.apply(func(b *Batch) { b.Delete(key) })
	synctest.Wait()
}

// reads returns how many bytes the store reads during a call, multiplied by the scale.
func (s scaledStore) reads(during func()) float64 {
	before := s.disk.bytes.Load()
	during()
	return float64(s.disk.bytes.Load()-before) * float64(s.scale)
}

// readCounter counts the bytes that are read from tables.
type readCounter struct {
	Files
	bytes atomic.Int64
}

type countedTable struct {
	storage.Reader
	bytes *atomic.Int64
}

func (c *readCounter) Open(fd storage.FileDesc) (storage.Reader, error) {
	r, err := c.Files.Open(fd)
	if err != nil {
		return nil, err
	}
	return countedTable{r, &c.bytes}, nil
}

func (t countedTable) ReadAt(b []byte, at int64) (int, error) {
	t.bytes.Add(int64(len(b)))
	return t.Reader.ReadAt(b, at)
}

// Each compaction of level 0 rewrites level 1, even if the keys ascend. Compressible values make
// level 0 smaller, so they show whether level 1 is too large for it.
func TestWriteAmplificationOfCompressibleValues(t *testing.T) {
	testmode.OnlyFull(t)
	const (
		scale = 128
		size  = 1 << 10 // of a value, after scaling; a third of it is incompressible
		count = 1536 << 20 / scale / size
		limit = 3.0 // the flush, and twice as much into level 1
	)
	files, err := NewMemoryRoot().Open("")
	require.NoError(t, err)

	withScaledStore(t, scale, files, func(s scaledStore) {
		for i := range count {
			value := append(s.noise(size/3), make([]byte, size-size/3)...)
			s.apply(func(b *Batch) { b.Put(numbered("event/", i), value, s.version) })
			synctest.Wait()
		}

		var stats leveldb.DBStats
		require.NoError(t, s.Stats(&stats))
		if got := float64(stats.LevelWrite.Sum()) / float64(stats.LevelSizes.Sum()); got > limit {
			t.Errorf("each stored byte was written to tables %.1f times, want at most %.1f", got, limit)
		}
	})
}

// A writer replaces its oldest values at 10 MiB/s. Times are divided by the scale too, so the rates
// are real.
func TestReclaimingKeepsUpWithAWriter(t *testing.T) {
	const rate = 10 << 20
	ascending := func(i int) []byte { return numbered("job/", i) }
	scattered := func(i int) []byte { return fmt.Appendf(nil, "job/%016x", uint64(i)*0x9e3779b97f4a7c15) }
	for _, test := range []struct {
		name              string
		key               func(int) []byte
		scale, size       int           // size is that of a value, after scaling
		disk, live, total int           // MiB/s, MiB, MiB
		written           float64       // limit, in bytes per byte
		lag               time.Duration // limit
		only              func(testing.TB)
	}{
		{"a queue", ascending, 64, 8 << 10, 125, 256, 1536, 6, 5 * time.Second, testmode.OnlyFull},
		{"a queue on a slow disk", ascending, 16, 8 << 10, 64, 256, 1536, 6, 8 * time.Second, testmode.OnlyDeep},
		{"random keys", scattered, 64, 8 << 10, 125, 900, 3072, 10, 5 * time.Second, testmode.OnlyDeep},
		{"values of 8 MiB", ascending, 64, 128 << 10, 125, 256, 1536, 6, 5 * time.Second, testmode.OnlyFull},
	} {
		t.Run(test.name, func(t *testing.T) {
			test.only(t)
			scale, size := time.Duration(test.scale), test.size
			live, total := test.live<<20/test.scale/size, test.total<<20/test.scale/size
			perTable := tableSize >> 20 * time.Second / time.Duration(test.disk) / scale

			withScaledStore(t, test.scale, slowDisk{newMemoryFiles(), perTable}, func(s scaledStore) {
				var lag time.Duration
				var peak int64
				begun := time.Now()
				for i := range total {
					due := begun.Add(time.Duration(i*size) * time.Second / rate)
					time.Sleep(time.Until(due))
					s.apply(func(b *Batch) {
						b.Put(test.key(i+live), s.noise(size), s.version)
						b.Delete(test.key(i))
					})
					lag, peak = max(lag, scale*time.Since(due)), max(peak, int64(test.scale)*s.Size()>>20)
				}

				written, maxPeak := float64(s.diskWrites())/float64(total*size), int64(2*test.live+160)
				t.Logf("the writer fell %v behind; %.1f bytes written per byte; up to %d MiB of tables", lag, written, peak)
				if lag > test.lag || written > test.written || peak > maxPeak {
					t.Errorf("want at most %v, %v bytes and %d MiB", test.lag, test.written, maxPeak)
				}
			})
		})
	}
}

// A survey of values of 8 MiB reads each of them twice: in its table, and as the key's current
// value. The store must not repeat that, and must still notice when such a value becomes garbage.
func TestLargeValuesAreNotReadRepeatedly(t *testing.T) {
	testmode.OnlyFull(t)
	const scale, size, count = 128, 8 << 20, 48
	for name, wait := range map[string]func(scaledStore){
		"routine":   func(s scaledStore) { s.idle(time.Minute, false) },
		"low space": func(s scaledStore) { s.idle(time.Minute, true) },
		"compacted": func(s scaledStore) { require.NoError(s.t, s.CompactRange(util.Range{})) },
	} {
		t.Run(name, func(t *testing.T) {
			withScaledStore(t, scale, newMemoryFiles(), func(s scaledStore) {
				wantReads := func(what string, limit float64, during func()) {
					got := s.reads(during) / (count * size)
					t.Logf("%s read %.1f times the data", what, got)
					if got > limit {
						t.Errorf("want at most %v times", limit)
					}
				}
				emptyPuts := func() {
					for i := range 10 {
						s.put(numbered("empty/", i), 0)
						wait(s)
					}
				}

				wantReads("the load", 6, func() {
					for i := range count {
						s.put(numbered("blob/", i), size)
						s.idle(10*time.Second, false)
					}
				})
				wantReads("ten empty puts", 3, emptyPuts)
				s.restart()
				wantReads("ten empty puts after a restart", 3, emptyPuts)

				for i := range count * 3 / 4 {
					s.put(numbered("blob/", i), 0)
				}
				wait(s)
				wait(s)
				s.wantAtMost((2*count*size/4 + 4*size) / scale)
			})
		})
	}
}

// An iterator reads the deleted values before its first key. They are too few for the sweep, and
// too small a part of the store to matter for its size.
func TestDrainedQueueBecomesFast(t *testing.T) {
	testmode.OnlyFull(t)
	const scale, size = 256, 512 << 10
	for _, test := range []struct {
		name           string
		other, backlog int // MiB
		restart, deep  bool
		busy           bool // the store goes on writing other keys, so no round is due by time
	}{
		{name: "in the upper levels", backlog: 48},
		{name: "before a restart", backlog: 48, restart: true},
		{name: "beside other data", other: 3072, backlog: 128},
		{name: "in the last level", other: 512, backlog: 28, deep: true},
		{name: "beside a busy writer", other: 1024, backlog: 48, deep: true, busy: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			withScaledStore(t, scale, newMemoryFiles(), func(s scaledStore) {
				for i := range test.other {
					s.put(numbered("archive/", i), 1<<20)
				}
				jobs := test.backlog << 20 / size
				for i := range jobs + 1 {
					s.put(numbered("queue/", i), size)
				}
				if test.deep {
					require.NoError(t, s.CompactRange(util.Range{}))
				}
				s.idle(2*time.Minute, false)

				for i := range jobs {
					s.remove(numbered("queue/", i))
				}
				if test.restart {
					s.restart()
				}
				if test.busy {
					for i := range 512 {
						s.put(numbered("other/", i), 1<<20)
					}
				} else {
					s.idle(2*time.Minute, false)
				}

				got := s.reads(func() {
					it := s.NewIterator(util.BytesPrefix([]byte("queue/")), nil)
					defer it.Release()
					it.First()
					if string(it.Key()) != string(numbered("queue/", jobs)) {
						t.Errorf("got the first key %q (%v), want job %d", it.Key(), it.Error(), jobs)
					}
				})
				if got > tableSize {
					t.Errorf("First read %.0f MiB, want at most one table", got/(1<<20))
				}

				s.idle(2*time.Minute, false)
				s.wantNoIO(func() { s.idle(time.Hour, false) })
			})
		})
	}
}
