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
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// situation has the facts about a node that is not ready, and about its peers.
type situation struct {
	Self        Hello
	Admitted    bool
	RolledBack  bool     // the data directory is an older copy
	Join        []string // nodes that it asks to add it, if it joins a cluster
	Discovers   bool     // it looks for other nodes
	Undiscovers error    // why it finds none; nil if it does
	ReadyVoters int      // how many voters the leader has to reach; 0: a majority

	Problem error   // what keeps the node from becoming a member, if it is known
	Answers []Hello // the latest of peers
	Recent  bool    // they are from the last few election timeouts
	// Failure returns why the node has no connection to a peer, nil if it has one or has not tried.
	Failure func(peer string) error
}

// waitingFor returns an error that names the nodes that a node waits for, and what is wrong with
// them.
func waitingFor(s situation) error {
	if s.Problem != nil {
		return s.Problem
	}
	if lost := cmp.Or(foundingLost(s.Self, s.Answers), quorumLost(s.Self, s.Answers)); lost != nil {
		return lost
	}
	self := s.Self
	switch {
	case s.RolledBack:
		return fmt.Errorf("%w: %w", errs.ErrRolledBack, s.among("a majority of others has to readmit it; waiting for", without(self.Voters, self.Address), "voters"))
	case s.Discovers && !s.Admitted && len(s.Join) == 0 && s.Undiscovers != nil:
		return fmt.Errorf("waiting for other nodes, and their addresses are not known: %w", s.Undiscovers)
	case self.Waiting && len(s.Join) == 0 && s.Discovers:
		return errors.New("waiting to be added by a member, and no node answers at the discovered addresses")
	case self.Waiting && len(s.Join) == 0:
		return fmt.Errorf("waiting until a member adds this node (skiff join %s)", address.Short(self.Address))
	case self.Waiting && self.Expect > 0:
		return fmt.Errorf("%w; if the cluster that this node has found is gone, restart the node", s.among("waiting to be added by", s.Join, "members"))
	case self.Waiting:
		return s.among("waiting to be added by", s.Join, "members")
	case s.Discovers && len(self.Initial) == 0 && len(self.Voters) == 0:
		return s.forFounders()
	case (len(self.Voters) == 0 || !s.Admitted) && self.Expect > 0 && !self.Agreed && s.Discovers:
		return fmt.Errorf("%w; each of them has to find all others%s%s", s.among("waiting for", self.Initial, "initial members"), s.undiscovered(), hadData(self.Expect))
	case (len(self.Voters) == 0 || !s.Admitted) && self.Expect > 0 && !self.Agreed:
		return fmt.Errorf("%w; all have to answer once, see Expect (--expect): at the first start, if one will not come, leave it out of Peers (--peer) everywhere, and join it later%s",
			s.among("waiting for", self.Initial, "initial members"), hadData(self.Expect))
	case (len(self.Voters) == 0 || !s.Admitted) && self.Agreed:
		return fmt.Errorf("%w; all have agreed to found the cluster: if one will never come, move away the data directories of the others, which have no data, and start them again",
			s.among("waiting for", self.Initial, "initial members"))
	case len(self.Voters) == 0 || !s.Admitted:
		return s.among("waiting for", self.Initial, "initial members")
	case self.Leader != "" && s.ReadyVoters > 0:
		return fmt.Errorf("waiting until %d voters answer the leader, %s (ReadyVoters)", s.ReadyVoters, address.Short(self.Leader))
	case self.Leader != "":
		return fmt.Errorf("waiting until the leader, %s, is ready", address.Short(self.Leader))
	}
	err := s.among("waiting for", self.Voters, "voters")
	if other := s.inOtherCluster(self.Voters); other != "" {
		err = fmt.Errorf("%w; %s is in another cluster, which lacks the data here; to make this data the cluster again, and lose what is there only, %s; "+
			"to join the cluster of %s, and lose what is here only, move this node's directory away and start it with Join (--join %s)",
			err, other, keepAsSingle(address.Short(self.Address)), other, other)
	}
	if self.MovedFrom != "" {
		err = fmt.Errorf("%w; if most members have moved at once, stop all nodes and run 'skiff relocate' on each data directory", err)
	}
	return err
}

// forFounders returns an error that names the nodes which a node has found that founds a cluster with those it discovers.
func (s situation) forFounders() error {
	here, others := []string{address.Short(s.Self.Address)}, ""
	for _, a := range s.Answers {
		switch {
		case a.Waiting && a.Expect > 0:
			others += fmt.Sprintf("; %s waits to be added to a cluster that it has found: if that is gone, restart the node", address.Short(a.Address))
		case a.Waiting:
			others += fmt.Sprintf("; %s only joins a cluster, since it has no --expect", address.Short(a.Address))
		case a.Agreed:
			others += fmt.Sprintf("; %s has agreed to found a cluster of %s: if one of these will never come, move away the data directories of the others, which have no data, and start them again",
				address.Short(a.Address), short(a.Initial))
		case len(a.Members) > 0:
			others += fmt.Sprintf("; %s is in a cluster without a leader", address.Short(a.Address))
		default:
			here = append(here, address.Short(a.Address))
		}
	}
	if n := s.Self.Expect; len(here) > n {
		return fmt.Errorf("%d nodes without data are here, %s, and %d are expected to found a cluster (--expect): stop the others until it has a leader, then they join it%s%s",
			len(here), strings.Join(here, ", "), n, others, hadData(n))
	}
	return fmt.Errorf("waiting until %d nodes without data find each other (--expect), or a cluster; so far: %s%s%s%s",
		s.Self.Expect, strings.Join(here, ", "), others, s.undiscovered(), hadData(s.Self.Expect))
}

// hadData ends the errors of nodes without data that wait for founders. If a cluster has lost most of its disks, any other machine
// seems to help, and would complete the founders of a second cluster.
func hadData(expect int) string {
	return fmt.Sprintf("; if there was data before, add no spare machine: any %d nodes without data found a new, empty cluster; "+
		"start a machine that still has the data, or run 'skiff recover' there", expect)
}

// undiscovered returns what is wrong with the source of addresses.
func (s situation) undiscovered() string {
	if s.Undiscovers == nil {
		return ""
	}
	return "; addresses may be missing: " + s.Undiscovers.Error()
}

// keepAsSingle returns how an operator makes a new cluster from the data of the node at address.
func keepAsSingle(address string) string {
	return "stop all nodes, run 'skiff recover DIR --as-single' on this node's directory, start it, move the others' directories away, and let them join it (--join " + address + ")"
}

// among returns an error that lists those of the nodes that cannot be reached or cannot help.
func (s situation) among(what string, nodes []string, kind string) error {
	var missing []string
	for _, peer := range nodes {
		if why := s.missing(peer); why != "" {
			missing = append(missing, address.Short(peer)+" "+why)
		}
	}
	if leader := s.unheardLeader(); leader != "" {
		return fmt.Errorf("%s is the leader, but nothing arrives here: can the others connect to %s?", address.Short(leader), address.Short(s.Self.Address))
	}
	if len(missing) == 0 {
		return fmt.Errorf("%s %d %s, who answer: there is no leader yet", what, len(nodes), kind)
	}
	return fmt.Errorf("%s %d of %d %s: %s", what, len(missing), len(nodes), kind, strings.Join(missing, ", "))
}

// unheardLeader returns a node that has answered that it leads a cluster with this member, while this
// member has no leader; "" if there is none.
func (s situation) unheardLeader() string {
	if !s.Recent || s.Self.Leader != "" || s.RolledBack {
		return ""
	}
	for _, h := range s.Answers {
		if h.Leader == h.Address && h.lists(s.Self.Address) && s.Failure(h.Address) == nil {
			return h.Address
		}
	}
	return ""
}

// missing returns why a peer cannot help this node, "" if it can.
func (s situation) missing(peer string) string {
	if peer == s.Self.Address {
		return ""
	}
	if err := s.Failure(peer); err != nil {
		return reason(err)
	}
	if s.Admitted {
		return ""
	}
	i := slices.IndexFunc(s.Answers, func(h Hello) bool { return h.Address == peer })
	if i < 0 {
		return "has not answered yet"
	}
	switch h := s.Answers[i]; {
	case h.Waiting, s.Self.Waiting && len(h.Members) == 0:
		return "is in no cluster itself"
	case h.Leader == "" && len(h.Members) > 0:
		return "has no leader"
	}
	return ""
}

// inOtherCluster returns one of the nodes that now belongs to another cluster, or "".
func (s situation) inOtherCluster(nodes []string) string {
	for _, peer := range nodes {
		if errors.Is(s.Failure(peer), rpc.ErrOtherCluster) {
			return address.Short(peer)
		}
	}
	return ""
}

// reason returns in a few words why a node could not be reached.
func reason(err error) string {
	var name *net.DNSError
	var errno syscall.Errno
	switch {
	case errors.Is(err, errs.ErrPeerRefused):
		return err.Error()
	case errors.As(err, &name):
		return name.Err
	case errors.As(err, &errno):
		return errno.Error()
	case errors.Is(err, context.DeadlineExceeded):
		return "does not answer"
	}
	return err.Error()
}

func without(all []string, one string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return s == one })
}

// report stores why the node does not become a member, nil if it only has to wait, and the answers
// of its peers.
func (m *Joining) report(problem error, answers []Hello) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.problem, m.answers, m.answered = problem, answers, time.Now()
}

// Problem returns what keeps the node from becoming a member, if waiting does not help.
func (m *Joining) Problem() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, temporary := errors.AsType[*dialBackError](m.refusal); m.refusal != nil && !temporary {
		return m.refusal
	}
	return m.problem
}

// WaitingFor returns an error that names the nodes that this one waits for before it is ready, and
// what is wrong with them. It sends no requests. failure returns why there is no connection to a
// peer.
func (m *Joining) WaitingFor(readyVoters int, failure func(peer string) error) error {
	m.mu.Lock()
	answers, found, refusal := m.answers, m.found, m.refusal
	recent := time.Since(m.answered) < 4*m.config.ElectionTimeout+m.config.RPCTimeout
	m.mu.Unlock()
	return waitingFor(situation{
		Self: m.Hello(), Admitted: m.Admitted(), RolledBack: m.RolledBack(), ReadyVoters: readyVoters,
		Join: slices.Concat(m.config.Join, found.nodes), Discovers: m.config.Discover != nil, Undiscovers: found.err,
		Problem: cmp.Or(m.Problem(), refusal), Answers: answers, Recent: recent, Failure: failure,
	})
}

// The minimum time between two log messages with a reason to wait: short for a new reason, long for
// the same one.
const (
	newReasonEvery  = 10 * time.Second
	sameReasonEvery = 10 * time.Minute
)

// Reminder limits how often a reason to wait is logged. The zero value has logged nothing.
type Reminder struct {
	last string
	at   time.Time
}

// Due reports whether a reason must be logged now. If so, it counts as logged.
func (r *Reminder) Due(reason string) bool {
	since := time.Since(r.at)
	due := r.last == "" || since >= sameReasonEvery || since >= newReasonEvery && reason != r.last
	if due {
		*r = Reminder{reason, time.Now()}
	}
	return due
}

// Stop resets the Reminder, and reports whether any reason was logged.
func (r *Reminder) Stop() (logged bool) {
	logged = r.last != ""
	*r = Reminder{}
	return logged
}
