package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skiffdb/skiff/internal/base/dedup"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/statemachine"
)

// JoinRequest is a node's request to the leader to be a member under Address.
type JoinRequest struct {
	Address  string
	From     string // the member's previous address, if it has moved
	Nonvoter bool
	Again    bool     // a retry: an earlier request may have taken effect
	Call     dedup.ID // see Change.Call
}

// startupJoinRequest returns the request that a starting node must send, and whether it must send
// one. There are three cases:
//   - The node has moved, and requests its new address.
//   - The node is configured to join, and is not a member.
//   - The node is configured to join as a voter, but is a nonvoter. An earlier request may have
//     been interrupted. This excludes standbys, which are nonvoters because of the placement
//     policy.
//
// joining means that the node must be added to an existing cluster. movedFrom is the old address of
// a node that has moved, and movedNonvoter means that it was a nonvoter there.
func startupJoinRequest(
	c Config, joining bool, movedFrom string, movedNonvoter, standby bool, members statemachine.Members,
) (JoinRequest, bool) {
	if movedFrom != "" {
		return JoinRequest{Address: c.Address, From: movedFrom, Nonvoter: movedNonvoter}, true
	}

	self, member := members.Find(c.Address)
	promotable := member && !self.Voter && !c.Nonvoter && !standby
	needed := c.joins() && (joining || promotable)
	return JoinRequest{Address: c.Address, Nonvoter: c.Nonvoter}, needed
}

// requestJoin retries the node's join request until a leader grants it. If no request is needed at
// startup, it waits in case the node switches to joining later.
func (m *Bootstrapper) requestJoin(ctx context.Context) {
	// MovedFrom is the node's old address if it has moved. MovedReplica means that it was a
	// nonvoter.
	id := m.config.Directory.Identity()
	standby := m.config.State.Location(m.config.Address).Standby
	request, needed := startupJoinRequest(m.config, m.joining.Load(),
		id.MovedFrom, id.MovedReplica, standby, m.config.State.Members())

	if !needed {
		m.setJoinGranted(true)
		select {
		case <-m.switchedToJoin:
			m.setJoinGranted(false)
			request = JoinRequest{Address: m.config.Address, Nonvoter: m.config.Nonvoter}
		case <-ctx.Done():
			return
		}
	}

	var logLimiter WaitLogLimiter
	request.Call = dedup.NewID([]byte(request.Address))
	for try := 0; ; try++ {
		err := m.sendJoinRequest(ctx, request)
		if err != nil && (m.leaving.Load() || m.config.Node.Failed() || ctx.Err() != nil) {
			return
		}

		if !errors.Is(err, errs.ErrNoLeader) { // ErrNoLeader: no leader replied
			m.mu.Lock()
			m.joinErr = err
			m.mu.Unlock()
			if err == nil {
				m.setJoinGranted(true)
				return
			}
			if logLimiter.Due(err.Error()) {
				m.config.Node.Warn(err, "not added to the cluster")
			}
			request.Call = dedup.NewID([]byte(request.Address)) // the leader would repeat its refusal
		}

		request.Again = true // this attempt may have taken effect
		if m.pause(ctx, try) != nil {
			return
		}
	}
}

// setJoinGranted records whether the startup join request is settled, and notifies the node.
func (m *Bootstrapper) setJoinGranted(granted bool) {
	m.joinGranted.Store(granted)
	m.config.Node.Changed()
}

// Incomplete returns an error while this node is not yet a full member: it is not admitted, or its
// join request has not been granted.
func (m *Bootstrapper) Incomplete() error {
	switch {
	case !m.Admitted():
		return errors.New("waits for admission by the leader")
	case !m.joinGranted.Load():
		return errors.New("waits for the leader to grant its join request")
	}
	return nil
}

// sendJoinRequest asks the peers for the leader, and sends it the request. It returns
// [errs.ErrNoLeader] if no reply names a leader.
func (m *Bootstrapper) sendJoinRequest(ctx context.Context, request JoinRequest) error {
	if request.From != "" && m.movedFrom() == "" {
		return nil // the move is complete; the only member of a cluster has no peer to confirm that
	}

	answers, refused := m.askPeers(ctx)
	i := slices.IndexFunc(answers, func(h Hello) bool { return h.Leader != "" })
	switch {
	case i >= 0:
		err := m.config.Network.RequestJoin(ctx, answers[i].Leader, request)

		// The leader refuses to promote a nonvoter that was removed while it was down. That node must
		// stop with ErrNodeRemoved, so a member reports a refusal only once it knows its status.
		mayBeRemoved := errors.Is(err, errs.ErrPeerRefused) && m.isRemovable()
		if mayBeRemoved && !m.checkStatus(ctx, answers) {
			return errs.ErrNoLeader
		}

		// An ErrUnreachable without these other causes is the leader's report that it cannot
		// connect to this node.
		dialBackFailed := errors.Is(err, errs.ErrUnreachable) &&
			!errors.Is(err, errs.ErrNoLeader) && !errors.Is(err, errs.ErrPeerRefused)
		if dialBackFailed {
			return &dialBackError{leader: answers[i].Leader, self: request.Address, cause: err}
		}
		return err
	case len(answers) == 0 && refused != nil:
		return refused
	}
	return errs.ErrNoLeader
}

// dialBackError means that the leader has received this node's request to join, but cannot connect
// to the node. Waiting can help: the DNS record of a new pod often appears after the pod has
// started.
type dialBackError struct {
	leader, self string
	cause        error // as reported by the leader
}

func (e *dialBackError) Error() string {
	return fmt.Sprintf("the leader, %s, cannot connect to this node at %s yet; retrying. "+
		"If this lasts, check that the leader can resolve that name and reach that port. The leader's error: %v",
		address.Short(e.leader), address.Short(e.self), e.cause)
}

func (e *dialBackError) Unwrap() error { return e.cause }
