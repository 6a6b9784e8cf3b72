package console

import (
	"fmt"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/skiffdb/skiff"
)

const (
	sampleEvery    = 3 * time.Second
	maxSamples     = 201  // covers ten minutes
	maxNotes       = 20   // entries in the page's event list
	maxUnreachable = 1000 // exceeds any member count; a node also tries configured addresses of non-members
)

// history records a node's recent events and metrics. It records even while no page is open, and
// sends no requests. It is safe for concurrent use.
type history struct {
	mu               sync.Mutex
	notes            []note
	samples          []sample
	lastStats        skiff.Stats          // the node's stats at the latest sample
	term             uint64               // term of the latest leader
	leaderSince      time.Time            // when that leader was elected; zero if unknown
	termSeen         time.Time            // when that leader was first seen
	peers            peerLoad             // load of the other members
	leaderlessSince  time.Time            // zero while there is a leader
	leaderlessNoted  bool                 // a "no leader" note has been added for the current outage
	unreachableSince map[string]time.Time // by member address
	disconnectedAt   map[string]time.Time // when this node lost its last connection to a member
	noQuorumAt       time.Time            // the latest poll at which no quorum was reachable
	founding         bool                 // the node may be bootstrapping the cluster; see trackFounding
	firstLeader      skiff.NewLeader      // the first leader after the start
	inferredAt       time.Time            // when trackFounding recorded that leader's election, if it did
}

// note is an entry in the page's event list.
type note struct {
	At   int64  // Unix seconds
	Sign string // the icon, such as signOK
	Peer string `json:"-"` // address of the member concerned, or ""
	Text string

	// A repeated warning is one note, with the time and the text of its latest occurrence.
	count   int       // 0 for other events
	firstAt time.Time // of its first occurrence
}

// sample holds the rates per second since the previous sample, and the latencies of the last
// minute. Its JSON names are short, because the page receives 200 samples every second.
type sample struct {
	At      int64   `json:"t"`           // Unix seconds
	Commits float64 `json:"c"`           // log entries committed by the cluster
	Local   bool    `json:"l,omitempty"` // the fields below cover only the page's node
	Writes  float64 `json:"w"`
	Failed  float64 `json:"f"` // failed writes
	Reads   float64 `json:"r"`
	P50     float64 `json:"a"` // write latency in ms; 0 without writes
	P99     float64 `json:"b"`
}

func newHistory() *history {
	return &history{unreachableSince: map[string]time.Time{}, disconnectedAt: map[string]time.Time{}}
}

// record records events and samples until the node has stopped.
func (h *history) record(node *skiff.Node, events *skiff.Subscription) {
	h.mu.Lock()
	h.lastStats = node.Stats()
	if h.lastStats.Leader != "" && h.term == 0 {
		h.term, h.termSeen = h.lastStats.Term, time.Now()
	}
	h.mu.Unlock()

	ticker := time.NewTicker(sampleEvery)
	defer ticker.Stop()
	for {
		select {
		case e, more := <-events.C:
			if !more {
				return
			}
			h.onEvent(e)
		case <-ticker.C:
			h.addSample(time.Now(), node.Stats())
		}
	}
}

// onEvent records an event of the node. Most events add a note to the page's event list, with an
// icon (sign), the member concerned and a text.
func (h *history) onEvent(e skiff.Event) {
	at := e.Info().Time
	h.mu.Lock()
	defer h.mu.Unlock()
	h.trackFounding(e)

	switch e := e.(type) {
	case skiff.NewLeader:
		if h.term == 0 && e.Leader != e.Node { // after a start, the leader may have led for long
			h.term, h.termSeen = e.Term, at
		}
		h.onLeader(e.Leader, e.Term, at)
	case skiff.NotReady:
		h.leaderlessSince = at // addSample clears it if the node has a leader
	case skiff.Ready:
		h.leaderlessSince = time.Time{}
	case skiff.PeerFailed:
		// Idle connections close too, and a follower dials most members only after the next
		// election. So only a recent disconnection says when a member has failed.
		if lost := h.disconnectedAt[e.Peer]; at.Sub(lost) <= maxPollGap {
			h.onUnreachable(e.Peer, lost)
		}
	case skiff.Disconnected:
		if len(h.disconnectedAt) >= maxUnreachable {
			clear(h.disconnectedAt) // bounds the memory
		}
		h.disconnectedAt[e.Peer] = at
	case skiff.Connected:
		delete(h.disconnectedAt, e.Peer)
		h.onReachable(e.Peer, at)
	case skiff.Joined:
		h.addNote(at, signJoin, e.Peer, "joined")
	case skiff.Left:
		delete(h.unreachableSince, e.Peer)
		h.addNote(at, signLeave, e.Peer, "was removed")
	case skiff.Promoted:
		h.addNote(at, signJoin, e.Peer, "was promoted to voter")
	case skiff.Demoted:
		h.addNote(at, signLeave, e.Peer, "was demoted to nonvoter")
	case skiff.Readmitted:
		if e.HadData {
			h.addNote(at, signCopy, e.Peer, "was readmitted with an empty disk")
		} else {
			h.addNote(at, signJoin, e.Peer, "joined")
		}
	case skiff.SnapshotReceived:
		h.addNote(at, signCopy, e.Node, "installed a snapshot")
	case skiff.Repaired:
		h.addNote(at, signOK, e.Node, "was repaired from "+hostPort(e.Source))
	case skiff.Warning:
		h.addWarning(at, withoutKeys(e.Err.Error()))
	}
}

// trackFounding records the cluster's first election, if this node has witnessed it. That is so if
// the node has started empty, and becomes ready without joining or being readmitted. The caller
// holds h.mu.
func (h *history) trackFounding(e skiff.Event) {
	switch e := e.(type) {
	case skiff.Started:
		h.founding = e.Term == 0
	case skiff.StateChanged:
		h.founding = h.founding && e.New != skiff.StateWaiting
	case skiff.Readmitted:
		if e.Peer == e.Node {
			h.ruleOutBootstrap(e.Time)
		}
	case skiff.SnapshotReceived: // it may contain the node's readmission
		h.ruleOutBootstrap(e.Time)
	case skiff.NewLeader:
		if h.firstLeader.Leader == "" {
			h.firstLeader = e
		}
	case skiff.Ready:
		if first := h.firstLeader; h.founding && first.Leader != "" && h.leaderSince.IsZero() {
			h.onElection(first.Leader, first.Term, first.Time)
			h.inferredAt = e.Time
		}
		h.founding = false
	}
}

// maxEventSkew is by how much Ready can overtake the event of the entry or snapshot that has made
// the node ready. Different goroutines emit them.
const maxEventSkew = time.Second

// ruleOutBootstrap notes that the first leader may have led long before this node started. It
// retracts an election that a recent Ready has recorded. The caller holds h.mu.
func (h *history) ruleOutBootstrap(at time.Time) {
	h.founding = false
	if h.inferredAt.IsZero() || at.Sub(h.inferredAt) > maxEventSkew || h.term != h.firstLeader.Term {
		return
	}

	h.leaderSince = time.Time{}
	h.notes = slices.DeleteFunc(h.notes, func(n note) bool { return n.Sign == signLead })
}

// quotedText matches what warnings quote, which may be a key.
var quotedText = regexp.MustCompile(`"(?:[^"\\]|\\.)*"?`)

// withoutKeys removes the quoted strings from an error text, because they may be keys, which the
// page must not show. It also clips a long text.
func withoutKeys(text string) string { return clip(quotedText.ReplaceAllString(text, "…"), 100) }

// The methods below record a change from a node event or from a poll of the members, whichever
// reports it first. The caller holds h.mu.

// onLeader records a new leader, unless its term is already known.
func (h *history) onLeader(leader string, term uint64, at time.Time) {
	if term > h.term { // otherwise stale or already recorded
		h.onElection(leader, term, at)
	}
}

// onElection records that leader was elected at the given time.
func (h *history) onElection(leader string, term uint64, at time.Time) {
	h.term = term
	h.leaderSince = at
	h.termSeen = at
	h.addNote(at, signLead, leader, fmt.Sprintf("is the leader in term %d", term))
}

// trackLeader records the leader that a poll has found. It sets leaderSince, leaderlessSince and
// tenure (how long the leader has led at least) in s.
func (h *history) trackLeader(s *situation) {
	leader := s.leader()
	switch {
	case leader == nil && h.leaderlessSince.IsZero():
		h.leaderlessSince = s.now
	case leader == nil: // still no leader
	case h.term == 0: // the first leader seen; its election time is unknown
		h.term = leader.Stats.Term
		h.termSeen = s.now
		h.leaderlessSince = time.Time{}
	default:
		h.onLeader(leader.Address, leader.Stats.Term, s.now)
		h.leaderlessSince = time.Time{}
	}

	h.noteLeaderless(s.now)
	s.leaderSince = h.leaderSince
	s.leaderlessSince = h.leaderlessSince
	s.tenure = s.now.Sub(h.termSeen)
}

// trackQuorum sets s.noQuorumAt. It needs the result of findCutOff.
func (h *history) trackQuorum(s *situation) {
	if s.spareVoters() < 0 || s.cutsPreventQuorum() {
		h.noQuorumAt = s.now
	}
	s.noQuorumAt = h.noQuorumAt
}

// trackOutage sets m.unreachableSince for a member that has not responded to a poll, if that time is
// known. respondedAt is its latest response, or zero. It needs the result of trackLeader.
func (h *history) trackOutage(s *situation, m *member, respondedAt time.Time) {
	contactAt := s.now.Add(-m.LastContact)
	switch {
	case m.LastContact >= 0 && !contactAt.Before(s.leaderSince): // it may have outlived an earlier term's contact
		hasReturned := contactAt.Sub(h.unreachableSince[m.Address]) > maxPollGap
		if hasReturned && m.LastContact > maxPollGap { // and has failed again, all unseen by this node
			delete(h.unreachableSince, m.Address)
		}
		if respondedAt.After(contactAt) {
			contactAt = respondedAt
		}
		h.onUnreachable(m.Address, contactAt)
	case s.now.Sub(respondedAt) <= maxPollGap:
		h.onUnreachable(m.Address, s.now)
	}
	m.unreachableSince = h.unreachableSince[m.Address]
}

// onUnreachable records that a member has been unreachable since at. The earliest report wins.
func (h *history) onUnreachable(peer string, at time.Time) {
	before, known := h.unreachableSince[peer]
	if !known {
		if len(h.unreachableSince) >= maxUnreachable {
			clear(h.unreachableSince) // bounds the memory
		}
		h.addNote(at, signBad, peer, "is unreachable")
	}
	if !known || at.Before(before) {
		h.unreachableSince[peer] = at
	}
}

// onReachable records that a member responds, and adds a note if it was unreachable.
func (h *history) onReachable(peer string, at time.Time) {
	if _, known := h.unreachableSince[peer]; known {
		delete(h.unreachableSince, peer)
		h.addNote(at, signOK, peer, "is reachable again")
	}
}

// addNote appends an entry to the event list, which keeps the latest maxNotes.
func (h *history) addNote(at time.Time, sign, peer, text string) {
	h.appendNote(note{At: at.Unix(), Sign: sign, Peer: peer, Text: text})
}

func (h *history) appendNote(n note) {
	h.notes = append(h.notes, n)
	h.notes = h.notes[max(0, len(h.notes)-maxNotes):]
}

// measurement matches a number that is a word of its own, such as " 120 " or " 1m2.5s,". It does not
// match a part of an address.
var measurement = regexp.MustCompile(`[ (]\d+(\.\d+)?([a-zµ%][\w.]*)?([ ,;:)]|$)`)

// addWarning adds a warning to the event list. It replaces an earlier one that differs only in its
// measurements, so that repetitions do not push their cause out of the list.
func (h *history) addWarning(at time.Time, text string) {
	warning := note{At: at.Unix(), Sign: signWarn, Text: text, count: 1, firstAt: at}

	pattern := measurement.ReplaceAllString(text, " ")
	isEarlier := func(n note) bool { return n.count > 0 && measurement.ReplaceAllString(n.Text, " ") == pattern }
	if i := slices.IndexFunc(h.notes, isEarlier); i >= 0 {
		warning.count += h.notes[i].count
		warning.firstAt = h.notes[i].firstAt
		h.notes = slices.Delete(h.notes, i, i+1)
	}
	h.appendNote(warning)
}

// noteLeaderless adds a note when there has been no leader for longer than a normal election, and another
// note when a leader is back.
func (h *history) noteLeaderless(now time.Time) {
	leaderless := !h.leaderlessSince.IsZero() && now.Sub(h.leaderlessSince) > 5*time.Second
	switch {
	case leaderless && !h.leaderlessNoted:
		h.addNote(h.leaderlessSince, signBad, "", "this node has no leader: its writes are blocked")
	case h.leaderlessNoted && h.leaderlessSince.IsZero():
		h.addNote(now, signOK, "", "writes resumed")
	}
	h.leaderlessNoted = leaderless
}

// addSample adds a sample from the node's stats and the polled load of the other members.
func (h *history) addSample(now time.Time, s skiff.Stats) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if s.Leader != "" { // any NotReady event had another cause
		h.leaderlessSince = time.Time{}
	}
	h.noteLeaderless(now)

	if !isRunningState(s.State) { // it knows nothing about the cluster's load, not even that it is 0
		h.lastStats = s
		return
	}

	othersLoad, polled := h.peers.take(now)
	total := loadOf(h.lastStats, s).plus(othersLoad)
	ms := func(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
	h.samples = append(h.samples, sample{
		At:      now.Unix(),
		Commits: commitRate(h.lastStats, s),
		Local:   !polled && len(s.Peers) > 1, // the other members' load is missing
		Writes:  total.writes,
		Failed:  total.failedWrites,
		Reads:   total.reads,
		P50:     ms(total.p50),
		P99:     ms(total.p99),
	})
	h.samples = h.samples[max(0, len(h.samples)-maxSamples):]
	h.lastStats = s
}
