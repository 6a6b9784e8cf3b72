package limiter

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

// Lane throttles low-priority operations while foreground operations are running. It is safe for
// concurrent use.
//
// A lane has a fixed number of slots, and each operation acquires some of them in FIFO order. If a
// foreground operation (see [Lane.NoteForeground]) started while the operation ran, the slots stay
// blocked afterwards for a multiple of the operation's duration. For example, with one slot and a
// Pause of 9, an operation of 10 ms is followed by a pause of 90 ms, so the lane gets 10% of the
// time. Without foreground operations, the lane delays nothing.
type Lane struct {
	config LaneConfig
	slots  *semaphore.Weighted

	start          time.Time
	lastForeground atomic.Int64 // start of the latest foreground operation, in ns since start; 0 if never

	mu          sync.Mutex
	waitingSize int // total size of the waiting operations
}

// idleAfter is the time without foreground operations after which a lane stops throttling.
const idleAfter = time.Second

// ErrFull means that the operations waiting in a lane would exceed LaneConfig.MaxQueued.
var ErrFull = errors.New("too many background or large writes are queued")

// LaneConfig configures a Lane.
type LaneConfig struct {
	Slots int // number of slots in the lane
	// Pause is how long the slots stay blocked after an operation, as a multiple of the operation's
	// duration.
	Pause int
	// MaxHold limits how long a running operation blocks its slots. The limit is MaxHold times
	// Slots, or times the number of slots that the operation asked for if that is more. After that,
	// the slots are released without a pause. This guarantees a minimum rate when operations are
	// slow for another reason, such as network latency.
	MaxHold time.Duration
	// MaxQueued limits the total size of the waiting operations. One operation may always wait,
	// whatever its size.
	MaxQueued int
	// MaxWait is the waiting time from which an operation is no longer followed by a pause, so that
	// the operations queued behind it can meet their deadlines. 0 disables this.
	MaxWait time.Duration
}

// NewLane returns a lane.
func NewLane(c LaneConfig) *Lane {
	return &Lane{config: c, slots: semaphore.NewWeighted(int64(c.Slots)), start: time.Now()}
}

// NoteForeground must be called whenever a foreground operation starts, which is any operation
// outside the lane.
func (l *Lane) NoteForeground() { l.lastForeground.Store(max(int64(time.Since(l.start)), 1)) }

// foregroundIdle reports whether no foreground operation has started within idleAfter.
func (l *Lane) foregroundIdle() bool {
	last := l.lastForeground.Load()
	return last == 0 || time.Since(l.start)-time.Duration(last) >= idleAfter
}

// Begin blocks until an operation may start. size counts towards LaneConfig.MaxQueued during the
// wait. The operation acquires the given number of slots, or all slots if the lane has fewer. The
// caller must call end when the operation has finished. The error is ErrFull or the context's
// error.
func (l *Lane) Begin(ctx context.Context, size, slots int) (end func(), err error) {
	if l.foregroundIdle() {
		return func() {}, nil
	}

	taken := int64(min(slots, l.config.Slots))
	arrived := time.Now()
	if err := l.acquireSlots(ctx, size, taken); err != nil {
		return nil, err
	}

	release := sync.OnceFunc(func() { l.slots.Release(taken) })
	if l.foregroundIdle() { // throttling has stopped, so let the other waiters start too
		release()
		return func() {}, nil
	}

	waitedTooLong := l.config.MaxWait > 0 && time.Since(arrived) >= l.config.MaxWait
	begun := time.Since(l.start)
	holdTimer := time.AfterFunc(time.Duration(max(slots, l.config.Slots))*l.config.MaxHold, release)
	return func() {
		if !holdTimer.Stop() { // MaxHold has already released the slots
			return
		}

		pause := time.Duration(l.config.Pause) * (time.Since(l.start) - begun)
		noForegroundSince := time.Duration(l.lastForeground.Load()) < begun
		if waitedTooLong || noForegroundSince {
			pause = 0
		}
		l.releaseAfter(pause, release)
	}, nil
}

// releaseAfter calls release after d, or earlier if the foreground operations have stopped.
func (l *Lane) releaseAfter(d time.Duration, release func()) {
	if d <= 0 || l.foregroundIdle() {
		release()
		return
	}
	next := min(d, idleAfter)
	time.AfterFunc(next, func() { l.releaseAfter(d-next, release) })
}

// acquireSlots waits for slots. size counts towards MaxQueued during the wait.
func (l *Lane) acquireSlots(ctx context.Context, size int, slots int64) error {
	if !l.enqueue(size) {
		return ErrFull
	}
	defer l.dequeue(size)
	return l.slots.Acquire(ctx, slots)
}

// enqueue adds size to the waiting total. It returns false if that would exceed MaxQueued while
// other operations are waiting.
func (l *Lane) enqueue(size int) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.waitingSize > 0 && l.waitingSize+size > l.config.MaxQueued {
		return false
	}
	l.waitingSize += size
	return true
}

// dequeue undoes a successful enqueue.
func (l *Lane) dequeue(size int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waitingSize -= size
}
