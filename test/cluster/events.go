package cluster

import (
	"encoding/json"
	"sync"

	"github.com/skiffdb/skiff"
)

// Event is an event of a node, as printed by skiff serve --events. It contains the fields that
// tests use, from all kinds of events.
type Event struct {
	Event     skiff.EventKind
	Node      string
	Term      uint64
	Leader    string // of NewLeader
	Receiving bool   // of TransferProgress
	Bytes     int64
	Err       string // of Warning
}

// listeners holds the waiters for the events of one node. It is safe for concurrent use.
type listeners struct {
	mu      sync.Mutex
	waiting map[chan struct{}]func(Event) bool
}

// await returns a channel that is closed at the next event for which wanted returns true.
func (l *listeners) await(wanted func(Event) bool) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.waiting == nil {
		l.waiting = map[chan struct{}]func(Event) bool{}
	}
	came := make(chan struct{})
	l.waiting[came] = wanted
	return came
}

func (l *listeners) notify(e Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for came, wanted := range l.waiting {
		if wanted(e) {
			close(came)
			delete(l.waiting, came)
		}
	}
}

// Await returns a channel that is closed at the next event of a node for which wanted returns true.
func (c *Cluster) Await(i int, wanted func(Event) bool) <-chan struct{} {
	return c.node(i).await(wanted)
}

// leaders holds the latest known leader. It is safe for concurrent use.
type leaders struct {
	mu     sync.Mutex
	term   uint64
	leader string
}

// observe updates the leader from an event.
func (l *leaders) observe(e Event) {
	leader := e.Leader
	if e.Event == skiff.KindLeading {
		leader = e.Node
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if leader != "" && e.Term >= l.term {
		l.term, l.leader = e.Term, leader
	}
}

func (l *leaders) latest() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leader
}

// handleOutput handles a line that a node prints to standard output.
func (c *Cluster) handleOutput(n *node, line []byte) {
	var e Event
	if err := json.Unmarshal(line, &e); err != nil {
		c.t.Errorf("node %d prints %q: %v", n.number, line, err)
		return
	}
	switch e.Event {
	case skiff.KindStarted:
		n.onStarted()
	case skiff.KindStopped:
		c.must(n.onStopped(), "node %d", n.number)
	}
	c.leaders.observe(e)
	n.notify(e)
}
