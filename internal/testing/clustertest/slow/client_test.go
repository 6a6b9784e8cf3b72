package slow_test

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// A client does not move without a reason, and rarely dials.
func TestClientStays(t *testing.T) {
	t.Parallel()
	for _, s := range []struct {
		name         string
		link         skifftest.Link
		moves, dials int64
	}{
		{"healthy", near, 0, 1},
		{"far", far, 0, 8},
		{"jitter", skifftest.Link{Delay: ms, Jitter: 80 * ms}, 0, 16},
		{"2% loss", skifftest.Link{Delay: ms, Drop: 0.02}, 2, 20}, // random loss can make one node look slow
	} {
		t.Run(s.name, func(t *testing.T) {
			run(t, setup{members: 3}, func(c *cluster) {
				c.SetLinks(s.link)
				db := c.dial(c.follower(1), skiff.DialOptions{})
				last, moves := c.nodeOf(db), int64(0)
				for range 60 {
					load.Open(5, 10*time.Second, defaultTimeout, get(db))
					if node := c.nodeOf(db); node != last {
						last, moves = node, moves+1
					}
				}
				if dials := c.dials.Load(); moves > s.moves || dials > s.dials {
					c.t.Errorf("got %d moves and %d dials in ten minutes, want at most %d and %d", moves, dials, s.moves, s.dials)
				}
			})
		})
	}
}

// Stale reads do not depend on the distance between members, so the comparison must not either.
func TestClientWithStaleReadsMoves(t *testing.T) {
	run(t, setup{members: 3, quick: true}, func(c *cluster) {
		for _, i := range c.Members() {
			c.isolateBy(i, skifftest.Link{Delay: 20 * ms})
			c.SetLink(i, skifftest.Client, near)
			c.SetLink(skifftest.Client, i, near)
		}
		db := c.dial(c.follower(1), skiff.DialOptions{})
		c.SetLink(skifftest.Client, c.follower(1), skifftest.Link{Delay: 100 * ms})
		load.Open(10, 10*time.Second, defaultTimeout, get(db.WithConsistency(skiff.StaleReads)))
		c.wantLeft(db, c.follower(1))
	})
}

// If the faster node fails, the client does not settle on the slow one again.
func TestClientDoesNotReturnToSlowNode(t *testing.T) {
	run(t, setup{members: 5}, func(c *cluster) {
		slow := c.follower(1)
		db := c.dial(slow, skiff.DialOptions{})
		c.isolateBy(slow, far)
		load.Open(10, 10*time.Second, defaultTimeout, get(db))
		c.wantLeft(db, slow)
		faster := c.nodeOf(db)
		c.Stop(slices.IndexFunc(c.Members(), func(i int) bool { return c.Address(i) == faster }))
		load.Open(10, 15*time.Second, defaultTimeout, get(db))
		c.wantLeft(db, slow)
	})
}

func (c *cluster) wantLeft(db *skiff.DB, member int) {
	c.t.Helper()
	if c.nodeOf(db) == c.Address(member) {
		c.t.Errorf("the client is at the slow member %d", member)
	}
}

func TestPinnedClientStays(t *testing.T) {
	run(t, setup{members: 3, quick: true}, func(c *cluster) {
		slow := c.Address(c.follower(1))
		db, err := skiff.Dial(c.t.Context(), []string{slow, c.Address(c.leader)},
			skiff.DialOptions{Pin: true, Transport: c.Transport("client")})
		require.NoError(c.t, err)
		defer func() { require.NoError(c.t, db.Close()) }()
		c.isolateBy(c.follower(1), far)
		load.Open(10, 15*time.Second, defaultTimeout, get(db))
		if node := c.nodeOf(db); node != slow {
			c.t.Errorf("the pinned client has moved to %s, want it to stay at %s", node, slow)
		}
	})
}

// Many clients leave a slow node evenly, and not at once.
func TestClientsSpread(t *testing.T) {
	run(t, setup{members: 5}, func(c *cluster) {
		const clients = 300
		slow := c.follower(1)
		var dbs []*skiff.DB
		for range clients {
			dbs = append(dbs, c.dial(slow, skiff.DialOptions{}))
		}

		c.isolateBy(slow, far)
		for _, db := range dbs {
			c.running.Go(func() { load.Open(5, 10*time.Second, defaultTimeout, get(db)) })
		}
		for range 100 {
			c.dials.Store(0)
			time.Sleep(100 * ms)
			if burst := c.dials.Load(); burst > clients/7 {
				c.t.Errorf("%d dials in 100 ms, want at most %d", burst, clients/7)
			}
		}
		c.running.Wait()

		at := map[string]int{}
		for _, db := range dbs {
			at[c.nodeOf(db)]++
		}
		for node, n := range at {
			if node == c.Address(slow) {
				c.t.Errorf("%d clients at the slow member %s, want 0", n, node)
			} else if n > clients*2/5 {
				c.t.Errorf("%d clients at %s, want at most %d", n, node, clients*2/5)
			}
		}
	})
}

var counterKey = []byte("n")

// count sets the counter to 1, 2 and so on, up to n, and then lets the followers catch up.
func (c *cluster) count(n uint64) {
	for i := range n {
		require.NoError(c.t, c.DB(c.leader).Put(counterKey, binary.BigEndian.AppendUint64(nil, i+1), nil))
		time.Sleep(3 * ms)
	}
	time.Sleep(time.Second)
}

// readCounter makes overlapping stale reads until ctx is done, and fails the test if one returns less
// than a read that had returned before it began.
func (c *cluster) readCounter(ctx context.Context, db *skiff.DB) {
	var seen atomic.Uint64
	for stale := db.WithConsistency(skiff.StaleReads); ctx.Err() == nil; time.Sleep(rand.N(2 * ms)) {
		c.running.Go(func() {
			floor := seen.Load()
			value, err := stale.Get(counterKey, nil)
			if err != nil {
				c.t.Error(err)
				return
			}
			n := binary.BigEndian.Uint64(value)
			if n < floor {
				c.t.Errorf("a stale read has gone back from %d to %d", floor, n)
			}
			seen.Store(max(n, seen.Load()))
		})
	}
}

// watchCounter counts the counter's changes in watched until ctx is done, and fails the test at a gap.
func (c *cluster) watchCounter(ctx context.Context, db *skiff.DB, watched *atomic.Uint64) {
	for commit, err := range db.Watch(ctx, nil) {
		if err != nil && ctx.Err() == nil {
			c.t.Error(err)
		}
		for _, change := range commit.Changes {
			if n := binary.BigEndian.Uint64(change.Value); n != watched.Add(1) {
				c.t.Errorf("the watch delivered the value %d, want %d", n, watched.Load())
			}
		}
	}
}

// A long poll that outlasts the move must not deliver a change that the new node lacks.
func TestStaleReadAfterMoveSeesWatchedChange(t *testing.T) {
	run(t, setup{members: 3, quick: true}, func(c *cluster) {
		db := c.dial(c.leader, skiff.DialOptions{})
		stale := db.WithConsistency(skiff.StaleReads)
		c.SetLink(skifftest.Client, c.leader, skifftest.Link{Delay: 30 * ms})

		c.running.Go(func() {
			for commit, err := range db.Watch(c.t.Context(), nil) {
				if err == nil && len(commit.Changes) == 0 {
					continue
				}
				if _, readErr := stale.Get(counterKey, nil); err != nil || readErr != nil {
					c.t.Errorf("the watch: %v; the read of its change: %v", err, readErr)
				}
				return
			}
		})

		for end := time.Now().Add(10 * time.Second); c.nodeOf(db) == c.Address(c.leader) && time.Now().Before(end); {
			require.NoError(c.t, get(stale)(c.t.Context()))
		}
		c.wantLeft(db, c.leader)

		c.count(1)
		c.running.Wait()
	})
}

// The client moves from the leader, which is ahead, to a follower. Its snapshot stays, its watch
// follows, and its stale reads do not go back.
func TestMoveKeepsTheClientsPlace(t *testing.T) {
	run(t, setup{members: 3, quick: true}, func(c *cluster) {
		const writes = 1200
		c.SetLinks(skifftest.Link{Delay: 100 * time.Microsecond})
		db := c.dial(c.leader, skiff.DialOptions{})
		require.NoError(c.t, db.Put(counterKey, make([]byte, 8), nil))
		snapshot, err := db.GetSnapshot()
		require.NoError(c.t, err)
		defer snapshot.Release()
		ctx, cancel := context.WithCancel(c.t.Context())
		var watched atomic.Uint64
		c.running.Go(func() { c.watchCounter(ctx, db, &watched) })
		time.Sleep(time.Second)

		// Only the requests are slow, so the replies are as new as can be.
		c.SetLink(skifftest.Client, c.leader, skifftest.Link{Delay: 30 * ms})
		c.running.Go(func() { c.readCounter(ctx, db) })
		c.count(writes)
		cancel()
		c.running.Wait()

		value, err := snapshot.Get(counterKey, nil)
		require.NoError(c.t, err)
		if n := binary.BigEndian.Uint64(value); n != 0 || watched.Load() != writes {
			c.t.Errorf("got %d in the snapshot and %d changes in the watch, want 0 and %d", n, watched.Load(), writes)
		}
		c.wantLeft(db, c.leader)
	})
}
