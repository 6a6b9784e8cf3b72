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
	HungUp                        // the last Raft connection that the peer had opened was closed
)

// peerTable tracks the connectivity to each peer: the number of open connections, of all kinds and
// in both directions, and the dial backoff. A client uses only the backoff. It is safe for
// concurrent use.
type peerTable struct {
	observe func(Event) // called with the lock held, except by pinged

	mu    sync.Mutex // also keeps the events in order
	peers map[string]*peerState
}

// peerState is the state of one peer. It is deleted when the peer has neither connections nor
// failures.
type peerState struct {
	open int // connections

	// These fields are reset by each successful connection.
	failures   uint      // failed dials
	redials    int       // redials after a failure
	failure    error     // the last dial error
	nextDialAt time.Time // earliest time of the next dial
}

func newPeerTable(observe func(Event)) *peerTable {
	return &peerTable{observe: observe, peers: map[string]*peerState{}}
}

// Connected reports whether a connection with a peer is open.
func (e *Endpoint) Connected(peer string) bool {
	table := e.peers
	table.mu.Lock()
	defer table.mu.Unlock()
	state := table.peers[peer]
	return state != nil && state.open > 0
}

// Failure returns the error of the last dial to a peer. It returns nil if that dial succeeded, or
// if a connection is open.
func (e *Endpoint) Failure(peer string) error {
	table := e.peers
	table.mu.Lock()
	defer table.mu.Unlock()
	if state := table.peers[peer]; state != nil && state.open == 0 {
		return state.failure
	}
	return nil
}

// RetryNow clears the dial backoff for a peer.
func (e *Endpoint) RetryNow(peer string) {
	table := e.peers
	table.mu.Lock()
	defer table.mu.Unlock()
	if state := table.peers[peer]; state != nil {
		state.nextDialAt = time.Time{}
	}
}

// stateOf returns the state of a peer, and creates it if needed. The caller holds the lock.
func (table *peerTable) stateOf(peer string) *peerState {
	state := table.peers[peer]
	if state == nil {
		state = &peerState{}
		table.peers[peer] = state
	}
	return state
}

// opened counts a new connection with a peer, and clears its dial failures and backoff.
func (table *peerTable) opened(peer string) {
	table.mu.Lock()
	defer table.mu.Unlock()
	state := table.stateOf(peer)
	*state = peerState{open: state.open + 1}
	if state.open == 1 {
		table.observe(Event{Kind: Connected, Peer: peer})
	}
}

// closed stops counting a connection.
func (table *peerTable) closed(peer string) {
	table.mu.Lock()
	defer table.mu.Unlock()
	state := table.stateOf(peer)
	state.open--
	if state.open > 0 {
		return
	}
	table.observe(Event{Kind: Disconnected, Peer: peer})
	if state.failure == nil {
		delete(table.peers, peer)
	}
}

// dialling is called when a dial starts. It reports Reconnecting if the previous dial failed.
func (table *peerTable) dialling(peer string) {
	table.mu.Lock()
	defer table.mu.Unlock()
	if state := table.peers[peer]; state != nil && state.failure != nil {
		state.redials++
		table.observe(Event{Kind: Reconnecting, Peer: peer, Try: state.redials})
	}
}

// Bounds of the dial backoff. The minimum is shorter than the usual wait between retries of a
// request (Options.RetryWait), so the backoff has expired when the request is retried. The backoff
// doubles up to a maximum that is short enough to reconnect soon after a peer returns.
const (
	minDialWait = 10 * time.Millisecond
	maxDialWait = time.Second
)

// failed records a failed dial, and starts the backoff. The wait doubles with each failure up to
// maxDialWait, and is shortened at random by up to half.
func (table *peerTable) failed(peer string, err error) {
	table.mu.Lock()
	defer table.mu.Unlock()
	state := table.stateOf(peer)
	doublings := min(state.failures, 10) // bounded, so that the shift cannot overflow
	wait := min(minDialWait<<doublings, maxDialWait)
	state.failures++
	state.failure = err
	state.nextDialAt = time.Now().Add(wait/2 + rand.N(wait/2+1))
	table.observe(Event{Kind: Failed, Peer: peer, Err: err})
}

// reset clears a peer's dial failures and backoff after a successful dial by a client. Clients do
// not count their connections, so they do not call opened.
func (table *peerTable) reset(peer string) {
	table.mu.Lock()
	defer table.mu.Unlock()
	delete(table.peers, peer)
}

// backoffError returns the last dial error while the backoff is active, and otherwise nil.
func (table *peerTable) backoffError(peer string) error {
	table.mu.Lock()
	defer table.mu.Unlock()
	if state := table.peers[peer]; state != nil && state.failure != nil && time.Now().Before(state.nextDialAt) {
		return state.failure
	}
	return nil
}

// pinged reports the round-trip time of a ping.
func (table *peerTable) pinged(peer string, d time.Duration) {
	table.observe(Event{Kind: Pinged, Peer: peer, Took: d})
}
