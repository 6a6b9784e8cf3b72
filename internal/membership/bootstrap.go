package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/storage"
)

// Step is the next action of a node that has no Raft configuration.
type Step int

// The results of DecideBootstrap.
const (
	Wait         Step = iota // ask the peers again
	Agree                    // store the list of initial members
	Bootstrap                // write the initial configuration
	AskAdmission             // an established cluster lists this node
)

// DecideBootstrap returns the next step of a node that has no Raft configuration, given the replies
// of its peers. An error describes a problem that an operator must correct.
//
// All initial members write the same configuration as their first log entry, so they form one
// cluster regardless of which node goes first. A node bootstraps only if all initial members have
// reported the same list and agreed to it (see agreement.go), and no reply comes from an established
// cluster.
//
// A node that an established cluster already lists may have lost its disk. It must be admitted,
// because it may have voted before.
func DecideBootstrap(self Hello, answers []Hello) (Step, error) {
	// sameList counts the nodes with this node's list, and agreed those of them that have stored
	// it. Both counts include this node.
	sameList, agreed := 1, 1
	listed := false // an established cluster lists this node
	anyBootstrapped := false
	clusterExists := self.Established
	var mismatch error // of Expect; it prevents a bootstrap, but no admission

	for _, peer := range answers {
		switch {
		case peer.Established && peer.lists(self.Address):
			listed = true
		case self.Waiting: // a joining node does not compare lists
		case len(peer.Members) > 0 && !peer.lists(self.Address):
			return Wait, fmt.Errorf("%w: %s belongs to a cluster of %s already; "+
				"to become a member of that, start this node with Join (--join %s) instead of Peers; "+
				"if that cluster has no data, and was bootstrapped by mistake, "+
				"move the data directories of all nodes away, and give them the same Peers",
				errs.ErrNotMember, peer.Address, strings.Join(peer.Members, ", "), shell.Quote(peer.Address))
		case peer.Established && len(peer.Members) == 0 && !slices.Contains(self.Initial, peer.Address):
			clusterExists = true // the peer is joining or starting, so its list means nothing
		case !slices.Equal(peer.Initial, self.Initial):
			return Wait, fmt.Errorf("%w: %s lists %s; %s lists %s; give all nodes the same list, and start them again",
				errs.ErrPeersDisagree,
				self.Address, strings.Join(self.Initial, ", "), peer.Address, strings.Join(peer.Initial, ", "))
		case peer.Expect != self.Expect:
			mismatch = expectMismatch(self, peer)
		default:
			sameList++
			anyBootstrapped = anyBootstrapped || len(peer.Members) > 0
			if peer.Agreed {
				agreed++
			}
		}
	}

	total := len(self.Initial)
	switch {
	case listed:
		return AskAdmission, nil
	case mismatch != nil:
		return Wait, mismatch
	case clusterExists || self.Waiting:
		return Wait, nil
	case self.Expect == 0 && total == 1: // no other node has to agree
		return Bootstrap, nil
	case self.Agreed && (anyBootstrapped || agreed == total): // either way, all have agreed
		return Bootstrap, nil
	case self.Expect > 0 && !self.Agreed && sameList == total && !anyBootstrapped:
		return Agree, nil
	}
	return Wait, nil
}

// Bootstrapper makes this node part of a cluster. It bootstraps a new cluster with its peers, or
// joins an existing cluster, and obtains the node's admission.
type Bootstrapper struct {
	*Member

	// joining means that the node must be added to an existing cluster, and will not bootstrap. A
	// node that could do either sets it later, when it finds a cluster.
	joining        atomic.Bool
	switchedToJoin chan struct{}            // closed when the node switches to joining
	initialList    atomic.Pointer[[]string] // see initialMembers
	agreed         atomic.Bool              // initialList is stored in the data directory

	role         atomic.Int32 // roleBootstrap or roleNoBootstrap; 0 until decided
	serves       atomic.Bool  // the node serves as the only member of its cluster
	joinGranted  atomic.Bool  // the startup join request was granted, or none is needed
	listens      atomic.Bool  // only beginListening's wait keeps the node from bootstrapping
	usedRecently bool         // the data directory is empty or was used recently; see campaignAlone

	startedUntried bool // Identity.Untried at the start, so that most stale reads take no lock

	notices        chan struct{} // signaled when another node reports a membership change
	claimed        chan struct{} // signaled when recordClaim warns; wakes watchSplitBrain
	called         chan struct{} // signaled by recordCaller; wakes stopWhenListed
	peersWithoutID chan string   // members that lack the cluster ID; see watchPeersWithoutID
	claimWaitStart time.Time     // when refuseClaimed began to wait for a foreign cluster; used only there
	refusedBy      *Hello        // the latest reply for which refuseClaimed has refused, or nil; used only there

	mu            sync.Mutex
	problem       error           // why the node cannot become a member; nil if it only has to wait
	joinErr       error           // the leader's latest error for the join request
	answers       []Hello         // the peers' latest replies; never modified in place
	answeredAt    time.Time       // when those replies arrived
	silent        []string        // the peers whose ports accepted the latest request's connection, but no handshake
	notifiers     []string        // nodes that have called Notice
	nextNotice    chan struct{}   // closed by the next Notice
	claimWarnedAt time.Time       // when recordClaim last warned that another cluster lists this node
	claimer       string          // the latest foreign node that treated this node as a member
	caller        string          // see recordCaller
	discovered    discoveryResult // cached by discover
	offered       Admission       // the latest unsolicited admission; see Offer

	otherClusterPeers []string // see OtherClusterPeers; also guarded by mu

	// unreachableNotifiers are the notifiers that got the latest request, if no node answered it.
	// It is also guarded by mu.
	unreachableNotifiers []string
}

// A node decides only once whether it bootstraps a cluster. Other nodes may rely on that decision;
// see ServeHello.
const (
	roleBootstrap int32 = iota + 1
	roleNoBootstrap
)

// decideRole sets the node's role, roleBootstrap or roleNoBootstrap, unless it is already set. It
// returns the role that is in effect.
func (m *Bootstrapper) decideRole(role int32) int32 {
	m.role.CompareAndSwap(0, role)
	return m.role.Load()
}

// ServeHello handles a hello request, and returns this node's self-description. from is normally
// empty. It is the sender's address if the sender has data, and checks whether this node is in
// another cluster. If from is an initial member, this node will not bootstrap after such a check,
// because the two nodes would end up in different clusters.
func (m *Bootstrapper) ServeHello(from string) Hello {
	if from != m.config.Address && slices.Contains(m.initialMembers(), from) {
		m.decideRole(roleNoBootstrap)
	}
	return m.Hello()
}

// becomeMember makes this node part of a cluster if it has no log, or was removed. It returns when
// the node is admitted and has a Raft configuration, or when ctx is done.
func (m *Bootstrapper) becomeMember(ctx context.Context) {
	if m.RolledBack() {
		return // seekReadmission handles a node whose data directory was rolled back
	}

	listensUntil := m.beginListening()
	for try := 0; !m.isAdmittedAndConfigured(); try++ {
		answers, refused := m.askPeers(ctx)
		if slices.ContainsFunc(answers, m.showsEstablishedCluster) {
			m.established.Store(true)
		}

		next, problem := Wait, refused
		if !errors.Is(refused, errs.ErrOutdated) { // with it, the lack of answers means nothing
			next, problem = m.decideStep(answers)
		}

		// A node that has agreed has passed these checks, and the others rely on it.
		beginsCluster := (next == Agree || next == Bootstrap) && !m.agreed.Load()
		if beginsCluster {
			problem = m.refuseListed(ctx)
		}
		if beginsCluster && problem != nil { // if the caller loses its disk too, the others need time to call
			listensUntil = time.Now().Add(m.claimWait())
		}
		m.listens.Store(beginsCluster && time.Now().Before(listensUntil))

		switch {
		case beginsCluster && (problem != nil || m.listens.Load()): // ask again later
		case next == Wait && problem == nil && len(answers) == 0:
			problem = refused // no peer replied; nil unless a peer refused the request
		case next == Agree:
			problem = m.agree()
		case next == Bootstrap && m.decideRole(roleBootstrap) == roleBootstrap:
			m.admission.grant(storage.Position{}) // an initial member has no admission entry
			problem = m.config.Raft.Bootstrap(ctx, m.initialMembers())
		case next == AskAdmission:
			problem = m.tryAdmission(ctx, answers)
		}

		m.setProblem(problem, answers)
		if !m.isAdmittedAndConfigured() && m.pause(ctx, try) != nil {
			return
		}
	}

	m.resetProblem(nil) // replies from before the cluster was formed are outdated
	m.campaignAlone()
}

// showsEstablishedCluster reports whether a peer's reply shows that this node's cluster has had a
// leader. Discovery may find an unrelated cluster, so with discovery the peer must also list this
// node.
func (m *Bootstrapper) showsEstablishedCluster(peer Hello) bool {
	return peer.Established && (m.config.Discover == nil || peer.lists(m.config.Address))
}

func (m *Bootstrapper) isAdmittedAndConfigured() bool {
	return m.Admitted() && len(m.config.Raft.Servers()) > 0
}

// decideStep returns this node's next step, given the replies of its peers. It also updates the
// discovered initial members, and switches the node to joining if it finds a cluster to join.
func (m *Bootstrapper) decideStep(answers []Hello) (next Step, err error) {
	if m.discoversInitialMembers() && !m.joining.Load() {
		choice, next, err := decideDiscovered(m.Hello(), answers)
		if !m.agreed.Load() {
			list := append([]string{}, choice.initial...) // never nil; see initialMembers
			m.initialList.Store(&list)
		}
		if next == Agree && m.mayHaveFoundCluster() {
			return Wait, nil // not a Problem, because it may end by itself, as a refusal for MaxClients does
		}
		if !choice.joins {
			return next, err
		}
		m.switchToJoining()
	}

	// Ignore nodes that are neither initial members nor in an established cluster. Their member
	// lists would otherwise count as a conflict.
	initial := m.initialMembers()
	if !m.joining.Load() {
		onlyWaitsToJoin := func(peer Hello) bool { return !peer.Established && !slices.Contains(initial, peer.Address) }
		answers = slices.DeleteFunc(slices.Clone(answers), onlyWaitsToJoin)
	}

	// A joining node has no initial members to compare. That also holds between its admission,
	// which clears Hello.Waiting, and the arrival of its Raft configuration.
	self := m.Hello()
	self.Waiting = m.joining.Load()
	next, err = DecideBootstrap(self, answers)
	if errors.Is(err, errs.ErrNotMember) && m.config.joins() { // the node was removed, and has since lost its data
		if slices.ContainsFunc(answers, func(peer Hello) bool { return peer.Established && peer.Leader != "" }) {
			m.switchToJoining()
		}
		return Wait, nil
	}
	return next, err
}

// tryAdmission requests admission, unless the node is already admitted and only lacks the log. It
// returns only errors that waiting cannot resolve.
func (m *Bootstrapper) tryAdmission(ctx context.Context, answers []Hello) error {
	if m.Admitted() {
		return nil
	}
	err := m.seekAdmission(ctx, answers)
	if errors.Is(err, errs.ErrPeerRefused) {
		return err
	}
	if err != nil {
		m.config.Logger.Debug("waiting to be admitted", "err", err)
	}
	return nil
}

// InitialMembers returns the initial members of the cluster that this node bootstraps, or nil if
// the node joins a cluster. Once the node is admitted, the result also includes the current members
// that other initial members have reported.
func (m *Bootstrapper) InitialMembers() []string {
	if m.joining.Load() {
		return nil
	}
	initial := m.initialMembers()

	m.mu.Lock()
	defer m.mu.Unlock()
	for _, peer := range m.answers { // a node that joined later may be the leader now
		if m.Admitted() && peer.Established && peer.lists(m.config.Address) && slices.Contains(initial, peer.Address) {
			initial = slices.Concat(initial, peer.Members)
		}
	}
	return initial
}

// initialMembers returns the sorted list of nodes that this node bootstraps with, itself included.
// The list is empty, but not nil, while discovery has not found enough nodes.
func (m *Bootstrapper) initialMembers() []string { return *m.initialList.Load() }
