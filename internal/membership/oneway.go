package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/logutil"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// watchPeersWithoutID checks members that connect to this node without the cluster ID, although a
// leader has already set the ID. The leader normally replicates the ID to them, so the leader may
// be unable to connect to them. It warns if such a member is unreachable from this node.
func (m *Bootstrapper) watchPeersWithoutID(ctx context.Context) {
	var warned logutil.RepeatFilter
	for {
		select {
		case peer := <-m.peersWithoutID:
			_, err := m.requestHello(ctx, peer)
			if errors.Is(err, errs.ErrUnreachable) && ctx.Err() == nil && warned.First(peer, time.Hour) {
				m.config.Node.Warn(CannotReach(peer, err), "a member cannot be reached")
			}
		case <-ctx.Done():
			return
		}
	}
}

// CannotReach returns the error for one-way connectivity: the peer can connect to this node, but
// this node cannot connect to the peer.
func CannotReach(peer string, cause error) error {
	return fmt.Errorf("%s reaches this node, but cannot be reached at %s: open that port there, as in the firewall. "+
		"It gets no data until the port is open: %w",
		address.Host(peer), address.Short(peer), cause)
}
