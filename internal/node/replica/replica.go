// Package replica forwards a node's writes to the leader, and makes reads wait for their read
// index.
//
// Writes and read indexes need the leader. Every node accepts such requests, and runs them with
// [Replica.AtLeader]: locally if it is the leader, and otherwise by an RPC to the leader's Replica.
// This package does not read data: a node reads its own state after [Replica.AwaitReadable] has
// returned.
package replica

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/clock"
	"github.com/skiffdb/skiff/internal/base/dedup"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/kv/txn/keyqueue"
	"github.com/skiffdb/skiff/internal/node/diskspace"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Config holds the dependencies of a Replica, which its node provides.
type Config struct {
	Address string
	Raft    *consensus.Raft
	Peers   *rpc.Pool // for requests to other nodes
	State   *statemachine.Machine
	Levels  command.Levels // feature levels that this version supports
	Time    *clock.Cluster // cluster time, for stamping commands
	Feed    *feed.Feed     // change feed for the watches on this node
	Logger  *slog.Logger

	Compress bool // as the leader, the node compresses large values

	// The node's options of the same names.
	HeartbeatTimeout, ElectionTimeout             time.Duration
	RPCTimeout, RequestTimeout, InactivityTimeout time.Duration
	ClientMemory                                  int64
	Retry                                         session.RetryPolicy

	Process   rpc.Node                // knows this process's identity, and which others were replaced
	ClusterID func() wire.ClusterID   // zero while unknown
	Space     func() diskspace.Report // this node's free disk space
	// WaitApplied blocks until the state has applied all entries up to index.
	WaitApplied func(ctx context.Context, index uint64) error
	// UntilStopped derives a context that is also canceled when the node stops.
	UntilStopped func(context.Context) (context.Context, context.CancelFunc)
	// Diverged stops the node, because it has applied an entry, at or before index, that the
	// cluster does not have.
	Diverged func(index uint64) error
}

// Replica reads and writes for a node. It is safe for concurrent use.
type Replica struct {
	config Config
	raft   *consensus.Raft
	peers  *rpc.Pool
	state  *statemachine.Machine
	ctx    context.Context // canceled when the node stops

	readIndexes  *syncutil.Coalescer[uint64] // shares one read index request among waiting reads
	readMisses   missRate                    // how often the state is behind the read index
	voucher      voucher                     // confirms the leader's term in requests for a read index
	writers      writers                     // sessions for the writes that start on this node
	abandoned    session.Abandoned           // of all writers
	proposals    dedup.Table[command.Status] // the commands without a session that this node has applied as the leader
	lanes        lanes                       // throttles background commands and large commands
	spaceGuard   *diskspace.Guard            // refuses commands when the disks are full
	retryLocks   keyqueue.Queues             // used while this node is the leader
	lockCalls    protocol.LockCalls          // limits the concurrent LockKey requests to the leader
	peerProgress progressPoller              // waits for other members to apply the log
	leases       *lease.Keeper               // grants and expires leases while this node is the leader
	overload     overload                    // counts the writes that were given up, and knows whether that is due to overload
	catchUp      catchUp                     // the log index at which this node has caught up
}

// New returns the replica of a starting node. ctx is canceled when the node stops. The replica
// starts goroutines in wg, for which the node waits.
func New(ctx context.Context, wg *syncutil.Group, c Config) *Replica {
	r := &Replica{config: c, raft: c.Raft, peers: c.Peers, state: c.State, ctx: ctx}
	r.readIndexes = syncutil.NewCoalescer(ctx, wg, errs.ContextError, func(ctx context.Context) (uint64, error) {
		return r.fetchReadIndex(ctx, ByHeartbeats)
	}).Overlapping()
	r.voucher = voucher{
		address: c.Address,
		applied: c.State.Applied,
		self:    c.Process.Self,
		follows: c.Raft.Transport.Follows,
	}

	r.writers = r.newWriters()
	r.lanes = newLanes(c.RPCTimeout, c.ClientMemory)
	r.spaceGuard = r.newSpaceGuard(wg)
	r.lockCalls = protocol.NewLockCalls(protocol.MaxLockCalls)
	r.peerProgress.wg = wg
	r.leases = r.newKeeper()
	return r
}

// Run runs the replica's background tasks, and returns after the node has stopped them.
func (r *Replica) Run() {
	var running sync.WaitGroup
	defer running.Wait()

	running.Go(r.measureClocksLoop)
	running.Go(r.expireIdleSessions)
	running.Go(r.followCommits)
	running.Go(r.keepLeases)
	running.Go(r.watchOverload)
}

// ErrUnknownLeader is an [errs.ErrNoLeader] for a request that was not sent to any node. Compare it
// with ==, not errors.Is: the cause of another error, such as a context's cause, may wrap the error
// of an earlier request.
var ErrUnknownLeader = fmt.Errorf("%w", errs.ErrNoLeader)

// AtLeader runs a request at the leader. If this node is the leader, it calls local. Otherwise it
// calls remote, which sends the request; the context of remote is canceled when the leader changes.
// If no leader is known, AtLeader calls neither, and returns [ErrUnknownLeader].
func (r *Replica) AtLeader(
	ctx context.Context, local func(context.Context) error, remote func(ctx context.Context, leader string) error,
) error {
	epoch := r.raft.Epoch() // before Leader, so that no leader change is missed
	switch leader := r.raft.Leader(); leader {
	case "":
		return ErrUnknownLeader
	case r.config.Address:
		return local(ctx)
	default:
		ctx, cancel := untilLeaderChanges(ctx, epoch)
		defer cancel()
		return remote(ctx, leader)
	}
}

// untilLeaderChanges derives a context from ctx that is also canceled when the leader may have
// changed. epoch signals that, and comes from [consensus.Raft.Epoch].
func untilLeaderChanges(ctx, epoch context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(epoch, func() { cancel(consensus.ErrLeaderChanged) })
	return ctx, func() { stop(); cancel(nil) }
}

// LeaderChanged returns a channel that is closed when the leader may have changed.
func (r *Replica) LeaderChanged() <-chan struct{} { return r.raft.Epoch().Done() }
