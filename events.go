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

// The event kinds. Each constant corresponds to the event type with the same name.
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

// Event is a notification from a node; see [Node.Subscribe]. Use a type switch to get the concrete
// type, such as [Started], [Stopped] or [Warning].
type Event interface {
	Kind() EventKind
	// Info returns the event's time, node and term.
	Info() EventInfo

	// stamped returns a copy of the event with the given EventInfo.
	stamped(EventInfo) Event
}

// EventInfo is common to all events.
type EventInfo struct {
	Time time.Time
	Node string // the address of the node that reports the event
	Term uint64 // the node's Raft term at that time
}

// Info implements [Event].
func (i EventInfo) Info() EventInfo { return i }

// Lifecycle events.
type (
	// Started reports that the node has loaded its state and is listening. It is the first event;
	// events that occurred during startup are delivered after it.
	Started struct{ EventInfo }

	// Stopped reports that the node has stopped and closed its files, for any reason, including a
	// failed Start. It is the last event.
	Stopped struct{ EventInfo }

	// Warning reports a problem. The node keeps running, unless Err matches [ErrFailed] or
	// [ErrNodeReplaced].
	Warning struct {
		EventInfo
		Err error
	}

	// StateChanged reports every change of the node's [State], however brief. Old always equals New
	// of the previous event. The first event goes from StateStopped to StateFollower or
	// StateWaiting. The last event goes to StateStopped, StateFailed or StateRemoved.
	StateChanged struct {
		EventInfo
		Old, New State
	}

	// Leading reports that this node is the leader and has applied everything that earlier leaders
	// acknowledged. An earlier leader may not have noticed yet; use package lock to exclude others.
	Leading struct{ EventInfo }

	// NewLeader reports a different leader than before, which may be this node. If there is no
	// leader for longer than an election takes, the node emits [NotReady].
	NewLeader struct {
		EventInfo
		Leader string
	}

	// Ready reports that the node has become ready; see [Node.WaitReady].
	Ready struct{ EventInfo }

	// NotReady reports that the node is no longer ready. The node is stopping, or its disk has hung
	// for 10 s, or it has spent [Timing.ElectionTimeout] without a leader or catching up with a new
	// leader. Ready and NotReady alternate, starting with Ready.
	NotReady struct{ EventInfo }

	// Weakened reports that the node will not become the leader before Until, unless the cluster
	// stays without a leader; see [Node.Weaken].
	Weakened struct {
		EventInfo
		Until time.Time
	}

	// Removed reports that the node is no longer a member ([ErrNodeRemoved]), or that another
	// process has replaced it ([ErrNodeReplaced]). The node has stopped itself.
	Removed struct{ EventInfo }
)

// LevelRaised reports that the cluster's feature level has risen, because all members support
// Level. The features of that level are now available, and members that run older versions can no
// longer start.
type LevelRaised struct {
	EventInfo
	Level uint64
}

// Events about connections between nodes.
type (
	// Connected reports the first open connection with Peer. Either node may have opened it.
	Connected struct {
		EventInfo
		Peer string
	}

	// Disconnected reports that the last connection with Peer was closed, possibly because it was
	// idle ([Timing.InactivityTimeout]).
	Disconnected struct {
		EventInfo
		Peer string
	}

	// Reconnecting reports a new attempt to connect to Peer. Try counts the attempts since the last
	// connection, starting at 1.
	Reconnecting struct {
		EventInfo
		Peer string
		Try  int
	}

	// PeerFailed reports that the node could not connect to Peer. Err is [ErrUnreachable] or
	// [ErrPeerRefused].
	PeerFailed struct {
		EventInfo
		Peer string
		Err  error
	}

	// RPCLatency reports the round-trip time of a ping to Peer. The node pings periodically on each
	// RPC connection that is in use.
	RPCLatency struct {
		EventInfo
		Peer     string
		Duration time.Duration
	}
)

// Membership events. Each node reports a membership change when it applies the change.
type (
	// Joined reports that Peer has become a member. A new node that replays the log from the start
	// also reports all earlier changes.
	Joined struct {
		EventInfo
		Peer  string
		Voter bool
	}

	// Left reports that Peer is no longer a member.
	Left struct {
		EventInfo
		Peer string
	}

	// Promoted reports that Peer has changed from nonvoter to voter.
	Promoted struct {
		EventInfo
		Peer string
	}

	// Demoted reports that Peer has changed from voter to nonvoter.
	Demoted struct {
		EventInfo
		Peer string
	}

	// Placed reports that this node, as the leader, has made a change to enforce the [Placement]
	// policy. See [PlacementPlan] for the values of Change.
	Placed struct {
		EventInfo
		Peer   string
		Change string
		Reason string
	}

	// Readmitted reports that Peer has restarted with an empty data directory and was admitted
	// again. The cluster disregards its earlier votes and acknowledgements, and sends it all data.
	// An initial member that first starts after the bootstrap is admitted in the same way.
	Readmitted struct {
		EventInfo
		Peer string
		// HadData is true if this node knew that Peer had data before, which Peer has now lost. It
		// is false for an initial member that starts late, and in the event that Peer itself emits.
		HadData bool
	}
)

// Raft snapshot events.
type (
	// SnapshotTaken reports that the state is durable up to Index, so the log can be truncated up
	// to there.
	SnapshotTaken struct {
		EventInfo
		Index    uint64
		Duration time.Duration // time taken to sync the state
	}

	// TransferProgress reports the progress of a snapshot transfer to or from Peer, about once per
	// MiB. A node receives a snapshot if its log is too far behind.
	TransferProgress struct {
		EventInfo
		Peer      string
		Receiving bool   // false: sending
		Index     uint64 // the snapshot's last log entry
		Bytes     int64  // transferred so far
		Total     int64  // estimated
	}

	// SnapshotReceived reports that a snapshot from Peer has replaced this node's state.
	SnapshotReceived struct {
		EventInfo
		Peer  string
		Index uint64 // the snapshot's last log entry
	}
)

// SlowRequest reports that a read or write through this node took [Timing.SlowRequest] or longer.
// There are at most a few of these events per minute.
type SlowRequest struct {
	EventInfo
	Times  RequestTimes
	Others uint64 // slow requests that were not reported since the previous event
}

// DiskLow reports that the node's free disk space has fallen below twice its reserve; see
// [Storage.DiskReserve]. Free and Reserve are in bytes.
type DiskLow struct {
	EventInfo
	Free, Reserve int64
}

// Events about corruption of the state store. The repair happens only at startup. A program should
// therefore restart its node after Repairable, and after the node has stopped with [ErrCorrupt] and
// a non-empty [Stats.Damage]. [Node.Run] returns an error in both cases.
type (
	// Damaged reports that a read, a write or the scrub has found corruption in this node's state
	// store. Err is an [ErrCorrupt] that names the file. The node records the corruption in its
	// data directory. It stops if it can no longer apply writes. Otherwise it stays ready, and
	// avoids leadership ([Node.Weaken]) if there are other voters.
	Damaged struct {
		EventInfo
		Err error
	}

	// Repairable reports that a restart would now repair this node's corrupt state store. Source
	// has a healthy state, and the other voters have quorum without this node. The event repeats
	// every minute.
	Repairable struct {
		EventInfo
		Source string
	}

	// Repaired reports that [Node.Start] has replaced the corrupt state store with a copy from
	// Source.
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

// Each stamped method returns a copy of its event with the time, the node and the term filled in.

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

	c      chan Event    // the sending side of C
	kinds  []EventKind   // empty: all kinds
	missed atomic.Uint64 // events dropped because c was full
	source *events
}

// Subscribe delivers events of the given kinds, or all events if no kind is given, until the
// subscription is closed or the node has stopped. buffer is the capacity of the channel. The node
// never blocks on a subscriber: while the channel is full, events are dropped and counted; see
// [Subscription.Missed]. Subscribe before [Node.Start] to receive all events.
func (n *Node) Subscribe(buffer int, kinds ...EventKind) *Subscription {
	return n.events.subscribe(buffer, kinds)
}

// Missed returns the number of events that were dropped because the buffer was full.
func (s *Subscription) Missed() uint64 { return s.missed.Load() }

// Close cancels the subscription and closes C. It may be called more than once.
func (s *Subscription) Close() { s.source.unsubscribe(s) }

// events delivers the node's events to its subscribers. It is safe for concurrent use.
type events struct {
	mu     sync.Mutex
	subs   []*Subscription
	queued []Event // emitted before open, and not delivered yet
	opened bool    // the node has started
	closed bool    // the node has stopped
}

func (e *events) subscribe(buffer int, kinds []EventKind) *Subscription {
	c := make(chan Event, max(buffer, 1))
	s := &Subscription{C: c, c: c, kinds: slices.Clone(kinds), source: e}

	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		close(c)
		return s
	}
	e.subs = append(e.subs, s)
	return s
}

func (e *events) unsubscribe(s *Subscription) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if i := slices.Index(e.subs, s); i >= 0 {
		e.subs = slices.Delete(e.subs, i, i+1)
		close(s.c)
	}
}

// open starts the delivery. The argument is delivered first, followed by the events that were
// queued during startup.
func (e *events) open(first Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.deliver(first)
	e.opened = true
	e.deliverQueued()
}

func (e *events) deliverQueued() {
	for _, event := range e.queued {
		e.deliver(event)
	}
	e.queued = nil
}

// emit delivers an event, or queues it if open has not been called yet.
func (e *events) emit(event Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.opened {
		e.deliver(event)
	} else {
		e.queued = append(e.queued, event)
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

// close delivers the last event and closes all subscriptions.
func (e *events) close(last Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.deliverQueued() // non-empty only if Start has failed
	e.deliver(last)

	for _, s := range e.subs {
		close(s.c)
	}
	e.subs = nil
	e.closed = true
}

// emit delivers an event with the current time, address and term.
func (n *Node) emit(e Event) { n.events.emit(n.stamp(e)) }

// stamp returns a copy of e with its EventInfo filled in.
func (n *Node) stamp(e Event) Event {
	return e.stamped(EventInfo{Time: time.Now(), Node: n.address, Term: n.raft.CurrentTerm()})
}

// warn logs a problem and emits a Warning. The node keeps running. msg is the consequence, err the
// cause.
func (n *Node) warn(err error, msg string, args ...any) {
	n.logger.Warn(msg, append(args, "err", err)...)
	n.emit(Warning{Err: fmt.Errorf("%s: %w", msg, err)})
}
