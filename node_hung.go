package skiff

import (
	"context"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// watchHungDisk makes the node not ready while its disk hangs, and tells the leader.
func (n *Node) watchHungDisk() {
	wasHung := false
	for range syncutil.Every(n.life.Context, consensus.HungInterval) {
		hung := n.raft.Hung() != nil
		if hung != wasHung {
			n.readiness.checkSoon()
		}
		if leader := n.leader(); hung && leader != "" && leader != n.address {
			ctx, cancel := context.WithTimeout(n.life.Context, consensus.HungInterval)
			_, _ = n.peers.Call(ctx, leader, protocol.MethodHung, []byte(n.address)) // earlier versions do not know it
			cancel()
		}
		wasHung = hung
	}
}

func (n *Node) serveHung(_ context.Context, from []byte) ([]byte, error) {
	n.raft.PeerHangs(string(from))
	return nil, nil
}
