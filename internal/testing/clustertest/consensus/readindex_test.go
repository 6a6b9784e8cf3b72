package consensus_test

import (
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// A read on a follower right after a write does not wait for the leader's next heartbeat to get the
// commit index.
func TestReadIndexUpdatesCommitIndex(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, nil)
		c.EndHeartbeats()
		for range 20 {
			c.Put(0, "again")
			begun := time.Now()
			if _, err := c.Nodes[1].DB().Get([]byte("k"), nil); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(begun); took > 0 { // in the bubble, time advances only during waits
				t.Fatalf("the read waited for %v, want no wait", took)
			}
			time.Sleep(time.Second)
		}
	})
}
