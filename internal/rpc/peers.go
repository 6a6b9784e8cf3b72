package rpc

import (
	"math/rand/v2"
	"sync"
	"time"
)

// Event describes a change in the connectivity to a peer.
type Event struct {
	Kind EventKind
	Peer string

	Try  int           // Reconnecting: the number of attempts since the last success
	Err  error         // Failed: the dial error
	Took time.Duration // Pinged: the round-trip time
}

// EventKind is the kind of an Event.
type EventKind int

// The kinds of Event.
const (
	Connected    EventKind = iota // the first connection was opened, by either side
	Disconnected                  // the last connection was closed
	Reconnecting                  // this node redials after a failure
	Failed                        // a dial failed
	Pinged                        // a ping got a reply
)

// peerTable tracks the connectivity to each peer: the number of open connections, of all kinds and
// in both directions, and the dial backoff. A client uses only the backoff. It is safe for
// concurrent use.
type peerTable struct {
	observe func(Event) // called with the lock held

	mu    sync.Mutex // also keeps the events in order
	peers map[string]*peerState
}

// peerState is the state of one peer. It is deleted when the peer has neither connections nor
// failures.
type peerState struct {
	open int // connections

	// These fields are reset by each successful connection.
	failures uint      // failed dials
	tries    int       // redials after a failure
	failure  error     // the last dial error
	until    time.Time // earliest time of the next dial
}

func newPeerTable(observe func(Event)) *peerTable {
	return &peerTable{observe: observe, peers: map[string]*peerState{}}
}

// Connected reports whether a connection with a peer is open.
func (e *Endpoint) Connected(peer string) bool {
	l := e.peers
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.peers[peer]
	return k != nil && k.open > 0
}

// Failure returns the error of the last dial to a peer. It returns nil if that dial succeeded, or
// if a connection is open.
func (e *Endpoint) Failure(peer string) error {
	l := e.peers
	l.mu.Lock()
	defer l.mu.Unlock()
	if k := l.peers[peer]; k != nil && k.open == 0 {
		return k.failure
	}
	return nil
}

// RetryNow clears the dial backoff for a peer.
func (e *Endpoint) RetryNow(peer string) {
	l := e.peers
	l.mu.Lock()
	defer l.mu.Unlock()
	if k := l.peers[peer]; k != nil {
		k.until = time.Time{}
	}
}

// at returns the entry of a peer; the caller holds the lock.
func (l *peerTable) at(peer string) *peerState {
	k := l.peers[peer]
	if k == nil {
		k = &peerState{}
		l.peers[peer] = k
	}
	return k
}

// opened counts a connection.
func (l *peerTable) opened(peer string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.at(peer)
	*k = peerState{open: k.open + 1}
	if k.open == 1 {
		l.observe(Event{Kind: Connected, Peer: peer})
	}
}

// closed stops counting a connection.
func (l *peerTable) closed(peer string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.at(peer)
	if k.open--; k.open > 0 {
		return
	}
	l.observe(Event{Kind: Disconnected, Peer: peer})
	if k.failure == nil {
		delete(l.peers, peer)
	}
}

// dialling is called when a dial starts.
func (l *peerTable) dialling(peer string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if k := l.peers[peer]; k != nil && k.failure != nil {
		k.tries++
		l.observe(Event{Kind: Reconnecting, Peer: peer, Try: k.tries})
	}
}

// Bounds of the dial backoff. The minimum is shorter than the usual wait between retries of a
// request (Options.RetryWait), so the backoff has expired when the request is retried. The backoff
// doubles up to a maximum that is short enough to reconnect soon after a peer returns.
const (
	minDialWait = 10 * time.Millisecond
	maxDialWait = time.Second
)

// failed records a failed dial, and starts the backoff.
func (l *peerTable) failed(peer string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := l.at(peer)
	wait := min(minDialWait<<min(k.failures, 10), maxDialWait)
	k.failures++
	k.failure = err
	k.until = time.Now().Add(wait/2 + rand.N(wait/2+1))
	l.observe(Event{Kind: Failed, Peer: peer, Err: err})
}

// reset clears a peer's state after a successful dial whose connection is not counted.
func (l *peerTable) reset(peer string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.peers, peer)
}

// backoffError returns the last dial error while the backoff is active, and otherwise nil.
func (l *peerTable) backoffError(peer string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if k := l.peers[peer]; k != nil && k.failure != nil && time.Now().Before(k.until) {
		return k.failure
	}
	return nil
}

// pinged reports the round-trip time of a ping.
func (l *peerTable) pinged(peer string, d time.Duration) {
	l.observe(Event{Kind: Pinged, Peer: peer, Took: d})
}
