package client

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// clusterIdentity holds the ID of the client's cluster, which never changes once it is known. If
// all nodes lose their data and bootstrap a new cluster at the same addresses, that cluster has
// neither the client's keys nor its sessions. Connections to it are therefore refused, see package
// rpc. It is safe for concurrent use.
type clusterIdentity struct {
	id          atomic.Pointer[wire.ClusterID]
	hasMinLevel atomic.Bool // a node has reported command.MinLevel or more
}

// get returns the ID, or zero if it is not known yet.
func (c *clusterIdentity) get() wire.ClusterID {
	if id := c.id.Load(); id != nil {
		return *id
	}
	return wire.ClusterID{}
}

// accepts reports whether a node with this cluster ID may belong to the cluster. A node that does
// not know its cluster yet sends a zero ID, and is accepted. The first non-zero ID becomes the
// cluster's ID.
func (c *clusterIdentity) accepts(id wire.ClusterID) bool {
	if id.IsZero() {
		return true
	}
	c.id.CompareAndSwap(nil, &id)
	return c.get() == id
}

// classifyDialError marks a dial error as permanent if no retry can succeed. That is the case if
// the access token was refused, or if all known nodes belong to another cluster.
func (c *Client) classifyDialError(node string, err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !errors.Is(err, rpc.ErrOtherCluster) {
		delete(c.inOtherCluster, node)
		return deniedIfTokenRefused(err)
	}
	c.inOtherCluster[node] = true
	for _, other := range c.nodes {
		if !c.inOtherCluster[other] { // the client has adopted the cluster of the first node that answered
			return fmt.Errorf("%w; this client uses another cluster: after a recovery or a restore, "+
				"stop the old node, and open a new client", err)
		}
	}
	return fmt.Errorf("%w: %w; if the cluster was bootstrapped again or recovered, open a new client to use it", errs.ErrOtherCluster, err)
}
