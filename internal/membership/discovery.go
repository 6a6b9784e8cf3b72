package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/sliceutil"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Introduction is the self-description of the node at an address.
type Introduction struct {
	Address string // the node's advertised address
	Cluster wire.ClusterID
}

// discoveryResult is the cached result of a discovery round.
type discoveryResult struct {
	startedAt time.Time // when the round started
	nodes     []string
	err       error  // why nodes may be missing
	member    string // the first of nodes that has introduced itself with a cluster ID, or ""
	failure   contactFailure
}

// contactFailure is a discovered address at which no node has introduced itself. Of several such
// addresses, a discovery round keeps the first by compareFailures. err is nil if there is none.
type contactFailure struct {
	address string
	err     error
}

// compareFailures orders failures by how much they tell an operator: a refusal says more than a
// stale address does. Ties are broken by address, so that the log does not change in each round.
func compareFailures(a, b contactFailure) int {
	rank := func(err error) int {
		switch {
		case rpc.TurnedAway(err):
			return 0
		case errors.Is(err, errs.ErrPeerRefused):
			return 1
		}
		return 2
	}
	return cmp.Or(cmp.Compare(rank(a.err), rank(b.err)), cmp.Compare(a.address, b.address))
}

func (f contactFailure) String() string {
	if errors.Is(f.err, errs.ErrPeerRefused) {
		return f.err.Error() // it names the address
	}
	return address.Short(f.address) + " " + describeDialError(f.err)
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
func (m *Bootstrapper) discover(ctx context.Context) []string {
	m.mu.Lock()
	last := m.discovered
	m.mu.Unlock()
	if m.config.Discover == nil || time.Since(last.startedAt) < discoverInterval {
		return last.nodes
	}

	result := discoveryResult{startedAt: time.Now()}
	introductions, failures, err := m.introductions(ctx, maxDiscovered)
	var members []string
	for _, intro := range introductions {
		result.nodes = append(result.nodes, intro.Address)
		if !intro.Cluster.IsZero() && intro.Address != m.config.Address {
			members = append(members, intro.Address)
		}
	}
	if len(members) > 0 {
		result.member = slices.Min(members)
	}

	result.err = err
	if err != nil && len(result.nodes) == 0 { // the previous result may still be valid
		result.nodes, result.member = last.nodes, last.member
		if rpc.TurnedAway(last.failure.err) {
			failures = append(failures, last.failure)
		}
	}
	if len(failures) > 0 {
		result.failure = slices.MinFunc(failures, compareFailures)
	}
	slices.Sort(result.nodes)
	result.nodes = without(slices.Compact(result.nodes), m.config.Address)

	m.mu.Lock()
	defer m.mu.Unlock()
	m.discovered = result
	return result.nodes
}

// mayHaveFoundCluster reports whether the latest discovery round has seen a sign of a cluster. This
// node must not bootstrap then, even if no member answers its hello request, because a client of the
// same source could reach either cluster.
//
// A failed TLS handshake is such a sign, because the cluster may have another CA. An address that is
// silent, or refuses or closes the connection, is none. It may be stale.
func (m *Bootstrapper) mayHaveFoundCluster() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.discovered.member != "" || rpc.TurnedAway(m.discovered.failure.err)
}

// introductions calls introduce for the addresses from Config.Discover, or for a random sample if
// there are more than limit. With an error, the result may be incomplete.
func (m *Bootstrapper) introductions(
	ctx context.Context, limit int,
) (map[string]Introduction, []contactFailure, error) {
	discoverCtx, cancel := sched.WithTimeout(ctx, m.config.RPCTimeout)
	addrs, err := m.config.Discover(discoverCtx)
	cancel()
	if len(addrs) == 0 {
		return nil, nil, err
	}

	// Bootstrap must see every address, or it could miss an existing cluster.
	if len(addrs) > maxDiscovered && m.discoversInitialMembers() && !m.Admitted() {
		return nil, nil, fmt.Errorf("discovery returned %d addresses, and the limit for a node with Expect (--expect) is %d; "+
			"to join an existing cluster, remove that option", len(addrs), maxDiscovered)
	}
	replies, failures := m.introduce(ctx, sliceutil.Sample(addrs, limit))
	return replies, failures, err
}

// introduce asks the node at each address to identify itself. It returns the replies by address,
// and the errors of the other addresses.
func (m *Bootstrapper) introduce(ctx context.Context, addrs []string) (map[string]Introduction, []contactFailure) {
	var mu sync.Mutex
	all := map[string]Introduction{}
	var failures []contactFailure
	var queries errgroup.Group
	queries.SetLimit(maxIntroductions)

	for _, addr := range addrs {
		queries.Go(func() error {
			ctx, cancel := sched.WithTimeout(ctx, m.config.RPCTimeout)
			defer cancel()
			intro, err := m.config.Network.Introduce(ctx, addr)

			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				m.config.Logger.Debug("address is unreachable", "address", addr, "err", err)
				failures = append(failures, contactFailure{address: addr, err: err})
				return nil
			}
			all[addr] = intro
			return nil
		})
	}
	_ = queries.Wait() // no query returns an error
	return all, failures
}

// warnOfForeignNodes warns if a node of another cluster responds at a discovered address. Any other
// process that uses the same discovery source would end up in either cluster at random.
func (m *Bootstrapper) warnOfForeignNodes(ctx context.Context) {
	if m.config.Discover == nil {
		return
	}
	introductions, _, err := m.introductions(ctx, maxWatched)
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
