package consensus_test

import (
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff/internal/consensus"
)

// A leader reports itself as the leader, whichever leader raft has recorded.
func TestLeaderNamesItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if leader := consensus.LeaderOf(electedDuringHeartbeat(t).Raft, "a"); leader != "a" {
			t.Errorf("the leader is %q, want a", leader)
		}
	})
}
