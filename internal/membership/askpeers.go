package membership

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/sliceutil"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc"
)

// askPeers concurrently sends a hello request to all nodes that may know this node's cluster. It
// returns the replies that arrive within RPCTimeout, and the error of a node that refused, if any.
//
// It returns only an error if this node has no cluster ID yet and the seed nodes belong to different
// clusters, or if this node is not admitted and a voter is too old.
func (m *Bootstrapper) askPeers(ctx context.Context) (answers []Hello, refused error) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	var silent []string

	seeds := m.seeds(ctx)
	peers := m.peersToAsk(seeds)
	for _, peer := range peers {
		wg.Go(func() {
			h, err := m.requestHello(ctx, peer)

			mu.Lock()
			defer mu.Unlock()
			switch {
			case err == nil:
				answers = append(answers, h)
			case errors.Is(err, errs.ErrPeerRefused):
				refused = err
			case errors.Is(err, rpc.ErrNoHandshake):
				silent = append(silent, peer)
			default:
				m.config.Logger.Debug("hello request failed", "peer", peer, "err", err)
			}
		})
	}
	wg.Wait()

	m.mu.Lock()
	m.silent = silent
	m.unreachableNotifiers = nil
	if len(answers) == 0 && refused == nil {
		// A notifier that has arrived during the requests is not in peers, and may be reachable.
		m.unreachableNotifiers = slices.DeleteFunc(peers, func(p string) bool {
			return !slices.Contains(m.notifiers, p)
		})
	}
	m.mu.Unlock()

	if m.config.Cluster.Known().IsZero() {
		if err := checkOneCluster(seeds, answers); err != nil {
			return nil, err
		}
	}
	if !m.Admitted() {
		if err := m.refuseOldCluster(ctx, answers); err != nil {
			return nil, err
		}
	}
	return answers, refused
}

// requestHello asks a peer for its self-description, and waits at most RPCTimeout.
func (m *Bootstrapper) requestHello(ctx context.Context, peer string) (Hello, error) {
	ctx, cancel := sched.WithTimeout(ctx, m.config.RPCTimeout)
	defer cancel()
	return m.config.Network.Hello(ctx, peer)
}

// seeds returns the nodes to ask first for this node's cluster: the initial members, Config.Peers
// and Config.Join. Until the node is admitted and knows the members, it adds the discovered nodes.
func (m *Bootstrapper) seeds(ctx context.Context) []string {
	var found []string
	if !m.isAdmittedAndConfigured() {
		found = m.discover(ctx)
	}
	return slices.Concat(m.initialMembers(), m.config.Peers, m.config.Join, found)
}

// peersToAsk returns the nodes that askPeers asks. A node that may still bootstrap a cluster asks
// only the seeds. Any other node also asks its contacts, and the nodes that have reported a change
// of its membership; see Notice.
func (m *Bootstrapper) peersToAsk(seeds []string) []string {
	mayBootstrap := !m.Admitted() && !m.joining.Load() && !m.RolledBack()
	if mayBootstrap {
		return peersToAsk(m.config.Address, seeds, nil)
	}

	m.mu.Lock()
	notifiers := slices.Clone(m.notifiers)
	m.mu.Unlock()
	return peersToAsk(m.config.Address, seeds, append(notifiers, m.contacts()...))
}

// maxOtherNonvoters is how many nonvoters a nonvoter asks. They matter only if all voters that it
// knows have been replaced.
const maxOtherNonvoters = 4

// contacts returns the members that this node asks about its cluster. A voter asks all. A nonvoter
// asks the voters and a few others, or the connections would grow with the square of the members.
func (m *Bootstrapper) contacts() []string {
	servers := m.config.Raft.Servers()
	all, voters := addresses(servers), voters(servers)
	if slices.Contains(voters, m.config.Address) {
		return all
	}
	others := slices.DeleteFunc(all, func(a string) bool { return a == m.config.Address || slices.Contains(voters, a) })
	return append(voters, sliceutil.Sample(others, maxOtherNonvoters)...)
}

// peersToAsk returns the nodes that may know the cluster of the node at self: the seed nodes, and
// nodes that it learned of in other ways (found). For a node that bootstraps a cluster, found must
// be empty: an unknown node that connects may belong to another cluster, which has or had a member
// at this address.
func peersToAsk(self string, seeds, found []string) []string {
	all := slices.Concat(seeds, found)
	slices.Sort(all)
	return without(slices.Compact(all), self)
}

// Notice is called when the node at from reports that this node's membership has changed. It wakes
// the retry loops, which then also ask that node.
func (m *Bootstrapper) Notice(from string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	const maxNotifiers = 16
	if !slices.Contains(m.notifiers, from) && len(m.notifiers) < maxNotifiers {
		m.notifiers = append(m.notifiers, from)
	}

	close(m.nextNotice) // wakes all callers of pause
	m.nextNotice = make(chan struct{})
	syncutil.Signal(m.notices) // wakes watchStatus
}

// pause waits before a retry. A call of Notice cuts the wait short.
func (m *Bootstrapper) pause(ctx context.Context, try int) error {
	m.mu.Lock()
	woken := m.nextNotice
	m.mu.Unlock()
	return m.config.Pause(ctx, try, woken)
}
