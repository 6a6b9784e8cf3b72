package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// A firewall or an unpublished port can block all inbound connections to the leader, while its
// outbound connections work. Followers then cannot forward writes. They also do not start an
// election, because heartbeats still arrive, and the leader lease relies on that. So the leader
// asks the voters whether they can connect to it, and otherwise transfers leadership to a voter
// that the others can reach.

const (
	inboundCheckInterval = 5 * time.Second  // interval between checks
	stepDownAfter        = 10 * time.Second // how long the problem must last before the leader steps down
)

// Connections returns the subset of addresses to which this node can connect. Each address must be
// a member or be listed in known, so that a caller cannot make the node dial arbitrary hosts. It
// works on any node.
func (l *Leader) Connections(ctx context.Context, addresses, known []string) ([]string, error) {
	addresses = slices.Compact(slices.Sorted(slices.Values(addresses)))
	for _, a := range addresses {
		if !slices.Contains(known, a) && !slices.Contains(consensus.Addresses(l.Servers()), a) {
			return nil, fmt.Errorf("%w: %s does not know %s", errs.ErrNotMember, l.config.Address, a)
		}
	}

	ctx, cancel := sched.WithTimeout(ctx, l.config.RPCTimeout)
	defer cancel()
	return collectConcurrently(addresses, func(to string) []string {
		_, err := l.config.Peers.Call(ctx, to, protocol.MethodPing, nil)
		// An error reply or a refusal also proves that the network path is open.
		if err == nil || rpc.Answered(err) || errors.Is(err, errs.ErrPeerRefused) {
			return []string{to}
		}
		return nil
	}), nil
}

// collectConcurrently calls fn concurrently for all addresses, and concatenates the results in any
// order.
func collectConcurrently[T any](addresses []string, fn func(string) []T) (all []T) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, a := range addresses {
		wg.Go(func() {
			some := fn(a)
			mu.Lock()
			defer mu.Unlock()
			all = append(all, some...)
		})
	}
	wg.Wait()
	return all
}

// connections lists the addresses to which the voter from can connect.
type connections struct {
	from string
	to   []string
}

// askConnections asks each voter to which of the addresses it can connect. It omits voters that do
// not respond.
func (l *Leader) askConnections(ctx context.Context, voters, addresses []string) []connections {
	ctx, cancel := sched.WithTimeout(ctx, 2*l.config.RPCTimeout) // each voter may itself wait for RPCTimeout
	defer cancel()
	return collectConcurrently(voters, func(voter string) []connections {
		others := slices.DeleteFunc(slices.Clone(addresses), func(a string) bool { return a == voter })

		payload, err := msgpack.Marshal(others)
		if err != nil {
			return nil
		}
		reply, err := l.config.Peers.Call(ctx, voter, protocol.MethodConnections, payload)
		c := connections{from: voter}
		if err != nil || msgpackutil.Unmarshal(reply, &c.to) != nil {
			return nil
		}
		return []connections{c}
	})
}

// blockedMajority returns the sorted voters that cannot connect to the leader, if they are a
// majority of the given number of voters. Otherwise it returns nil.
func blockedMajority(leader string, voters int, answers []connections) (blocked []string) {
	for _, c := range answers {
		if !slices.Contains(c.to, leader) {
			blocked = append(blocked, c.from)
		}
	}

	if len(blocked) <= voters/2 {
		return nil
	}
	slices.Sort(blocked)
	return blocked
}

// successor returns the candidate that can connect to the most other voters, provided that it forms
// a quorum with them. voters is the total number of voters. Otherwise it returns "".
func successor(candidates []string, voters int, answers []connections) (best string) {
	largestGroup := voters / 2
	for _, c := range answers {
		group := 1 + len(c.to) // the candidate, and the voters that it can connect to
		if slices.Contains(candidates, c.from) && group > largestGroup {
			best = c.from
			largestGroup = group
		}
	}
	return best
}

// inboundWatch is the state of the periodic check.
type inboundWatch struct {
	leader       *Leader
	checkedAt    time.Time
	blockedSince time.Time // zero while a majority can connect
}

// handover is the [Reason] of a leader to which a majority of the voters cannot connect.
func (w *inboundWatch) handover(ctx context.Context) *Handover {
	now := time.Now()
	if w.checkedAt.IsZero() { // the voters are still connecting to a new leader
		w.checkedAt = now
	}
	if now.Sub(w.checkedAt) < inboundCheckInterval {
		return nil
	}

	w.checkedAt = now
	switch blocked, nextLeader := w.leader.checkInbound(ctx); {
	case len(blocked) == 0:
		w.blockedSince = time.Time{}
	case w.blockedSince.IsZero():
		w.blockedSince = now
	case nextLeader != "" && now.Sub(w.blockedSince) >= stepDownAfter:
		// Transfer does not wait to hear from the new leader, which cannot connect to this node.
		transfer := func(ctx context.Context) error { return w.leader.Transfer(ctx, nextLeader) }
		return &Handover{Why: w.leader.blockedError(blocked), Transfer: transfer}
	}
	return nil
}

// checkInbound returns the voters that cannot connect to this node, and the voter that should take
// over, if any. It returns nothing unless those voters are a majority.
// It also admits any of those voters that is still waiting to take part in Raft, see Leader.Admit.
func (l *Leader) checkInbound(ctx context.Context) (blocked []string, nextLeader string) {
	var voters, unreachable []string // the other voters, split by whether raft reaches them
	for _, s := range consensus.Voters(l.Servers()) {
		switch {
		case string(s.ID) == l.config.Address:
		case l.config.Raft.Transport.Unreachable(s.ID):
			unreachable = append(unreachable, string(s.ID))
		default:
			voters = append(voters, string(s.ID))
		}
	}

	total := len(voters) + len(unreachable) + 1 // with this node
	if total < 3 {
		return nil, "" // no other voter could form a quorum without this node
	}

	self := []string{l.config.Address}
	answers := l.askConnections(ctx, voters, self)
	anyBlocked := slices.ContainsFunc(answers, func(c connections) bool {
		return !slices.Contains(c.to, l.config.Address)
	})
	if !anyBlocked {
		return nil, "" // no problem reported, so skip the voters that may be down
	}

	answers = append(answers, l.askConnections(ctx, unreachable, self)...)
	voters = append(voters, unreachable...)
	blocked = blockedMajority(l.config.Address, total, answers)
	if len(blocked) == 0 {
		return nil, ""
	}

	for _, voter := range blocked {
		if err := l.offerAdmission(ctx, voter); err != nil {
			l.config.Logger.Debug("cannot admit a voter that cannot connect to this node", "voter", voter, "err", err)
		}
	}

	// The blocked voters are the candidates. Ask them which of the other voters they can reach.
	return blocked, successor(blocked, total, l.askConnections(ctx, blocked, voters))
}

// offerAdmission admits a voter that is waiting for admission, but cannot connect to request it.
// Admission is the log entry that lets a process take part in Raft, see Leader.Admit. The voter
// needs it to vote for the next leader.
func (l *Leader) offerAdmission(ctx context.Context, voter string) error {
	hello, err := l.Hello(ctx, voter)
	if err != nil || hello.Start.Number > 0 { // only a node that is already admitted has a start number
		return err
	}

	p := membership.Process{
		Address:  voter,
		Identity: wire.Identity{Incarnation: hello.Incarnation},
		Cluster:  l.config.ClusterID(),
	}
	entry, err := l.Admit(ctx, p)
	if err != nil {
		return err
	}

	payload, err := msgpack.Marshal(membership.Admission{Process: p, Entry: entry})
	if err == nil {
		_, err = l.config.Peers.Call(ctx, voter, protocol.MethodAdmitted, payload)
	}
	return err
}

// blockedError tells the operator which voters cannot connect to this node.
func (l *Leader) blockedError(blocked []string) error {
	short := make([]string, len(blocked))
	for i, a := range blocked {
		short[i] = address.Short(a)
	}
	return fmt.Errorf("%s cannot connect to %s, though this node reaches them: open that port, as in the firewall. "+
		"This node gets no data until the port is open",
		strings.Join(short, ", "), address.Short(l.config.Address))
}
