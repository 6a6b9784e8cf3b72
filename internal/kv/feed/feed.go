// Package feed is the change feed: it delivers changes of the state to watchers, in log order.
//
// The Raft log is the history. A [Feed] reads each new entry once, and queues it for the watchers
// of the changed keys. Watchers that start in the past share a [logScanner] until they have caught
// up, because thousands may reconnect at once. A watcher that consumes too slowly is detached, and
// reads the log itself. Entries that the local log no longer contains are fetched from another
// member.
package feed

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// ErrCompacted means that the log no longer contains a required entry.
var ErrCompacted = errors.New("history compacted")

// ErrUnknownVersion means that a watch's start position is not part of this cluster's history.
var ErrUnknownVersion = errors.New("wrong cursor")

// CompactedError is an ErrCompacted with the missing index and the oldest available index.
type CompactedError struct {
	Wanted uint64 // index of the first missing entry
	Oldest uint64 // oldest index at any reachable member; 0 if unknown
}

func (e *CompactedError) Error() string {
	if e.Oldest == 0 {
		return fmt.Sprintf("%v: no reachable member has version %d", ErrCompacted, e.Wanted)
	}
	return fmt.Sprintf("%v: no reachable member has version %d; the oldest available version is %d", ErrCompacted, e.Wanted, e.Oldest)
}

// Is reports whether target is ErrCompacted.
func (e *CompactedError) Is(target error) bool { return target == ErrCompacted }

// Source is the history of the state. It is safe for concurrent use.
type Source interface {
	// Applied returns the index of the last applied entry. Advanced returns a channel that is
	// closed when the applied index next grows, or at once if it has reached index.
	Applied() uint64
	Advanced(index uint64) <-chan struct{}
	// Read returns the changes of an applied entry, or nil for an entry without changes. The error
	// is ErrCompacted if the log no longer contains the entry.
	Read(index uint64) (*Commit, error)
	// Fetch requests the commits from index onwards from another member. next is the first index
	// that the result does not cover.
	Fetch(ctx context.Context, index uint64, ranges []util.Range) (commits []Commit, next uint64, err error)
}

// The lags, in entries, below which a watcher joins the recent and the near catch-up queue. So a
// watcher that was disconnected briefly does not wait for a scan of old history, which may take
// minutes. And one that starts after its own write, like a lock's waiter, waits for neither.
const maxRecentLag, maxNearLag = 500, 100_000

// maxDetachedReads limits concurrent log reads by detached watchers, so that they do not starve the
// other watchers.
const maxDetachedReads = 8

// Feed serves the watchers of a node. It is safe for concurrent use.
type Feed struct {
	source        Source
	ctx           context.Context // cancelled when the node stops
	wg            *syncutil.Group // for the scanners' goroutines
	detachedReads chan struct{}   // semaphore for reads by detached watchers

	openWatchers atomic.Int64  // number of open watchers
	firstWatcher chan struct{} // see FirstWatcher

	mu                sync.Mutex
	live              *logScanner  // follows the applied index; nil if no watcher needs it
	recent, near, far catchUpQueue // for lagging watchers, see maxNearLag
}

// catchUpQueue holds the two log scanners that serve lagging watchers. A watcher that needs entries
// that the running scanner has already passed joins the waiting scanner, which starts next. A
// running scanner never moves back, so it finishes however many watchers arrive.
type catchUpQueue struct{ running, waiting *logScanner }

// New returns a feed that stops when ctx is done. It starts its goroutines on wg.
func New(ctx context.Context, wg *syncutil.Group, source Source) *Feed {
	return &Feed{
		source:        source,
		ctx:           ctx,
		wg:            wg,
		detachedReads: make(chan struct{}, maxDetachedReads),
		firstWatcher:  make(chan struct{}, 1),
	}
}

// Watchers returns the number of watchers that are not closed.
func (f *Feed) Watchers() int { return int(f.openWatchers.Load()) }

// FirstWatcher returns a channel that is signaled when the number of watchers rises from 0 to 1.
// The signal may be outdated.
func (f *Feed) FirstWatcher() <-chan struct{} { return f.firstWatcher }

// attach adds a watcher to a log scanner that will read all entries from w.nextIndex on. That is
// the live scanner, which follows the applied index, unless the watcher lags behind it. Lagging
// watchers share catch-up scanners, with separate queues for short and long lags. The caller holds
// mu.
func (f *Feed) attach(w *Watcher) {
	applied := f.source.Applied()
	switch {
	case f.live != nil && f.live.delivered < w.nextIndex: // the live scanner has not passed w
		f.live.add(w)
	case f.live == nil && applied < w.nextIndex: // w is up to date
		f.live = &logScanner{delivered: applied}
		f.live.add(w)
		f.startScanner(f.live)
	case applied-w.nextIndex < maxRecentLag:
		f.catchUp(&f.recent, w)
	case applied-w.nextIndex < maxNearLag:
		f.catchUp(&f.near, w)
	default:
		f.catchUp(&f.far, w)
	}
}

// catchUp adds a lagging watcher to the running log scanner of a queue, if that scanner has not
// passed the watcher yet. Otherwise the watcher joins the waiting scanner, which will start at the
// oldest entry that its watchers need. The caller holds mu.
func (f *Feed) catchUp(queue *catchUpQueue, w *Watcher) {
	if queue.running != nil && queue.running.delivered < w.nextIndex {
		queue.running.add(w)
		return
	}
	if queue.waiting == nil {
		queue.waiting = &logScanner{catchUpQueue: queue, delivered: w.nextIndex - 1}
	}
	queue.waiting.delivered = min(queue.waiting.delivered, w.nextIndex-1)
	queue.waiting.add(w)
	if queue.running == nil {
		f.startNextScanner(queue)
	}
}

// startNextScanner replaces the running scanner of a catch-up queue with the waiting scanner, and
// starts it if there is one. The caller holds mu.
func (f *Feed) startNextScanner(queue *catchUpQueue) {
	queue.running = queue.waiting
	queue.waiting = nil
	if queue.running != nil {
		f.startScanner(queue.running)
	}
}
