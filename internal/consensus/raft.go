// Package consensus makes hashicorp/raft safe to depend on. [Raft] is one member of a cluster. It
// needs a log, a state machine and a network, and offers proposals, the read index, leadership
// transfer, configuration changes, and notifications of changes.
//
// All workarounds for hashicorp/raft belong here, each with a reference to raft's source or to the
// issue. docs/internals/upstream.md lists them, with minimal reproductions against the plain library. Most
// are in [Transport], which handles each request and each answer between raft and the network:
//
//   - Leadership is proved by answers to requests that were sent after the question, see [Acks].
//   - A member that has answered a leader votes for no other candidate until HeartbeatTimeout has
//     passed. Leases rely on that, see stickiness.go.
//   - A leader that was replaced, or whose disk hangs, sends nothing.
//   - A member follows no leader that lacks what it has applied, see completeness.go.
//   - Malformed requests, which would make raft panic, are rejected.
//   - Entries for a follower that is down wait, instead of failing again and again.
package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/limiter"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Config configures a [Raft].
type Config struct {
	Self string // the member's address, which is its server ID too
	Node Node

	Timeout          time.Duration // for a majority's answers, and for the answer to one of raft's requests
	HeartbeatTimeout time.Duration // how long after a leader's request this member votes for no other candidate
	ElectionTimeout  time.Duration
	LeaderLease      time.Duration // shorter than HeartbeatTimeout
	RetryWait        time.Duration // before a new leader retries Node.Prepare; doubles, up to 16 times as long

	MaxAppendEntries  int           // in one request
	SnapshotInterval  time.Duration // how often raft checks whether a snapshot is due
	SnapshotThreshold uint64        // how many new entries make one due

	Logger *slog.Logger
	Cause  func(context.Context) error // why a context has ended, for errors; context.Cause by default
}

// Node is the node that a [Raft] is part of. The methods are called concurrently, also while raft
// starts, and must not block, except for MayFollow and Prepare.
type Node interface {
	// Permit returns an error for a request that this member must neither send nor receive.
	Permit(request any) error
	// InCluster reports whether the node has its cluster's ID, at least in its log. Until then it
	// may vote only for a configured founder.
	InCluster() bool
	// MayCampaign returns an error while this member must not stand for election, and MayLead
	// while it must send nothing as a leader.
	MayCampaign() error
	MayLead() error
	// MayFollow asks the leader of a term, or a candidate, for the last entry that this member has
	// applied. It returns an error if that one lacks it, and ErrUnanswered if it has not answered. A
	// leader of an earlier term than this member's also has to prove that a majority follows it. It may
	// block until ctx ends.
	MayFollow(ctx context.Context, leader string, term uint64) error

	// AskToCampaign asks a voter to call [Transport.Campaign] for a term.
	AskToCampaign(ctx context.Context, voter string, term uint64) error

	// StateChanged and LeaderChanged report each change of raft's state and leader; "" means no
	// leader.
	StateChanged(raft.RaftState)
	LeaderChanged(leader string)
	// Prepare is called on a new leader that has applied all entries of earlier terms, before it
	// serves. If it fails, it is called again.
	Prepare(ctx context.Context) error
	// Leading reports, once per term, that this member is ready to serve as its leader.
	Leading(term uint64)
	// GiveWay weakens the node for a time, because it has stopped leading: it should stand for election
	// only if no other member is elected.
	GiveWay(d time.Duration)
	// Warn reports a problem that does not stop the member: its cause, and its consequence.
	Warn(err error, msg string, args ...any)
}

// StateMachine applies committed entries.
type StateMachine interface {
	raft.BatchingFSM
	// Applied returns the index of the last entry that was applied.
	Applied() uint64
}

// Stores are the network and the storage of a [Raft]. They must stay open until it has ended.
type Stores struct {
	Network   Network
	Log       Log
	State     StateMachine
	Snapshots raft.SnapshotStore // those opened for other members implement [Snapshot]
}

// Raft is one member of a cluster. Before it has started it is in term 0, knows no leader and has
// no configuration. It is safe for concurrent use.
type Raft struct {
	// Transport carries raft's messages.
	Transport *Transport

	config Config
	stores Stores                    // set by Start
	raft   atomic.Pointer[raft.Raft] // nil until raft.NewRaft has returned, which already calls methods that read it

	ctx     context.Context // the owner's
	wg      syncutil.Group  // this member's own goroutines
	pending syncutil.Group  // goroutines that wait for an answer of raft
	// muted is closed when one of raft's goroutines has ended. Calls to raft may then never return.
	muted    chan struct{}
	muteOnce sync.Once
	// shutdown shuts raft down. Only the first call of raft's Shutdown returns a future that waits.
	shutdown func() raft.Future

	applying  raftlog.Stopwatch           // measures the state machine
	hangs     atomic.Bool                 // this leader is stalled, and another member can lead
	proposals *limiter.Limiter            // limits the entries that raft has
	changing  chan struct{}               // holds a token while this leader changes the configuration
	reads     *syncutil.Coalescer[uint64] // proofs of leadership

	reloading sync.Mutex // held while raft's configuration is changed

	pieces   pieces
	hung     hungPeers
	silentIn atomic.Uint64 // the latest term in which this leader has given way

	// ready is the term in which this member, as the leader, has applied all entries of earlier
	// terms; 0 if none. Only then does its applied index include everything that was ever
	// acknowledged (Ongaro's thesis, section 6.4, step 1).
	ready atomic.Uint64
	// handedOver is the latest term in which this leader has begun a leadership transfer. Another
	// member may then be elected before the lease ends.
	handedOver atomic.Uint64
	// transferring is set while this leader transfers its leadership and accepts no writes.
	transferring atomic.Bool

	// memberChanges counts the elections of this member, and the members that it has begun or ended to
	// send entries to as the leader. The first one is 1. aloneSince and othersSince are its values when
	// this leader was last found to be the only member, and when it was not; 0 if that never was so.
	memberChanges, aloneSince, othersSince atomic.Uint64

	mu         sync.Mutex
	epoch      context.Context // ends when the leader may have changed or was lost
	endEpoch   context.CancelFunc
	epochBegan time.Time
}

// New returns a member that has not started. ctx ends its background work, and must end before the
// member is shut down.
func New(ctx context.Context, c Config) *Raft {
	if c.Cause == nil {
		c.Cause = context.Cause
	}
	r := &Raft{
		config: c, ctx: ctx, muted: make(chan struct{}),
		proposals: limiter.New(maxProposals, c.Timeout), changing: make(chan struct{}, 1),
	}
	r.Transport = newTransport(TransportConfig{
		Self: c.Self, Member: member{r},
		Timeout: c.Timeout, HeartbeatTimeout: c.HeartbeatTimeout, LeaderLease: c.LeaderLease,
		RaftLogger: NewLogger(c.Logger), Logger: c.Logger,
	})
	r.Transport.elections = electionTimer{configured: max(c.ElectionTimeout, c.HeartbeatTimeout), member: r}
	r.reads = syncutil.NewCoalescer(ctx, &r.wg, c.Cause, r.readIndex)
	r.epoch, r.endEpoch = context.WithCancel(context.Background())
	r.memberChanges.Store(1)
	return r
}

// Start starts raft. After an error [Raft.Shutdown] must still be called. If the log is damaged,
// the error has the cause.
func (r *Raft) Start(s Stores) error {
	r.stores = s
	r.Transport.open(s.Network, s.Log)
	var started *raft.Raft
	err := s.Log.StartRaft(func(entries raft.LogStore, stable raft.StableStore) (err error) {
		stable = timedStable{stable, &r.Transport.elections}
		started, err = raft.NewRaft(r.raftConfig(), timedState{s.State, &r.applying}, entries, stable, s.Snapshots, r.Transport)
		return err
	})
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}
	r.shutdown = sync.OnceValue(started.Shutdown)
	r.raft.Store(started)
	r.observe(started)
	r.wg.Go(r.followLeader)
	r.wg.Go(r.compactLog)
	r.wg.Go(r.watchStalls)
	r.wg.Go(r.watchProgress)
	return nil
}

func (r *Raft) raftConfig() *raft.Config {
	o := r.config
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(o.Self)
	c.Logger = NewLogger(o.Logger)
	c.HeartbeatTimeout = o.HeartbeatTimeout
	c.ElectionTimeout = max(o.ElectionTimeout, c.HeartbeatTimeout)
	// No other leader is elected before that. Reads do not rely on this timeout: they count
	// answers. If it were shorter, a leader that merely got no CPU for a while would cause an
	// election.
	c.LeaderLeaseTimeout = o.HeartbeatTimeout
	// After the last write, a follower may have to wait this long until it learns that the write is
	// committed, unless a read asks for it, see Transport.Commit. A leader also gets answers from
	// followers at this interval, besides those to heartbeats.
	c.CommitTimeout = min(o.HeartbeatTimeout/5, o.LeaderLease/4, 100*time.Millisecond)
	c.MaxAppendEntries = o.MaxAppendEntries
	c.BatchApplyCh = true
	c.SnapshotInterval = o.SnapshotInterval
	c.SnapshotThreshold = o.SnapshotThreshold
	c.TrailingLogs = 1                // the log itself keeps more
	c.NoSnapshotRestoreOnStart = true // the state machine is on disk
	c.NoLegacyTelemetry = true
	return c
}

// Mute must be called when one of raft's goroutines has ended, perhaps its main one. Calls to raft
// may then block until it is shut down.
func (r *Raft) Mute() { r.muteOnce.Do(func() { close(r.muted) }) }

// Muted returns a channel that Mute closes.
func (r *Raft) Muted() <-chan struct{} { return r.muted }

// BeginShutdown begins to shut raft down, and does not wait until it has ended. Unless Muted is
// closed, there must be no new calls. raft does not answer futures that are open when it is shut
// down. While it runs it answers all of them, without a quorum when the leader's lease ends. So
// BeginShutdown waits for them first.
func (r *Raft) BeginShutdown() {
	if !r.Started() {
		return
	}
	select {
	case <-r.muted:
	default:
		answered := make(chan struct{})
		go func() { r.wg.Wait(); r.pending.Wait(); close(answered) }()
		select {
		case <-answered:
		case <-r.muted:
		}
	}
	r.shutdown()
}

// Shutdown shuts raft down, and returns when it has ended. Close the transport afterwards.
func (r *Raft) Shutdown() error {
	if !r.Started() {
		return nil
	}
	r.BeginShutdown()
	r.Transport.Interrupt() // raft waits for its requests in flight
	err := r.shutdown().Error()
	r.wg.Wait()
	return err
}

// errNotAsked means that raft is shut down, and was not called.
var errNotAsked = lostLeadership(raft.ErrRaftShutdown)

// await calls ask, which calls raft, and returns its result, or an error when ctx ends. raft may
// block even before it accepts a request.
func (r *Raft) await(ctx context.Context, ask func() error) error {
	done := make(chan error, 1)
	if !r.pending.Go(func() { done <- ask() }) {
		return errNotAsked
	}
	select {
	case err := <-done:
		return lostLeadership(err)
	case <-ctx.Done():
		return r.config.Cause(ctx)
	}
}

// lostLeadership wraps errors of raft about lost leadership in [errs.ErrNoLeader], so that callers
// retry.
func lostLeadership(err error) error {
	for _, lost := range []error{
		raft.ErrNotLeader, raft.ErrLeadershipLost, raft.ErrRaftShutdown, raft.ErrEnqueueTimeout,
	} {
		if errors.Is(err, lost) {
			return fmt.Errorf("%w: %w", errs.ErrNoLeader, err)
		}
	}
	return err
}

// Barrier returns when this leader has committed and applied all earlier entries.
func (r *Raft) Barrier(ctx context.Context) error {
	return r.await(ctx, func() error { return r.raft.Load().Barrier(0).Error() })
}

// Snapshot takes a snapshot, if there is anything new, and truncates the log behind it.
func (r *Raft) Snapshot(ctx context.Context) error {
	err := r.await(ctx, func() error { return r.raft.Load().Snapshot().Error() })
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	return err
}

// compactLog takes a snapshot when the log requests one. raft itself only counts entries.
func (r *Raft) compactLog() {
	for {
		select {
		case <-r.stores.Log.SnapshotDue():
			if err := r.Snapshot(r.ctx); err != nil && r.ctx.Err() == nil {
				// The state machine has reported why.
				r.config.Logger.Warn("no snapshot taken", "err", err)
			}
		case <-r.ctx.Done():
			return
		}
	}
}

// Started reports whether raft runs, or has run.
func (r *Raft) Started() bool { return r.raft.Load() != nil }

// State returns raft's state; raft.Shutdown before it has started.
func (r *Raft) State() raft.RaftState {
	if r := r.raft.Load(); r != nil {
		return r.State()
	}
	return raft.Shutdown
}

// IsLeader reports whether raft is the leader. It may not be ready to serve yet, see [Raft.Term].
func (r *Raft) IsLeader() bool { return r.State() == raft.Leader }

// CurrentTerm returns the latest term that this member knows.
func (r *Raft) CurrentTerm() uint64 {
	if r := r.raft.Load(); r != nil {
		return r.CurrentTerm()
	}
	return 0
}

// Leader returns the address of the leader, or "" if none is known, or if it is this member and
// hangs.
func (r *Raft) Leader() string {
	started := r.raft.Load()
	if started == nil {
		return ""
	}
	leader := leaderOf(started, r.config.Self)
	if leader == r.config.Self && r.hangs.Load() {
		return ""
	}
	return leader
}

// LastIndex returns the index of the last entry in the log.
func (r *Raft) LastIndex() uint64 { return r.index((*raft.Raft).LastIndex) }

// CommitIndex returns the index of the last entry that this member knows to be committed.
func (r *Raft) CommitIndex() uint64 { return r.index((*raft.Raft).CommitIndex) }

// AppliedIndex returns the index of the last entry that raft has given to the state machine, or is
// about to.
func (r *Raft) AppliedIndex() uint64 { return r.index((*raft.Raft).AppliedIndex) }

func (r *Raft) index(of func(*raft.Raft) uint64) uint64 {
	if r := r.raft.Load(); r != nil {
		return of(r)
	}
	return 0
}

// LastContact returns when this follower last received a request from its leader; zero if never.
func (r *Raft) LastContact() (last time.Time) {
	if r := r.raft.Load(); r != nil {
		last = r.LastContact()
	}
	return last
}
