package rpc

import (
	"sync"
	"time"
)

// clientLimit limits the number of client connections, so that enough file descriptors remain for
// peers and for files. At the limit, it evicts the connection that has been idle the longest; that
// client reconnects on demand. If no connection is idle, it rejects the new connection. It is safe
// for concurrent use.
type clientLimit struct {
	max, perNode int // limits for the whole port, and for each node on it

	mu    sync.Mutex
	conns map[*trackedConn]func() time.Duration // returns the idle time; nil until the connection is served
	all   clientCount                           // the count for the whole port
}

// clientCount counts the client connections of one node, or of the whole port. It is guarded by
// clientLimit.mu.
type clientCount struct {
	open       int
	refused    uint64
	noneIdleAt time.Time // when a scan last found no idle connection; scans are expensive
}

// minIdle is how long a connection must have been idle before it can be evicted.
const minIdle = 200 * time.Millisecond

func newClientLimit(max, perNode int) *clientLimit {
	return &clientLimit{max: max, perNode: perNode, conns: map[*trackedConn]func() time.Duration{}}
}

// admit counts a new client connection until remove is called. If the node or the whole port is at
// its limit, admit first evicts an idle connection. It returns false if the connection must be
// rejected.
func (l *clientLimit) admit(t *trackedConn) bool {
	l.mu.Lock()
	nodeCount := &t.endpoint.clients
	var evicted *trackedConn
	switch {
	case nodeCount.open >= l.perNode:
		evicted = l.takeIdle(t.endpoint)
	case l.all.open >= l.max:
		evicted = l.takeIdle(nil)
	}

	// Each node always accepts one client, even if the clients of other nodes have used up the
	// limit.
	admitted := nodeCount.open == 0 || nodeCount.open < l.perNode && l.all.open < l.max
	if admitted {
		l.conns[t] = nil
		nodeCount.open++
		l.all.open++
	} else {
		nodeCount.refused++
	}
	l.mu.Unlock()

	evicted.hangUp()
	return admitted
}

// takeIdle removes the connection that has been idle the longest from the count, and returns it for
// the caller to close. It returns nil if no connection is idle. If only is not nil, it considers
// just the connections of that endpoint. The caller holds the lock.
func (l *clientLimit) takeIdle(only *Endpoint) *trackedConn {
	count := &l.all
	if only != nil {
		count = &only.clients
	}
	if time.Since(count.noneIdleAt) < minIdle/2 {
		return nil // a recent scan found nothing, and scans are expensive
	}

	var idlest *trackedConn
	longest := minIdle
	for t, idleTime := range l.conns {
		otherEndpoint := only != nil && t.endpoint != only
		if idleTime == nil || otherEndpoint { // idleTime is nil until the connection is served
			continue
		}
		if idle := idleTime(); idle >= longest {
			idlest, longest = t, idle
		}
	}
	if idlest == nil {
		count.noneIdleAt = time.Now()
		return nil
	}

	l.removeLocked(idlest)
	return idlest
}

// evictIdle closes one idle connection. It is called when the process has run out of file
// descriptors, possibly because other parts of the process use them.
func (l *clientLimit) evictIdle() {
	l.mu.Lock()
	evicted := l.takeIdle(nil)
	l.mu.Unlock()
	evicted.hangUp()
}

// setIdleFunc registers the function that reports a connection's idle time.
func (l *clientLimit) setIdleFunc(t *trackedConn, idle func() time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.conns[t]; ok {
		l.conns[t] = idle
	}
}

// remove stops counting a connection.
func (l *clientLimit) remove(t *trackedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removeLocked(t)
}

// removeLocked is remove for a caller that holds the lock.
func (l *clientLimit) removeLocked(t *trackedConn) {
	if _, counted := l.conns[t]; counted {
		delete(l.conns, t)
		t.endpoint.clients.open--
		l.all.open--
	}
}

// countsOf returns the number of open and of rejected client connections of a node.
func (l *clientLimit) countsOf(e *Endpoint) (open int, refused uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return e.clients.open, e.clients.refused
}
