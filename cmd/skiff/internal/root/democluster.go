package root

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
)

// DemoSize is the number of nodes in a demo.
const DemoSize = 3

// DemoCluster is a cluster in this process.
type DemoCluster struct {
	nodes   []*demoNode
	network *demoNetwork
}

// demoNode is a node of a DemoCluster. The shell and the web UI use it concurrently.
type demoNode struct {
	number  int // starts at 1
	address string
	options skiff.Options

	lifecycleMu sync.Mutex                 // held while the node stops or starts
	current     atomic.Pointer[skiff.Node] // replaced on each start

	joinsAsNonvoter atomic.Bool // applies at the next start, if the node has left
}

// Node returns the node of the latest start, which may have been killed.
func (n *demoNode) Node() *skiff.Node { return n.current.Load() }

// isDown reports whether the node was killed, or has stopped itself, as it does after "leave".
func (n *demoNode) isDown() bool {
	select {
	case <-n.Node().Done():
		return true
	default:
		return false
	}
}

// StartDemoCluster starts the nodes, and waits until they are ready. It reuses any data in dir.
func StartDemoCluster(ctx context.Context, dir string, tls *skiff.TLS) (_ *DemoCluster, err error) {
	addresses, err := demoAddresses(dir)
	if err != nil {
		return nil, err
	}

	c := &DemoCluster{network: &demoNetwork{
		addresses: addresses,
		cut:       map[[2]int]bool{},
		open:      map[*demoConn]struct{}{},
	}}
	defer func() {
		if err != nil {
			err = errors.Join(err, c.Stop())
		}
	}()

	for i, address := range addresses {
		n := &demoNode{number: i + 1, address: address, options: skiff.Options{
			Dir:       filepath.Join(dir, fmt.Sprintf("node%d", i+1)),
			Peers:     addresses,
			Join:      addresses, // a node that has left rejoins at its next start
			TLS:       tls,
			Transport: demoTransport{demoNetwork: c.network, node: i},
			Logger:    slog.New(slog.DiscardHandler), // the demo shows its faults itself
		}}
		if err := n.start(ctx); err != nil {
			return nil, err
		}
		c.nodes = append(c.nodes, n)
	}

	for _, n := range c.nodes {
		if err := n.waitReady(ctx); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// waitReady waits until each running node is ready.
func (c *DemoCluster) waitReady(ctx context.Context) error {
	for _, n := range c.nodes {
		if n.isDown() {
			continue
		}
		if err := n.waitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// waitReady waits until the node is ready. A node that was removed while it was down needs a second
// start, because the first only learns of the removal.
func (n *demoNode) waitReady(ctx context.Context) error {
	for {
		err := n.Node().WaitReady(ctx)
		if !errors.Is(err, skiff.ErrNodeRemoved) || ctx.Err() != nil {
			return err
		}
		if err := n.kill(); err != nil {
			return err
		}
		if err := n.restart(ctx); err != nil {
			return err
		}
	}
}

// start starts a node if it is down. If the node has left the cluster, start also waits until it has
// joined again, as a nonvoter if that is set.
func (c *DemoCluster) start(ctx context.Context, n *demoNode, nonvoter bool) error {
	n.joinsAsNonvoter.Store(nonvoter)
	hasLeft := c.hasLeft(n)
	if err := n.restart(ctx); err != nil || !hasLeft || !c.connected(n) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	return n.waitReady(ctx)
}

// startOrder returns the nodes, with those that have left the cluster last. start waits for such a
// node to join, which needs a quorum of the members.
func (c *DemoCluster) startOrder() []*demoNode {
	var members, others []*demoNode
	for _, n := range c.nodes {
		if c.hasLeft(n) {
			others = append(others, n)
		} else {
			members = append(members, n)
		}
	}
	return append(members, others...)
}

// hasLeft reports whether the cluster has a leader, and n is not among its members.
func (c *DemoCluster) hasLeft(n *demoNode) bool {
	return slices.ContainsFunc(c.nodes, func(other *demoNode) bool {
		stats := other.Node().Stats()
		isMember := slices.ContainsFunc(stats.Peers, func(p skiff.Member) bool { return p.Address == n.address })
		return stats.Ready && other != n && !isMember
	})
}

// demoAddresses returns the node addresses stored in dir. On the first call for dir, it picks free
// ports and stores them.
func demoAddresses(dir string) ([]string, error) {
	path := filepath.Join(dir, "addresses.json")
	data, err := os.ReadFile(path)
	if err == nil {
		var addresses []string
		if err := json.Unmarshal(data, &addresses); err != nil || len(addresses) != DemoSize {
			return nil, fmt.Errorf("%s is damaged: want %d addresses", path, DemoSize)
		}
		return addresses, nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	addresses, err := freeport.Addresses(DemoSize)
	if err != nil {
		return nil, err
	}
	if data, err = json.Marshal(addresses); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	return addresses, os.WriteFile(path, data, 0o600)
}

// start creates and starts a new skiff.Node, and makes it the current one.
func (n *demoNode) start(ctx context.Context) error {
	options := n.options
	if n.joinsAsNonvoter.Load() {
		options.Nonvoter = true
		options.Peers = nil // a node that can bootstrap a cluster cannot be a nonvoter
	}

	node, err := skiff.New(n.address, options)
	if err != nil {
		return err
	}
	if err := node.Start(ctx); err != nil {
		return err
	}
	n.current.Store(node)
	return nil
}

// kill stops the node like a crash, without a leadership transfer.
func (n *demoNode) kill() error {
	n.lifecycleMu.Lock()
	defer n.lifecycleMu.Unlock()
	return n.Node().Stop(testhook.Crash())
}

// restart starts the node if it is down.
func (n *demoNode) restart(ctx context.Context) error {
	n.lifecycleMu.Lock()
	defer n.lifecycleMu.Unlock()
	if !n.isDown() {
		return nil
	}
	if err := n.Node().Stop(ctx); err != nil { // a node that has stopped itself still locks its directory
		return err
	}
	return n.start(ctx)
}

// heal heals all network partitions, and restarts the killed nodes.
func (c *DemoCluster) heal(ctx context.Context) error {
	c.network.heal()
	for _, n := range c.startOrder() {
		if err := c.start(ctx, n, false /* nonvoter */); err != nil {
			return err
		}
	}
	return c.awaitAllMembers(ctx)
}

// awaitAllMembers waits until all nodes are ready, after all were started. A node that has left
// learns that only once there is a leader, and then needs another start. With a partition, there may
// be no leader, so it does not wait.
func (c *DemoCluster) awaitAllMembers(ctx context.Context) error {
	if len(c.network.Cuts()) > 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, time.Minute) // an election on a busy machine
	defer cancel()
	for _, n := range c.nodes {
		if err := n.waitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// leader waits until any node knows a leader, and returns the leader. It asks all nodes
// concurrently, since some may be partitioned from the leader.
func (c *DemoCluster) leader(ctx context.Context) (*demoNode, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var leader atomic.Pointer[demoNode]
	errs := make([]error, len(c.nodes))
	var asking sync.WaitGroup
	for i, n := range c.nodes {
		if n.isDown() {
			continue
		}
		asking.Go(func() {
			if errs[i] = n.Node().WaitReady(ctx); errs[i] != nil {
				return
			}
			if l := c.nodeAt(n.Node().Leader()); l != nil {
				leader.Store(l)
				cancel()
			}
		})
	}
	asking.Wait()

	if l := leader.Load(); l != nil {
		return l, nil
	}
	return nil, cmp.Or(append(errs, skiff.ErrNoLeader)...) // the first non-nil error
}

// connected reports whether a node is running, and not partitioned from all others.
func (c *DemoCluster) connected(n *demoNode) bool {
	return !n.isDown() && !c.network.isolated(n.number-1)
}

// nodeAt returns the node at an address, or nil.
func (c *DemoCluster) nodeAt(address string) *demoNode {
	for _, n := range c.nodes {
		if n.address == address {
			return n
		}
	}
	return nil
}

// find returns the node with the given name: "leader", "follower", or a node's number.
func (c *DemoCluster) find(ctx context.Context, name string) (*demoNode, error) {
	switch name {
	case "leader":
		return c.leader(ctx)
	case "follower":
		leader, err := c.leader(ctx)
		if err != nil {
			return nil, err
		}
		for _, n := range c.nodes {
			if c.connected(n) && n != leader {
				return n, nil
			}
		}
		return nil, errors.New("no follower is running")
	}

	number, err := strconv.Atoi(name)
	if err != nil || number < 1 || number > len(c.nodes) {
		return nil, cli.Usagef("node %q is not one of %v", name, c.names())
	}
	return c.nodes[number-1], nil
}

// addresses returns the addresses of all nodes.
func (c *DemoCluster) addresses() (all []string) {
	for _, n := range c.nodes {
		all = append(all, n.address)
	}
	return all
}

// names returns the names that find accepts.
func (c *DemoCluster) names() []string {
	names := []string{"leader", "follower"}
	for _, n := range c.nodes {
		names = append(names, strconv.Itoa(n.number))
	}
	return names
}

// Stop stops all nodes immediately. A leadership transfer would be pointless.
func (c *DemoCluster) Stop() error {
	var errs []error
	for _, n := range c.nodes {
		errs = append(errs, n.kill())
	}
	return errors.Join(errs...)
}
