package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/statemachine"
)

// Place is a node's request to a leader: to be a member, under its address.
type Place struct {
	Address  string
	From     string // the member's address so far, if it has moved
	Nonvoter bool
	Again    bool // an earlier request may have taken effect
}

// wantedPlace returns what a node requests when it starts, if anything: its new address, if it has
// moved; to join, if it is told to and is not a member; or a vote, if it was told to join and is a
// member without one, since an earlier request may have been interrupted. A standby has none because
// of the placement policy.
func wantedPlace(c Config, joining bool, movedFrom string, movedNonvoter, standby bool, members statemachine.Members) (Place, bool) {
	if movedFrom != "" {
		return Place{Address: c.Address, From: movedFrom, Nonvoter: movedNonvoter}, true
	}
	self, member := members.Find(c.Address)
	promotable := member && !self.Voter && !c.Nonvoter && !standby
	return Place{Address: c.Address, Nonvoter: c.Nonvoter}, c.joins() && (joining || promotable)
}

// seekPlace sends the node's request to leaders until one has granted it.
func (m *Joining) seekPlace(ctx context.Context) {
	id := m.config.Directory.Identity()
	place, wanted := wantedPlace(m.config, m.joining.Load(), id.MovedFrom, id.MovedReplica, m.config.State.Location(m.config.Address).Standby, m.config.State.Members())
	if !wanted {
		m.setPlaced(true)
		select {
		case <-m.joins:
			m.setPlaced(false)
			place = Place{Address: m.config.Address, Nonvoter: m.config.Nonvoter}
		case <-ctx.Done():
			return
		}
	}
	var reminder Reminder
	for try := 0; ; try++ {
		err := m.askForPlace(ctx, place)
		if err != nil && (m.leaving.Load() || ctx.Err() != nil) {
			return
		}
		if !errors.Is(err, errs.ErrNoLeader) { // otherwise no leader has answered
			m.mu.Lock()
			m.refusal = err
			m.mu.Unlock()
			if err == nil {
				m.setPlaced(true)
				return
			}
			if reminder.Due(err.Error()) {
				m.config.Node.Warn(err, "not added to the cluster")
			}
		}
		place.Again = true
		if m.pause(ctx, try) != nil {
			return
		}
	}
}

func (m *Joining) setPlaced(placed bool) {
	m.placed.Store(placed)
	m.config.Node.Changed()
}

// Incomplete returns why this member cannot do all that it is there for: it may not vote before it is
// readmitted, or it asks for a place. It returns nil if nothing is missing.
func (m *Joining) Incomplete() error {
	switch {
	case !m.Admitted():
		return errors.New("waits until the leader admits it")
	case !m.placed.Load():
		return errors.New("waits for its place in the cluster, with a vote if it is to have one")
	}
	return nil
}

func (m *Joining) askForPlace(ctx context.Context, p Place) error {
	answers, refused := m.ask(ctx)
	i := slices.IndexFunc(answers, func(h Hello) bool { return h.Leader != "" })
	switch {
	case i >= 0:
		err := m.config.Network.Place(ctx, answers[i].Leader, p)
		if errors.Is(err, errs.ErrUnreachable) && !errors.Is(err, errs.ErrNoLeader) && !errors.Is(err, errs.ErrPeerRefused) {
			return &dialBackError{leader: answers[i].Leader, self: p.Address, cause: err}
		}
		return err
	case len(answers) == 0 && refused != nil:
		return refused
	}
	return errs.ErrNoLeader
}

// dialBackError means that the leader has received this node's request to join, but cannot connect
// to the node. Waiting can help: the DNS record of a new pod often appears after the pod has started.
type dialBackError struct {
	leader, self string
	cause        error // as the leader has reported it
}

func (e *dialBackError) Error() string {
	return fmt.Sprintf("the leader, %s, cannot connect to this node at %s yet; retrying. If this lasts, check that the leader can resolve that name and reach that port. The leader's error: %v",
		address.Short(e.leader), address.Short(e.self), e.cause)
}

func (e *dialBackError) Unwrap() error { return e.cause }
