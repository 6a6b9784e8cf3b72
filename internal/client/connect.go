package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/sliceutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
)

// Connect finds a reachable node and fetches the member list from it. The client then uses only
// nodes of that cluster, and tracks its membership. Connect closes the connections to the other
// addresses, which could belong to another cluster.
func (c *Client) Connect(ctx context.Context) error {
	addrs, foundIndex, answer, err := c.findNode(ctx)
	if err != nil {
		return err
	}

	c.mu.Lock()
	c.nodes = slices.Concat(addrs[foundIndex:], addrs[:foundIndex]) // rotate the node that has answered to the front
	c.mu.Unlock()
	c.updateMembers(answer)
	if !knowsMembers(answer) { // a new member may have no usable list yet; try another node
		c.switchFrom(ctx, addrs[foundIndex], answer.Leader)
	}

	for _, node := range addrs {
		if node != c.Node() {
			c.peers.HangUp(node)
		}
	}

	c.wg.Go(c.followMembers)
	return nil
}

// findNode returns the addresses that it tried, the index of the first usable node, and that node's
// reply. Programs often start together with their database, so findNode retries for
// Config.WaitTimeout while the errors suggest that the cluster is starting.
func (c *Client) findNode(ctx context.Context) (addrs []string, found int, answer protocol.ClusterView, err error) {
	begun := time.Now()
	for try := 0; ; try++ {
		discovered, discoverErr := c.discover(ctx)
		addrs = slices.Concat(c.seeds, discovered)
		found, answer, failures := c.firstAnswer(ctx, addrs) // err is still from the previous attempt
		switch {
		case found >= 0:
			return addrs, found, answer, nil
		case ctx.Err() != nil && err != nil: // this attempt's errors only repeat ctx's error
			return nil, 0, answer, fmt.Errorf("%w; last attempt: %w", errs.ContextError(ctx), err)
		}

		err = errors.Join(append(failures, discoverErr)...)
		retryMayHelp := len(addrs) == 0 || mayBeStarting(failures)
		if ctx.Err() != nil || !retryMayHelp || time.Since(begun) >= c.config.WaitTimeout {
			return nil, 0, answer, err
		}
		if stop := c.retry.Pause(ctx, try, nil /* wake */); stop != nil {
			return nil, 0, answer, fmt.Errorf("%w; last attempt: %w", stop, err)
		}
	}
}

// maxDiscovered limits how many of the discovered addresses a client tries.
const maxDiscovered = 256

// discover returns the addresses from Config.Discover that are not in Config.Nodes. Their order is
// random, so that clients spread over the nodes. The error is ErrUnreachable, because a later
// lookup may succeed.
func (c *Client) discover(ctx context.Context) ([]string, error) {
	if c.config.Discover == nil {
		return nil, nil
	}

	ctx, cancel := sched.WithTimeout(ctx, c.timeout)
	defer cancel()
	all, err := c.config.Discover(ctx)
	if len(all) == 0 {
		err = cmp.Or(err, errors.New("no address was discovered"))
		return nil, fmt.Errorf("%w: %w", errs.ErrUnreachable, err)
	}

	slices.Sort(all)
	all = slices.DeleteFunc(slices.Compact(all), func(a string) bool { return slices.Contains(c.seeds, a) })
	return sliceutil.Sample(all, maxDiscovered), nil
}

// rediscover looks up addresses with Config.Discover, and makes the first node that answers the
// current node. It ignores a reply from another cluster.
func (c *Client) rediscover() {
	addrs, err := c.discover(c.ctx)
	if err != nil {
		return
	}

	found, answer, _ := c.firstAnswer(c.ctx, addrs)
	if found < 0 || !c.cluster.accepts(answer.ClusterID) {
		return
	}

	c.mu.Lock()
	c.nodes = append([]string{addrs[found]}, c.nodes...) // updateMembers keeps the first node
	c.mu.Unlock()
	c.updateMembers(answer)
}

// mayBeStarting reports whether the errors are consistent with a cluster that is starting or
// briefly unresponsive: some node is not listening, not answering or not running yet, and none has
// refused the client.
func mayBeStarting(failures []error) bool {
	anyDown := slices.ContainsFunc(failures, func(err error) bool {
		return rpc.NotListening(err) || rpc.Unresponsive(err) || errors.Is(err, errs.ErrNotRunning)
	})
	anyRefused := slices.ContainsFunc(failures, func(err error) bool { return errors.Is(err, errs.ErrPeerRefused) })
	return anyDown && !anyRefused
}

// firstAnswer probes the addresses in order, as a hedged request (see [rpc.First]), and returns the
// index and the reply of the first usable node. If no node is usable, found is -1, and failures
// holds the error of each probed address.
func (c *Client) firstAnswer(
	ctx context.Context, addrs []string,
) (found int, answer protocol.ClusterView, failures []error) {
	var first sync.Once
	found = -1
	failures = make([]error, len(addrs))

	rpc.First(ctx, addrs, func(ctx context.Context, i int, node string) bool {
		view, err := c.probe(ctx, node)
		if err != nil {
			failures[i] = err
			return false
		}
		first.Do(func() { found, answer = i, view })
		return true
	})
	return found, answer, failures
}

// probe requests a node's view of its cluster. The error explains why the client cannot use the
// node. A pinned client, which uses only its configured nodes, also accepts a node that is not a
// member yet.
func (c *Client) probe(ctx context.Context, node string) (protocol.ClusterView, error) {
	view, err := c.askCluster(ctx, node)
	if err == nil && view.Waiting != "" && !c.pinned { // the node is not a member yet, and Waiting says why
		err = fmt.Errorf("%w: %s is %s", errs.ErrNotMember, node, view.Waiting)
	}
	return view, err
}

// askCluster requests a node's view of its cluster, without failover, and records the round-trip
// time.
func (c *Client) askCluster(ctx context.Context, node string) (v protocol.ClusterView, err error) {
	ctx, cancel := sched.WithTimeout(ctx, c.timeout)
	defer cancel()

	begun := time.Now()
	reply, err := c.peers.Call(ctx, node, protocol.MethodCluster, protocol.WithDeadline(ctx, nil))
	if err != nil {
		if errors.Is(err, errs.ErrPeerRefused) || errors.Is(err, errs.ErrUnreachable) {
			return v, deniedIfTokenRefused(err)
		}
		return v, errs.Unreachable(node, protocol.DecodeError(err))
	}

	c.roundTrip.Store(int64(time.Since(begun)))
	err = msgpackutil.Unmarshal(reply, &v)
	return v, err
}
