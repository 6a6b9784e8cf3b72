package replica

import (
	"context"
	"time"

	"github.com/skiffdb/skiff/internal/base/budget"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/limiter"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// lanes throttles background commands and large commands, so that they do not slow down normal
// commands.
type lanes struct {
	// Used on the leader:
	background *limiter.Lane // for background commands
	large      *limiter.Lane // for commands with large writes

	// Used on followers, in bytes of background commands:
	forwarded *budget.Share // in flight to the leader
	accepted  *budget.Share // in flight, or waiting to be forwarded
}

const (
	// A lane is a throttled queue for background commands or for large commands (limiter.Lane).
	// backgroundPause and largePause are the pause after a command in a lane, as a multiple of the
	// command's duration. Normal commands have the leader to themselves during the pause.
	// largePause is short, because a large write must still finish before its deadline.
	backgroundPause = 9
	largePause      = 1
	// maxLargeCost limits the total command.LargeCost of the large writes that the leader runs at
	// once. A single write may exceed it. A normal write can queue behind this much work.
	maxLargeCost = 1 << 10
	// largeMaxHold is how long a large write may block its lane, per unit of cost. It is ten times
	// the duration of one unit on two slow cores. When all commands are slow, because of distant
	// members or slow disks, large writes still get 33,000 operations or 8 MB per second.
	largeMaxHold = 30 * time.Microsecond
	// largeMaxWait is the queueing time after which a large write no longer causes a pause. It is a
	// fraction of the default request timeout, so that a write that would meet its deadline without
	// throttling still meets it.
	largeMaxWait = 3 * time.Second
	// maxWaiting limits the bytes of waiting background commands. They also get no more than
	// ClientMemory/backgroundMemoryDivisor, so that memory remains for other commands. Waiting
	// large writes get ClientMemory/largeMemoryDivisor.
	maxWaiting              = 64 << 20
	backgroundMemoryDivisor = 4
	largeMemoryDivisor      = 2
	// maxForwarded limits the bytes of background commands that a follower has in flight to the
	// leader. They wait at the leader, and must leave most of the follower's memory quota and
	// request slots there to its other commands. Each command counts as at least minForwarded
	// bytes.
	maxForwarded = 4 << 20
	minForwarded = 64 << 10
)

// newLanes returns the throttles for background and large commands. maxHold limits how long a
// running background command blocks the next. clientMemory is the node's memory for client
// requests, of which the waiting commands get a part.
func newLanes(maxHold time.Duration, clientMemory int64) lanes {
	waitingLimit := min(maxWaiting, clientMemory/backgroundMemoryDivisor)
	return lanes{
		background: limiter.NewLane(limiter.LaneConfig{
			Slots:     1,
			Pause:     backgroundPause,
			MaxHold:   maxHold,
			MaxQueued: int(waitingLimit),
		}),
		large: limiter.NewLane(limiter.LaneConfig{
			Slots:     maxLargeCost,
			Pause:     largePause,
			MaxHold:   largeMaxHold,
			MaxQueued: int(clientMemory / largeMemoryDivisor),
			MaxWait:   largeMaxWait,
		}),
		accepted:  budget.NewPool(waitingLimit, waitingLimit).NewShare(),
		forwarded: budget.NewPool(maxForwarded, maxForwarded).NewShare(),
	}
}

// beginForward blocks until a follower may send a command to the leader. Only background commands
// wait. The caller must call end after the reply.
func (l *lanes) beginForward(ctx context.Context, cmd []byte) (end func(), err error) {
	if !command.IsInBackground(cmd) {
		return func() {}, nil
	}

	size := max(len(cmd), minForwarded)
	if !l.accepted.TryAcquire(size) {
		return nil, limiter.ErrFull
	}
	if l.forwarded.Acquire(ctx, size) != nil {
		l.accepted.Release(size)
		return nil, errs.ContextError(ctx)
	}
	return func() { l.forwarded.Release(size); l.accepted.Release(size) }, nil
}

type urgentKey struct{}

// urgent returns a context in which this node, as the leader, proposes a command ahead of the
// waiting ones, even if it is large.
func urgent(ctx context.Context) context.Context { return context.WithValue(ctx, urgentKey{}, true) }

func isUrgent(ctx context.Context) bool { return ctx.Value(urgentKey{}) != nil }

// beginPropose blocks until the leader may propose a command. Only background commands and large
// commands wait, each kind in its own throttled queue (lane). The caller must call end after the
// command is applied.
func (l *lanes) beginPropose(ctx context.Context, leader *consensus.Raft, cmd []byte) (end func(), err error) {
	lane := l.background
	slots := 1
	if !command.IsInBackground(cmd) {
		// For each lane that it bypasses, the command counts as foreground traffic.
		l.background.NoteForeground()
		slots = command.LargeCost(cmd)
		if slots == 0 || isUrgent(ctx) {
			l.large.NoteForeground()
			return func() {}, nil
		}
		lane = l.large
	}

	ctx, cancel := untilLeaderChanges(ctx, leader.Epoch())
	defer cancel()
	if _, err := leader.Term(); err != nil { // check after Epoch, so that no leader change is missed
		return nil, err
	}

	end, err = lane.Begin(ctx, len(cmd), slots)
	if ctx.Err() != nil && err != nil {
		err = errs.ContextError(ctx)
	}
	return end, err
}
