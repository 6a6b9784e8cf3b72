package aging_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// startWrites writes count ascending keys within d, in independent batches every 20 ms. wait waits
// for the last ones, and returns the highest latency.
func startWrites(t *testing.T, db *skiff.DB, first, count int, d time.Duration) (wait func() time.Duration) {
	const interval = 20 * time.Millisecond
	var writers sync.WaitGroup
	var mu sync.Mutex
	var slowest time.Duration
	perBatch := count / int(d/interval)

	for next := first; next < first+count && !t.Failed(); next += perBatch {
		b := new(leveldb.Batch)
		for i := range perBatch {
			b.Put(ascending(next+i), nil)
		}
		writers.Go(func() {
			begun := time.Now()
			if err := db.Write(b, nil); err != nil {
				t.Error(err)
			}
			mu.Lock()
			defer mu.Unlock()
			slowest = max(slowest, time.Since(begun))
		})
		time.Sleep(interval)
	}

	return func() time.Duration { writers.Wait(); return slowest }
}

// slowCommit is the duration of each sync in withSlowCommits.
const slowCommit = 100 * time.Millisecond

func withSlowCommits(t *testing.T, test func(*testing.T, *skiff.Node)) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.HeartbeatTimeout = 2 * time.Second }))
		// A snapshot postpones the sweeps. They take no simulated time, and so would hardly pause.
		snapshot, err := c.DB(0).GetSnapshot()
		require.NoError(t, err)
		defer snapshot.Release()
		c.SlowDisk(0, slowCommit)
		test(t, c.Node(0))
	})
}

// A cluster deletes expired keys as fast as it accepts new ones, and does not throttle the writers.
func TestExpiryKeepsUpWithWrites(t *testing.T) {
	const ttl, maxDelay = 10 * time.Second, 35 * time.Second
	for _, test := range []struct {
		rate, seconds int
		mode          func(testing.TB)
	}{{1000, 70, testmode.OnlyFull}, {8000, 120, testmode.OnlyDeep}} {
		t.Run(fmt.Sprint(test.rate, " keys a second"), func(t *testing.T) {
			test.mode(t)
			withSlowCommits(t, func(t *testing.T, n *skiff.Node) {
				written := test.rate * test.seconds
				wait := startWrites(t, n.DB().WithTTL(ttl), 0, written, time.Duration(test.seconds)*time.Second)
				overdue := n.Stats().LeaseOverdue

				it := n.DB().NewIterator(nil, nil)
				defer it.Release()
				it.First()
				if want := ascending(written - test.rate*int((ttl+maxDelay).Seconds())); string(it.Key()) < string(want) {
					t.Errorf("expiry falls behind: the oldest key is %q, want at least %q", it.Key(), want)
				}
				if overdue < 20*time.Second || overdue > maxDelay {
					t.Errorf("LeaseOverdue is %v, want 20s to %v", overdue, maxDelay)
				}

				slowest := wait()
				t.Logf("overdue by %v; the slowest write took %v", overdue, slowest)
				if want := 20 * slowCommit; slowest > want {
					t.Errorf("a write took %v, want at most %v", slowest, want)
				}

				time.Sleep(ttl + maxDelay)
				if got := n.Stats().LeaseOverdue; got != 0 {
					t.Errorf("after the last expiry LeaseOverdue is %v, want 0", got)
				}
			})
		})
	}
}

func TestOverdueLeaseDoesNotStallWriters(t *testing.T) {
	testmode.OnlyDeep(t)
	withSlowCommits(t, func(t *testing.T, n *skiff.Node) {
		const keys = 300_000 // reaches the largest batches
		db := n.DB()
		lease, err := db.Leases().Grant(t.Context(), time.Minute)
		require.NoError(t, err)
		startWrites(t, db.Leases().DB(lease.ID), 0, keys, 50*time.Second)()
		if got, want := startWrites(t, db, keys, 6000, 2*time.Minute)(), 10*slowCommit; got > want {
			t.Errorf("a write took %v, want at most %v", got, want)
		}
		clustertest.WantAbsent(t, db, string(ascending(keys-1)))
	})
}

// When the values that fill a disk expire, the node frees their space, however few keys they have,
// and also if they are still in the journal.
func TestExpiredValuesFreeAFullDisk(t *testing.T) {
	for name, writeBuffer := range map[string]int{"in tables": 1 << 20, "in the journal": 8 << 20} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				const reserve, keys, size = 64 << 20, 24, 256 << 10
				c := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
					o.StateOptions, o.DiskReserve = &opt.Options{WriteBuffer: writeBuffer}, reserve
				}))

				db, value := c.DB(0), make([]byte, size)
				for i := range keys {
					rand.Read(value)
					require.NoError(t, db.WithTTL(10*time.Second).Put(ascending(i), value, nil))
				}

				c.SetDiskFree(0, reserve-1<<20)
				clustertest.Until(t, "writes are refused", func() bool {
					return errors.Is(db.Put([]byte("k"), nil, nil), skiff.ErrNoSpace)
				})

				time.Sleep(30 * time.Second)
				// The size is that of the tables, so it is 0 until the journal is flushed.
				if got := c.Node(0).Stats().StateSize; got == 0 || got > 2*size {
					t.Errorf("the tables have %d bytes, want 1 to %d", got, 2*size)
				}
			})
		})
	}
}
