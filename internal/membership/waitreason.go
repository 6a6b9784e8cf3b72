package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// waitState holds the facts that explain why a node is not ready.
type waitState struct {
	Self         Hello
	Admitted     bool
	RolledBack   bool     // the data directory was rolled back
	Listens      bool     // the node listens for an existing cluster before it bootstraps
	OutOfCPU     bool     // this process receives its messages late
	Join         []string // the nodes that receive this node's join request, if any
	Unreachable  []string // members that have contacted this node, but that it cannot connect to
	Discovers    bool     // discovery is configured
	DiscoveryErr error    // the latest discovery error, if any
	ReadyVoters  int      // how many voters the leader must reach; 0 means a majority

	DiscoversPeers bool           // see discoversInitialMembers
	Member         string         // a discovered node that is in a cluster, if any
	Contact        contactFailure // a discovered address at which no node has introduced itself, if any

	Problem error    // why the node cannot become a member, if known
	Answers []Hello  // the peers' latest replies
	Silent  []string // the peers that accepted a connection, but did not answer its handshake
	Recent  bool     // Answers is at most a few election timeouts old
	// Failure returns why the node has no connection to a peer. It returns nil if the node is
	// connected or has not tried to connect.
	Failure func(peer string) error
}

// waitingFor returns an error that names the nodes that a node is waiting for, and their problems.
// The first case that applies determines the text. self.Waiting means that the node will not
// bootstrap, and must be added to a cluster.
func waitingFor(s waitState) error {
	if s.Problem != nil {
		return problem.Mark(problem.NeedsOperator, s.Problem)
	}
	if lost := cmp.Or(bootstrapLost(s.Self, s.Answers), quorumLost(s.Self, s.Answers)); lost != nil {
		return problem.Mark(problem.NeedsOperator, lost)
	}

	self := s.Self
	notMemberYet := len(self.Voters) == 0 || !s.Admitted
	switch {
	case s.RolledBack:
		return fmt.Errorf("%w: %w", errs.ErrRolledBack,
			s.describeNodes("a majority of others has to readmit it; waiting for",
				without(self.Voters, self.Address), "voters"))
	case s.Listens:
		return errors.New("about to bootstrap a new cluster, unless an existing one calls this node in the next seconds")
	case self.Waiting && len(s.Join) == 0 && len(s.Unreachable) > 0:
		return fmt.Errorf("%s has tried to add this node, but this node cannot connect to it: check the firewall, "+
			"and move a member that has a loopback address (--moved-from)", shortList(s.Unreachable))
	case s.Discovers && !s.Admitted && len(s.Join) == 0 && s.DiscoveryErr != nil:
		return fmt.Errorf("waiting for other nodes, and their addresses are not known: %w", s.DiscoveryErr)
	case self.Waiting && len(s.Join) == 0 && s.Contact.err != nil:
		return fmt.Errorf("waiting to be added by a member, and no discovered address leads to one: %s", s.Contact)
	case self.Waiting && len(s.Join) == 0 && s.Discovers:
		return errors.New("waiting to be added by a member, and discovery finds no address of another node")
	case self.Waiting && len(s.Join) == 0:
		return fmt.Errorf("waiting until a member adds this node (skiff join %s)",
			shell.Quote(address.Argument(self.Address)))
	case self.Waiting && self.Expect > 0:
		return fmt.Errorf("%w; if the cluster that this node has found is gone, restart the node",
			s.describeNodes("waiting to be added by", s.Join, "members"))
	case self.Waiting:
		return s.describeNodes("waiting to be added by", s.Join, "members")
	case notMemberYet && s.knownLeader() != "": // as after a wipe: nothing is left to bootstrap
		return s.forLeader()
	case notMemberYet && s.DiscoversPeers && !self.Agreed && s.hiddenMember() != "":
		return fmt.Errorf("not bootstrapping a cluster, because a discovered node may belong to one: %s", s.hiddenMember())
	case s.Discovers && len(self.Initial) == 0 && len(self.Voters) == 0:
		return s.forInitialMembers()
	case notMemberYet && self.Expect > 0 && !self.Agreed && s.Discovers:
		return fmt.Errorf("%w; each of them has to find all others%s%s",
			s.describeNodes("waiting for", self.Initial, "initial members"),
			s.discoveryHint(), dataLossHint(self.Expect))
	case notMemberYet && self.Expect > 0 && !self.Agreed:
		return fmt.Errorf("%w; all have to answer once: "+
			"at the first start, if one will not come, leave it out of Peers (--peer) everywhere, and join it later%s",
			s.describeNodes("waiting for", self.Initial, "initial members"), dataLossHint(self.Expect))
	case notMemberYet && self.Agreed:
		return fmt.Errorf("%w; all have agreed to bootstrap the cluster: if one will never come, "+
			"move away the data directories of the others, which have no data, and start them again",
			s.describeNodes("waiting for", self.Initial, "initial members"))
	case notMemberYet:
		return s.describeNodes("waiting for", self.Initial, "initial members")
	case self.Leader != "" && s.ReadyVoters > 0:
		return fmt.Errorf("waiting until %d voters answer the leader, %s (ReadyVoters)",
			s.ReadyVoters, address.Short(self.Leader))
	case self.Leader != "":
		return fmt.Errorf("waiting until the leader, %s, is ready", address.Short(self.Leader))
	}

	err := s.describeNodes("waiting for", self.Voters, "voters")
	if other := s.inOtherCluster(self.Voters); other != "" {
		err = fmt.Errorf("%w; %s is in another cluster; if that was recovered or restored, %w",
			err, other, s.oldNodeHint(other))
	}
	if self.MovedFrom != "" {
		err = fmt.Errorf("%w; %w", err, problem.Mark(problem.NeedsOperator, errors.New(
			"if most members have moved at once, stop all nodes and run 'skiff relocate' on each data directory")))
	}
	return err
}

// oldNodeHint says what to do with a node whose voter other now belongs to another cluster.
func (s waitState) oldNodeHint(other string) error {
	self := address.Argument(s.Self.Address)
	if !slices.Contains(s.Self.Voters, s.Self.Address) {
		return problem.Mark(problem.OrphanedReplica, fmt.Errorf("replace this replica by one without data; "+
			"to save its newer writes first, dump them (skiff dump FILE --consistency stale --node %s)", shell.Quote(self)))
	}
	return problem.Mark(problem.NeedsOperator, fmt.Errorf(
		"this is an old node: stop it, move its directory away and start it with Join (--join %s), "+
			"which loses what is here only; to make this data the cluster again, and lose what is there only, %s",
		shell.Quote(other), recoverAsSingleHint(self)))
}

// knownLeader returns the leader that this node follows, or that a recent reply names. It returns ""
// if there is none. After a leader has lost its disk, the replies still name it for a moment.
func (s waitState) knownLeader() string {
	if s.Self.Leader != "" || !s.Recent {
		return s.Self.Leader
	}

	for _, h := range s.Answers {
		if h.Leader != "" && h.Leader != s.Self.Address {
			return h.Leader
		}
	}
	return ""
}

// forLeader returns the error for a node without data whose cluster has a leader.
func (s waitState) forLeader() error {
	if leader := s.unheardLeader(); leader != "" {
		return s.unheardError(leader)
	}

	leader := s.knownLeader()
	text := fmt.Sprintf("waiting for the cluster's data from the leader, %s", address.Short(leader))
	if err := s.Failure(leader); err != nil {
		text += ": " + describeDialError(err)
	}
	return errors.New(text)
}

// hiddenMember describes a discovered node that may be in a cluster, but does not answer this node's
// hello request. It returns "" if there is none.
func (s waitState) hiddenMember() string {
	switch {
	case rpc.TurnedAway(s.Contact.err):
		return s.Contact.String()
	case s.Member != "" && !slices.ContainsFunc(s.Answers, func(h Hello) bool { return h.Address == s.Member }):
		return address.Short(s.Member) + " " + s.obstacle(s.Member)
	}
	return ""
}

// forInitialMembers returns the error for a node that is still discovering its initial members. The
// error lists the nodes found so far. It needs exactly Expect nodes without data, and adds a hint
// for each node that does not count.
func (s waitState) forInitialMembers() error {
	emptyNodes := []string{address.Short(s.Self.Address)}
	var hints strings.Builder
	for _, peer := range s.Answers {
		switch {
		case peer.Waiting && peer.Expect > 0:
			fmt.Fprintf(&hints, "; %s waits to be added to a cluster that it has found: if that is gone, restart the node",
				address.Short(peer.Address))
		case peer.Waiting:
			fmt.Fprintf(&hints, "; %s only joins a cluster, since it has no --expect", address.Short(peer.Address))
		case peer.Agreed:
			fmt.Fprintf(&hints, "; %s has agreed to bootstrap a cluster of %s: "+
				"if one of these will never come, move away the data directories of the others, which have no data, and start them again",
				address.Short(peer.Address), shortList(peer.Initial))
		case len(peer.Members) > 0:
			fmt.Fprintf(&hints, "; %s is in a cluster without a leader", address.Short(peer.Address))
		default:
			emptyNodes = append(emptyNodes, address.Short(peer.Address))
		}
	}

	if n := s.Self.Expect; len(emptyNodes) > n {
		return fmt.Errorf("%d nodes without data are here, %s, and %d are expected to bootstrap a cluster (--expect): "+
			"stop the others until it has a leader, then they join it%s%s",
			len(emptyNodes), strings.Join(emptyNodes, ", "), n, hints.String(), dataLossHint(n))
	}
	return fmt.Errorf("waiting until %d nodes without data find each other (--expect), or a cluster; so far: %s%s%s%s",
		s.Self.Expect, strings.Join(emptyNodes, ", "), hints.String(), s.discoveryHint(), dataLossHint(s.Self.Expect))
}

// dataLossHint returns a suffix for the errors of empty nodes that wait for initial members. If a
// cluster has lost most of its disks, an operator may be tempted to add a spare machine. That
// machine would complete the initial members of a second, empty cluster.
//
// A normal first start looks the same, so the hint does not advise a recovery. quorumLost does, once
// a node with data answers.
func dataLossHint(expect int) string {
	return fmt.Sprintf("; if there was data before, add no spare machine: any %d nodes without data bootstrap a new, empty cluster; "+
		"start a machine that still has the data", expect)
}

// discoveryHint returns an error suffix that says why discovery may have missed nodes, or "".
func (s waitState) discoveryHint() (hint string) {
	if s.DiscoveryErr != nil {
		hint = "; addresses may be missing: " + s.DiscoveryErr.Error()
	}
	if s.Contact.err != nil {
		hint += "; a discovered address has failed: " + s.Contact.String()
	}
	return hint
}

// recoverAsSingleHint returns instructions for creating a new cluster from the data of the node at
// address.
func recoverAsSingleHint(address string) string {
	return "stop all nodes, run 'skiff recover DIR --as-single' on this node's directory, start it, " +
		"move the others' directories away, and let them join it (--join " + shell.Quote(address) + ")"
}

// describeNodes returns an error that lists which of nodes are unreachable or cannot help. prefix
// is the start of the message, and noun is the plural noun for the nodes.
func (s waitState) describeNodes(prefix string, nodes []string, noun string) error {
	var missing []string
	for _, peer := range nodes {
		if why := s.obstacle(peer); why != "" {
			missing = append(missing, address.Short(peer)+" "+why)
		}
	}

	if leader := s.unheardLeader(); leader != "" {
		return s.unheardError(leader)
	}
	switch {
	case len(missing) == 0 && s.Recent:
		return fmt.Errorf("%s %d %s: all are reachable, but there is no leader yet", prefix, len(nodes), noun)
	case len(missing) == 0: // the nodes have not been asked yet
		return fmt.Errorf("%s %d %s: there is no leader yet", prefix, len(nodes), noun)
	}
	return fmt.Errorf("%s %d of %d %s: %s", prefix, len(missing), len(nodes), noun, strings.Join(missing, ", "))
}

// unheardError returns the error for a leader whose requests do not reach this node.
func (s waitState) unheardError(leader string) error {
	return fmt.Errorf("%s is the leader, but nothing arrives here: can the others connect to %s?%s",
		address.Short(leader), address.Short(s.Self.Address), staleDNSHint(s.Self.Address))
}

// staleDNSHint returns an error suffix for a node that the others cannot reach, or "" if they do not
// find it through DNS. A node resolves its own name only once, when it starts to listen.
func staleDNSHint(self string) string {
	if !strings.HasPrefix(self, "/dns") {
		return ""
	}
	return " If its IP address has changed since it started, restart it." +
		" If the address is new, as in a replaced pod, wait until their DNS caches expire; otherwise open its port"
}

// unheardLeader returns a peer that claims to lead a cluster that includes this node, although this
// node knows no leader. It returns "" if there is no such peer.
func (s waitState) unheardLeader() string {
	if !s.Recent || s.Self.Leader != "" || s.RolledBack || s.OutOfCPU {
		return ""
	}
	for _, h := range s.Answers {
		if h.Leader == h.Address && h.lists(s.Self.Address) && s.Failure(h.Address) == nil {
			return h.Address
		}
	}
	return ""
}

// obstacle returns why a peer cannot help this node to become ready, or "" if it can. The text
// follows the peer's address in a message.
func (s waitState) obstacle(peer string) string {
	if peer == s.Self.Address {
		return ""
	}
	if !s.Admitted && slices.Contains(s.Silent, peer) {
		return "accepts the connection, but does not answer as a Skiff node (is it an HTTP port?)"
	}
	if err := s.Failure(peer); err != nil {
		return describeDialError(err)
	}

	i := slices.IndexFunc(s.Answers, func(h Hello) bool { return h.Address == peer })
	switch {
	case s.Admitted && s.Recent && i < 0: // a connection to a machine without power stays open
		return "does not answer"
	case s.Admitted:
		return "" // any reply will do
	case i < 0:
		return "has not answered yet"
	}
	switch h := s.Answers[i]; {
	case h.Waiting, s.Self.Waiting && len(h.Members) == 0:
		return "is in no cluster itself"
	case h.Leader == "" && len(h.Members) > 0:
		return "has no leader"
	case s.Self.Waiting && h.Leader != "" && s.Failure(h.Leader) != nil:
		return fmt.Sprintf("answers, but this node cannot connect to its leader, %s (%s)",
			address.Short(h.Leader), describeDialError(s.Failure(h.Leader)))
	}
	return ""
}

// inOtherCluster returns the first of nodes that now belongs to another cluster, or "".
func (s waitState) inOtherCluster(nodes []string) string {
	for _, peer := range nodes {
		if errors.Is(s.Failure(peer), rpc.ErrOtherCluster) {
			return address.Argument(peer)
		}
	}
	return ""
}

// describeDialError returns a short description of a connection error.
func describeDialError(err error) string {
	var dnsErr *net.DNSError
	var errno syscall.Errno
	switch {
	case errors.Is(err, errs.ErrPeerRefused):
		return err.Error()
	case errors.As(err, &dnsErr):
		return dnsErr.Err
	case errors.As(err, &errno):
		return errno.Error()
	case errors.Is(err, context.DeadlineExceeded):
		return "does not answer"
	}
	return err.Error()
}

// without returns a copy of all that lacks unwanted.
func without(all []string, unwanted string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return s == unwanted })
}

// setProblem stores the peers' replies, and why the node cannot become a member. problem is nil if
// the node only has to wait.
func (m *Bootstrapper) setProblem(problem error, answers []Hello) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.problem = problem
	m.answers = answers
	m.answeredAt = time.Now()
}

// resetProblem is setProblem for a caller that has not asked the peers. It forgets their replies.
func (m *Bootstrapper) resetProblem(problem error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.problem, m.answers, m.answeredAt = problem, nil, time.Time{}
}

// Problem returns the error that keeps the node from becoming a member, or nil if waiting may be
// enough.
func (m *Bootstrapper) Problem() error {
	// The stored successors may be outdated. A program that exits on this error would never find out.
	if err := m.superseded(); err != nil && m.succession.isChecked() {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	// A dialBackError means that the leader cannot connect to this node yet, so waiting can help.
	if _, temporary := errors.AsType[*dialBackError](m.joinErr); m.joinErr != nil && !temporary {
		return m.joinErr
	}
	return m.problem
}

// WaitingFor returns an error that names the nodes that this node is waiting for before it is
// ready, and their problems. It sends no requests. failure returns why there is no connection to a
// peer.
func (m *Bootstrapper) WaitingFor(readyVoters int, failure func(peer string) error) error {
	m.mu.Lock()
	answers, silent := m.answers, m.silent
	unreachable := m.unreachableNotifiers
	discovered := m.discovered
	joinErr := m.joinErr
	recent := time.Since(m.answeredAt) < 4*m.config.ElectionTimeout+m.config.RPCTimeout
	m.mu.Unlock()

	return waitingFor(waitState{
		Self:        m.Hello(),
		Admitted:    m.Admitted(),
		RolledBack:  m.RolledBack(),
		Listens:     m.listens.Load(),
		OutOfCPU:    sched.Delay() > 0,
		ReadyVoters: readyVoters,

		Join:        slices.Concat(m.config.Join, discovered.nodes),
		Unreachable: unreachable,

		Discovers:    m.config.Discover != nil,
		DiscoveryErr: discovered.err,

		DiscoversPeers: m.discoversInitialMembers(),
		Member:         discovered.member,
		Contact:        discovered.failure,

		Problem: cmp.Or(m.Problem(), joinErr),
		Answers: answers,
		Silent:  silent,
		Recent:  recent,
		Failure: failure,
	})
}

// StartGrace returns how long a healthy start may take: the members start a few seconds apart, the
// last one listens for an existing cluster, and they elect a leader.
func (m *Bootstrapper) StartGrace() time.Duration {
	const startSpread = 5 * time.Second
	return startSpread + m.claimWait() + 4*m.config.ElectionTimeout
}

// The minimum time between two log messages about waiting: short if the reason has changed, long if
// it has not.
const (
	newReasonEvery  = 10 * time.Second
	sameReasonEvery = 10 * time.Minute
)

// WaitLogLimiter rate-limits log messages about why a node is waiting. The zero value is ready for
// use.
type WaitLogLimiter struct {
	lastReason string
	loggedAt   time.Time
}

// Due reports whether reason should be logged now. If so, Due records it as logged.
func (r *WaitLogLimiter) Due(reason string) bool {
	since := time.Since(r.loggedAt)
	due := r.lastReason == "" || since >= sameReasonEvery || since >= newReasonEvery && reason != r.lastReason
	if due {
		*r = WaitLogLimiter{lastReason: reason, loggedAt: time.Now()}
	}
	return due
}

// Stop resets the limiter, and reports whether any reason was logged.
func (r *WaitLogLimiter) Stop() (logged bool) {
	logged = r.lastReason != ""
	*r = WaitLogLimiter{}
	return logged
}
