package console

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
)

// pollInterval is the least time between two questions to the cluster.
const pollInterval = time.Second

// observer asks a cluster for all open pages together, and only when one of them wants to know. It is safe for concurrent use.
type observer struct {
	poll    func(context.Context) situation
	extras  func(context.Context) [][2]string // see others; nil if there are none
	history *history

	sem    chan struct{} // has an element while somebody uses the fields below, so that all pages wait for the same answer
	asked  time.Time
	polled time.Time // of the latest situation
	latest *view
	seen   map[string]*memberHistory // by address
	also   [][2]string
	alsoAt time.Time
}

// memberHistory is what an observer remembers of a member.
type memberHistory struct {
	latencies []time.Duration // of the latest answers
	stats     *skiff.Stats    // the latest, nil if it has never answered
	keys      keyList
	at        time.Time // of the latest answer
	lag       int64     // the least since it had all data, while a page was open
	lagAt     time.Time // when it was that
}

func newObserver(poll func(context.Context) situation) *observer {
	return &observer{poll: poll, history: newHistory(), sem: make(chan struct{}, 1), seen: map[string]*memberHistory{}}
}

// currentView returns the latest view, or nil if ctx ends. A view is at most pollInterval old when it is asked for. After a change, now gets a
// new one.
func (o *observer) currentView(ctx context.Context, now bool) *view {
	wanted := time.Now()
	select {
	case o.sem <- struct{}{}:
		defer func() { <-o.sem }()
	case <-ctx.Done():
		return nil
	}
	if now || o.latest == nil || wanted.Sub(o.asked) >= pollInterval { // not by the time after the wait: each page would ask again
		o.update()
	}
	return o.latest
}

// update asks the cluster. No page's end may interrupt that, since others wait for the same answer. It takes at most a few
// seconds, see [skiff.Node.Peers].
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

// remember completes a situation by what was seen before.
func (o *observer) remember(s *situation) map[string]load {
	if !s.playground {
		s.arrange()
	}
	o.history.mu.Lock()
	defer o.history.mu.Unlock()
	loads, before := map[string]load{}, o.seen
	o.seen = map[string]*memberHistory{} // without former members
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
				// A leader's contact can be from an earlier term, and older than the last answer here.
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

// compareMembers compares members by zone and address, so that each stays in its place.
func compareMembers(a, b member) int {
	return cmp.Or(strings.Compare(zone(&a), zone(&b)), cmp.Compare(len(a.Address), len(b.Address)), strings.Compare(a.Address, b.Address))
}

// update takes the answer of a member.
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
	m.slow = len(seen.latencies) >= 3 && !m.Self // for now, see findSlow
}

// findSlow compares members with others of their region: to another one, the way is longer. One that is alone in a distant region
// is not slow.
func (s *situation) findSlow() {
	const slow, times = 50 * time.Millisecond, 5
	for _, m := range s.filter(func(m *member) bool { return m.slow }) {
		others := s.filter(func(other *member) bool { return other != m && other.runs() && !other.Self && other.Region == m.Region })
		known := len(others) > 0 || m.Region == s.self.Region // how long an answer should take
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

// findPartitions finds partial partitions: members that only one of the leader and this node can reach.
func (s *situation) findPartitions() {
	const long, short = 5 * time.Second, 3 * time.Second
	leader := s.leader()
	for _, m := range s.filter(func(m *member) bool { return m != leader }) {
		switch {
		case s.playground:
			m.partitioned = leader != nil && m.runs() && s.isCut(m, leader)
		case m.runs(): // one that has just started has not heard from the leader yet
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
