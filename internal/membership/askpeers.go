package membership

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// ask concurrently sends a hello request to all nodes that may know this node's cluster. It returns
// the replies that arrive within RPCTimeout, and the error of a node that refused, if any. If this
// node has no cluster ID yet and the seed nodes belong to different clusters, ask returns only an
// error.
func (m *Bootstrapper) ask(ctx context.Context) (answers []Hello, refused error) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	given := m.seeds(ctx)
	for _, peer := range m.peersToAsk(given) {
		wg.Go(func() {
			h, err := m.helloOf(ctx, peer)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err == nil:
				answers = append(answers, h)
			case errors.Is(err, errs.ErrPeerRefused):
				refused = err
			default:
				m.config.Logger.Debug("hello request failed", "peer", peer, "err", err)
			}
		})
	}
	wg.Wait()
	if m.config.Cluster.Known().IsZero() {
		if err := oneCluster(given, answers); err != nil {
			return nil, err
		}
	}
	return answers, refused
}

func (m *Bootstrapper) helloOf(ctx context.Context, peer string) (Hello, error) {
	ctx, cancel := context.WithTimeout(ctx, m.config.RPCTimeout)
	defer cancel()
	return m.config.Network.Hello(ctx, peer)
}

// seeds returns the addresses of the initial members, Peers and Join. Until the node is admitted,
// it adds the discovered nodes.
func (m *Bootstrapper) seeds(ctx context.Context) []string {
	var found []string
	if !m.Admitted() {
		found = m.discover(ctx)
	}
	return slices.Concat(m.initialMembers(), m.config.Peers, m.config.Join, found)
}

func (m *Bootstrapper) peersToAsk(given []string) []string {
	if !m.Admitted() && !m.joining.Load() && !m.RolledBack() {
		return peersToAsk(m.config.Address, given, nil)
	}
	m.mu.Lock()
	callers := slices.Clone(m.notifiers)
	m.mu.Unlock()
	return peersToAsk(m.config.Address, given, append(callers, addresses(m.config.Raft.Servers())...))
}

// peersToAsk returns the nodes that may know the cluster of the node at self: the seed nodes
// (given), and nodes that it learned of in other ways (found). For a node that bootstraps a
// cluster, found must be empty: an unknown node that connects may belong to another cluster, which
// has or had a member at this address.
func peersToAsk(self string, given, found []string) []string {
	all := slices.Concat(given, found)
	slices.Sort(all)
	return without(slices.Compact(all), self)
}

// Notice is called when the node at from reports that this node's membership has changed. It wakes
// the retry loops, which then also ask that node.
func (m *Bootstrapper) Notice(from string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	const enough = 16
	if !slices.Contains(m.notifiers, from) && len(m.notifiers) < enough {
		m.notifiers = append(m.notifiers, from)
	}
	close(m.woken)
	m.woken = make(chan struct{})
	syncutil.Signal(m.notices)
}

// pause waits before a retry. A call of Notice cuts the wait short.
func (m *Bootstrapper) pause(ctx context.Context, try int) error {
	m.mu.Lock()
	woken := m.woken
	m.mu.Unlock()
	return m.config.Pause(ctx, try, woken)
}
