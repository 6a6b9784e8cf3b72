// Package replica forwards a node's writes to the leader, and makes reads wait for their read
// index.
//
// A write and a read index need the leader. Every node takes the requests for them, and runs them at the leader with
// [Replica.AtLeader]: here or by a message to another node, whose replica serves it. Reads of data are not part of this
// package: a node reads its own state once [Replica.AwaitReadable] has returned.
package replica

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/clock"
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

// Config is what a replica needs from its node.
type Config struct {
	Address string
	Raft    *consensus.Raft
	Peers   *rpc.Pool // for requests to other nodes
	State   *statemachine.Machine
	Levels  command.Levels // that this version supports
	Time    *clock.Cluster // for the stamps of commands
	Feed    *feed.Feed     // of the watches on this node
	Logger  *slog.Logger

	// These are the options of the node.
	HeartbeatTimeout, ElectionTimeout             time.Duration
	RPCTimeout, RequestTimeout, InactivityTimeout time.Duration
	ClientMemory                                  int64
	Retry                                         session.RetryPolicy

	ClusterID func() wire.ClusterID   // zero while it is not known
	Space     func() diskspace.Report // of this node
	// WaitApplied returns when the state has all entries up to an index.
	WaitApplied func(ctx context.Context, index uint64) error
	// UntilStopped returns a context that ends with another one, and with the node.
	UntilStopped func(context.Context) (context.Context, context.CancelFunc)
	// Diverged stops the node, because its state has an entry, at an index or before, that the cluster does not have.
	Diverged func(index uint64) error
}

// Replica reads and writes for a node. It is safe for concurrent use.
type Replica struct {
	config Config
	raft   *consensus.Raft
	peers  *rpc.Pool
	state  *statemachine.Machine
	ctx    context.Context // ends with the node

	reads     *syncutil.Coalescer[uint64] // requests for read indexes, one for all waiting reads
	behind    missRate                    // of the state, at the start of a read
	writers   writers
	lanes     lanes
	space     *diskspace.Guard
	turns     keyqueue.Queues
	turnCalls protocol.TurnCalls
	progress  progress // of other members
	leases    *lease.Keeper
	catchUp   catchUp
}

// New returns the replica of a node that has begun to start. ctx ends when the node stops, and wg makes it wait for
// goroutines.
func New(ctx context.Context, wg *syncutil.Group, c Config) *Replica {
	r := &Replica{config: c, raft: c.Raft, peers: c.Peers, state: c.State, ctx: ctx}
	r.reads = syncutil.NewCoalescer(ctx, wg, errs.ContextError, func(ctx context.Context) (uint64, error) {
		return r.askIndex(ctx, ByHeartbeats)
	})
	r.writers = r.newWriters()
	r.lanes = newLanes(c.RPCTimeout, c.ClientMemory)
	r.space = r.newSpaceGuard(wg)
	r.turnCalls = make(protocol.TurnCalls, protocol.MaxTurnCalls)
	r.progress.wg = wg
	r.leases = r.newKeeper()
	return r
}

// Run does the work in the background, until the node stops.
func (r *Replica) Run() {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(r.watchClocks)
	running.Go(r.endSilentSessions)
	running.Go(r.followCommits)
	running.Go(r.keepLeases)
}

// ErrUnknownLeader is the [errs.ErrNoLeader] of a request that no node has received. Compare it with ==: the
// causes of other errors, such as that of a context, may contain the error of an earlier request.
var ErrUnknownLeader = fmt.Errorf("%w", errs.ErrNoLeader)

// AtLeader runs a request at the leader: with here if this node leads, and otherwise with there, which sends it. The
// context of there ends when the leader changes. If this node knows no leader, it calls neither, and returns
// [ErrUnknownLeader].
func (r *Replica) AtLeader(ctx context.Context, here func(context.Context) error, there func(ctx context.Context, leader string) error) error {
	epoch := r.raft.Epoch() // before Leader, so that no change is missed
	switch leader := r.raft.Leader(); leader {
	case "":
		return ErrUnknownLeader
	case r.config.Address:
		return here(ctx)
	default:
		ctx, cancel := untilLeaderChanges(ctx, epoch)
		defer cancel()
		return there(ctx, leader)
	}
}

// untilLeaderChanges returns a context that ends with ctx or with an epoch, see [consensus.Raft.Epoch].
func untilLeaderChanges(ctx, epoch context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(epoch, func() { cancel(consensus.ErrLeaderChanged) })
	return ctx, func() { stop(); cancel(nil) }
}

// LeaderChanged returns a channel that is closed when the leader may have changed.
func (r *Replica) LeaderChanged() <-chan struct{} { return r.raft.Epoch().Done() }
