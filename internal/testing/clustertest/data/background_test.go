package data_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// slowCluster is a cluster in which each write takes some milliseconds.
func slowCluster(t *testing.T) *skifftest.Cluster {
	c := skifftest.New(t, 3)
	c.SetLinks(skifftest.Link{Delay: time.Millisecond})
	return c
}

// keepWriting starts goroutines that write in a loop until stop is called. stop returns the number
// of successful writes, and fails the test if there were none.
func keepWriting(t *testing.T, db *skiff.DB, writers int) (stop func() int64) {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	var writes atomic.Int64

	for i := range writers {
		all.Go(func() {
			for ctx.Err() == nil {
				err := db.WithContext(ctx).Put(fmt.Append(nil, "writer", i), nil, nil)
				if err == nil {
					writes.Add(1)
				} else if ctx.Err() == nil {
					t.Error(err)
				}
			}
		})
	}

	return func() int64 {
		t.Helper()
		cancel()
		all.Wait()
		if writes.Load() == 0 {
			t.Error("no write succeeded")
		}
		return writes.Load()
	}
}

// Background writes get a tenth of the time while normal writes are running, and full throughput
// otherwise. That holds for the leader, a follower and a client.
func TestWritesInBackground(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for _, by := range []string{"client", "leader", "follower"} {
		t.Run(by, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := slowCluster(t)
				leader := c.WaitLeader()
				db := map[string]*skiff.DB{"client": c.Client(), "leader": c.DB(leader), "follower": c.DB((leader + 1) % 3)}[by]
				const d = 10 * time.Second
				stop := keepWriting(t, db.InBackground(), 1)
				time.Sleep(d)
				alone := stop()

				others := keepWriting(t, c.DB(leader), 1)
				stop = keepWriting(t, db.InBackground(), 1)
				time.Sleep(d)
				shared := stop()
				if n := others(); shared < n/20 || shared > n/8 {
					t.Errorf("got %d background writes beside %d others, want 1/20 to 1/8 as many", shared, n)
				}

				time.Sleep(2 * time.Second)
				stop = keepWriting(t, db.InBackground(), 1)
				time.Sleep(d)
				// A client is slower until it has connected to the leader.
				if again := stop(); again < alone*3/4 {
					t.Errorf("the background rate did not recover: got %d writes, want at least 3/4 of the %d before", again, alone)
				}
			})
		})
	}
}

// A follower sends large background batches, which queue at the leader. The follower's normal
// writes, of any size, do not queue behind them.
func TestNormalWritesOvertakeBackgroundWrites(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := slowCluster(t)
		leader := c.WaitLeader()
		db := c.DB((leader + 1) % 3)
		others := keepWriting(t, c.DB(leader), 1)

		ctx, cancel := context.WithCancel(t.Context())
		var much leveldb.Batch
		for i := range 2 {
			much.Put(fmt.Append(nil, "much", i), payload.Incompressible(7<<20))
		}
		var importing sync.WaitGroup
		var imported atomic.Int64
		for range 4 {
			importing.Go(func() {
				for ctx.Err() == nil {
					if db.InBackground().WithContext(ctx).Write(&much, nil) == nil {
						imported.Add(1)
					}
				}
			})
		}
		time.Sleep(200 * time.Millisecond)

		for _, size := range []int{100, 100 << 10} {
			begun := time.Now()
			require.NoError(t, db.Put([]byte("other"), payload.Incompressible(size), nil))
			if d := time.Since(begun); d > 50*time.Millisecond {
				t.Errorf("a write of %d bytes took %v, want at most 50ms", size, d)
			}
		}

		cancel()
		importing.Wait()
		if imported.Load() == 0 {
			t.Error("no background write succeeded")
		}
		_ = others()
	})
}

// Clients send background writes to a node with a small ClientMemory. The queued background writes
// leave enough memory for normal writes.
func TestBackgroundWritesWithSmallClientMemory(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := slowCluster(t)
		for _, i := range c.Members() {
			c.Stop(i)
			require.NoError(t, c.RestartWith(i, func(o *skiff.Options) { o.ClientMemory = 16 << 20 }))
		}

		leader := c.WaitLeader()
		others := keepWriting(t, c.DB(leader), 1)
		ctx, cancel := context.WithCancel(t.Context())
		dial := func(host string) *skiff.DB {
			db, err := skiff.Dial(ctx, []string{c.Address(leader)}, skiff.DialOptions{Transport: c.Transport(host)})
			require.NoError(t, err)
			return db
		}

		var importing sync.WaitGroup
		var imported atomic.Int64
		for i := range 5 {
			db := dial(fmt.Sprint("importer", i))
			defer func() { require.NoError(t, db.Close()) }()
			for range 4 {
				importing.Go(func() {
					for ctx.Err() == nil {
						if db.InBackground().WithContext(ctx).Put([]byte("much"), payload.Incompressible(1<<20), nil) == nil {
							imported.Add(1)
						}
					}
				})
			}
		}

		db := dial("other")
		defer func() { require.NoError(t, db.Close()) }()
		require.NoError(t, db.Put([]byte("other"), nil, nil))
		time.Sleep(time.Second)

		for range 3 {
			begun := time.Now()
			require.NoError(t, db.Put([]byte("other"), payload.Incompressible(100<<10), nil))
			if d := time.Since(begun); d > 200*time.Millisecond {
				t.Errorf("a write took %v, want at most 200ms", d)
			}
		}

		cancel()
		importing.Wait()
		if imported.Load() == 0 {
			t.Error("no background write succeeded")
		}
		_ = others()
	})
}

// A queued background write returns when its context expires, and continues at the new leader after
// a leadership transfer.
func TestQueuedBackgroundWrite(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := slowCluster(t)
		leader := c.WaitLeader()
		stop := keepWriting(t, c.DB((leader+1)%3), 4)
		defer func() { _ = stop() }()
		time.Sleep(100 * time.Millisecond)
		db := c.DB(leader).InBackground()
		c.SetLinks(skifftest.Link{Delay: 50 * time.Millisecond}) // so the pauses are about a second
		require.NoError(t, db.Put([]byte("first"), nil, nil))

		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		begun := time.Now()
		err := db.WithContext(ctx).Put([]byte("second"), nil, nil)
		if !errors.Is(err, context.DeadlineExceeded) || time.Since(begun) > 100*time.Millisecond {
			t.Errorf("got %v after %v, want DeadlineExceeded within 100ms", err, time.Since(begun))
		}

		var b leveldb.Batch
		b.Put([]byte("third"), nil)
		written := make(chan error, 1)
		go func() { written <- db.WithContext(t.Context()).Write(&b, nil) }()
		time.Sleep(10 * time.Millisecond)
		c.SetLinks(skifftest.Link{Delay: time.Millisecond})
		require.NoError(t, c.Node(leader).TransferLeadership(t.Context(), ""))
		begun = time.Now()
		require.NoError(t, <-written)
		if d := time.Since(begun); d > 300*time.Millisecond {
			t.Errorf("after the change of the leader, the write took another %v, want at most 300ms", d)
		}
	})
}

// Large writes of every kind alternate with small writes, even with those from the same process.
func TestLargeWritesDoNotStarveSmallWrites(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const many = 2000 // with long keys, so that each batch is a command of its own
	conditions := make([]skiff.Condition, many)
	var puts, deletions, value leveldb.Batch
	for i := range conditions {
		key := fmt.Appendf(nil, "%0150d", i)
		conditions[i] = skiff.IfAbsent(key)
		puts.Put(key, nil)
		deletions.Delete(key)
	}
	value.Put([]byte("large"), payload.Incompressible(300<<10))

	for _, c := range []struct {
		name       string
		batch      *leveldb.Batch
		conditions []skiff.Condition
	}{
		{"conditions", new(leveldb.Batch), conditions},
		{"puts", &puts, nil},
		{"deletions", &deletions, nil},
		{"a value", &value, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			if testmode.Race && c.batch.Len() > 0 {
				t.Skip("one kind is enough to find data races")
			}
			clustertest.Bubble(t, func(t *testing.T) {
				cluster := slowCluster(t)
				db := cluster.DB(cluster.WaitLeader())

				write := func() {
					_, err := db.WriteIf(t.Context(), c.batch, c.conditions...)
					require.NoError(t, err)
				}

				write()
				begun := time.Now()
				write()
				alone := time.Since(begun)

				stop := keepWriting(t, db, 1)
				time.Sleep(100 * time.Millisecond)
				const writes = 20
				begun = time.Now()
				var all sync.WaitGroup
				for range writes {
					all.Go(write)
				}

				time.Sleep(alone)
				put := time.Now()
				require.NoError(t, db.Put([]byte("small"), nil, nil))
				if d := time.Since(put); d > 5*alone {
					t.Errorf("a small write beside large ones took %v, want at most %v, the time of five large writes", d, 5*alone)
				}

				all.Wait()
				if d := time.Since(begun); d < (writes-1)*alone || d > writes*4*alone {
					t.Errorf("%d writes took %v beside others, want %v to %v; one takes %v alone",
						writes, d, (writes-1)*alone, writes*4*alone, alone)
				}
				_ = stop()
			})
		})
	}
}
