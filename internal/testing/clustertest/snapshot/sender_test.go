package snapshot_test

import (
	"errors"
	"io"
	"net"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/node/snapshot"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A node accepts a snapshot from the leader only, because it replaces all data.
func TestSnapshotOnlyFromLeader(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 3, nil)
		to := c.Nodes[2]
		for _, test := range []struct {
			name  string
			from  *clustertest.Node
			taken bool
		}{{"a follower", c.Nodes[1], false}, {"the leader", c.Nodes[0], true}} {
			out, err := test.from.Transfers.Open()
			require.NoError(t, err)
			token, err := test.from.Raft.Transport.SendSnapshot(to.Address(), outgoing{Outgoing: out})
			require.NoError(t, out.Close())
			if taken := err == nil; taken != test.taken || taken != (len(token) > 0) {
				t.Errorf("from %s: got the token %q, %v; want it accepted, with a token: %v",
					test.name, token, err, test.taken)
			}
		}
		// The senders are a client, and a node that is not a member.
		for _, nobody := range []string{"", "/ip4/10.0.0.66/tcp/9490"} {
			if err := to.Services.Snapshot(nobody, hungUp()); !errors.Is(err, skiff.ErrPeerRefused) {
				t.Errorf("from %q: %v, want ErrPeerRefused", nobody, err)
			}
		}
	})
}

func hungUp() net.Conn {
	c, _ := net.Pipe()
	_ = c.Close() // never fails
	return c
}

// outgoing is a snapshot to send.
type outgoing struct {
	io.Reader
	*snapshot.Outgoing
}

func (o outgoing) TakeHold() consensus.Hold { return o.Outgoing.TakeHold() }
