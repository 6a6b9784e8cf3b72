package console

import (
	"fmt"
	"regexp"
	"sync"
	"time"

	"github.com/skiffdb/skiff"
)

const (
	sampleEvery    = 3 * time.Second
	maxSamples     = 201 // of ten minutes
	maxNotes       = 20
	maxUnreachable = 1000 // more than there are members; a node also looks for others at addresses that it was given
)

// history has what has happened on a node. It is recorded all the time, and costs no requests. It is safe for concurrent use.
type history struct {
	mu               sync.Mutex
	notes            []note
	samples          []sample
	counted          skiff.Stats // at the latest sample
	term             uint64      // in which the latest leader was elected
	leaderSince      time.Time   // since when it leads; zero if that is not known
	termSeen         time.Time   // when that leader was first seen
	peers            peerLoad
	leaderlessSince  time.Time            // since when there is no leader; zero if there is one
	waits            bool                 // there is a note that there is none
	unreachableSince map[string]time.Time // members that do not answer, and since when
}

// note is an event that people should know of.
type note struct {
	At   int64
	Sign string
	Peer string `json:"-"` // the address of the member that it is about, "" for none
	Text string
}

// sample has the rates per second since the previous sample, and the latencies of the last minute.
// Its names are short since the page gets 200 of them each second.
type sample struct {
	At      int64   `json:"t"`
	Commits float64 `json:"c"`           // log entries, of the whole cluster
	Local   bool    `json:"l,omitempty"` // the figures below are only those of the page's node
	Writes  float64 `json:"w"`
	Reads   float64 `json:"r"`
	P50     float64 `json:"a"` // of writes, in ms; 0 if there were none
	P99     float64 `json:"b"`
}

func newHistory() *history { return &history{unreachableSince: map[string]time.Time{}} }

// record records events and samples until the node has stopped.
func (h *history) record(node *skiff.Node, events *skiff.Subscription) {
	h.mu.Lock()
	h.counted = node.Stats()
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

// onEvent takes an event of the node.
func (h *history) onEvent(e skiff.Event) {
	at := e.Info().Time
	h.mu.Lock()
	defer h.mu.Unlock()
	switch e := e.(type) {
	case skiff.NewLeader:
		h.onLeader(e.Leader, e.Term, at)
	case skiff.NotReady:
		h.leaderlessSince = at
	case skiff.Ready:
		h.leaderlessSince = time.Time{}
	case skiff.PeerFailed:
		h.onUnreachable(e.Peer, at)
	case skiff.Connected:
		h.onReachable(e.Peer, at)
	case skiff.Joined:
		h.add(at, signJoin, e.Peer, "joined")
	case skiff.Left:
		delete(h.unreachableSince, e.Peer)
		h.add(at, signLeave, e.Peer, "was removed")
	case skiff.Promoted:
		h.add(at, signJoin, e.Peer, "was promoted to voter")
	case skiff.Demoted:
		h.add(at, signLeave, e.Peer, "was demoted to nonvoter")
	case skiff.Readmitted:
		if e.HadData {
			h.add(at, signCopy, e.Peer, "was readmitted with an empty disk")
		} else {
			h.add(at, signJoin, e.Peer, "joined")
		}
	case skiff.SnapshotReceived:
		h.add(at, signCopy, e.Node, "installed a snapshot")
	case skiff.Repaired:
		h.add(at, signOK, e.Node, "was repaired from "+hostPort(e.Source))
	case skiff.Warning:
		h.add(at, signWarn, "", withoutKeys(e.Err.Error()))
	}
}

// quoted matches what warnings quote, which may be a key.
var quoted = regexp.MustCompile(`"(?:[^"\\]|\\.)*"?`)

// withoutKeys shortens an error text, and drops what it quotes.
func withoutKeys(text string) string { return clip(quoted.ReplaceAllString(text, "…"), 100) }

// The methods below record what an event says or what the members report, whichever comes first. The caller holds the lock.

func (h *history) onLeader(leader string, term uint64, at time.Time) {
	if term <= h.term {
		return // an old report
	}
	h.term, h.leaderSince, h.termSeen = term, at, at
	h.add(at, signLead, leader, fmt.Sprintf("is the leader in term %d", term))
}

// trackLeader notes who leads by the reports of the members, and returns since when.
func (h *history) trackLeader(s *situation) {
	leader := s.leader()
	switch {
	case leader == nil && h.leaderlessSince.IsZero():
		h.leaderlessSince = s.now
	case leader == nil:
	case h.term == 0: // since when is not known
		h.term, h.termSeen, h.leaderlessSince = leader.Stats.Term, s.now, time.Time{}
	default:
		h.onLeader(leader.Address, leader.Stats.Term, s.now)
		h.leaderlessSince = time.Time{}
	}
	h.noteWait(s.now)
	s.leaderSince, s.leaderlessSince, s.tenure = h.leaderSince, h.leaderlessSince, s.now.Sub(h.termSeen)
}

func (h *history) onUnreachable(peer string, at time.Time) {
	before, known := h.unreachableSince[peer]
	if !known {
		if len(h.unreachableSince) >= maxUnreachable {
			clear(h.unreachableSince)
		}
		h.add(at, signBad, peer, "is unreachable")
	}
	if !known || at.Before(before) {
		h.unreachableSince[peer] = at
	}
}

func (h *history) onReachable(peer string, at time.Time) {
	if _, known := h.unreachableSince[peer]; known {
		delete(h.unreachableSince, peer)
		h.add(at, signOK, peer, "is reachable again")
	}
}

func (h *history) add(at time.Time, sign, peer, text string) {
	h.notes = append(h.notes, note{at.Unix(), sign, peer, text})
	h.notes = h.notes[max(0, len(h.notes)-maxNotes):]
}

// noteWait notes if there is no leader for longer than an election takes, and when there is one again.
func (h *history) noteWait(now time.Time) {
	waits := !h.leaderlessSince.IsZero() && now.Sub(h.leaderlessSince) > 5*time.Second
	switch {
	case waits && !h.waits:
		h.add(h.leaderlessSince, signBad, "", "no leader: writes are blocked")
	case h.waits && h.leaderlessSince.IsZero():
		h.add(now, signOK, "", "writes resumed")
	}
	h.waits = waits
}

// addSample takes the figures of the node.
func (h *history) addSample(now time.Time, s skiff.Stats) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if s.Leader != "" { // the node was not ready for another reason
		h.leaderlessSince = time.Time{}
	}
	h.noteWait(now)
	peers, polled := h.peers.take(now)
	l := loadOf(h.counted, s).plus(peers)
	ms := func(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }
	h.samples = append(h.samples, sample{
		At: now.Unix(), Commits: commitRate(h.counted, s), Local: !polled && len(s.Peers) > 1,
		Writes: l.writes, Reads: l.reads, P50: ms(l.p50), P99: ms(l.p99),
	})
	h.samples = h.samples[max(0, len(h.samples)-maxSamples):]
	h.counted = s
}
