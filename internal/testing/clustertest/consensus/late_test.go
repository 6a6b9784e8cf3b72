package consensus_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/skifftest"
)

// Both followers reply late, as busy processes do. The leader stays and serves, and it still
// steps down promptly in a partition once the followers have recovered.
func TestLeaderWaitsForLateFollowers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const leader, heartbeatTimeout = 0, 100 * time.Millisecond // the timeout of skifftest
		followers := []int{1, 2}
		c := skifftest.New(t, 3, skifftest.WithOptions(func(i int, o *skiff.Options) {
			if i != leader {
				o.HeartbeatTimeout = time.Second // as with the grace of a busy process
			}
		}))
		// A leader that a transfer has named does not hand over to a faster voter.
		if err := c.Node(leader).TransferLeadership(t.Context(), c.Address(leader)); err != nil {
			t.Fatal(err)
		}
		delayReplies := func(by, during time.Duration) {
			for _, f := range followers {
				c.SetLink(f, leader, skifftest.Link{Delay: by})
			}
			time.Sleep(during)
		}
		delayReplies(0, time.Second)
		term := c.Node(leader).Term()
		delayReplies(heartbeatTimeout*55/100, time.Second)
		for range 10 {
			delayReplies(0, 3*heartbeatTimeout)
			delayReplies(heartbeatTimeout*3/2, heartbeatTimeout)
		}
		if err := c.DB(leader).Put([]byte("k"), nil, nil); err != nil || c.Node(leader).Term() != term {
			t.Fatalf("the term went from %d to %d; put: %v", term, c.Node(leader).Term(), err)
		}

		delayReplies(0, 30*heartbeatTimeout)
		c.Partition([]int{leader}, followers)
		time.Sleep(heartbeatTimeout * 3 / 2)
		if c.Node(leader).State() == "leader" {
			t.Error("the partitioned leader has not stepped down")
		}
		c.Heal()
	})
}
