package rpc

import (
	"net"
	"time"

	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// A node without data listens for calls from an existing cluster before it bootstraps a new one. A
// shared Port listens on behalf of all groups without a node, so that they need not wait in turn.

// Listening is what a Port has heard for a group before that group's node began to serve.
type Listening struct {
	Since  time.Time // since when the Port would have noticed a call
	Caller string    // the latest node that has called the address as a member of its cluster, or ""

	calledAt time.Time
}

const (
	// maxIdleGroups is the number of groups without a node for which a Port keeps a Listening. A
	// record has two strings from a preface, so they take about 2 MiB at most.
	maxIdleGroups = 1024

	// callLifetime is how long a Port remembers a call. A cluster that still exists calls again.
	callLifetime = time.Minute
)

// CallsAsMember reports whether the dialer regards the node at addr as a member of an established
// cluster. A dialer that has reached the node by another name, as through a stale DNS record, does not.
func CallsAsMember(p wire.Preface, addr string) bool {
	return p.Kind == wire.KindRaft && !p.ClusterID.IsZero() && p.To == addr
}

// Listening returns what the node's Port has heard before Serve.
func (e *Endpoint) Listening() Listening {
	e.port.mu.Lock()
	defer e.port.mu.Unlock()
	l := e.port.listeningFor(e.group)
	if time.Since(l.calledAt) > callLifetime {
		l.Caller = ""
	}
	return l
}

// openingTime returns the time from which a listener that begins to accept now has missed no call.
// A simulated network may know that nothing has ever run at the address, and so spares tests the wait.
func openingTime(l net.Listener) time.Time {
	if simulated, ok := l.(interface{ IsFirstAtAddress() bool }); ok && simulated.IsFirstAtAddress() {
		return time.Time{}
	}
	return time.Now()
}

// recordCall remembers an authenticated preface that has reached no node, if it is a member's call.
func (p *Port) recordCall(preface wire.Preface) {
	_, group := address.SplitGroup(preface.To)
	if !CallsAsMember(preface, address.WithGroup(p.config.Address, group)) {
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	l := p.listeningFor(group)
	l.Caller, l.calledAt = preface.From, time.Now()
	p.setListening(group, l)
}

// listeningFor returns the record of a group. The caller holds p.mu.
func (p *Port) listeningFor(group string) Listening {
	if l, ok := p.idleGroups[group]; ok {
		return l
	}
	return Listening{Since: p.listeningSince}
}

// setListening stores the record of a group. If there are too many, the Port forgets the others, and
// listens anew for them. The caller holds p.mu.
func (p *Port) setListening(group string, l Listening) {
	if _, ok := p.idleGroups[group]; !ok && len(p.idleGroups) >= maxIdleGroups {
		clear(p.idleGroups)
		p.listeningSince = time.Now()
	}
	p.idleGroups[group] = l
}
