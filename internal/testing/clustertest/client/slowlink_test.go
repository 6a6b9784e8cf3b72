package client_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A follower that lacks many large entries receives them in messages small enough to arrive within
// the timeout, on any link that is fast enough for a single entry. raft itself limits only the
// number of entries per message.
func TestFollowerOnSlowLinkCatchesUp(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.InMemory = true })
		leader := c.WaitLeader()
		behind, other := (leader+1)%3, (leader+2)%3
		from, to := c.Addrs[leader], c.Addrs[behind]
		c.WantEverywhere("k", c.Put(leader, "k")) // from now on raft pipelines entries to the followers
		c.Net.Limit(from, to, 4<<20)              // three messages of 1 MiB may be in flight

		for _, stop := range []struct {
			name string
			link func() (resume func())
		}{
			{"slow", func() func() {
				released := make(chan struct{})
				c.Net.OnWrite(func(a, b string, _ int) {
					if a == from && b == to {
						<-released
					}
				})
				return func() { close(released) }
			}},
			{"lost", func() func() {
				c.Net.Partition(c.Addrs, []string{from, c.Addrs[other]})
				return c.Net.Heal
			}},
		} {
			resume := stop.link()
			const entries = 6
			for i := range entries {
				if err := c.Node(leader).DB().Put(fmt.Append(nil, stop.name, i), payload.Incompressible(900<<10), nil); err != nil {
					resume()
					t.Fatal(err)
				}
			}
			resume()

			for i := range entries {
				has, err := c.Node(behind).DB().WithContext(clustertest.Context(t)).Has(fmt.Append(nil, stop.name, i), nil)
				if err != nil || !has {
					t.Fatalf("%s: entry %d has not arrived: %v", stop.name, i, err)
				}
			}
			if n := c.Net.Exceeded(); n > 0 {
				t.Fatalf("%s: %d messages were too long for the link, want 0", stop.name, n)
			}
		}
	})
}

// A large entry takes only as long as the links need to carry it, and causes no further delay for
// other writes. The leader does not change, although its heartbeats share the links, and draining
// the buffers takes longer than its lease.
func TestLargeEntryOnSlowLinks(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for _, test := range []struct {
		mbit, size int
	}{
		{25, 8 << 20}, // two followers share a link of 50 Mbit/s
		{50, 15 << 20},
		{5, 8 << 20},
	} {
		t.Run(fmt.Sprintf("%d MiB at %d Mbit", test.size>>20, test.mbit), func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, func(o *skiff.Options) {
					o.InMemory = true
					o.HeartbeatTimeout = 500 * time.Millisecond // the default
					o.MaxValueSize = 16 << 20
				})
				leader := c.WaitLeader()
				c.WantEverywhere("k", c.Put(leader, "k")) // from now on raft pipelines entries to the followers
				link := memnet.Link{Delay: time.Millisecond, Bandwidth: test.mbit * 1e6 / 8}
				c.Net.SetBuffers(4 << 20)
				c.Net.SetLinks(link)
				elections := c.Node(leader).Subscribe(10, skiff.KindStateChanged)

				db := c.Node(leader).DB().WithContext(clustertest.Context(t))
				takes := time.Duration(test.size) * time.Second / time.Duration(link.Bandwidth)
				begun := time.Now()
				large := make(chan error)
				go func() { large <- db.Put([]byte("large"), payload.Incompressible(test.size), nil) }()
				time.Sleep(takes / 2)
				if err := db.Put([]byte("small"), nil, nil); err != nil {
					t.Errorf("small: %v", err)
				}
				if err := <-large; err != nil {
					t.Errorf("large: %v", err)
				}
				if took := time.Since(begun); took > takes*5/4 {
					t.Errorf("the transfer took %v, want at most a quarter more than %v", took, takes)
				}

				for range 10 {
					if err := db.Put([]byte("small"), nil, nil); err != nil {
						t.Error(err)
					}
				}

				select {
				case e := <-elections.C:
					t.Errorf("the leader changed: %+v", e)
				default:
				}
				c.Net.SetLinks(memnet.Link{})
			})
		})
	}
}

// A leader is re-elected while it holds a large entry that the followers lack. It can serve once
// the links have carried the entry. Data that was in flight before the election adds little delay.
func TestElectionWithALargeEntry(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) {
			o.InMemory = true
			o.HeartbeatTimeout = 500 * time.Millisecond
			o.MaxValueSize = 16 << 20
		})
		leader := c.WaitLeader()
		for i := range c.Nodes {
			if i != leader {
				require.NoError(t, c.Node(i).Weaken(clustertest.Context(t), time.Hour))
			}
		}

		c.Net.SetBuffers(4 << 20)
		c.Net.SetLinks(memnet.Link{Delay: time.Millisecond, Bandwidth: 25e6 / 8}) // 15 MiB take 5 s

		ctx, cancel := context.WithCancel(clustertest.Context(t))
		large := make(chan error)
		go func() {
			large <- c.Node(leader).DB().WithContext(ctx).Put([]byte("large"), payload.Incompressible(15<<20), nil)
		}()
		time.Sleep(time.Second)
		cancel() // otherwise the write would be retried
		if err := <-large; !errors.Is(err, skiff.ErrUnknownOutcome) {
			t.Errorf("the canceled write: got %v, want ErrUnknownOutcome", err)
		}

		c.Net.Freeze(c.Addrs[leader]) // the leader has sent part of the entry, and loses its lease
		time.Sleep(time.Second)
		c.Net.Thaw(c.Addrs[leader])

		begun := time.Now()
		if err := c.Node(leader).DB().WithContext(clustertest.Context(t)).Put([]byte("small"), nil, nil); err != nil {
			t.Error(err)
		}
		if took := time.Since(begun); took > 7500*time.Millisecond { // 10 s if the entry is sent twice
			t.Errorf("took %v, want at most 7500ms", took)
		}

		c.Net.SetLinks(memnet.Link{})
	})
}

// Heartbeats arrive in time even during large messages from followers to the leader, and during a
// snapshot transfer.
func TestHeartbeatsPassLargeMessages(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	slow := memnet.Link{Delay: time.Millisecond, Bandwidth: 25e6 / 8}
	start := func(t *testing.T, change func(*skiff.Options)) (c *clustertest.Cluster, leader int, wantLeader func()) {
		c = clustertest.New(t, 3, func(o *skiff.Options) {
			o.InMemory = true
			o.HeartbeatTimeout = 500 * time.Millisecond
			change(o)
		})
		leader = c.WaitLeader()
		c.Net.SetBuffers(4 << 20)
		changes := c.Node(leader).Subscribe(10, skiff.KindStateChanged)

		return c, leader, func() {
			t.Helper()
			c.Net.SetLinks(memnet.Link{})
			select {
			case e := <-changes.C:
				t.Errorf("the leader changed: %+v", e)
			default:
			}
		}
	}

	t.Run("writes at followers", func(t *testing.T) {
		clustertest.Bubble(t, func(t *testing.T) {
			c, leader, wantLeader := start(t, func(*skiff.Options) {})
			c.Net.SetLinks(slow)
			var writing sync.WaitGroup
			for i := range c.Nodes {
				if i != leader {
					writing.Go(func() {
						if err := c.Node(i).DB().WithContext(clustertest.Context(t)).Put(
							[]byte{byte(i)}, payload.Incompressible(8<<20), nil); err != nil {
							t.Error(err)
						}
					})
				}
			}
			writing.Wait()
			wantLeader()
		})
	})

	t.Run("a snapshot transfer", func(t *testing.T) {
		clustertest.Bubble(t, func(t *testing.T) {
			c, leader, wantLeader := start(t, func(o *skiff.Options) { o.TrailingLogs, o.SnapshotThreshold = 1, 8 })
			away := c.Follower()
			c.Stop(away)
			value := make([]byte, 1<<20)
			for i := range 20 {
				rand.Read(value)
				require.NoError(t, c.Node(leader).DB().WithContext(clustertest.Context(t)).Put([]byte{byte(i)}, value, nil))
			}
			require.NoError(t, c.Node(leader).Snapshot(clustertest.Context(t)))

			c.Net.SetLinks(slow)
			installed := c.Start(away).Subscribe(1, skiff.KindSnapshotReceived)
			clustertest.NextOf[skiff.SnapshotReceived](t, installed)

			c.WantEverywhere("k", c.Put(leader, "k"))
			wantLeader()
		})
	})
}
