package consensus

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Acks records the latest AppendEntries, including heartbeats, that each peer has accepted.
// Requests on a replication pipeline are not recorded. Acks is safe for concurrent use.
//
// A reply proves leadership at a given time only if its request was sent after that time. raft's
// VerifyLeader counts every heartbeat reply that arrives after the call, even for a heartbeat that
// was sent long before. A late reply could then confirm a leader that has already been deposed.
type Acks struct {
	mu         sync.Mutex
	lastNumber uint64 // sequence number of the latest request
	latest     map[raft.ServerID]Ack
	stickiness map[raft.ServerID]time.Duration // per peer; see SetPeerStickiness
	next       chan struct{}                   // closed at the next reply; nil if no caller is waiting

	leaseTerm atomic.Uint64 // the term of the latest lease read; its requests are binding
}

// Ack is a request that a peer has accepted.
type Ack struct {
	Term   uint64
	Number uint64    // sequence number, in send order
	Sent   time.Time // includes a monotonic clock reading
	// Stickiness is how long after Sent the peer refuses to vote for other candidates; 0 if
	// unknown.
	Stickiness time.Duration

	binding bool // without it, the peer may vote earlier; see binding.go

	took time.Duration // from Sent until the reply
	mean time.Duration // a moving average of took, over about meanOver of the peer's requests

	lateAt time.Time // when the peer last replied late for lack of CPU; see needsLateFollower
}

// meanOver is large enough that a single pause of a few heartbeats hardly moves Ack.mean.
const meanOver = 32

// SetPeerStickiness records how long after each reply a peer refuses to vote for other candidates.
// Call it before the first reply on a connection. The duration is the peer's HeartbeatTimeout. It
// can differ from the leader's, for example during a rolling change of that option.
func (a *Acks) SetPeerStickiness(peer string, stickiness time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.stickiness == nil {
		a.stickiness = map[raft.ServerID]time.Duration{}
	}
	a.stickiness[raft.ServerID(peer)] = stickiness
}

// begin assigns a sequence number to a request that is about to be sent. Pass the result to record
// if the peer accepts the request.
func (a *Acks) begin(term uint64) Ack {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lastNumber++
	return Ack{Term: term, Number: a.lastNumber, Sent: time.Now(), binding: a.leaseTerm.Load() == term}
}

// wantLease makes the remaining requests of a term binding.
func (a *Acks) wantLease(term uint64) {
	for current := a.leaseTerm.Load(); current < term; current = a.leaseTerm.Load() {
		a.leaseTerm.CompareAndSwap(current, term)
	}
}

// Latest returns the sequence number of the latest request.
func (a *Acks) Latest() uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.lastNumber
}

// Changed returns a channel that is closed at the next reply.
func (a *Acks) Changed() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.next == nil {
		a.next = make(chan struct{})
	}
	return a.next
}

// record stores that a peer has accepted a request.
func (a *Acks) record(peer raft.ServerID, ack Ack) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.latest == nil {
		a.latest = map[raft.ServerID]Ack{}
	}
	latest := a.latest[peer]
	ack.took = time.Since(ack.Sent)
	mean := latest.mean + (ack.took-latest.mean)/meanOver
	lateAt := cmp.Or(ack.lateAt, latest.lateAt)
	if ack.Number > latest.Number {
		ack.Stickiness = a.stickiness[peer]
		latest = ack
	}
	latest.mean, latest.lateAt = mean, lateAt
	a.latest[peer] = latest
	if a.next != nil {
		close(a.next)
		a.next = nil
	}
}

// Majority reports whether ok is true for the latest Ack of a majority of the voters. self always
// counts toward the majority.
func (a *Acks) Majority(self raft.ServerID, servers []raft.Server, ok func(Ack) bool) bool {
	agree, voters := a.Count(self, servers, ok)
	return agree > voters/2
}

// Count returns the total number of voters in servers, and how many of them agree. A voter agrees
// if it is self, or if ok is true for its latest Ack.
func (a *Acks) Count(self raft.ServerID, servers []raft.Server, ok func(Ack) bool) (agree, voters int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		ack, known := a.latest[s.ID]
		if s.ID == self || known && ok(ack) {
			agree++
		}
	}
	return agree, voters
}

// Unresponsive returns the addresses of the servers, other than self, that have not accepted any
// request with a sequence number above afterNumber.
func (a *Acks) Unresponsive(self raft.ServerID, servers []raft.Server, afterNumber uint64) (unresponsive []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, s := range servers {
		if s.ID != self && a.latest[s.ID].Number <= afterNumber {
			unresponsive = append(unresponsive, string(s.ID))
		}
	}
	return unresponsive
}

// Freshest returns the servers sorted by their latest accepted request, most recent first.
func (a *Acks) Freshest(servers []raft.Server) []raft.Server {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.SortedFunc(slices.Values(servers), func(x, y raft.Server) int {
		return cmp.Compare(a.latest[y.ID].Number, a.latest[x.ID].Number)
	})
}

// acceptedAfter reports whether a peer has accepted a request that was sent after the given
// request.
func (a *Acks) acceptedAfter(peer raft.ServerID, request Ack) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.latest[peer].Number > request.Number
}

// age returns the time since a peer's latest accepted request was sent.
func (a *Acks) age(peer raft.ServerID) time.Duration { return time.Since(a.latestOf(peer).Sent) }

// latestOf returns a peer's latest accepted request, or the zero Ack.
func (a *Acks) latestOf(peer raft.ServerID) Ack {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.latest[peer]
}

// Contacts returns, for each peer, the time since its latest accepted request was sent.
func (a *Acks) Contacts() map[string]time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	ages := make(map[string]time.Duration, len(a.latest))
	for peer, ack := range a.latest {
		ages[string(peer)] = time.Since(ack.Sent)
	}
	return ages
}
