package membership

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/sliceutil"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Introduction is the self-description of the node at an address.
type Introduction struct {
	Address string // the node's advertised address; "" for version 0.1, which does not report it
	Cluster wire.ClusterID
	Members []string
}

// discoveryResult is the cached result of a discovery round.
type discoveryResult struct {
	startedAt time.Time // when the round started
	nodes     []string
	err       error // why nodes may be missing
}

const (
	// discoverInterval is how long discover caches its result.
	discoverInterval = time.Second
	// maxDiscovered is how many of the discovered addresses a node contacts to find its cluster.
	maxDiscovered = 256
	// maxWatched is how many of them a member contacts in each search for foreign nodes. All members
	// search, so together they cover a large cluster too.
	maxWatched = 8
	// maxIntroductions limits how many addresses are queried concurrently.
	maxIntroductions = 32
)

// discover returns the advertised addresses of the other nodes that respond at the addresses from
// Config.Discover, sorted. It caches the result for discoverInterval, and keeps the previous result
// if discovery fails and finds nothing.
//
// A discovered address is only a contact point: the node there reports its own advertised address.
// Version 0.1 does not, so discover uses that node's member list instead, or the contact address if
// the list is empty.
func (m *Bootstrapper) discover(ctx context.Context) []string {
	m.mu.Lock()
	last := m.discovered
	m.mu.Unlock()
	if m.config.Discover == nil || time.Since(last.startedAt) < discoverInterval {
		return last.nodes
	}

	result := discoveryResult{startedAt: time.Now()}
	introductions, err := m.introductions(ctx, maxDiscovered)
	for addr, intro := range introductions {
		nodes := intro.Members
		if intro.Address != "" {
			nodes = []string{intro.Address}
		} else if len(nodes) == 0 {
			nodes = []string{addr}
		}
		result.nodes = append(result.nodes, nodes...)
	}

	result.err = err
	if err != nil && len(result.nodes) == 0 {
		result.nodes = last.nodes // the previous result may still be valid
	}
	slices.Sort(result.nodes)
	result.nodes = without(slices.Compact(result.nodes), m.config.Address)

	m.mu.Lock()
	defer m.mu.Unlock()
	m.discovered = result
	return result.nodes
}

// introductions calls introduce for the addresses from Config.Discover, or for a random sample if
// there are more than limit. With an error, the result may be incomplete.
func (m *Bootstrapper) introductions(ctx context.Context, limit int) (map[string]Introduction, error) {
	discoverCtx, cancel := sched.WithTimeout(ctx, m.config.RPCTimeout)
	addrs, err := m.config.Discover(discoverCtx)
	cancel()
	if len(addrs) == 0 {
		return nil, err
	}

	// Bootstrap must see every address, or it could miss an existing cluster.
	if len(addrs) > maxDiscovered && m.discoversInitialMembers() && !m.Admitted() {
		return nil, fmt.Errorf("discovery returned %d addresses, and the limit for a node with Expect (--expect) is %d; "+
			"to join an existing cluster, remove that option", len(addrs), maxDiscovered)
	}
	return m.introduce(ctx, sliceutil.Sample(addrs, limit)), err
}

// introduce asks the node at each address to identify itself, and returns the replies by address.
// It omits nodes that do not reply.
func (m *Bootstrapper) introduce(ctx context.Context, addrs []string) map[string]Introduction {
	var mu sync.Mutex
	all := map[string]Introduction{}
	var queries errgroup.Group
	queries.SetLimit(maxIntroductions)

	for _, addr := range addrs {
		queries.Go(func() error {
			ctx, cancel := sched.WithTimeout(ctx, m.config.RPCTimeout)
			defer cancel()
			intro, err := m.config.Network.Introduce(ctx, addr)
			if err != nil {
				m.config.Logger.Debug("address is unreachable", "address", addr, "err", err)
				return nil
			}

			mu.Lock()
			defer mu.Unlock()
			all[addr] = intro
			return nil
		})
	}
	_ = queries.Wait() // no query returns an error
	return all
}

// warnOfForeignNodes warns if a node of another cluster responds at a discovered address. Any other
// process that uses the same discovery source would end up in either cluster at random.
func (m *Bootstrapper) warnOfForeignNodes(ctx context.Context) {
	if m.config.Discover == nil {
		return
	}
	introductions, err := m.introductions(ctx, maxWatched)
	if err != nil {
		m.config.Logger.Debug("some addresses were not discovered", "err", err)
	}

	for addr, intro := range introductions {
		own := m.config.Cluster.Known()
		bothHaveIDs := !intro.Cluster.IsZero() && !own.IsZero()
		if bothHaveIDs && isForeign(intro.Cluster, own, m.config.Directory.Identity().RecoveredFrom) {
			m.config.Node.Warn(
				fmt.Errorf("%w: %s belongs to cluster %s, and this is cluster %s; make discovery return only one cluster",
					errs.ErrPeersDisagree, address.Short(addr), intro.Cluster, own),
				"discovery returns a node of another cluster")
			return
		}
	}
}
