package membership_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// A node votes for a voter that was added while the node was unreachable, because the configuration
// in the candidate's log applies (Ongaro's thesis, section 4.1). Otherwise a cluster with three of
// four members up could stay without a leader.
func TestReturningMemberVotesForNewVoter(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, before := range map[string]func(c *clustertest.Cluster, leader, added int){
		"unknown to it": func(*clustertest.Cluster, int, int) {},
		"to it a nonvoter": func(c *clustertest.Cluster, leader, added int) {
			c.Join(leader, added, skiff.AsNonvoter)
			c.WantMembers([]int{0, 1, 2}, []int{added})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, func(o *skiff.Options) { o.HeartbeatTimeout = time.Second })
				leader := c.WaitLeader()
				away, behind := (leader+1)%3, (leader+2)%3
				added := c.Add(clustertest.Standby)
				before(c, leader, added)
				c.Net.Partition(c.Addrs, []string{c.Addrs[leader], c.Addrs[behind], c.Addrs[added]})
				c.Join(leader, added)

				// The new voter gets more log entries than the other nodes, so that only it can be
				// elected.
				c.Net.Cut(c.Addrs[leader], c.Addrs[behind])
				last := c.Node(behind).Stats().LastIndex
				written, db := make(chan error, 1), c.Node(leader).DB()
				go func() { written <- db.Put([]byte("k"), []byte("v"), nil) }()
				clustertest.Until(t, "the new one has more", func() bool { return c.Node(added).Stats().LastIndex > last })
				c.StopAbruptly(leader)
				<-written
				c.Net.Heal()
				c.LeaderAmong(away, behind, added)
				clustertest.MustPut(t, c.Node(away).DB(), "k", "after")
			})
		})
	}
}

// A node joins under write load. Immediately afterwards another node loses its disk, and a link is
// cut. After the link heals, three of four members have their data and must elect a leader, which
// needs the new voter's vote.
func TestNewVoterCanVoteAtOnce(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for i := range 10 {
		clustertest.Bubble(t, func(t *testing.T) {
			c := skifftest.New(t, 3)
			c.SetLinks(skifftest.Link{Delay: 5 * time.Millisecond}) // so that many entries are in flight
			c.WaitReady()

			ctx, cancel := context.WithCancel(t.Context())
			var written atomic.Int64
			var writing sync.WaitGroup
			defer writing.Wait()
			defer cancel()
			for w := range 32 {
				writing.Go(func() {
					for n := 0; ctx.Err() == nil; n++ {
						if c.Client().WithContext(ctx).Put(fmt.Append(nil, w), nil, nil) == nil { // there may be no leader
							written.Add(1)
						}
						time.Sleep(time.Duration(n%7) * time.Millisecond)
					}
				})
			}

			time.Sleep(time.Duration(i) * time.Millisecond)
			added := c.Add()
			leader := c.Leader()
			lost := (leader + 1) % 3
			c.Cut(leader, added)
			c.Kill(lost)
			c.Wipe(lost)
			time.Sleep(400 * time.Millisecond)

			c.Heal()
			c.Restart(lost)
			c.Settle(lost)
			if written.Load() == 0 {
				t.Error("no write succeeded")
			}
		})
	}
}
