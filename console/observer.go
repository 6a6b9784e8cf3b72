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
	poll    func(context.Context) situation
	extras  func(context.Context) [][2]string // see addonSummary; may be nil
	history *history

	sem    chan struct{} // a cancellable lock for the fields below; all pages wait for the same poll
	asked  time.Time
	polled time.Time // time of the latest situation
	latest *view
	seen   map[string]*memberHistory // by address
	also   [][2]string
	alsoAt time.Time
}

// memberHistory is the observer's data about one member from earlier polls.
type memberHistory struct {
	latencies []time.Duration // of the most recent responses
	stats     *skiff.Stats    // the latest stats; nil if it has never responded
	keys      keyList
	at        time.Time // time of the latest response
	lag       int64     // the lowest lag observed since it was last in sync
	lagAt     time.Time // when lag was recorded
}

func newObserver(poll func(context.Context) situation) *observer {
	return &observer{poll: poll, history: newHistory(), sem: make(chan struct{}, 1), seen: map[string]*memberHistory{}}
}

// currentView returns a view that is at most pollInterval older than the call, or nil if ctx is
// done. With now, it always polls, for example to show the effect of a button.
func (o *observer) currentView(ctx context.Context, now bool) *view {
	wanted := time.Now()
	select {
	case o.sem <- struct{}{}:
		defer func() { <-o.sem }()
	case <-ctx.Done():
		return nil
	}
	if now || o.latest == nil || wanted.Sub(o.asked) >= pollInterval { // measured from before the wait, or each queued page would poll again
		o.update()
	}
	return o.latest
}

// update polls the cluster. It uses no request's context, because other pages wait for the same
// result. It takes at most a few seconds; see [skiff.Node.Peers].
func (o *observer) update() {
	o.asked = time.Now()
	s := o.poll(context.Background())
	loads := o.remember(&s)
	if o.extras != nil && s.self.Ready && time.Since(o.alsoAt) >= 10*time.Second {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		o.also, o.alsoAt = o.extras(ctx), time.Now()
		cancel()
	}
	o.latest = newView(&s, loads, o.history, o.also)
}

// remember records a poll, and fills in the fields of s that depend on earlier polls. It returns
// the load of each member, by address.
func (o *observer) remember(s *situation) map[string]load {
	if !s.playground {
		s.arrange()
	}
	o.history.mu.Lock()
	defer o.history.mu.Unlock()
	loads, before := map[string]load{}, o.seen
	o.seen = map[string]*memberHistory{} // drops former members
	for i := range s.members {
		m := &s.members[i]
		seen := before[m.Address]
		if seen == nil {
			seen = &memberHistory{}
		}
		o.seen[m.Address] = seen
		m.received = 1
		if !m.runs() {
			m.keys, seen.latencies = seen.keys, nil
			if m.LastContact >= 0 || seen.stats != nil {
				// The leader's last contact can be from an earlier term, and older than the
				// member's last response to this node.
				o.history.onUnreachable(m.Address, s.now.Add(-min(max(m.LastContact, 0), s.now.Sub(seen.at))))
			}
			m.unreachableSince = o.history.unreachableSince[m.Address]
			continue
		}
		o.history.onReachable(m.Address, s.now)
		if seen.stats != nil {
			loads[m.Address] = loadOf(*seen.stats, *m.Stats)
		}
		seen.update(m, s.now)
	}
	var peers load
	for _, m := range s.filter(func(m *member) bool { return !m.Self }) {
		peers = peers.plus(loads[m.Address])
	}
	o.history.peers.add(peers, o.polled, s.now)
	o.polled = s.now
	o.history.trackLeader(s)
	s.findSlow()
	s.findTransfers()
	s.findPartitions()
	return loads
}

// arrange sorts the members, and gives them short names.
func (s *situation) arrange() {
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
	return cmp.Or(strings.Compare(zone(&a), zone(&b)), cmp.Compare(len(a.Address), len(b.Address)), strings.Compare(a.Address, b.Address))
}

// update records a member's response, and sets m.lagging, m.minLatency and m.slow.
func (seen *memberHistory) update(m *member, now time.Time) {
	const remembered, timeout = 5, 20 * time.Second
	if !m.catchesUp() || m.Lag < seen.lag || now.Sub(seen.at) > timeout {
		seen.lag, seen.lagAt = m.Lag, now
	}
	seen.at, m.lagging = now, now.Sub(seen.lagAt) > timeout
	seen.stats, seen.keys = m.Stats, m.keys
	seen.latencies = append(seen.latencies, m.Latency)
	seen.latencies = seen.latencies[max(0, len(seen.latencies)-remembered):]
	m.minLatency = slices.Min(seen.latencies)
	m.slow = len(seen.latencies) >= 3 && !m.Self // only a candidate; findSlow decides
}

// findSlow keeps the slow flag only for members that respond much more slowly than the others in
// their region. Other regions have other network latencies, so a member that is alone in a remote
// region is never slow.
func (s *situation) findSlow() {
	const slow, times = 50 * time.Millisecond, 5
	for _, m := range s.filter(func(m *member) bool { return m.slow }) {
		others := s.filter(func(other *member) bool { return other != m && other.runs() && !other.Self && other.Region == m.Region })
		known := len(others) > 0 || m.Region == s.self.Region // there is a baseline for its latency
		m.slow = known && m.minLatency > slow && !slices.ContainsFunc(others, func(other *member) bool { return m.minLatency < times*other.minLatency })
	}
}

func (s *situation) findTransfers() {
	for _, from := range s.filter((*member).runs) {
		for _, t := range from.Stats.SnapshotTransfers {
			to := t.Peer
			if t.Receiving {
				to = from.Address
			}
			for _, m := range s.filter(func(m *member) bool { return m.Address == to }) {
				m.received = min(float64(t.Bytes)/float64(max(t.Total, 1)), 0.99)
			}
		}
	}
}

// findPartitions finds partial partitions: members that the leader can reach but this node cannot,
// or the reverse.
func (s *situation) findPartitions() {
	const long, short = 5 * time.Second, 3 * time.Second
	leader := s.leader()
	for _, m := range s.filter(func(m *member) bool { return m != leader }) {
		switch {
		case s.playground:
			m.partitioned = leader != nil && m.runs() && s.isCut(m, leader)
		case m.runs(): // Uptime excludes a member that has just started, and not heard from the leader yet
			never := m.LastContact < 0 && m.Stats.Leader == ""
			m.partitioned = leader != nil && m.Stats.Uptime > long && (m.LastContact > long || never)
		case m.unreachableSince.IsZero() || s.now.Sub(m.unreachableSince) <= long:
		case leader != nil:
			m.cutOffFromHere = m.LastContact >= 0 && m.LastContact < short
		default:
			m.cutOffFromHere = m.Address == s.self.Leader // its heartbeats still arrive
		}
	}
}
