package admin

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/membership/placement"
)

// placer implements placement.Leader: it shows the placement controller the members' state, and
// carries out the controller's changes.
type placer struct {
	leader    *Leader
	locations Locations
	servers   []raft.Server // configuration at the latest Observe
	commits   []commitAt    // commit index at earlier calls of Observe, oldest first
}

// commitAt is the commit index at a time.
type commitAt struct {
	time  time.Time
	index uint64
}

// Policy returns the placement policy, and whether one is set.
func (p *placer) Policy() (placement.Policy, bool) { return p.leader.config.Policy() }

// Observe returns the state of all members, and refreshes their recorded locations. leads is false
// if this node is not the leader. A member counts as responsive if it has acknowledged a heartbeat
// within two heartbeat timeouts, and its log is not far behind. The second check is needed because
// a voter with a hung disk still acknowledges heartbeats.
func (p *placer) Observe(ctx context.Context) (observations []placement.Observation, leads bool) {
	l := p.leader
	term, err := l.Term()
	if err != nil {
		p.commits = nil
		return nil, false
	}

	minMatchIndex := p.committedEarlier(time.Now())
	contacts := l.config.Raft.Transport.Acks.Contacts()
	var responsive []string
	p.servers = l.Servers()
	for _, s := range p.servers {
		address := string(s.ID)

		isSelf := address == l.config.Address
		sinceContact, known := contacts[address]
		responds := isSelf || known && sinceContact < sched.Extend(2*l.config.HeartbeatTimeout)
		if responds {
			responsive = append(responsive, address)
		}

		keepsUp := isSelf || l.config.Raft.Transport.Match.Index(s.ID, term) >= minMatchIndex
		location := l.config.State.Location(address)
		observations = append(observations, placement.Observation{
			Address: address,
			Region:  location.Region,
			Zone:    location.Zone,
			Standby: location.Standby && !l.lacksDisk(address),
			Voter:   s.Suffrage == raft.Voter,
			Leader:  isSelf,
			Answers: responds && keepsUp,
		})
	}

	ctx, cancel := sched.WithTimeout(ctx, l.config.RPCTimeout)
	defer cancel()
	if err := p.locations.Update(ctx, l, responsive); err != nil {
		l.config.Logger.Debug("the location of a member is not known yet", "err", err)
	}
	return observations, true
}

// committedEarlier records the current commit index, and returns the commit index of half the
// policy's ReplaceAfter ago, or 0 if the samples do not go back that far. A member that lacks that
// entry counts as far behind. The delay keeps a member that is merely slow from counting as
// unresponsive.
func (p *placer) committedEarlier(now time.Time) (index uint64) {
	policy, _ := p.leader.config.Policy()
	delay := policy.ReplaceAfter / 2

	const maxSamples = 64 // per delay, which may be years
	if n := len(p.commits); n == 0 || now.Sub(p.commits[n-1].time) >= delay/maxSamples {
		p.commits = append(p.commits, commitAt{time: now, index: p.leader.config.Raft.CommitIndex()})
	}

	// Of the samples that are old enough, keep only the newest.
	for len(p.commits) > 1 && now.Sub(p.commits[1].time) >= delay {
		p.commits = p.commits[1:]
	}
	if now.Sub(p.commits[0].time) < delay {
		return 0
	}
	return p.commits[0].index
}

// Apply makes a change that the controller has chosen, with a timeout, and logs the result.
func (p *placer) Apply(ctx context.Context, c placement.Change) error {
	l := p.leader
	ctx, cancel := sched.WithTimeout(ctx, 2*l.config.RPCTimeout)
	defer cancel()

	err := p.place(ctx, c)
	switch {
	case c.Address == l.config.Address && errors.Is(err, errs.ErrNoLeader): // the next leader makes the change
		l.config.Logger.Info("transferred the leadership", "because", fmt.Sprintf("%s: %s", c.Kind, c.Reason))
	case err != nil:
		l.config.Logger.Warn("a change by the placement policy has failed",
			"change", c.Kind, "member", c.Address, "because", c.Reason, "err", err)
	default:
		l.reportPlacement(c)
	}
	return err
}

// reportPlacement logs and announces a change that the policy has made.
func (l *Leader) reportPlacement(c placement.Change) {
	l.config.Logger.Info("the placement policy made a change",
		"change", c.Kind, "member", c.Address, "because", c.Reason)
	l.config.OnPlacement(c)
}

// place makes a change that the placement policy has chosen. A promotion or demotion fails if the
// configuration has changed since the latest Observe.
func (p *placer) place(ctx context.Context, c placement.Change) error {
	l := p.leader
	if c.Kind == placement.Transfer {
		return l.TransferTo(ctx, c.Address, l.config.Address)
	}

	ctx, cancel := l.config.Raft.WhileLeading(ctx)
	defer cancel()

	switch c.Kind {
	case placement.Promote:
		return l.Promote(ctx, c.Address, p.servers)
	case placement.Demote:
		if replacement := c.By; replacement != "" { // it must be able to vote before the demotion
			if err := l.CatchUp(ctx, replacement); err != nil {
				return err
			}
		}
		return l.Demote(ctx, c.Address, p.servers)
	default: // remove the member
		// A member that still answers a direct request is not lost.
		if _, err := l.Hello(ctx, c.Address); err == nil {
			return fmt.Errorf("%s is reachable, so it is not removed", c.Address)
		}
		return l.Change(ctx, membership.Change{Op: membership.OpLeave, Address: c.Address})
	}
}

// Run runs the leader's background tasks until ctx is done. They act only while this node is the
// leader: they enforce the placement policy with controller c, promote pending voters, and hand the
// leadership over if another voter should have it. damaged is the node's own reason for that.
func (l *Leader) Run(ctx context.Context, c *placement.Controller, damaged Reason) {
	var loops sync.WaitGroup
	placementInterval := max(l.config.HeartbeatTimeout, 10*time.Millisecond)
	loops.Go(func() { c.Run(ctx, &placer{leader: l}, placementInterval) })
	loops.Go(func() { l.watchPendingVoters(ctx) })
	loops.Go(func() { l.watchReasons(ctx, damaged) })
	loops.Go(func() { l.watchCPU(ctx) })
	loops.Wait()
}

// watchPendingVoters periodically promotes or removes pending voters, until ctx is done.
func (l *Leader) watchPendingVoters(ctx context.Context) {
	var pending PendingVoters
	for range syncutil.Every(ctx, 10*l.config.HeartbeatTimeout) {
		ctx, cancel := l.config.Raft.WhileLeading(ctx)
		pending.Update(ctx, l)
		cancel()
	}
}
