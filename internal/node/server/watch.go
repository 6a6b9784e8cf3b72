package server

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/database"
)

// abandonedAfter is the time without a request after which a watch may be evicted for a new watch.
// A client that fails over and returns closes its old watches late, or never.
const abandonedAfter = time.Second

// remoteWatch is a watch that the node keeps open between a client's requests.
type remoteWatch struct {
	database.Watch
	units int // units acquired from quota.watches

	// For the worker goroutine that produces the watch's results for a sharedPoll:
	ctx         context.Context // cancelled by Close
	cancel      context.CancelFunc
	startWorker sync.Once
	resumed     chan uint64 // receives the index after which the client wants the next changes

	// For example, the client has all changes up to index 10, and the next change is at 50. Then
	// sentUpTo is 10, and quietUpTo can be 49. A request for the changes after any index from 10 to
	// 49 continues the watch. Any other index rewinds it.
	mu           sync.Mutex // one request at a time
	sentUpTo     uint64     // all changes up to this index were sent to the client
	quietUpTo    uint64     // if above sentUpTo, the watch has no changes between the two
	mustRewind   bool       // the last request read commits without sending them, so read them again
	failure      error      // the error that the worker has left for the next request
	unsharedLeft int        // how many more replies tell the client not to use the sharedPoll
}

// unsharedReplies is the number of replies for which a watch keeps using its own requests after a
// large reply, instead of the long poll that a connection's watches share. A large result in that
// sharedPoll costs a round trip and a second read of the log.
const unsharedReplies = 16

// Close closes the watch, and makes its worker exit.
func (w *remoteWatch) Close() {
	w.cancel()
	w.Watch.Close()
}

// watch serves MethodWatch, a long poll that replies when there are changes or a progress
// notification is due. A reply can be lost, so each request states the index up to which the client
// has all changes.
func (c *conn) watch(ctx context.Context, payload []byte) (reply []byte, err error) {
	var r protocol.WatchRequest
	if err := msgpackutil.Unmarshal(payload, &r); err != nil {
		return nil, fmt.Errorf("%w: %w", protocol.ErrMalformed, err)
	}
	if len(r.Ranges) == 0 || r.Progress < 0 {
		return nil, protocol.ErrMalformed
	}

	const minProgressInterval = 100 * time.Millisecond
	r.Progress = max(r.Progress, minProgressInterval)
	if err := protocol.CheckRanges(r.Ranges); err != nil {
		return nil, err
	}

	if r.Begin { // the watch's first request is answered at once, with the starting position
		return c.openWatch(ctx, r)
	}
	if isOpen := c.watches.touch(r.ID); !isOpen { // the watch has expired, or comes from another node
		if _, err := c.openWatch(ctx, r); err != nil {
			return nil, err
		}
	}

	err = c.watches.read(r.ID, func(w *remoteWatch) (err error) {
		reply, err = w.poll(ctx, r.After, c.quota)
		return err
	})
	if errors.Is(err, errUnknown) || errors.Is(err, errs.ErrViewLost) { // closed or expired meanwhile
		err = fmt.Errorf("%w: the watch was closed", errs.ErrNotRunning) // the client reopens it
	}
	return reply, err
}

// openWatch opens a watch, and returns a reply with its starting position.
func (c *conn) openWatch(ctx context.Context, r protocol.WatchRequest) ([]byte, error) {
	w := &remoteWatch{
		Watch:   c.db.Watch(r),
		units:   1 + protocol.RangesSize(r.Ranges)/watchUnitBytes,
		resumed: make(chan uint64, 1),
	}

	// With r.Now, the watch starts at the latest entry instead of at r.After.
	start, err := w.Begin(ctx, feed.Position{Index: r.After, Hash: r.Hash}, r.Now)
	if err != nil {
		return nil, err
	}
	w.sentUpTo = start.Index
	w.ctx, w.cancel = context.WithCancel(context.WithoutCancel(ctx))

	c.watches.close(r.ID) // the ID may belong to an expired watch
	c.watches.evictIdle(abandonedAfter)

	// Limits reject only new watches. An established watch retries or fails over: it reopens under
	// a new ID, and its old ID counts until the request to close that arrives.
	kind := errs.ErrRejected
	if !r.Begin {
		kind = errs.ErrNotRunning
	}
	if !c.quota.watches.TryAcquire(w.units) {
		w.Close()
		return nil, fmt.Errorf("%w: too many watches for this node's client memory", kind)
	}

	if err := c.watches.add(ctx, r.ID, w); err != nil {
		w.Close()
		c.quota.watches.Release(w.units)
		if errors.Is(err, errFull) {
			err = protocol.TooManyWatches(kind)
		}
		return nil, err
	}

	return msgpack.Marshal(&protocol.WatchReply{Index: start.Index, Hashes: []uint64{start.Hash}, Shared: true})
}

func (c *conn) closeWatch(_ context.Context, payload []byte) ([]byte, error) {
	if len(payload) != 8 {
		return nil, protocol.ErrMalformed
	}
	c.watches.close(binary.BigEndian.Uint64(payload))
	return nil, nil
}

// poll waits for changes after an index, and returns the reply once it fits into the memory budget.
func (w *remoteWatch) poll(ctx context.Context, after uint64, q *quota) ([]byte, error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	first, stale, err := w.nextAfter(ctx, after)
	if err != nil {
		return nil, err
	}

	var replyIndex uint64 // the reply covers all changes up to this index
	rebuilding := false
	reply, err := q.scan(ctx, func() ([]byte, error) {
		if rebuilding { // the first reply did not fit, and was dropped
			if err := w.Rewind(first.Index - 1); err != nil {
				return nil, err
			}
			if first, stale, err = w.Next(ctx); err != nil {
				return nil, err
			}
		}
		rebuilding = true

		commits, err := w.Gather(ctx, first)
		if err != nil {
			return nil, err
		}

		r := replyWith(commits, stale)
		// After a large reply, the client must use separate requests for a while.
		if !isSmall(commits) {
			w.unsharedLeft = unsharedReplies
		} else if w.unsharedLeft > 0 {
			w.unsharedLeft--
		}
		r.Shared = w.unsharedLeft == 0
		replyIndex = r.Index
		return msgpack.Marshal(&r)
	})
	if err != nil {
		return nil, err
	}

	w.sentUpTo = replyIndex
	w.mustRewind = false
	return reply, nil
}

// nextAfter waits for the first commit after an index, or for a progress notification. It first
// rewinds the watch unless it already stands at that index, for example after a lost reply. It sets
// mustRewind, which the caller clears once it has built a reply with the commit. The caller holds
// mu.
func (w *remoteWatch) nextAfter(ctx context.Context, after uint64) (c feed.Commit, stale bool, err error) {
	err = w.failure
	w.failure = nil
	if err != nil {
		return c, false, err
	}

	// Between sentUpTo and quietUpTo there are no changes, so these positions are equivalent.
	inPosition := w.sentUpTo <= after && after <= max(w.sentUpTo, w.quietUpTo)
	if w.mustRewind || !inPosition {
		if err := w.Rewind(after); err != nil {
			return c, false, err
		}
	}

	w.sentUpTo = after
	w.quietUpTo = 0
	w.mustRewind = true
	return w.Next(ctx)
}

// pollSmall waits for changes after an index, and returns the encoded reply, for the long poll that
// a connection's watches share. If the reply would be large, pollSmall returns nil and keeps the
// commits for the client's separate request, which calls poll. The caller holds mu.
func (w *remoteWatch) pollSmall(after uint64, q *quota) ([]byte, error) {
	first, stale, err := w.nextAfter(w.ctx, after)
	if err != nil {
		return nil, err
	}

	if err := q.scans.Acquire(w.ctx, 1); err != nil {
		return nil, err
	}
	defer q.scans.Release(1)
	commits, err := w.Gather(w.ctx, first)
	if err != nil {
		return nil, err
	}

	if !isSmall(commits) {
		// Rewind only to just before these commits, not to the client's position: the log may no
		// longer reach back to an idle watch's last change.
		err := w.Rewind(first.Index - 1)
		w.quietUpTo = first.Index - 1 // there are no changes between the client's position and here
		w.mustRewind = err != nil
		return nil, err
	}

	r := replyWith(commits, stale)
	r.Shared = true // the client may keep using the shared long poll
	w.sentUpTo = r.Index
	w.mustRewind = false
	return r.AppendTo(make([]byte, 0, 256)), nil
}

// isSmall reports whether a reply with the commits has at most smallReply bytes.
func isSmall(commits []feed.Commit) bool {
	size := 128 // more than an empty reply
	for i := range commits {
		size += commits[i].Size() // more than its encoding
	}
	return size <= smallReply
}

// replyWith returns the reply for a list of commits, or for a progress notification, which is a
// single commit without changes. stale means that the node could not confirm that it is up to date.
func replyWith(commits []feed.Commit, stale bool) protocol.WatchReply {
	last := commits[len(commits)-1]
	r := protocol.WatchReply{Index: last.Index, Stale: stale}
	for _, c := range commits {
		r.Hashes = append(r.Hashes, c.Hash)
	}
	if len(last.Changes) > 0 {
		r.Commits, r.Expiries = commits, feed.Expiries(commits)
	}
	return r
}
