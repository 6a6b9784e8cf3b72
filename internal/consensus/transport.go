package consensus

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// Network connects a [Transport] to other members.
type Network interface {
	// Accept returns the next connection that another member has opened for raft's messages.
	Accept() (net.Conn, error)
	// Dial opens a connection for Raft RPCs, and DialSnapshot opens a connection for a snapshot
	// transfer. Both return when ctx is done.
	Dial(ctx context.Context, to string) (net.Conn, error)
	DialSnapshot(ctx context.Context, to string) (net.Conn, error)
	// Disconnect closes all connections.
	Disconnect()
}

// EntryLog is the part of the log that a [Transport] needs.
type EntryLog interface {
	FirstIndex() (uint64, error)
	GetLog(index uint64, entry *raft.Log) error
	// AtBase reports whether the given entry is the last entry covered by the snapshot, so that the
	// log starts right after it.
	AtBase(index, term uint64) bool
	// AwaitStored returns when the entries up to index are on this member's disk. It returns an
	// error if they never will be, or when canceled is closed. raft must not learn of a follower's
	// acknowledgement any earlier, because raft already counts this member toward the majority.
	AwaitStored(canceled <-chan struct{}, index uint64) error
}

// Log is the Raft log, together with the stable store for term and vote.
type Log interface {
	EntryLog
	// StartRaft calls start with the stores for raft.
	StartRaft(start func(raft.LogStore, raft.StableStore) error) error
	// IsStateMachineEntry reports whether raft passes the entry at index to the state machine.
	IsStateMachineEntry(index uint64) (bool, error)
	// WriteTimes returns the elapsed time of the write in progress, or 0, and the duration of the
	// longest completed write. Both exclude an allowance for the size of the write.
	WriteTimes() (now, longest time.Duration)
	// WriteLatency returns the duration of the last write of entries.
	WriteLatency() time.Duration
	// WrittenBytes returns the size of all entries that this process has written.
	WrittenBytes() int64
	// SnapshotDue returns a channel that is signaled when the log has grown large enough to need a
	// snapshot.
	SnapshotDue() <-chan struct{}
}

// Member is the part of a member that its [Transport] needs. The methods are called concurrently,
// even before raft has started. They must not block, except for MayFollow.
type Member interface {
	// Leader returns the leader that raft knows, or "". Term returns raft's current term.
	Leader() raft.ServerAddress
	Term() uint64
	// Voter returns the ID of an arbitrary voter in raft's latest configuration, for
	// bypassVoterCheck. If it returns "", raft votes only for candidates that are voters in that
	// configuration.
	Voter() raft.ServerID
	// Permit returns an error for a request that this member must neither send nor receive.
	Permit(request any) error
	// MayCampaign returns an error while this member must not campaign.
	MayCampaign() error
	// MayLead returns an error if this member must not send any RPC as the leader of a term. The
	// error is [ErrDeposed] if the member is not, or is no longer, that leader.
	MayLead(term uint64) error
	// MayWait reports whether the leader of a term may hold back requests until the peer replies to
	// heartbeats. While a request is held back, raft does not notice that the term is over or that
	// the peer was removed.
	MayWait(peer raft.ServerID, term uint64) bool
	// MayFollow is [Node.MayFollow].
	MayFollow(ctx context.Context, leader string, term uint64) error
	// Stays is [Node.Stays].
	Stays() bool
	// WaitForBusyLeader extends this follower's timeout, for as long as the calls continue.
	WaitForBusyLeader()
}

// TransportConfig configures a [Transport].
type TransportConfig struct {
	Self   string // the member's address, which is its server ID too
	Member Member

	MaxAppendEntries int // the entries in a full request

	Timeout          time.Duration // for the reply to one Raft RPC
	HeartbeatTimeout time.Duration // how long after a leader's request this member votes for no other candidate
	LeaderLease      time.Duration // how long a leader relies on a reply; shorter than HeartbeatTimeout

	RaftLogger hclog.Logger // for raft's transport
	Logger     *slog.Logger // for messages about unreachable peers
}

// Transport wraps raft's network transport with the workarounds in the package documentation. It
// implements raft.Transport, raft.WithPreVote and raft.WithClose, and is safe for concurrent use.
type Transport struct {
	*raft.NetworkTransport

	// Acks records the latest AppendEntries outside a pipeline that each peer has accepted.
	Acks Acks
	// Match records the match index of each peer.
	Match MatchIndex

	config     TransportConfig
	member     Member
	network    Network // network and log are nil until open
	log        EntryLog
	rpcs       chan raft.RPC  // inbound requests for raft
	prober     prober         // sends heartbeats on demand, to confirm leadership
	probes     probePool      // does the same faster, under heavy read load
	dialed     dialedConns    // the outbound connections of raft's transport
	intervals  idleIntervals  // how often an idle leader sends
	stickiness stickiness     // refuses votes shortly after a leader's request
	elections  electionTimer  // extends the election timeout on slow disks
	ties       tieBreaker     // avoids split votes between distant candidates
	commits    commitNotifier // tells a follower's raft the commit index for reads
	liveness   liveness       // which peers reply to heartbeats

	completeness completeness // refuses leaders that lack entries that this member has applied
	deposeGuard  deposeGuard  // after a start, delays deposing a leader of an earlier term

	mu       sync.Mutex
	catchUps map[raft.ServerID]Hold  // for followers that are catching up after a snapshot
	skips    map[raft.ServerID]Match // the latest attempt of skipAhead

	handleHeartbeat atomic.Pointer[func(raft.RPC)] // nil until raft has set it
	heartbeatLock   heartbeatLock                  // held while raft handles a heartbeat
	cpuDelay        func() time.Duration           // sched.Delay, which tests replace

	// transferTerm is the latest term whose leader asked this member to take over leadership.
	transferTerm  atomic.Uint64
	candidateTerm atomic.Uint64 // see CandidateTerm

	ctx    context.Context
	cancel context.CancelFunc
	wg     syncutil.Group
}

// Open starts sending and receiving. The caller must call [Transport.Close].
func (t *Transport) Open(n Network, l EntryLog) {
	t.network, t.log = n, l
	t.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:          stream{t},
		MaxPool:         maxPool,
		MaxRPCsInFlight: maxInFlight,
		Timeout:         t.config.Timeout,
		Logger:          t.config.RaftLogger,
	})

	// TimeoutScale affects only snapshots, for which raft's transport sends a token of a few bytes.
	// With a scale of 1, the follower gets Timeout per byte of the token to install the state.
	t.TimeoutScale = 1
	t.wg.Go(t.receive)
}

// NewTransport returns a transport that is not open yet. [Acks.SetPeerStickiness] can already be
// called.
func NewTransport(c TransportConfig) *Transport {
	t := &Transport{
		config:        c,
		member:        c.Member,
		rpcs:          make(chan raft.RPC),
		catchUps:      map[raft.ServerID]Hold{},
		heartbeatLock: make(heartbeatLock, 1),
		cpuDelay:      sched.Delay,

		intervals:  newIdleIntervals(c.HeartbeatTimeout, c.LeaderLease),
		stickiness: stickiness{timeout: c.HeartbeatTimeout},
		dialed:     dialedConns{open: map[*dialedConn]raft.ServerAddress{}},
		ties:       tieBreaker{timeout: c.HeartbeatTimeout},
		elections:  electionTimer{member: noopCandidate{}},
		liveness:   liveness{logger: c.Logger, logAfter: c.HeartbeatTimeout, startedAt: time.Now()},
	}

	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.completeness = completeness{mayFollow: c.Member.MayFollow, timeout: c.HeartbeatTimeout, queryTimeout: c.Timeout}
	t.commits.t = t
	t.probes.t = t
	t.prober = prober{t: t, wanted: map[probeTarget]chan struct{}{}}
	return t
}

// stream implements raft.StreamLayer with a [Network].
type stream struct{ t *Transport }

// Accept returns the next inbound Raft connection, with the fast path for heartbeats.
func (s stream) Accept() (net.Conn, error) {
	c, err := s.t.network.Accept()
	if err != nil {
		return nil, err
	}
	return &heartbeatConn{Conn: c, t: s.t, answers: make(chan raft.RPCResponse, 1)}, nil
}

// Dial ignores raft's timeout argument, because the network applies the same timeout itself.
func (s stream) Dial(to raft.ServerAddress, _ time.Duration) (net.Conn, error) {
	return s.t.dialed.dial(to, func() (net.Conn, error) { return s.t.network.Dial(s.t.ctx, string(to)) })
}

// Close does nothing: the network's owner closes it.
func (s stream) Close() error { return nil }

func (s stream) Addr() net.Addr { return address(s.t.config.Self) }

// address is a member's address as a net.Addr.
type address string

func (address) Network() string  { return "skiff" }
func (a address) String() string { return string(a) }

// header returns the header of each request that this member sends.
func (t *Transport) header() raft.RPCHeader {
	self := t.config.Self
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax,
		ID:              []byte(self),
		Addr:            t.EncodePeer(raft.ServerID(self), raft.ServerAddress(self)),
	}
}

// Interrupt cancels requests in flight, so that a shutdown of raft does not wait until a lost peer
// has timed out.
func (t *Transport) Interrupt() {
	t.cancel()
	if t.network != nil {
		t.network.Disconnect()
	}
}

// Close implements raft.WithClose.
func (t *Transport) Close() error {
	t.Interrupt()
	t.wg.Wait()
	if t.NetworkTransport == nil {
		return nil
	}
	t.CloseStreams()
	return t.NetworkTransport.Close()
}
