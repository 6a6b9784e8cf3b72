package consensus_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/replica"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// A follower's request confirms the leader only if the two are a majority of the voters.
func TestVouchingNeedsAMajority(t *testing.T) {
	testmode.OnlyFull(t)
	for name, voters := range map[string]int{"a nonvoter": 3, "two of four": 4, "two of five": 5} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, voters, skifftest.WithOptions(func(i int, o *skiff.Options) { o.Nonvoter = i >= voters }))
				follower := (c.WaitLeader() + 1) % voters
				if voters == 3 {
					follower = c.Add()
				}
				leader := c.WaitLeader()
				clustertest.MustPut(t, c.DB(leader), "k", "v")
				clustertest.WantValue(t, c.DB(follower), "k", "v")
				c.Partition([]int{leader, follower})
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if _, err := c.DB(follower).WithContext(ctx).Get([]byte("k"), nil); err == nil {
					t.Error("a minority has confirmed the leader")
				}
			})
		})
	}
}

// The request of a process that was replaced, and has not noticed, does not confirm the leader.
func TestReplacedProcessCannotVouch(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		leader, old := c.Nodes[0], c.Nodes[2]
		c.Put(0, "v")
		clustertest.WantValue(t, old.DB(), "k", "v")

		c.Net.Cut(c.Addrs[0], c.Addrs[2])
		c.Net.Cut(c.Addrs[2], c.Addrs[0])
		_, err := leader.Replica.Propose(c.Ctx, command.EncodeAdmit(old.Address(), []byte("another process.")))
		require.NoError(t, err)

		c.Net.Heal()
		c.Net.Cut(c.Addrs[0], c.Addrs[1])
		c.Net.Cut(c.Addrs[1], c.Addrs[0])
		if old.Raft.Transport.Follows(leader.Address()) == 0 {
			t.Fatal("the old process no longer follows")
		}

		ctx, cancel := context.WithTimeout(c.Ctx, time.Second)
		defer cancel()
		if _, err := old.Replica.ReadIndex(ctx, replica.ByHeartbeats); err == nil {
			t.Error("the old process has confirmed the leader")
		}
	})
}

// In a leadership transfer, a candidate is in the next term while it still knows the old leader.
func TestCandidateDoesNotVouch(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		c.Put(0, "v")
		clustertest.WantValue(t, c.Nodes[1].DB(), "k", "v")
		follower := c.Nodes[1].Raft
		term := follower.Transport.Follows(c.Addrs[0])
		if term != c.Nodes[0].Raft.CurrentTerm() {
			t.Fatalf("it follows in term %d, want %d", term, c.Nodes[0].Raft.CurrentTerm())
		}
		c.Net.Cut(c.Addrs[1], c.Addrs[0])
		c.Net.Cut(c.Addrs[1], c.Addrs[2])
		synctest.Wait() // a heartbeat that is still being handled could cancel the campaign
		require.NoError(t, follower.Transport.Campaign(c.Ctx, term))
		synctest.Wait()
		if follower.Transport.Follows(c.Addrs[0]) != 0 {
			t.Errorf("in term %d, it vouches for term %d", follower.CurrentTerm(), term)
		}
	})
}

// A vouch may have been under way for any time. It confirms neither the leader's own reads nor its
// lease.
func TestVouchServesOnlyItsOwnReads(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, func(_ int, s *clustertest.Start) { s.LeaderLease = time.Second })
		leader := c.Nodes[0]
		c.Put(0, "v")
		clustertest.WantValue(t, leader.DB().WithConsistency(skiff.LeaseReads), "k", "v") // acquires the lease
		c.Net.Cut(c.Addrs[0], c.Addrs[1])
		c.Net.Cut(c.Addrs[0], c.Addrs[2])
		defer c.Net.Heal()
		time.Sleep(2 * time.Second) // the lease expires
		var reading sync.WaitGroup
		reading.Go(func() { wantNoStaleRead(c, leader.DB()) })
		synctest.Wait()
		if _, ok := leader.Raft.VouchedIndex(c.Addrs[1], leader.Raft.CurrentTerm()); !ok {
			t.Error("the vouch is refused, want it accepted")
		}
		wantNoStaleRead(c, leader.DB().WithConsistency(skiff.LeaseReads))
		reading.Wait()
	})
}

// Reads arrive at a distant follower while requests of earlier reads are in flight. Each must see
// the write that the near majority acknowledged just before it.
func TestReadJoinsNoRequestInFlight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3, productionTiming)
		leader := c.WaitLeader()
		far := (leader + 1) % 3
		c.SetLink(leader, far, skifftest.Link{Delay: 10 * time.Millisecond})
		var reading sync.WaitGroup
		for i := range byte(250) {
			require.NoError(t, c.DB(leader).Put([]byte("k"), []byte{i}, nil))
			reading.Go(func() {
				if v, err := c.DB(far).Get([]byte("k"), nil); err != nil || v[0] < i {
					t.Errorf("a stale read: got %v and %v, want at least %d", v, err, i)
				}
			})
			time.Sleep(time.Millisecond)
		}
		reading.Wait()
	})
}
