package storage

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// scaledStore is a store whose sizes are the defaults divided by a scale, in a synctest bubble. Like
// the state machine, it writes a system key in each batch, and calls Throttle afterwards.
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
	s.Throttle(s.t.Context(), true, time.Second)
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

// A queue with 256 MiB of live data takes 10 MiB/s, and a table of 8 MiB takes 128 ms to write.
// Times are divided by the scale too, so the rates are real.
func TestReclaimingKeepsUpWithAQueue(t *testing.T) {
	testmode.OnlyFull(t)
	const scale, size, rate = 16, 8 << 10, 10 << 20
	const live, total = 256 << 20 / scale / size, 1536 << 20 / scale / size
	withScaledStore(t, scale, slowDisk{newMemoryFiles(), 128 * time.Millisecond / scale}, func(s scaledStore) {
		var lag time.Duration
		var peak int64
		begun := time.Now()
		for i := range total {
			due := begun.Add(time.Duration(i) * time.Second * size / rate)
			time.Sleep(time.Until(due))
			s.apply(func(b *Batch) {
				b.Put(numbered("job/", i+live), s.noise(size), s.version)
				b.Delete(numbered("job/", i))
			})
			lag, peak = max(lag, scale*time.Since(due)), max(peak, scale*s.Size())
		}
		written := float64(s.diskWrites()) / (total * size)
		t.Logf("the writer fell %v behind; %.1f bytes written per byte; at most %d MiB of tables", lag, written, peak>>20)
		if lag > 5*time.Second || written > 6 || peak > (2*256+160)<<20 {
			t.Error("want at most 5 s, 6 bytes, and twice the live data plus 160 MiB")
		}
	})
}

// A survey of values of 8 MiB reads each of them twice: in its table, and as the key's current
// value. The store must not repeat that, and must still notice when such a value becomes garbage.
func TestLargeValuesAreNotReadRepeatedly(t *testing.T) {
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

// An iterator reads the deleted values before its first key. They are too few for the sweep, and too
// small a part of the store to matter for its size.
func TestDrainedQueueBecomesFast(t *testing.T) {
	const scale, size = 256, 512 << 10
	for _, test := range []struct {
		name           string
		other, backlog int // MiB
		restart, deep  bool
	}{
		{name: "in the upper levels", backlog: 48},
		{name: "before a restart", backlog: 48, restart: true},
		{name: "beside other data", other: 3072, backlog: 128},
		{name: "in the last level", other: 512, backlog: 28, deep: true},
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
				s.idle(2*time.Minute, false)
				got := s.reads(func() {
					it := s.NewIterator(util.BytesPrefix([]byte("queue/")), nil)
					defer it.Release()
					if it.First(); string(it.Key()) != string(numbered("queue/", jobs)) {
						t.Errorf("got the first key %q (%v), want job %d", it.Key(), it.Error(), jobs)
					}
				})
				if got > tableSize {
					t.Errorf("First read %.0f MiB, want at most one table", got/(1<<20))
				}
				s.wantNoIO(func() { s.idle(time.Hour, false) })
			})
		})
	}
}
