package skiff

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Discoverer finds the addresses of nodes, so that they need not be configured. Package discover
// has implementations for DNS, files and the local network, and an adapter for functions.
type Discoverer interface {
	// Discover returns candidate node addresses, in the forms that [New] accepts. The result may be
	// incomplete or outdated, because any node that responds reports its own address and the member
	// list. Each node or client calls Discover repeatedly, from one goroutine at a time. Discover
	// must return when ctx is done.
	//
	// A Discoverer may also implement CheckTLS(*TLS) error, which New and Dial call with their TLS
	// options. It returns an error if certificates could not prove the identity of nodes at the
	// discovered addresses.
	Discover(ctx context.Context) ([]string, error)
}

// checkDiscoverer returns an error if a Discoverer is incompatible with the TLS options, which may
// be nil.
func checkDiscoverer(d Discoverer, t *TLS) error {
	if c, ok := d.(interface{ CheckTLS(*TLS) error }); ok {
		if err := c.CheckTLS(t); err != nil {
			return &OptionError{"Discover", err.Error()}
		}
	}
	return nil
}

// addressFinder wraps a Discoverer in a function that returns canonical addresses in ownGroup, the
// Raft group of the node or client (see [Network]). It returns nil if d is nil. The function can
// return the valid addresses together with an error.
//
// An address in another group is an error, because that group is a different database. An address
// without a group matches any group, because a cluster can move into a group node by node.
func addressFinder(d Discoverer, ownGroup string) func(context.Context) ([]string, error) {
	if d == nil {
		return nil
	}

	calling := make(chan struct{}, 1) // allows one call of d at a time
	return func(ctx context.Context) ([]string, error) {
		discovered, err := callDiscoverer(ctx, d, calling)
		var addresses []string
		wantedGroup := ownGroup // if there is none, the first discovered group
		for _, a := range discovered {
			canonical, parseErr := address.Canonical(a)
			if parseErr != nil {
				err = parseErr
				continue
			}

			_, group := address.SplitGroup(canonical)
			switch {
			case group == "":
				canonical = address.WithGroup(canonical, ownGroup)
			case wantedGroup == "":
				wantedGroup = group
			case group != wantedGroup:
				err = fmt.Errorf("%s is not in the group %s; each group is a separate database",
					address.Short(canonical), wantedGroup)
				if ownGroup == "" {
					return nil, err // ambiguous: either group could be meant
				}
				continue
			}
			addresses = append(addresses, canonical)
		}
		return addresses, err
	}
}

// callDiscoverer calls a Discoverer, which is application code and may hang. callDiscoverer returns
// when ctx is done even if the call is still running. calling is a semaphore of capacity 1 that
// prevents a second call until the first has returned.
func callDiscoverer(ctx context.Context, d Discoverer, calling chan struct{}) ([]string, error) {
	select {
	case calling <- struct{}{}:
	case <-ctx.Done():
		return nil, fmt.Errorf("discover nodes: an earlier call has not returned: %w", contextError(ctx))
	}

	type result struct {
		all []string
		err error
	}
	found := make(chan result, 1)
	go func() {
		all, err := d.Discover(ctx)
		<-calling
		found <- result{all, err}
	}()

	select {
	case r := <-found:
		return r.all, r.err
	case <-ctx.Done():
		return nil, fmt.Errorf("discover nodes: %w", contextError(ctx))
	}
}

// Introduce asks the node at a discovered address for its advertised address and its cluster ID. It
// connects as a client, because a node refuses node connections from peers that do not know its
// advertised address.
func (m memberNetwork) Introduce(ctx context.Context, addr string) (intro membership.Introduction, err error) {
	pool := rpc.NewClientPool(rpc.ClientConfig{
		Transport:      m.n.options.Transport,
		Security:       m.n.security,
		Timeout:        m.n.options.RPCTimeout,
		Cause:          contextError,
		ClusterID:      func() wire.ClusterID { return wire.ClusterID{} }, // zero means unknown
		KnowsOtherNode: func() bool { return true },                       // shortens the wait for an unresponsive node
	})
	defer pool.Close()

	reply, err := pool.Call(ctx, addr, protocol.MethodCluster, protocol.WithDeadline(ctx, nil))
	if err != nil {
		return intro, protocol.DecodeError(err)
	}

	var cluster protocol.ClusterView
	if err := msgpackutil.Unmarshal(reply, &cluster); err != nil {
		return intro, err
	}

	// A node that reports no address is too old. Its cluster must still prevent a bootstrap.
	cluster.Node = cmp.Or(cluster.Node, addr)
	if canonical, err := address.Canonical(cluster.Node); err != nil || canonical != cluster.Node {
		return intro, fmt.Errorf("%w: address %q", protocol.ErrMalformed, cluster.Node)
	}
	return membership.Introduction{Address: cluster.Node, Cluster: cluster.ClusterID}, nil
}

// resolveBootstrap decides whether the node at addr bootstraps or joins, and checks the options
// against that choice. The options must already be validated. If both Peers and a cluster to join
// are set, only nodes listed in Peers bootstrap; for all other nodes it clears Peers and Expect.
func (o *Options) resolveBootstrap(addr string) error {
	otherPeers := slices.DeleteFunc(slices.Clone(o.Peers), func(p string) bool { return p == addr })
	listedInPeers := len(otherPeers) < len(o.Peers)
	canJoin := len(o.Join) > 0 || o.Discover != nil
	initialMembers := len(otherPeers) + 1
	switch {
	case len(o.Peers) > 0 && !listedInPeers && canJoin:
		o.Peers, o.Expect = nil, 0 // this node joins
	case o.Nonvoter && (len(o.Peers) > 0 || o.Expect > 0):
		return &OptionError{"Nonvoter",
			"is only for a node that joins a cluster, but this node can bootstrap one; remove Peers and Expect here"}
	case len(o.Peers) > 0 && !listedInPeers && o.Expect == len(o.Peers):
		o.Expect = initialMembers // this node counts too
	case len(o.Peers) > 0 && o.Expect > 0 && o.Expect != initialMembers:
		return &OptionError{"Expect",
			fmt.Sprintf("is %d, but Peers and this node make %d; the numbers must match", o.Expect, initialMembers)}
	case len(otherPeers) > 0:
		o.Expect = initialMembers // a bootstrap needs all of them
	}
	return nil
}

// validateDiscovery checks Discover and Expect, the number of nodes that must respond before they
// bootstrap a cluster.
func (o *Options) validateDiscovery() error {
	if err := checkDiscoverer(o.Discover, o.TLS); err != nil {
		return err
	}
	switch {
	case o.Expect < 0:
		return &OptionError{"Expect", fmt.Sprintf("%d is negative", o.Expect)}
	case o.Expect > 0 && len(o.Peers) == 0 && o.Discover == nil:
		return &OptionError{"Expect", "needs Peers, or a discovery source that finds the other nodes"}
	case o.Expect > 0 && o.AwaitJoin:
		return &OptionError{"Expect", "is for nodes that bootstrap a cluster, and cannot be combined with AwaitJoin"}
	}
	return nil
}
