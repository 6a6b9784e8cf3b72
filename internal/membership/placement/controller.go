package placement

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// Observation is the leader's view of one member at one point in time.
type Observation struct {
	Address, Region, Zone  string
	Voter, Leader, Standby bool
	Answers                bool // it recently accepted a heartbeat, and its log is not far behind
}

// Plan describes the leader's next change, and the reasons for it.
type Plan struct {
	Decision
	Waiting []string // conditions that must persist longer before the leader acts on them
	Lost    []string // members that have been unresponsive for Policy.ReplaceAfter
}

// Leader is the part of the node that a Controller uses.
type Leader interface {
	// Observe returns the node's view of the members, and whether the node is the leader.
	Observe(ctx context.Context) ([]Observation, bool)
	// Policy returns the policy, if there is one.
	Policy() (p Policy, set bool)
	// Apply makes a change, and returns when it is committed. The implementation must log errors
	// itself.
	Apply(ctx context.Context, c Change) error
}

// Controller enforces the placement policy while its node is the leader. The zero value is ready
// for use. It is safe for concurrent use.
type Controller struct {
	mu            sync.Mutex
	members       map[string]*memberHistory // by address
	latest        []Observation             // the latest observation, updated for the change made since
	watchingSince time.Time                 // when observation of the current voters started; zero while not observing
	retryAt       time.Time                 // backoff after a failed change
}

// memberHistory tracks one member's responsiveness over time.
type memberHistory struct {
	answers bool      // the latest Observation.Answers
	since   time.Time // when answers last changed, or a change in favor of this member failed
	// live is a debounced copy of answers: it follows answers only after that has been unchanged
	// for Policy.ReplaceAfter. A flapping member therefore keeps its role.
	live bool
}

// Run observes the members at each interval, and makes the changes that the policy requires, one at
// a time. It returns when ctx is done.
func (ctl *Controller) Run(ctx context.Context, l Leader, interval time.Duration) {
	for range syncutil.Every(ctx, interval) {
		for ctl.step(ctx, l) { // replacing a voter takes two steps; do not pause between them
		}
	}
}

// step observes the members and makes the next change. It reports whether it made a change.
func (ctl *Controller) step(ctx context.Context, l Leader) (changed bool) {
	seen, isLeader := l.Observe(ctx)
	if !isLeader {
		ctl.forget()
		return false
	}
	p, set := l.Policy()
	if !set {
		ctl.forget()
		return false
	}

	ctl.observe(time.Now(), p, seen)
	plan := ctl.Plan(p, nil)
	if plan.Kind == None || ctl.mustWait(p) {
		return false
	}

	err := l.Apply(ctx, plan.Change)
	ctl.recordResult(time.Now(), p, plan.Change, err)
	return err == nil
}

// forget discards all observations, so that the timers start again.
func (ctl *Controller) forget() {
	ctl.mu.Lock()
	defer ctl.mu.Unlock()
	ctl.members = nil
	ctl.latest = nil
	ctl.watchingSince = time.Time{}
	ctl.retryAt = time.Time{}
}

// observe updates the members' histories from a new observation. A member without a history starts
// as live only if it is a voter.
func (ctl *Controller) observe(now time.Time, p Policy, seen []Observation) {
	ctl.mu.Lock()
	defer ctl.mu.Unlock()

	// an external change to the voters may still be in progress
	if ctl.watchingSince.IsZero() || !sameVoters(ctl.latest, seen) {
		ctl.watchingSince = now
	}

	before := ctl.members
	ctl.members = make(map[string]*memberHistory, len(seen))
	ctl.latest = seen
	for _, observed := range seen {
		h := before[observed.Address]
		if h == nil {
			h = &memberHistory{answers: observed.Answers, since: now, live: observed.Voter}
		}
		if h.answers != observed.Answers {
			h.answers = observed.Answers
			h.since = now
		}
		if now.Sub(h.since) >= p.ReplaceAfter {
			h.live = h.answers
		}
		ctl.members[observed.Address] = h
	}
}

// recordResult records the outcome of a change. After a failure, the member that was to be promoted
// or become the leader must be healthy for another ReplaceAfter. That gives other members a chance
// to be chosen.
func (ctl *Controller) recordResult(now time.Time, p Policy, c Change, err error) {
	ctl.mu.Lock()
	defer ctl.mu.Unlock()
	if err == nil {
		ctl.latest = expectedAfter(c, ctl.latest)
		return
	}

	ctl.retryAt = now.Add(p.ReplaceAfter / 4)
	favored := c.By // for a demotion, the member that was to replace the voter
	if c.Kind == Promote || c.Kind == Transfer {
		favored = c.Address
	}
	if h := ctl.members[favored]; h != nil {
		h.since = now
	}
}

// expectedAfter returns the observations that are expected once c is applied.
func expectedAfter(c Change, seen []Observation) []Observation {
	seen = slices.Clone(seen)
	for i, observed := range seen {
		switch {
		case observed.Address != c.Address: // another member
		case c.Kind == Remove:
			return slices.Delete(seen, i, i+1)
		case c.Kind != Transfer: // Promote or Demote
			seen[i].Voter = c.Kind == Promote
		}
	}
	return seen
}

// sameVoters reports whether two observations have the same set of voters.
func sameVoters(a, b []Observation) bool {
	voters := func(seen []Observation) (all []string) {
		for _, s := range seen {
			if s.Voter {
				all = append(all, s.Address)
			}
		}
		slices.Sort(all)
		return all
	}
	return slices.Equal(voters(a), voters(b))
}

// settleTime is how long a leader observes the voters before it makes a change. That is long enough
// to detect all lost voters, including lagging voters: Observation.Answers can take half of
// ReplaceAfter to become false.
func (p Policy) settleTime() time.Duration { return p.ReplaceAfter * 7 / 4 }

// mustWait reports whether it is too early for a change, because of settleTime or the backoff after
// a failure.
func (ctl *Controller) mustWait(p Policy) bool {
	ctl.mu.Lock()
	defer ctl.mu.Unlock()
	now := time.Now()
	return now.Sub(ctl.watchingSince) < p.settleTime() || now.Before(ctl.retryAt)
}

// Plan returns the node's next change. The zero Plan means that there is nothing to do. votes maps
// each current member to whether it is a voter. If votes differs from the latest observation, the
// Plan only reports that it is waiting. A nil votes skips this check.
func (ctl *Controller) Plan(p Policy, votes map[string]bool) Plan {
	ctl.mu.Lock()
	defer ctl.mu.Unlock()
	if ctl.watchingSince.IsZero() || votes != nil && !ctl.hasSeen(votes) {
		return Plan{Waiting: []string{"the leader has not observed these members yet"}}
	}

	now := time.Now()
	members := make([]Member, len(ctl.latest))
	for i, observed := range ctl.latest {
		members[i] = ctl.members[observed.Address].member(now, p, observed)
	}
	plan := Plan{Decision: Next(p, members)}
	if plan.Degraded == "" {
		plan.Degraded = p.Misplaced(members)
	}

	if watched := now.Sub(ctl.watchingSince); watched < p.settleTime() {
		plan.Waiting = append(plan.Waiting,
			fmt.Sprintf("the leader has watched the members for %v, and makes no change before %v",
				round(watched), p.settleTime()))
	}

	for _, observed := range ctl.latest {
		h := ctl.members[observed.Address]
		if why := h.unsettled(now, p, observed); why != "" {
			plan.Waiting = append(plan.Waiting, why)
		} else if !h.live && !h.answers {
			plan.Lost = append(plan.Lost, observed.Address)
		}
	}
	slices.Sort(plan.Waiting)
	return plan
}

// hasSeen reports whether the latest observation has exactly the members and voters in votes. The
// caller holds the lock.
func (ctl *Controller) hasSeen(votes map[string]bool) bool {
	return len(votes) == len(ctl.latest) && !slices.ContainsFunc(ctl.latest, func(s Observation) bool {
		voter, member := votes[s.Address]
		return !member || voter != s.Voter
	})
}

// member combines an observation with the member's history into the debounced input for Next.
// h.answers is the member's current responsiveness, and h.live follows it only after
// Policy.ReplaceAfter.
func (h *memberHistory) member(now time.Time, p Policy, observed Observation) Member {
	unchangedFor := now.Sub(h.since)
	stable := h.answers && unchangedFor >= p.ReplaceAfter
	return Member{
		Address: observed.Address,
		Region:  observed.Region,
		Zone:    observed.Zone,
		Voter:   observed.Voter,
		Leader:  observed.Leader,
		Standby: observed.Standby,
		Healthy: observed.Voter && h.live || stable,
		Stable:  stable,
		Expired: p.RemoveAfter > 0 && !h.answers && unchangedFor >= p.RemoveAfter,
	}
}

// unsettled describes a state of the member that has not yet lasted long enough to count. It
// returns "" if there is no such state.
func (h *memberHistory) unsettled(now time.Time, p Policy, observed Observation) string {
	unchangedFor := now.Sub(h.since)
	// h.answers is the current responsiveness, and h.live its debounced value.
	settled := h.live == h.answers && (h.live || unchangedFor >= p.ReplaceAfter)
	isReadReplica := !observed.Voter && !observed.Standby // never promoted, so its health is irrelevant
	switch {
	case settled || isReadReplica:
		return ""
	case h.answers:
		return fmt.Sprintf("%s has been reachable for %v, and counts as healthy after %v",
			observed.Address, round(unchangedFor), p.ReplaceAfter)
	default:
		return fmt.Sprintf("%s has been unreachable for %v, and counts as lost after %v",
			observed.Address, round(unchangedFor), p.ReplaceAfter)
	}
}

func round(d time.Duration) time.Duration { return d.Round(100 * time.Millisecond) }
