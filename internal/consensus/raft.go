// Package consensus makes hashicorp/raft safe to depend on. [Raft] is one member of a cluster. It
// needs a log, a state machine and a network. It offers proposals, the read index, leadership
// transfer, configuration changes, and change notifications.
//
// All workarounds for hashicorp/raft belong here, each with a reference to raft's source or to the
// upstream issue. docs/internals/upstream.md lists them, with minimal reproductions against the
// plain library. Most are in [Transport], which intercepts every request and reply between raft and
// the network:
//   - Only replies to requests that were sent after a read started can confirm leadership; see
//     [Acks].
//   - A member that has replied to a leader votes for no other candidate until HeartbeatTimeout has
//     passed, except in a leadership transfer. Leader leases rely on that; see stickiness.go. If the
//     leader has no lease, and its process dies, the member does not wait; see crash.go.
//   - A leader that was deposed, or whose disk is hung, sends nothing.
//   - A member does not follow a leader that lacks entries that the member has applied; see
//     completeness.go.
//   - Malformed requests, which would make raft panic, are rejected.
//   - Entries for an unreachable follower are held back, instead of failing repeatedly.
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
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Config configures a [Raft].
type Config struct {
	Self string // the member's address, which is its server ID too
	Node Node

	Timeout          time.Duration // for confirming leadership, and for the reply to one Raft RPC
	HeartbeatTimeout time.Duration // how long after a leader's request this member votes for no other candidate
	ElectionTimeout  time.Duration
	// LeaderLease is how long a leader serves lease reads after a majority has confirmed its
	// leadership. It is shorter than HeartbeatTimeout.
	LeaderLease time.Duration
	RetryWait   time.Duration // initial backoff for retries of Node.Prepare; doubles up to 16 times this value

	MaxAppendEntries  int           // entries per request
	SnapshotInterval  time.Duration // how often raft checks whether a snapshot is due
	SnapshotThreshold uint64        // how many new entries make a snapshot due

	Logger *slog.Logger
	Cause  func(context.Context) error // returns why a context is done, for errors; default context.Cause
}

// Node is the node that owns a [Raft]. The methods are called concurrently, even while raft is
// starting. They must not block, except for MayFollow, AskToCampaign and Prepare.
type Node interface {
	// Permit returns an error for a request that this member must neither send nor receive.
	Permit(request any) error
	// InCluster reports whether the node has its cluster's ID, at least in its log. Until then it
	// may vote only for a configured initial member.
	InCluster() bool
	// MayCampaign returns an error while this member must not campaign. MayLead returns an error
	// while it must not send any RPC as a leader.
	MayCampaign() error
	MayLead() error
	// Stays reports whether this member wants to keep the leadership while it is out of CPU. Its
	// followers then wait longer for it, also if it has crashed.
	Stays() bool
	// MayFollow asks the leader of a term, or a candidate, whether it has the last entry that this
	// member has applied. It returns an error if the entry is missing, and ErrUnanswered if there
	// is no reply. A leader of an earlier term than this member's must also prove that a majority
	// follows it. MayFollow may block until ctx is done.
	MayFollow(ctx context.Context, leader string, term uint64) error

	// AskToCampaign asks a voter to call [Transport.Campaign] for a term. See [ErrDeclined].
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
	// Weaken is called when this leader steps aside because it cannot replicate; see progress.go.
	// For the duration d, the node should campaign only if no other member gets elected.
	Weaken(d time.Duration)
	// Warn reports a problem that does not stop the member. err is the cause, and msg the
	// consequence.
	Warn(err error, msg string, args ...any)
}

// StateMachine applies committed entries.
type StateMachine interface {
	raft.BatchingFSM
	// Applied returns the index of the last entry that was applied.
	Applied() uint64
}

// Stores are the network and the storage of a [Raft]. They must stay open until [Raft.Shutdown] has
// returned.
type Stores struct {
	Network   Network
	Log       Log
	State     StateMachine
	Snapshots raft.SnapshotStore // snapshots opened for a transfer must implement [Snapshot]
}

// Raft is one member of a cluster. Before it has started it is in term 0, knows no leader and has
// no configuration. It is safe for concurrent use.
type Raft struct {
	// Transport carries raft's messages.
	Transport *Transport

	config Config
	stores Stores // set by Start
	// nil until raft.NewRaft returns; NewRaft already calls methods that read this field
	raft atomic.Pointer[raft.Raft]

	ctx     context.Context // the context passed to New
	wg      syncutil.Group  // this member's own goroutines
	pending syncutil.Group  // goroutines that are waiting for a raft future
	// muted is closed when one of raft's goroutines has been terminated. Calls to raft may then
	// never return.
	muted    chan struct{}
	muteOnce sync.Once
	// shutdown shuts raft down. Only the first call of raft's Shutdown returns a future that waits.
	shutdown func() raft.Future

	applyWatch    raftlog.Stopwatch           // times the state machine's batches
	leaderStalled atomic.Bool                 // this leader is stalled, and other voters exist
	proposals     *limiter.Limiter            // limits the proposals in flight
	changes       changeQueue                 // mutex, held during a configuration change
	lastPromotion atomic.Uint64               // see LastPromotion
	leaderHungUp  chan struct{}               // signaled by HungUp
	reads         *syncutil.Coalescer[uint64] // batches leadership confirmations for ReadIndex

	reloadMu        sync.Mutex    // held while raft's configuration is changed
	electionTimeout time.Duration // without grace; guarded by reloadMu
	leaderBusyAt    time.Time     // when the leader last marked a heartbeat; guarded by reloadMu

	pieces         ackedPieces   // progress of large messages to each follower
	hung           hungPeers     // followers that report a hung disk
	steppedAsideIn atomic.Uint64 // the latest term in which this leader stepped aside

	noProgress atomic.Pointer[[]raft.ServerID] // the latest result of stalledFollowers

	// readyTerm is the latest term in which this member, as the leader, has applied all entries of
	// earlier terms, or 0. Only then does its applied index include everything that was ever
	// acknowledged (Ongaro's thesis, section 6.4, step 1).
	readyTerm atomic.Uint64
	// transferTerm is the latest term in which a voter may have got this leader's request to campaign.
	// In that term, another member may be elected before the lease expires.
	transferTerm atomic.Uint64
	// transferring is set while this leader transfers its leadership and accepts no writes.
	transferring atomic.Bool

	// memberChanges is a generation counter that starts at 1. It grows when raft's state changes,
	// and when this leader starts or stops replicating to a member. isSingleNodeLeader caches its
	// result per generation: aloneGeneration is the last generation in which this leader was the
	// only member, and sharedGeneration the last in which it was not. Both are 0 initially.
	memberChanges, aloneGeneration, sharedGeneration atomic.Uint64

	// An epoch is a period in which this member sees no change of leader; see Epoch.
	mu         sync.Mutex
	epoch      context.Context // canceled when the leader may have changed or was lost
	endEpoch   context.CancelFunc
	epochBegan time.Time
}

// New returns a member that has not started. Canceling ctx stops its background work. ctx must be
// canceled before the member is shut down.
func New(ctx context.Context, c Config) *Raft {
	if c.Cause == nil {
		c.Cause = context.Cause
	}

	r := &Raft{
		config:       c,
		ctx:          ctx,
		muted:        make(chan struct{}),
		leaderHungUp: make(chan struct{}, 1),
		proposals:    limiter.New(maxProposals, c.Timeout),
	}

	r.Transport = NewTransport(TransportConfig{
		Self:             c.Self,
		Member:           member{r},
		MaxAppendEntries: c.MaxAppendEntries,
		Timeout:          c.Timeout,
		HeartbeatTimeout: c.HeartbeatTimeout,
		LeaderLease:      c.LeaderLease,
		RaftLogger:       NewLogger(c.Logger),
		Logger:           c.Logger,
	})
	r.Transport.elections = electionTimer{configured: max(c.ElectionTimeout, c.HeartbeatTimeout), member: r}
	r.electionTimeout = r.Transport.elections.configured

	r.reads = syncutil.NewCoalescer(ctx, &r.wg, c.Cause, r.readIndex).Overlapping()
	r.epoch, r.endEpoch = context.WithCancel(context.Background())
	r.memberChanges.Store(1) // 0 would match the empty cache of isSingleNodeLeader
	return r
}

// Start starts raft. [Raft.Shutdown] must be called even after an error. If the log is damaged, the
// error wraps the cause.
func (r *Raft) Start(s Stores) error {
	r.stores = s
	r.proposals.SetSyncTime(r.writeLatency)
	r.Transport.Open(s.Network, s.Log)

	var instance *raft.Raft
	err := s.Log.StartRaft(func(entries raft.LogStore, stable raft.StableStore) (err error) {
		stable = timedStableStore{StableStore: stable, timer: &r.Transport.elections}
		stable = &voteStore{StableStore: stable}
		stable = termStore{StableStore: stable, term: r.CurrentTerm, heartbeats: r.Transport.heartbeatLock}
		state := timedState{StateMachine: s.State, applyWatch: &r.applyWatch}
		instance, err = raft.NewRaft(r.raftConfig(), state, entries, stable, s.Snapshots, r.Transport)
		return err
	})
	if err != nil {
		return fmt.Errorf("start raft: %w", err)
	}

	r.shutdown = sync.OnceValue(instance.Shutdown)
	r.raft.Store(instance)
	r.observe(instance)

	stopGrace := sched.Watch(r.updateGrace)
	r.wg.Go(r.watchLeader)
	r.wg.Go(r.compactLog)
	r.wg.Go(func() { defer stopGrace(); r.watchStalls() })
	r.wg.Go(r.watchProgress)
	r.wg.Go(r.campaignOnTime)
	r.wg.Go(r.watchCrashes)
	r.wg.Go(r.drainFormerMembers)
	return nil
}

// raftConfig translates the Config into hashicorp/raft's configuration.
func (r *Raft) raftConfig() *raft.Config {
	o := r.config
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(o.Self)
	c.Logger = NewLogger(o.Logger)
	c.HeartbeatTimeout = o.HeartbeatTimeout
	c.ElectionTimeout = max(o.ElectionTimeout, c.HeartbeatTimeout)

	// Followers wait this long for a silent leader. Reads do not rely on LeaderLeaseTimeout, because
	// they count replies. With a shorter value, a leader that is briefly starved of CPU would cause an
	// election.
	c.LeaderLeaseTimeout = o.HeartbeatTimeout
	// After the last write, a follower may wait this long to learn that the write is committed,
	// unless a read needs the commit index sooner; see Transport.Commit. The leader also gets
	// replies from followers at this interval, in addition to heartbeat replies.
	c.CommitTimeout = min(o.HeartbeatTimeout/5, o.LeaderLease/4, 100*time.Millisecond)

	c.MaxAppendEntries = o.MaxAppendEntries
	c.BatchApplyCh = true
	c.SnapshotInterval = o.SnapshotInterval
	c.SnapshotThreshold = o.SnapshotThreshold
	c.TrailingLogs = 1                // the log store retains more entries on its own
	c.NoSnapshotRestoreOnStart = true // the state machine is on disk
	c.NoLegacyTelemetry = true
	return c
}

// Mute must be called when one of raft's goroutines, possibly its main goroutine, has been
// terminated after a storage error. Calls to raft may then block until it is shut down, so
// BeginShutdown no longer waits for them.
func (r *Raft) Mute() { r.muteOnce.Do(func() { close(r.muted) }) }

// Muted returns a channel that Mute closes.
func (r *Raft) Muted() <-chan struct{} { return r.muted }

// BeginShutdown starts to shut raft down, without waiting for the shutdown to complete. There must
// be no new calls, unless Muted is closed.
//
// raft never resolves futures that are still open at shutdown. While it runs, it resolves every
// future, without a quorum when the leader's lease expires. So BeginShutdown first waits for the
// open futures.
func (r *Raft) BeginShutdown() {
	if !r.Started() {
		return
	}
	select {
	case <-r.muted: // one of raft's goroutines was terminated, so the futures may never resolve
	default:
		futuresResolved := make(chan struct{})
		go func() { r.wg.Wait(); r.pending.Wait(); close(futuresResolved) }()
		select {
		case <-futuresResolved:
		case <-r.muted:
		}
	}
	r.shutdown()
}

// Shutdown shuts raft down, and waits until it has stopped. Close the transport afterwards.
func (r *Raft) Shutdown() error {
	if !r.Started() {
		return nil
	}

	r.BeginShutdown()
	r.Transport.Interrupt() // raft waits for its requests in flight
	err := r.shutdown().Error()
	r.wg.Wait()
	r.pending.Wait()
	return err
}

// errNotSubmitted means that a call was not passed to raft, because raft is shutting down.
var errNotSubmitted = lostLeadership(raft.ErrRaftShutdown)

// await runs call, which calls into raft, on another goroutine. It returns the result, or an error
// as soon as ctx is done. The goroutine is needed because raft may block even before it accepts a
// request.
func (r *Raft) await(ctx context.Context, call func() error) error {
	done := make(chan error, 1)
	if !r.pending.Go(func() { done <- call() }) {
		return errNotSubmitted
	}
	select {
	case err := <-done:
		return lostLeadership(err)
	case <-ctx.Done():
		return r.config.Cause(ctx)
	}
}

// lostLeadership wraps raft's errors about lost leadership in [errs.ErrNoLeader], so that callers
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

// Barrier returns when this leader has committed and applied all earlier entries. It appends an
// entry, so it returns [ErrTransferring] during a leadership transfer.
func (r *Raft) Barrier(ctx context.Context) error {
	return r.await(ctx, func() error {
		return r.unlessTransferring(func() error { return r.wait(r.raft.Load().Barrier(0)) })
	})
}

// Snapshot takes a snapshot, if there is anything new, and truncates the log behind it.
func (r *Raft) Snapshot(ctx context.Context) error {
	err := r.await(ctx, func() error { return r.wait(r.raft.Load().Snapshot()) })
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
				// The state machine has already reported the cause.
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

// Leader returns the leader's address. It returns "" if no leader is known, or if this member is
// the leader and is stalled.
func (r *Raft) Leader() string {
	instance := r.raft.Load()
	if instance == nil {
		return ""
	}
	leader := leaderOf(instance, r.config.Self)
	if leader == r.config.Self && r.leaderStalled.Load() {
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

// index returns the index that get reads from raft, or 0 before raft has started.
func (r *Raft) index(get func(*raft.Raft) uint64) uint64 {
	if r := r.raft.Load(); r != nil {
		return get(r)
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
