package recovery_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A node with a Raft log refuses votes for a while after its start, because it may have promised
// that to a leader before the restart. A node without a log has made no such promise.
func TestNoVoteSoonAfterRestart(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		again := newStoppedNode(t, skiff.LogStoreWAL)
		fresh := again
		fresh.Dir = filepath.Join(t.TempDir(), "node")
		for _, o := range []skiff.Options{again, fresh} {
			n := clustertest.StartNode(t, t.Context(), clustertest.SingleNodeAddr, o)
			for !n.Member.Admitted() {
				time.Sleep(time.Second) // a new node bootstraps after a HeartbeatTimeout, here an hour
			}
			if err := n.Member.Permit(&raft.RequestVoteRequest{Term: 99}); (err != nil) != (o.Dir == again.Dir) {
				t.Errorf("in %s: vote request: got %v, want a refusal only from the node with a log", o.Dir, err)
			}
			require.NoError(t, n.Member.Permit(&raft.RequestVoteRequest{Term: 99, LeadershipTransfer: true}))
			require.NoError(t, n.Stop(t.Context()))
		}
	})
}
