package skiff

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// EventKind names a type of [Event].
type EventKind string

// The kinds of events. Each has an event type of the same name.
const (
	KindStarted          EventKind = "started"
	KindStopped          EventKind = "stopped"
	KindWarning          EventKind = "warning"
	KindStateChanged     EventKind = "state changed"
	KindLeading          EventKind = "leading"
	KindNewLeader        EventKind = "new leader"
	KindReady            EventKind = "ready"
	KindNotReady         EventKind = "not ready"
	KindConnected        EventKind = "connected"
	KindDisconnected     EventKind = "disconnected"
	KindReconnecting     EventKind = "reconnecting"
	KindPeerFailed       EventKind = "peer failed"
	KindRPCLatency       EventKind = "rpc latency"
	KindJoined           EventKind = "joined"
	KindLeft             EventKind = "left"
	KindPromoted         EventKind = "promoted"
	KindDemoted          EventKind = "demoted"
	KindPlaced           EventKind = "placed"
	KindReadmitted       EventKind = "readmitted"
	KindRemoved          EventKind = "removed"
	KindLevelRaised      EventKind = "level raised"
	KindWeakened         EventKind = "weakened"
	KindSnapshotTaken    EventKind = "snapshot taken"
	KindTransferProgress EventKind = "transfer progress"
	KindSnapshotReceived EventKind = "snapshot received"
	KindSlowRequest      EventKind = "slow request"
	KindDiskLow          EventKind = "disk low"
	KindDamaged          EventKind = "damaged"
	KindRepairable       EventKind = "repairable"
	KindRepaired         EventKind = "repaired"
)

// Event is something that has happened on a node. The types in this file implement it:
// [Started], [Stopped], [Warning], …
type Event interface {
	Kind() EventKind
	// Info returns when, where and in which term it happened.
	Info() EventInfo

	stamped(EventInfo) Event
}

// EventInfo is common to all events.
type EventInfo struct {
	Time time.Time
	Node string // the address of the node that reports the event
	Term uint64 // raft's term at that time
}

// Info implements [Event].
func (i EventInfo) Info() EventInfo { return i }

// Events in the life of a node.
type (
	// Started: the node listens and has loaded its state. It is the first event; events
	// from the start itself follow it.
	Started struct{ EventInfo }

	// Stopped: the node has stopped and closed its files, for whatever reason, including a
	// failed Start. It is the last event.
	Stopped struct{ EventInfo }

	// Warning: something is wrong. The node keeps running, unless Err is an [ErrFailed].
	Warning struct {
		EventInfo
		Err error
	}

	// StateChanged: the node's state has changed, if only for a moment. Old is always the New
	// of the event before. The first one leads from StateStopped to StateFollower or
	// StateWaiting, the last one to StateStopped, StateFailed or StateRemoved.
	StateChanged struct {
		EventInfo
		Old, New State
	}

	// Leading: this node is the leader and has applied everything that earlier leaders had
	// acknowledged.
	Leading struct{ EventInfo }

	// NewLeader: the node follows another leader than before, or leads itself. While there is
	// no leader for longer than an election takes, the node is [NotReady].
	NewLeader struct {
		EventInfo
		Leader string
	}

	// Ready: the node is ready, see [Node.WaitReady].
	Ready struct{ EventInfo }

	// NotReady: the node is no longer ready. It stops, its disk has hung for 10 s, or for [Timing.ElectionTimeout] there was no leader, or it had to catch up
	// with a new one. Ready and NotReady alternate, Ready first.
	NotReady struct{ EventInfo }

	// Weakened: the node will not become leader before Until, unless there is none for a while, see
	// [Node.Weaken].
	Weakened struct {
		EventInfo
		Until time.Time
	}

	// Removed: the node is no longer a member ([ErrNodeRemoved]), or another process has taken
	// its place ([ErrNodeReplaced]). It has stopped itself.
	Removed struct{ EventInfo }
)

// LevelRaised: the cluster's feature level has risen, since all members support Level. What is new
// at that level can be used, and members of older versions can no longer start.
type LevelRaised struct {
	EventInfo
	Level uint64
}

// Events of connections between nodes.
type (
	// Connected: there is a first connection with Peer. Either node may have opened it.
	Connected struct {
		EventInfo
		Peer string
	}

	// Disconnected: the last connection with Peer is closed, possibly because it was idle
	// ([Timing.InactivityTimeout]).
	Disconnected struct {
		EventInfo
		Peer string
	}

	// Reconnecting: the node tries again to connect to Peer. Try counts the attempts since
	// the last connection, from 1.
	Reconnecting struct {
		EventInfo
		Peer string
		Try  int
	}

	// PeerFailed: the node could not connect to Peer. Err is [ErrUnreachable] or
	// [ErrPeerRefused].
	PeerFailed struct {
		EventInfo
		Peer string
		Err  error
	}

	// RPCLatency: Peer has answered a ping after Duration. The node pings from time to time
	// over each connection for requests that is in use.
	RPCLatency struct {
		EventInfo
		Peer     string
		Duration time.Duration
	}
)

// Changes of the membership. Each node reports them when it applies them.
type (
	// Joined: Peer has become a member. A new node that applies the log from its beginning
	// reports all earlier changes too.
	Joined struct {
		EventInfo
		Peer  string
		Voter bool
	}

	// Left: Peer is no longer a member.
	Left struct {
		EventInfo
		Peer string
	}

	// Promoted: Peer, a nonvoter so far, has become a voter.
	Promoted struct {
		EventInfo
		Peer string
	}

	// Demoted: Peer, a voter so far, has become a nonvoter.
	Demoted struct {
		EventInfo
		Peer string
	}

	// Placed: this node, the leader, has made a change by the cluster's [Placement]. See
	// [PlacementPlan] for Change.
	Placed struct {
		EventInfo
		Peer   string
		Change string
		Reason string
	}

	// Readmitted: Peer has restarted with an empty data directory, and was admitted again.
	// The cluster no longer counts on its earlier votes and acknowledgements, and sends it all
	// data. An initial member that first starts after the bootstrap is admitted in the same way.
	Readmitted struct {
		EventInfo
		Peer string
		// HadData means that this node knew Peer with earlier data, which Peer has lost. It is
		// false for an initial member that starts late, and in the event of Peer itself.
		HadData bool
	}
)

// Events of snapshots.
type (
	// SnapshotTaken: the state is durable up to Index, so that the log before it can be
	// removed.
	SnapshotTaken struct {
		EventInfo
		Index    uint64
		Duration time.Duration // of making it durable
	}

	// TransferProgress: a snapshot is sent to Peer, or received from Peer because this node's log
	// was too far behind. It comes about once per MiB.
	TransferProgress struct {
		EventInfo
		Peer      string
		Receiving bool   // false: sending
		Index     uint64 // the snapshot's last log entry
		Bytes     int64  // transferred so far
		Total     int64  // estimated
	}

	// SnapshotReceived: a snapshot from Peer has replaced this node's state.
	SnapshotReceived struct {
		EventInfo
		Peer  string
		Index uint64 // the snapshot's last log entry
	}
)

// SlowRequest: a read or write through this node has taken [Timing.SlowRequest] or more. There are a few such events a
// minute at most.
type SlowRequest struct {
	EventInfo
	Times  RequestTimes
	Others uint64 // further slow requests since the event before
}

// DiskLow: the node's free disk space has fallen below twice its reserve, see [Storage.DiskReserve].
// Both are in bytes.
type DiskLow struct {
	EventInfo
	Free, Reserve int64
}

// Events of damage to the state. Only a start repairs it, so a program restarts its node after
// Repairable, and after the node has stopped with [ErrCorrupt] and [Stats.Damage].
type (
	// Damaged: a read, a write or the scrub has found damage in this node's state. Err is an
	// [ErrCorrupt] that names the file. The node records it in its data directory. It stops if it cannot
	// apply writes any more. Otherwise it stays ready, and weakens itself if there are other voters.
	Damaged struct {
		EventInfo
		Err error
	}

	// Repairable: a restart would repair this damaged node now. Source has a healthy state, and the other
	// voters have quorum without this node. The event repeats every minute.
	Repairable struct {
		EventInfo
		Source string
	}

	// Repaired: [Node.Start] has replaced the damaged state with that of Source.
	Repaired struct {
		EventInfo
		Source string
		Index  uint64 // the last log entry in the new state
	}
)

func (Started) Kind() EventKind          { return KindStarted }
func (Stopped) Kind() EventKind          { return KindStopped }
func (Warning) Kind() EventKind          { return KindWarning }
func (StateChanged) Kind() EventKind     { return KindStateChanged }
func (Leading) Kind() EventKind          { return KindLeading }
func (NewLeader) Kind() EventKind        { return KindNewLeader }
func (Ready) Kind() EventKind            { return KindReady }
func (NotReady) Kind() EventKind         { return KindNotReady }
func (Weakened) Kind() EventKind         { return KindWeakened }
func (Removed) Kind() EventKind          { return KindRemoved }
func (LevelRaised) Kind() EventKind      { return KindLevelRaised }
func (Connected) Kind() EventKind        { return KindConnected }
func (Disconnected) Kind() EventKind     { return KindDisconnected }
func (Reconnecting) Kind() EventKind     { return KindReconnecting }
func (PeerFailed) Kind() EventKind       { return KindPeerFailed }
func (RPCLatency) Kind() EventKind       { return KindRPCLatency }
func (Joined) Kind() EventKind           { return KindJoined }
func (Left) Kind() EventKind             { return KindLeft }
func (Promoted) Kind() EventKind         { return KindPromoted }
func (Demoted) Kind() EventKind          { return KindDemoted }
func (Placed) Kind() EventKind           { return KindPlaced }
func (Readmitted) Kind() EventKind       { return KindReadmitted }
func (SnapshotTaken) Kind() EventKind    { return KindSnapshotTaken }
func (TransferProgress) Kind() EventKind { return KindTransferProgress }
func (SnapshotReceived) Kind() EventKind { return KindSnapshotReceived }
func (SlowRequest) Kind() EventKind      { return KindSlowRequest }
func (DiskLow) Kind() EventKind          { return KindDiskLow }
func (Damaged) Kind() EventKind          { return KindDamaged }
func (Repairable) Kind() EventKind       { return KindRepairable }
func (Repaired) Kind() EventKind         { return KindRepaired }

func (e Started) stamped(i EventInfo) Event          { e.EventInfo = i; return e }
func (e Stopped) stamped(i EventInfo) Event          { e.EventInfo = i; return e }
func (e Warning) stamped(i EventInfo) Event          { e.EventInfo = i; return e }
func (e StateChanged) stamped(i EventInfo) Event     { e.EventInfo = i; return e }
func (e Leading) stamped(i EventInfo) Event          { e.EventInfo = i; return e }
func (e NewLeader) stamped(i EventInfo) Event        { e.EventInfo = i; return e }
func (e Ready) stamped(i EventInfo) Event            { e.EventInfo = i; return e }
func (e NotReady) stamped(i EventInfo) Event         { e.EventInfo = i; return e }
func (e Weakened) stamped(i EventInfo) Event         { e.EventInfo = i; return e }
func (e Removed) stamped(i EventInfo) Event          { e.EventInfo = i; return e }
func (e LevelRaised) stamped(i EventInfo) Event      { e.EventInfo = i; return e }
func (e Connected) stamped(i EventInfo) Event        { e.EventInfo = i; return e }
func (e Disconnected) stamped(i EventInfo) Event     { e.EventInfo = i; return e }
func (e Reconnecting) stamped(i EventInfo) Event     { e.EventInfo = i; return e }
func (e PeerFailed) stamped(i EventInfo) Event       { e.EventInfo = i; return e }
func (e RPCLatency) stamped(i EventInfo) Event       { e.EventInfo = i; return e }
func (e Joined) stamped(i EventInfo) Event           { e.EventInfo = i; return e }
func (e Left) stamped(i EventInfo) Event             { e.EventInfo = i; return e }
func (e Promoted) stamped(i EventInfo) Event         { e.EventInfo = i; return e }
func (e Demoted) stamped(i EventInfo) Event          { e.EventInfo = i; return e }
func (e Placed) stamped(i EventInfo) Event           { e.EventInfo = i; return e }
func (e Readmitted) stamped(i EventInfo) Event       { e.EventInfo = i; return e }
func (e SnapshotTaken) stamped(i EventInfo) Event    { e.EventInfo = i; return e }
func (e TransferProgress) stamped(i EventInfo) Event { e.EventInfo = i; return e }
func (e SnapshotReceived) stamped(i EventInfo) Event { e.EventInfo = i; return e }
func (e SlowRequest) stamped(i EventInfo) Event      { e.EventInfo = i; return e }
func (e DiskLow) stamped(i EventInfo) Event          { e.EventInfo = i; return e }
func (e Damaged) stamped(i EventInfo) Event          { e.EventInfo = i; return e }
func (e Repairable) stamped(i EventInfo) Event       { e.EventInfo = i; return e }
func (e Repaired) stamped(i EventInfo) Event         { e.EventInfo = i; return e }

// Subscription delivers a node's events to one subscriber.
type Subscription struct {
	// C delivers the events in order. It is closed when the subscription is closed or the node
	// has stopped.
	C <-chan Event

	c      chan Event
	kinds  []EventKind
	missed atomic.Uint64
	from   *events
}

// Subscribe delivers events of the given kinds, or of all kinds if none is given, until the
// subscription is closed or the node has stopped. The node never waits for a subscriber: while
// buffer events are waiting to be received, further events are dropped and counted, see
// [Subscription.Missed]. Subscribe before [Node.Start] to get all events.
func (n *Node) Subscribe(buffer int, kinds ...EventKind) *Subscription {
	return n.events.subscribe(buffer, kinds)
}

// Missed returns the number of events that were dropped because the buffer was full.
func (s *Subscription) Missed() uint64 { return s.missed.Load() }

// Close ends the subscription. It may be called more than once.
func (s *Subscription) Close() { s.from.end(s) }

// events delivers the node's events to its subscribers. It is safe for concurrent use.
type events struct {
	mu     sync.Mutex
	subs   []*Subscription
	early  []Event // emitted before open
	opened bool
	closed bool
}

func (e *events) subscribe(buffer int, kinds []EventKind) *Subscription {
	c := make(chan Event, max(buffer, 1))
	s := &Subscription{C: c, c: c, kinds: slices.Clone(kinds), from: e}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		close(c)
		return s
	}
	e.subs = append(e.subs, s)
	return s
}

func (e *events) end(s *Subscription) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if i := slices.Index(e.subs, s); i >= 0 {
		e.subs = slices.Delete(e.subs, i, i+1)
		close(s.c)
	}
}

// open delivers first, and then the events that were emitted while the node started.
func (e *events) open(first Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.deliver(first)
	e.opened = true
	e.deliverEarly()
}

func (e *events) deliverEarly() {
	for _, event := range e.early {
		e.deliver(event)
	}
	e.early = nil
}

func (e *events) emit(event Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.opened {
		e.deliver(event)
	} else {
		e.early = append(e.early, event)
	}
}

// deliver sends an event to its subscribers. The caller holds the lock.
func (e *events) deliver(event Event) {
	for _, s := range e.subs {
		if len(s.kinds) > 0 && !slices.Contains(s.kinds, event.Kind()) {
			continue
		}
		select {
		case s.c <- event:
		default:
			s.missed.Add(1)
		}
	}
}

// close delivers the last event and ends all subscriptions.
func (e *events) close(last Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.deliverEarly() // there are some only if the start has failed
	e.deliver(last)
	for _, s := range e.subs {
		close(s.c)
	}
	e.subs, e.closed = nil, true
}

// emit delivers an event with the current time, address and term.
func (n *Node) emit(e Event) { n.events.emit(n.stamp(e)) }

func (n *Node) stamp(e Event) Event {
	return e.stamped(EventInfo{Time: time.Now(), Node: n.address, Term: n.raft.CurrentTerm()})
}

// warn logs a problem and emits a Warning. The node keeps running. msg is the consequence, err the
// cause.
func (n *Node) warn(err error, msg string, args ...any) {
	n.logger.Warn(msg, append(args, "err", err)...)
	n.emit(Warning{Err: fmt.Errorf("%s: %w", msg, err)})
}
