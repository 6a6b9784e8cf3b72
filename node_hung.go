package skiff

import (
	"context"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// watchHungDisk polls for a hung disk. It triggers a readiness check when the disk hangs or
// recovers, and keeps notifying the leader while the disk hangs.
func (n *Node) watchHungDisk() {
	wasHung := false
	for range syncutil.Every(n.life.Context, consensus.HungInterval) {
		hung := n.raft.Hung() != nil
		if hung != wasHung {
			n.readiness.checkSoon()
		}
		if leader := n.leader(); hung && leader != "" && leader != n.address {
			ctx, cancel := context.WithTimeout(n.life.Context, consensus.HungInterval)
			_, _ = n.peers.Call(ctx, leader, protocol.MethodHung, []byte(n.address)) // older versions lack this method
			cancel()
		}
		wasHung = hung
	}
}

func (n *Node) serveHung(_ context.Context, from []byte) ([]byte, error) {
	n.raft.PeerHangs(string(from))
	return nil, nil
}
