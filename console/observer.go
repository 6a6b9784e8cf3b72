package console

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
)

// pollInterval is the minimum time between two polls of the cluster.
const pollInterval = time.Second

// observer polls a cluster on demand, and shares each result among all open pages. It is safe for
// concurrent use.
type observer struct {
	poll       func(context.Context) situation
	pollAddons func(context.Context) [][2]string // see addonSummary; may be nil
	history    *history

	sem            chan struct{} // a cancellable lock for the fields below; all pages wait for the same poll
	pollStartedAt  time.Time     // start of the latest poll
	polledAt       time.Time     // time of the latest situation
	latest         *view
	members        map[string]*memberHistory // by address
	addonLines     [][2]string               // the latest result of pollAddons
	addonsPolledAt time.Time
}

// memberHistory is the observer's data about one member from earlier polls.
type memberHistory struct {
	failures    failureWindow
	latencies   []time.Duration // of the most recent responses
	stats       *skiff.Stats    // the latest stats; nil if it has never responded
	keys        keyList
	respondedAt time.Time // time of the latest response
	lag         int64     // the lowest lag observed since it was last in sync
	lagAt       time.Time // when lag was recorded
}

func newObserver(poll func(context.Context) situation) *observer {
	return &observer{
		poll:    poll,
		history: newHistory(),
		sem:     make(chan struct{}, 1),
		members: map[string]*memberHistory{},
	}
}

// Values for the forcePoll argument of [observer.currentView].
const (
	allowCached = false
	alwaysPoll  = true
)

// currentView returns a view that is at most pollInterval older than the call, or nil if ctx is
// done. With forcePoll, it always polls, for example to show the effect of a button.
func (o *observer) currentView(ctx context.Context, forcePoll bool) *view {
	calledAt := time.Now()
	select {
	case o.sem <- struct{}{}:
		defer func() { <-o.sem }()
	case <-ctx.Done():
		return nil
	}

	// measured from before the wait, or each queued page would poll again
	if forcePoll || o.latest == nil || calledAt.Sub(o.pollStartedAt) >= pollInterval {
		o.update()
	}
	return o.latest
}

// update polls the cluster. It uses no request's context, because other pages wait for the same
// result. It takes at most a few seconds; see [skiff.Node.Peers].
func (o *observer) update() {
	o.pollStartedAt = time.Now()
	s := o.poll(context.Background())
	loads := o.recordPoll(&s)

	// Mirrors, links, outboxes and leases are polled less often, and only while the node is ready.
	if !s.self.Ready {
		o.addonLines = nil // they would stay "up to date" for the whole outage
		o.addonsPolledAt = time.Time{}
	} else if o.pollAddons != nil && time.Since(o.addonsPolledAt) >= 10*time.Second {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		o.addonLines = o.pollAddons(ctx)
		o.addonsPolledAt = time.Now()
		cancel()
	}

	o.latest = newView(&s, loads, o.history, o.addonLines)
}

// recordPoll records a poll, and fills in the fields of s that depend on earlier polls. It returns
// the load of each member, by address.
func (o *observer) recordPoll(s *situation) map[string]load {
	if !s.playground {
		s.sortAndNameMembers()
	}
	s.judge()

	o.history.mu.Lock()
	defer o.history.mu.Unlock()
	o.history.trackLeader(s)

	loads := map[string]load{}
	previous := o.members
	o.members = map[string]*memberHistory{} // drops former members
	for i := range s.members {
		m := &s.members[i]
		past := previous[m.Address]
		if past == nil {
			past = &memberHistory{}
		}
		o.members[m.Address] = past
		m.transferProgress = noTransfer // unless findTransfers finds one

		if !m.isRunning() {
			m.keys = past.keys // keep showing its last known keys
			past.latencies = nil
			o.history.trackOutage(s, m, past.respondedAt)
			continue
		}

		o.history.onReachable(m.Address, s.now)
		if past.stats != nil {
			loads[m.Address] = loadOf(*past.stats, *m.Stats)
		}
		m.writesFail = past.failures.update(m.Stats.Writes, s.now)
		past.update(m, s.now)
	}

	var othersLoad load
	for _, m := range s.filter(func(m *member) bool { return !m.Self }) {
		othersLoad = othersLoad.plus(loads[m.Address])
	}
	o.history.peers.add(othersLoad, o.polledAt, s.now)
	o.polledAt = s.now

	s.findSlow()
	s.findTransfers()
	s.findCutOff()
	o.history.trackQuorum(s)
	return loads
}

// sortAndNameMembers sorts the members, and gives them short names.
func (s *situation) sortAndNameMembers() {
	slices.SortStableFunc(s.members, compareMembers)
	names := make([]string, len(s.members))
	for i, m := range s.members {
		names[i] = hostPort(m.Address)
	}
	for i, name := range shorten(names) {
		s.members[i].name = name
	}
}

// compareMembers orders members by zone and address, so that their positions on the page are
// stable.
func compareMembers(a, b member) int {
	return cmp.Or(
		strings.Compare(zone(&a), zone(&b)),
		cmp.Compare(len(a.Address), len(b.Address)),
		strings.Compare(a.Address, b.Address),
	)
}

// update records a member's response, and sets m.lagging, m.minLatency and m.slow. A member is
// lagging if it is far behind, and its lag has not reached a new low within timeout.
func (past *memberHistory) update(m *member, now time.Time) {
	const maxLatencies = 5
	const timeout = 20 * time.Second

	// Restart the timer if the member is in sync, has reduced its lag, or was not observed
	// recently.
	if !m.isCatchingUp() || m.Lag < past.lag || now.Sub(past.respondedAt) > timeout {
		past.lag = m.Lag
		past.lagAt = now
	}

	past.respondedAt = now
	m.lagging = now.Sub(past.lagAt) > timeout
	past.stats = m.Stats
	past.keys = m.keys

	past.latencies = append(past.latencies, m.Latency)
	past.latencies = past.latencies[max(0, len(past.latencies)-maxLatencies):]
	m.minLatency = slices.Min(past.latencies)
	m.slow = len(past.latencies) >= 3 && !m.Self // only a candidate; findSlow decides
}

// findSlow keeps the slow flag only for members that respond much more slowly than the others in
// their region. Other regions have other network latencies, so a member that is alone in a remote
// region is never slow.
func (s *situation) findSlow() {
	const minSlowLatency = 50 * time.Millisecond
	const slowFactor = 5

	for _, m := range s.filter(func(m *member) bool { return m.slow }) {
		others := s.filter(func(other *member) bool {
			return other != m && other.isRunning() && !other.Self && other.Region == m.Region
		})
		hasBaseline := len(others) > 0 || m.Region == s.self.Region // another member or this node is in its region
		comparablySlow := func(other *member) bool { return m.minLatency < slowFactor*other.minLatency }
		m.slow = hasBaseline && m.minLatency > minSlowLatency && !slices.ContainsFunc(others, comparablySlow)
	}
}

// findTransfers sets transferProgress for the members that are receiving a snapshot. Either end can
// report a transfer. The progress stays below 1, which is noTransfer.
func (s *situation) findTransfers() {
	for _, from := range s.filter((*member).isRunning) {
		for _, t := range from.Stats.SnapshotTransfers {
			to := t.Peer
			if t.Receiving {
				to = from.Address
			}
			for _, m := range s.filter(func(m *member) bool { return m.Address == to }) {
				m.transferProgress = min(float64(t.Bytes)/float64(max(t.Total, 1)), 0.99)
			}
		}
	}
}

// recentContact is the age up to which a heartbeat shows that a member is running.
const recentContact = 3 * time.Second

// findCutOff sets cutOffFromHere for a member that this node cannot reach, although it is the leader
// or responds to the leader. For some seconds, a member that has just stopped looks the same.
func (s *situation) findCutOff() {
	const cutOffAfter = 5 * time.Second

	for _, m := range s.filter(func(m *member) bool { return !m.isRunning() && !s.playground }) {
		follower := s.first(func(other *member) bool {
			return other.isRunning() && other.Stats.Leader == m.Address &&
				other.LastContact >= 0 && other.LastContact < recentContact
		})
		leads := s.leader() == nil && (m.Address == s.self.Leader || follower != nil)
		lasts := m.unreachableSince.IsZero() || s.now.Sub(m.unreachableSince) > cutOffAfter
		m.cutOffFromHere = lasts && (leads || m.has(skiff.ProblemCutOff))
	}
}
