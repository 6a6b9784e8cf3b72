package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// If all initial members of a cluster lose their disks after it has grown, their options and their
// replies look like a first start. Only the other members know better, and they keep calling: a
// leader sends heartbeats, a candidate asks for votes, and a nonvoter runs callVoters. Two rules
// use these calls:
//   - A node without data listens for them before it bootstraps, and refuses if one arrives.
//   - A node that has missed them, and has bootstrapped alone, stops when one arrives. Once its
//     cluster has had a second member, no foreign node can stop it.

// recordCaller is called when a member of an established cluster, which is not known to be this
// node's, calls this node as a member.
func (m *Bootstrapper) recordCaller(peer string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.caller = peer
	syncutil.Signal(m.called)
}

func (m *Bootstrapper) latestCaller() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.caller
}

// beginListening takes over what the port has heard before this node began to serve, and returns the
// time from which the node may bootstrap. On loopback it does not wait, since that is for trials.
func (m *Bootstrapper) beginListening() (until time.Time) {
	heard := m.config.Network.Listening()
	if heard.Caller != "" {
		m.recordCaller(heard.Caller)
	}

	if address.IsLocal(m.config.Address) {
		return time.Time{}
	}
	return heard.Since.Add(m.claimWait())
}

// refuseListed returns an error if a cluster has called this node, which has no data, as a member.
// A caller that cannot be asked now still counts.
func (m *Bootstrapper) refuseListed(ctx context.Context) error {
	peer := m.latestCaller()
	if peer == "" {
		return nil
	}
	if h, err := m.requestHello(ctx, peer); err == nil && !h.isStarting() && !h.lists(m.config.Address) {
		return nil // the address was removed there, or the caller has lost its data too
	}

	return fmt.Errorf("%w: this node has no data, but %s lists it as a member of an existing cluster. "+
		"If the node has lost its disk, start it with Join (--join %s) instead of Peers; "+
		"if that cluster has lost its quorum, run 'skiff recover' on one of its other nodes. "+
		"To bootstrap a new cluster here, %s",
		errs.ErrPeersDisagree, address.Short(peer), shell.Quote(address.Argument(peer)), m.unlistHint(peer))
}

// unlistHint says how to end the calls from the cluster of peer.
func (m *Bootstrapper) unlistHint(peer string) string {
	return fmt.Sprintf("remove the address there (skiff leave %s --node %s) or stop all nodes of that cluster, "+
		"and restart this node",
		shell.Quote(address.Argument(m.config.Address)), shell.Quote(address.Argument(peer)))
}

// neverGrew reports whether this node has bootstrapped a cluster alone, and has never had a fellow
// member. A restore and a recovery store a later configuration.
func (m *Bootstrapper) neverGrew() bool {
	return isOnly(m.config.Address, addresses(m.config.Raft.Servers())) && m.config.State.Members().Index == 1
}

// stopWhenListed stops a node that has bootstrapped a second cluster, because it missed the calls
// that refuseListed needs. Later starts do not serve while the calls continue; see refuseClaimed.
func (m *Bootstrapper) stopWhenListed(ctx context.Context) {
	for {
		select {
		case <-m.called:
		case <-ctx.Done():
			return
		}

		if !m.neverGrew() || m.config.Directory.Identity().Untried {
			continue
		}

		peer := m.latestCaller()
		if _, claimed := m.claimOf(ctx, peer); claimed {
			err := m.config.Directory.Update(func(i *datadir.Identity) { i.Untried = true })
			m.config.Node.Fail(errors.Join(m.secondClusterError(peer), err))
			return
		}
	}
}

// MayBeSecondCluster reports whether stopWhenListed has stopped this node, and it has not served
// since. Its data then lacks the keys of the cluster that has called it.
func (m *Bootstrapper) MayBeSecondCluster() bool {
	return m.startedUntried && !m.serves.Load() && m.neverGrew()
}

func (m *Bootstrapper) secondClusterError(peer string) error {
	return fmt.Errorf("%w: this node has bootstrapped a cluster of its own, but %s lists it as a member of another one. "+
		"If the node has lost its disk, move its directory away, and start it with Join (--join %s). "+
		"To keep the data here, %s",
		errs.ErrPeersDisagree, address.Short(peer), shell.Quote(address.Argument(peer)), m.unlistHint(peer))
}

// callVoters makes a nonvoter without a leader call its voters. Raft's nonvoters only receive, so
// a voter that has lost its disk would otherwise not learn that its cluster still has a member.
func (m *Bootstrapper) callVoters(ctx context.Context) {
	for range syncutil.Every(ctx, m.config.HeartbeatTimeout) {
		if m.config.Raft.Leader() != "" || !m.IsMember() || m.config.Cluster.Known().IsZero() {
			continue
		}
		all := voters(m.config.Raft.Servers())
		if slices.Contains(all, m.config.Address) {
			continue
		}

		var calls sync.WaitGroup
		for _, voter := range all {
			calls.Go(func() { m.callVoter(ctx, voter) })
		}
		calls.Wait()
	}
}

// callVoter calls a voter unless it knows this cluster. A hello request reuses its connection, so
// many nonvoters do not flood the voters with handshakes during an election.
func (m *Bootstrapper) callVoter(ctx context.Context, voter string) {
	if h, err := m.requestHello(ctx, voter); err != nil || h.Cluster != m.config.Cluster.Known() {
		m.config.Network.CallAsMember(ctx, voter)
	}
}
