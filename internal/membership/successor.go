package membership

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// A recovery or a restore creates a new cluster, and leaves the old members' directories as they
// are. If a majority of the old voters started again, it would continue the old cluster, and both
// would accept writes. So the old voters yield:
//   - A successor is a node that has an address in this node's Raft configuration, and is in a
//     cluster that descends from this node's and has served.
//   - At a nonvoter's address, only that member's own recovered directory counts. The addresses of
//     replicas come and go: a restore drill may get that of a dead one in production.
//   - A voter that knows a successor is superseded, and takes no part in Raft. It stores its
//     successors, or each restart of the successor would let the old cluster accept writes.
//   - A voter that restarts asks all members before it takes part in an election.
//   - A successor is dropped when its address answers for this cluster, or turns out to be removed.
//     Silence, an empty node and a third cluster say nothing about the successor's cluster, which
//     may have other members.
//
// A mistaken recovery thus stops the good majority until that is recovered in turn. That is better
// than two histories. A nonvoter is never superseded, because it cannot elect a leader.

// SupersededError means that members now serve a cluster that was recovered or restored from this
// node's. The node should keep running: it serves stale reads, and resumes by itself if their
// addresses turn out to have been removed.
type SupersededError struct {
	successors []string
}

func (e *SupersededError) Unwrap() error { return errs.ErrPeersDisagree }

// Error says how to keep either side's data. No step deletes anything, since the node cannot know
// which side is right.
func (e *SupersededError) Error() string {
	var successors []string
	for _, successor := range e.successors {
		successors = append(successors, address.Argument(successor))
	}

	return fmt.Sprintf("%v: a cluster that was recovered or restored from this one has served at %s, "+
		"so this node takes no part in Raft. "+
		"To keep the data there, stop this cluster's nodes, move their directories away, "+
		"and start them with Join (--join %s) and without Peers (--peer) and Expect (--expect). "+
		"To keep the data here, or if that cluster is lost for good, stop all nodes of both clusters, "+
		"run 'skiff recover DIR --as-single' on this cluster's directory with the latest log ('skiff check DIR'), "+
		"move the other directories away, and let their nodes join the recovered one. "+
		"Emptying that cluster's nodes is not enough, but if this cluster still has a leader, "+
		"removing that address (skiff leave) is. "+
		"Keep the moved directories: each side may have writes that the other lacks. "+
		"If that address was removed while this node was down, only start the other members",
		errs.ErrPeersDisagree, shortList(e.successors),
		shell.Quote(strings.Join(successors, ",")))
}

// succession holds what a node knows about its successors. It is safe for concurrent use.
type succession struct {
	checked   chan struct{} // closed when the first check is complete; see watchSuccessors
	suspected chan struct{} // signaled when suspects has grown
	called    chan struct{} // signaled when callers has grown

	mu         sync.Mutex
	successors []string        // sorted; never modified in place
	suspects   map[string]bool // members that have answered for another cluster since the last check
	callers    []string        // see recordUnlistedCaller; oldest first, never modified in place
}

// newSuccession returns the state at the start of a node. Only a node that starts as a member has
// to ask before it votes: any other is admitted by a leader.
func newSuccession(id datadir.Identity, startsAsMember bool) *succession {
	s := &succession{
		checked:    make(chan struct{}),
		suspected:  make(chan struct{}, 1),
		called:     make(chan struct{}, 1),
		successors: strings.Fields(id.SupersededBy),
		suspects:   map[string]bool{},
	}
	if !startsAsMember {
		close(s.checked)
	}
	return s
}

func (s *succession) isChecked() bool {
	select {
	case <-s.checked:
		return true
	default:
		return false
	}
}

func (s *succession) knownSuccessors() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.successors
}

// setSuccessors reports whether the successors have changed.
func (s *succession) setSuccessors(successors []string) (changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed = !slices.Equal(s.successors, successors)
	s.successors = successors
	return changed
}

// takeSuspects returns the suspects and the known successors, and forgets the suspects.
func (s *succession) takeSuspects() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := slices.AppendSeq(slices.Clone(s.successors), maps.Keys(s.suspects))
	clear(s.suspects)
	return all
}

func (s *succession) unlistedCallers() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.callers
}

// maxUnlistedCallers bounds succession.callers. One current member is enough, and a leader calls
// again and again.
const maxUnlistedCallers = 4

// recordUnlistedCaller is called when a member of this node's cluster opens a Raft connection. It
// remembers the member if this node's configuration lacks it. If all other members were replaced
// while this node was down, only such callers can tell it of a removal. It does not block.
func (m *Member) recordUnlistedCaller(peer string) {
	if slices.Contains(addresses(m.config.Raft.Servers()), peer) {
		return
	}

	s := m.succession
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.Contains(s.callers, peer) {
		return
	}

	callers := append(slices.Clone(s.callers), peer)
	s.callers = callers[max(0, len(callers)-maxUnlistedCallers):]
	syncutil.Signal(s.called)
}

// SuspectSuccessor is called when a peer has answered for another cluster. It does not block.
func (m *Member) SuspectSuccessor(peer string) {
	servers := m.config.Raft.Servers()
	if !slices.Contains(voters(servers), m.config.Address) || !slices.Contains(addresses(servers), peer) {
		return
	}

	s := m.succession
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspects[peer] = true
	syncutil.Signal(s.suspected)
}

// superseded returns a [*SupersededError] if the node knows a successor, and otherwise nil.
func (m *Member) superseded() error {
	if successors := m.succession.knownSuccessors(); len(successors) > 0 {
		return &SupersededError{successors: successors}
	}
	return nil
}

// MayServeAsOnlyVoter returns an error if this node is the only voter, and is superseded. The leader
// calls it before it serves. The only voter elects itself without any RPC, so admission cannot
// stop it.
func (m *Member) MayServeAsOnlyVoter(ctx context.Context) error {
	if !m.isOnlyVoter() {
		return nil
	}

	select {
	case <-m.succession.checked:
		return m.superseded()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (m *Member) isOnlyVoter() bool { return isOnly(m.config.Address, voters(m.config.Raft.Servers())) }

// suspectPause is the least time between two checks for successors. A leader's dials to a member in
// an unrelated cluster cause one suspicion after another.
const suspectPause = time.Second

// watchSuccessors keeps the successors up to date. It asks all members once, and from then on only
// the suspects and the successors.
func (m *Member) watchSuccessors(ctx context.Context) {
	m.checkSuccessors(ctx, addresses(m.config.Raft.Servers()))
	m.awaitCallers(ctx)
	if ctx.Err() == nil && !m.succession.isChecked() {
		close(m.succession.checked)
	}

	for {
		var recheck <-chan time.Time
		if m.superseded() != nil {
			recheck = time.After(splitRecheckInterval)
		}
		select {
		case <-m.succession.suspected:
		case <-recheck:
		case <-ctx.Done():
			return
		}

		m.checkSuccessors(ctx, m.succession.takeSuspects())
		syncutil.Sleep(ctx, suspectPause)
	}
}

// awaitCallers gives the cluster's leader time to call a superseded node, and checks the successors
// with each new caller. The node takes no part in Raft meanwhile, but reports no SupersededError:
// most programs exit on it, and would do so after each restart.
func (m *Member) awaitCallers(ctx context.Context) {
	timeout := time.After(m.Bootstrapper.claimWait())
	for m.superseded() != nil {
		select {
		case <-m.succession.called:
			m.checkSuccessors(ctx, m.succession.takeSuspects())
		case <-timeout:
			return
		case <-ctx.Done():
			return
		}
	}
}

// checkSuccessors asks peers for their cluster, and updates the successors.
func (m *Member) checkSuccessors(ctx context.Context, peers []string) {
	successors := m.findSuccessors(ctx, peers)
	if ctx.Err() == nil {
		m.recordSuccessors(successors)
	}
}

// findSuccessors asks peers for their cluster, and returns the successors that count now.
func (m *Member) findSuccessors(ctx context.Context, peers []string) []string {
	own := m.config.Cluster.Known()
	if own.IsZero() || !slices.Contains(voters(m.config.Raft.Servers()), m.config.Address) {
		return nil
	}

	answers := m.askAnyCluster(ctx, peersToAsk(m.config.Address, peers, nil))
	successors, asVoters := decideSuccessors(own, m.config.Raft.Servers(), m.succession.knownSuccessors(),
		answers, m.RollbackDetector.hasOtherDirectory)
	if len(successors) > 0 {
		successors = m.withoutRemoved(ctx, successors, asVoters)
	}
	return successors
}

// askAnyCluster sends a hello request to all peers concurrently, and returns the replies.
func (m *Member) askAnyCluster(ctx context.Context, peers []string) (answers []Hello) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, peer := range peers {
		wg.Go(func() {
			// HelloAnyCluster comes second, because it can keep an empty peer from bootstrapping.
			h, err := m.Bootstrapper.requestHello(ctx, peer)
			if errors.Is(err, rpc.ErrOtherCluster) {
				ctx, cancel := sched.WithTimeout(ctx, m.config.RPCTimeout)
				defer cancel()
				h, err = m.config.Network.HelloAnyCluster(ctx, peer)
			}

			if err == nil {
				mu.Lock()
				defer mu.Unlock()
				answers = append(answers, h)
			}
		})
	}
	wg.Wait()
	return answers
}

// decideSuccessors returns the successors of the cluster own, sorted. servers is this node's Raft
// configuration, and known is the previous result. hasOtherDirectory reports whether a reply is known
// to come from another data directory than the member's.
//
// asVoters lists the successors whose replies count only because they are at a voter's address.
func decideSuccessors(own wire.ClusterID, servers []raft.Server, known []string, answers []Hello,
	hasOtherDirectory func(Hello) bool,
) (successors, asVoters []string) {
	successors = slices.Clone(known)
	for _, h := range answers {
		switch {
		case h.Cluster == own:
			successors = without(successors, h.Address)
		case !slices.Contains(h.Ancestors, own.String()): // not a descendant, or it has not served
		case wasRecoveredFrom(h, own) && !hasOtherDirectory(h):
			successors = append(successors, h.Address)
		case slices.Contains(voters(servers), h.Address):
			successors = append(successors, h.Address)
			asVoters = append(asVoters, h.Address)
		}
	}

	successors = stillCounting(successors, asVoters, addresses(servers), voters(servers))
	slices.Sort(successors)
	return slices.Compact(successors), asVoters
}

// wasRecoveredFrom reports whether a node's own directory was recovered from a member of cluster. That
// is false after a restore, and for a node that has only joined the recovered cluster.
func wasRecoveredFrom(h Hello, cluster wire.ClusterID) bool {
	return !h.Joined && slices.Contains(h.RecoveredFrom, cluster.String())
}

// stillCounting returns the successors that count in a configuration with these members and voters.
func stillCounting(successors, asVoters, members, voters []string) []string {
	return slices.DeleteFunc(slices.Clone(successors), func(successor string) bool {
		if slices.Contains(asVoters, successor) {
			return !slices.Contains(voters, successor)
		}
		return !slices.Contains(members, successor)
	})
}

// withoutRemoved drops the successors that the cluster has removed without this node's knowledge,
// as while it was down, and those of asVoters that it has demoted. A superseded node receives no
// entries, so it has to ask. A member's configuration overrules this node's if that member has
// applied an entry that this log lacks.
func (m *Member) withoutRemoved(ctx context.Context, successors, asVoters []string) []string {
	known := m.Bootstrapper.peersToAsk(m.Bootstrapper.seeds(ctx))
	peers := peersToAsk(m.config.Address, known, m.succession.unlistedCallers())

	for _, h := range m.askAnyCluster(ctx, peers) {
		remaining := stillCounting(successors, asVoters, h.Members, h.Voters)
		isFellow := h.Cluster == m.config.Cluster.Known() && len(h.Members) > 0
		if isFellow && len(remaining) < len(successors) && m.RollbackDetector.isAhead(ctx, h.Address) {
			successors = remaining
		}
	}

	// The removal may have reached this log during the requests. Then no member was ahead.
	servers := m.config.Raft.Servers()
	return stillCounting(successors, asVoters, addresses(servers), voters(servers))
}

// recordSuccessors replaces the known successors, and stores them. If that fails, they still count
// for this process, and the next check stores them again.
func (m *Member) recordSuccessors(successors []string) {
	changed := m.succession.setSuccessors(successors)

	if list := strings.Join(successors, " "); list != m.config.Directory.Identity().SupersededBy {
		err := m.config.Directory.Update(func(i *datadir.Identity) { i.SupersededBy = list })
		if err != nil && changed {
			m.config.Node.Warn(err, "cannot record whether a recovered cluster has replaced this one")
		}
	}
	if !changed {
		return
	}

	switch err := m.superseded(); {
	case err == nil:
		m.config.Logger.Info("no recovered cluster replaces this one any more; taking part in Raft again")
	case m.isOnlyVoter() && m.succession.isChecked():
		m.config.Node.Fail(err) // it may serve already, and needs no other member for that
	default:
		m.config.Node.Warn(err, "a recovered cluster has replaced this one")
	}
	m.config.Node.Changed()
}

// servedAncestors returns Hello.Ancestors.
func (m *Member) servedAncestors() []string {
	id := m.config.Directory.Identity()
	if id.Untried {
		return nil
	}
	return id.AllAncestors()
}

// yieldsToThisCluster reports whether a peer is a member of an ancestor that lists this node, and
// so may be superseded by it. Such a peer must not stop this node, or neither side might serve.
func (m *Member) yieldsToThisCluster(peer Hello) bool {
	return peer.lists(m.config.Address) && slices.Contains(m.servedAncestors(), peer.Cluster.String())
}

// sharesAncestor reports whether a peer's cluster and this node's descend from the same cluster.
func (m *Member) sharesAncestor(peer Hello) bool {
	own := m.config.Directory.Identity().AllAncestors()
	return slices.ContainsFunc(peer.Ancestors, func(ancestor string) bool { return slices.Contains(own, ancestor) })
}
