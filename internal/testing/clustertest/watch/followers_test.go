package watch_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A watch on a follower receives a change as soon as it is committed, even after an idle period.
func TestWatchOnFollowerAfterIdlePeriod(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		leader, follower := c.WaitLeader(), c.Follower()

		seen := make(chan time.Time, 1)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() {
			for commit, err := range c.Node(follower).DB().Watch(ctx, util.BytesPrefix([]byte("k"))) {
				if err != nil {
					return
				}
				if len(commit.Changes) > 0 {
					seen <- time.Now()
				}
			}
		}()
		time.Sleep(time.Second)

		// The follower renews its request to the leader after 30 s.
		for silence := 29900 * time.Millisecond; silence < 30100*time.Millisecond; silence += 5 * time.Millisecond {
			require.NoError(t, c.Node(leader).DB().Put([]byte("k"), nil, nil))
			written := time.Now()
			if took := (<-seen).Sub(written); took > 0 {
				t.Errorf("after %v idle, the delivery took %v, want no delay", silence, took)
			}
			time.Sleep(silence)
		}
	})
}

// Without watches, stale reads at a follower see a write soon after it.
func TestStaleReadsSeeRecentWrites(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		leader, follower := c.WaitLeader(), c.Follower()
		stale := c.Node(follower).DB().WithConsistency(skiff.StaleReads)
		for range 100 {
			require.NoError(t, c.Node(leader).DB().Put([]byte("k"), []byte(time.Now().String()), nil))
			want, err := c.Node(leader).DB().Get([]byte("k"), nil)
			require.NoError(t, err)
			time.Sleep(10 * time.Millisecond)
			if got, err := stale.Get([]byte("k"), nil); err != nil || string(got) != string(want) {
				t.Errorf("10 ms after the write: %s, %v, want %s", got, err, want)
			}
		}
	})
}

// Many read replicas together poll for commits no more often than a few replicas do. Each replica
// lags by at most 3 ms times the number of members.
func TestManyReadReplicas(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const voters, members = 3, 20
		var asked atomic.Int64
		counting := clustertest.WithNodeHandler(t.Context(), func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				if method == protocol.MethodCommitted {
					asked.Add(1)
				}
				return serve(ctx, method, payload)
			}
		})

		c := clustertest.Prepare(t, voters, func(o *skiff.Options) { o.Timing = skiff.Timing{} })
		for i := range voters {
			c.Nodes[i] = c.NewNode(i)
			require.NoError(t, c.Node(i).Start(counting))
		}
		leader := c.WaitLeader()
		for range members - voters {
			c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter = c.AddrsOf(leader), true })
		}
		c.WaitReady()
		c.Net.SetLinks(memnet.Link{Delay: time.Microsecond}) // so that no entry is committed before it is sent

		asked.Store(0)
		for range 100 { // for a second
			clustertest.MustPut(t, c.Node(leader).DB(), "k", "")
			time.Sleep(10 * time.Millisecond)
		}
		if n := asked.Load(); n > 350 {
			t.Errorf("%d requests for commits in a second, want at most 350", n)
		}

		for round := range 5 {
			clustertest.MustPut(t, c.Node(leader).DB(), "k", fmt.Sprint(round))
			time.Sleep(members*3*time.Millisecond + time.Millisecond)
			for i := range members {
				clustertest.WantValue(t, c.Node(i).DB().WithConsistency(skiff.StaleReads), "k", fmt.Sprint(round))
			}
		}
	})
}

// A watch on a partitioned node reports Stale, and resumes by itself after the partition heals.
func TestWatchOnNodeThatIsCutOff(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]skiff.WatchOption{"from now on": skiff.After(""), "with a copy": skiff.WithState()} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, nil)
				far := c.Follower()
				var cut, written bool
				for commit, err := range c.Node(far).DB().Watch(clustertest.Context(t), nil, begin, skiff.ProgressEvery(time.Second)) {
					require.NoError(t, err)
					switch {
					case len(commit.Changes) > 0:
						if !written {
							t.Errorf("a change before the node is back: %+v", commit)
						}
						return
					case !cut:
						cut = true
						c.Isolate(far)
						require.NoError(t, c.Node((far+1)%3).DB().Put([]byte("k"), nil, nil))
					case !written:
						if !commit.Stale {
							t.Errorf("got %+v, want Stale", commit)
						}
						written = true
						c.Net.Heal()
					}
				}
			})
		})
	}
}

// An election delays the read index that a watch's progress notification needs. The node must wait
// for it, although the client's request has already been pending for a long time. Otherwise the
// client would fail over, together with thousands of other clients.
func TestProgressDuringElection(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const progress = time.Minute
		c := clustertest.New(t, 3, func(o *skiff.Options) {
			o.HeartbeatTimeout, o.ElectionTimeout = 200*time.Millisecond, time.Second // makes the election long enough to delay the client
		})
		leader, follower := c.WaitLeader(), c.Follower()
		require.NoError(t, c.Node(follower).Weaken(t.Context(), time.Hour)) // the only other candidate wins at once

		notifications, notifiedAt := 0, time.Now()
		for commit, err := range clustertest.DialOnce(c, follower).Watch(t.Context(), nil, skiff.ProgressEvery(progress)) {
			if commit.Stale && time.Since(notifiedAt) > progress+time.Second {
				break // the node gave up waiting: the election needed a second round
			}
			if err != nil || commit.Stale {
				t.Fatalf("after %d progress notifications: got %+v, %v, want a commit that is not stale",
					notifications, commit, err)
			}
			notifiedAt = time.Now()
			if notifications++; notifications == 2 {
				break
			}
			go func() {
				time.Sleep(progress - 10*time.Millisecond)
				c.Net.Down(c.Addrs[leader])
			}()
		}

		c.Net.Up(c.Addrs[leader])
	})
}
