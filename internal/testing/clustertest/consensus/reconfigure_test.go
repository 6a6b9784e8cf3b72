package consensus_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The next change must not be planned while an earlier one can still take effect.
func TestAbandonedChangeBlocksTheNextUntilItIsCommitted(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		c.Net.SetLinks(memnet.Link{Delay: 10 * time.Millisecond})
		leader := c.Nodes[0].Raft
		demote := func([]raft.Server) (consensus.Change, error) {
			return consensus.Change{Kind: consensus.DemoteVoter, Server: c.Addrs[2]}, nil
		}

		impatient, cancel := context.WithTimeout(c.Ctx, time.Millisecond)
		defer cancel()
		if err := leader.Reconfigure(impatient, "", demote); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("got %v, want context.DeadlineExceeded", err)
		}
		demotion := leader.LastIndex()

		done, err := leader.HoldConfiguration(c.Ctx, "")
		require.NoError(t, err)
		defer done()
		if committed := leader.CommitIndex(); committed < demotion {
			t.Errorf("the next change begins at the commit index %d, want at least %d", committed, demotion)
		}
	})
}
