package client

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
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Watch is the client's side of a watch. It fetches changes by long polling, and the node keeps the
// watch open between requests. If the node fails or loses contact with the cluster, the watch
// resumes at the next node, after the last change received. It is not safe for concurrent use.
//
// A long poll is either a separate MethodWatch request for this watch alone, or part of the
// connection's sharedPoll. Progress notifications come from the client's progressPoller.
type Watch struct {
	client           *Client
	progressInterval time.Duration // interval between progress notifications
	buffered         []feed.Commit // received, but not yet returned by Next
	// cancelPending cancels the request for the next changes, which can outlast a call of Next. It
	// is nil if there is no such request. Each request, cancelled or not, sends one value to
	// answers.
	cancelPending func()
	answers       chan answer
	inSharedPoll  bool              // the pending request is part of a sharedPoll
	notifications chan notification // receives progress notifications from the progressPoller

	// While a separate request is in flight, only its goroutine uses these fields:
	request protocol.WatchRequest
	node    string      // the node at which the watch is open; "" if none
	shared  *sharedPoll // nil if the next request must be a separate one

	mu         sync.Mutex
	position   feed.Position // position after the buffered commits
	waitSeq    uint64        // sequence number of the latest wait, see markWaiting
	waiting    bool          // whether Next is waiting
	notifyDue  time.Time     // when the next progress notification is due
	polledNode string        // copy of node for the progressPoller
	id         uint64        // copy of request.ID for the progressPoller
}

// answer is the result of one request for changes.
type answer struct {
	reply protocol.WatchReply
	err   error
}

// Watch returns a watch for the key ranges in a request. The caller must close it.
func (c *Client) Watch(r protocol.WatchRequest) *Watch {
	r.Marks = true // the progressPoller fetches the progress notifications
	return &Watch{
		client:           c,
		progressInterval: r.Progress,
		answers:          make(chan answer, 1),
		notifications:    make(chan notification, 1),
		request:          r,
	}
}

// Begin opens the watch at a node. The watch starts after a position (a log index, and a hash of
// the last write up to it), or at the latest entry if atLatest is set. Begin returns the start
// position.
func (w *Watch) Begin(ctx context.Context, after feed.Position, atLatest bool) (feed.Position, error) {
	w.position = after
	w.request.Now = atLatest
	w.request.Begin = true
	reply, err := w.callWithFailover(ctx)
	// Later requests continue from w.position.
	w.request.Now = false
	w.request.Begin = false
	return w.advance(reply.Position()), err
}

// advance records that the client has all changes up to p.Index, and returns the watch's position.
// p.Hash identifies the last write up to that index, or is 0 if unknown. If p repeats the index
// without a hash, advance keeps the known hash.
func (w *Watch) advance(p feed.Position) feed.Position {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.Hash != 0 || p.Index != w.position.Index {
		w.position = p
	}
	return w.position
}

// Next returns the next commit, or a progress notification, which is a commit without changes.
// stale means that the node could not confirm that it is up to date. All calls must use the same
// context.
func (w *Watch) Next(ctx context.Context) (c feed.Commit, stale bool, err error) {
	if len(w.buffered) == 0 {
		reply, err := w.awaitReply(ctx)
		if err != nil {
			return c, false, err
		}
		feed.SetHashes(reply.Commits, reply.Hashes)
		w.buffered = reply.Commits
		position := w.advance(reply.Position())
		if len(w.buffered) == 0 {
			return feed.Commit{Index: position.Index, Hash: position.Hash}, reply.Stale, nil
		}
	}
	c = w.buffered[0]
	w.buffered[0] = feed.Commit{} // do not retain a large commit
	w.buffered = w.buffered[1:]
	return c, false, nil
}

// awaitReply returns the next changes or the next progress notification, whichever comes first. It
// starts a long poll unless one is still pending from an earlier call.
func (w *Watch) awaitReply(ctx context.Context) (protocol.WatchReply, error) {
	for {
		watchCount := w.client.progress.add(w) // registers w for progress notifications
		if w.cancelPending == nil {
			share := watchCount > 1 // several watches share one long poll
			w.startRequest(ctx, share)
		}
		// A sharedPoll does not know ctx, so select on it here. A separate request runs with ctx,
		// and fails with a more detailed error when ctx is done.
		var ctxDone <-chan struct{}
		if w.inSharedPoll {
			ctxDone = ctx.Done()
		}
		w.markWaiting()
		select {
		case <-ctxDone:
			w.cancelRequest()
			w.closeAtNode()
			return protocol.WatchReply{}, errs.ContextError(ctx)
		case result := <-w.answers:
			isNotification := result.err == nil && len(result.reply.Commits) == 0
			w.endWait(isNotification)
			w.cancelPending = nil
			if final := w.handleAnswer(result); final {
				return result.reply, result.err
			}
		case note := <-w.notifications:
			if note.state != protocol.WatchEnded && !note.stale {
				return protocol.WatchReply{Index: note.position.Index, Hashes: []uint64{note.position.Hash}}, nil
			}
			// The node has ended the watch, or cannot confirm that it is up to date. The next
			// request reopens the watch; in the second case, after a failover.
			w.cancelRequest()
			w.closeAtNode()
			if note.stale {
				w.client.failOver(note.node)
				return protocol.WatchReply{Index: w.position.Index, Stale: true}, nil
			}
		}
	}
}

// handleAnswer processes the answer to a long poll. It returns false if another request is needed.
// Only a reply with Shared set lets the watch join the connection's shared long poll next time;
// otherwise the watch sends a separate request, for itself alone.
func (w *Watch) handleAnswer(a answer) bool {
	if !a.reply.Shared { // after an error, or if the node asks for it, send a separate request next
		w.shared = nil
	}
	switch {
	case errors.Is(a.err, errPollFailed): // a result may be lost, so reopen the watch under a new ID
		w.closeAtNode()
		return false
	case errors.Is(a.err, errNeedsSeparateRequest):
		return false
	case a.reply.Stale: // the node cannot confirm that it is up to date
		w.client.failOver(w.node) // another node may reach the leader
	}
	return true
}

// markWaiting tells the progressPoller that Next is about to wait, so the watch may need a progress
// notification. It does not block.
func (w *Watch) markWaiting() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waitSeq++ // invalidates notifications that were requested during earlier waits
	w.waiting = true
	if w.notifyDue.IsZero() {
		w.notifyDue = time.Now().Add(w.progressInterval)
	}
	select {
	case <-w.notifications: // left over from an earlier wait
	default:
	}
}

// endWait records that an answer has ended the wait. isNotification means that the answer is itself
// a progress notification, which restarts the interval.
func (w *Watch) endWait(isNotification bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting = false
	if isNotification {
		w.notifyDue = time.Now().Add(w.progressInterval)
	}
}

// startRequest requests the next changes, whose answer arrives on w.answers. If share is set, it
// joins the long poll that the connection's watches share, where possible. Otherwise it sends a
// separate request, which is faster if the client has only one watch.
func (w *Watch) startRequest(ctx context.Context, share bool) {
	w.inSharedPoll = share && w.shared != nil && w.node == w.client.Node() && ctx.Err() == nil
	if w.inSharedPoll {
		shared, id := w.shared, w.request.ID
		w.cancelPending = func() { shared.cancel(id) }
		shared.resume(id, w.position.Index, w.answers)
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	w.cancelPending = cancel
	go func() { // awaitReply or cancelRequest waits for its answer
		defer cancel()
		reply, err := w.callWithFailover(ctx)
		w.answers <- answer{reply: reply, err: err}
	}()
}

// cancelRequest cancels the request for the next changes, if there is one.
func (w *Watch) cancelRequest() {
	if w.cancelPending != nil {
		w.cancelPending()
		<-w.answers
		w.cancelPending = nil
	}
}

// callWithFailover sends a separate MethodWatch request for the changes after w.position. If the
// current node is not the watch's node, the request reopens the watch there under a new ID.
func (w *Watch) callWithFailover(ctx context.Context) (reply protocol.WatchReply, err error) {
	err = w.client.withFailover(ctx, func(ctx context.Context, node string) error {
		if node != w.node {
			w.closeAtNode()
			w.node = node
			w.request.ID = w.client.lastID.Add(1)
		}
		w.mu.Lock()
		// Tell the progressPoller where the watch is open.
		w.polledNode = w.node
		w.id = w.request.ID
		w.request.After = w.position.Index
		w.request.Hash = w.position.Hash
		w.mu.Unlock()
		payload, err := msgpack.Marshal(&w.request)
		if err != nil {
			return err
		}
		data, err := w.client.callNode(ctx, node, protocol.MethodWatch, payload)
		if err != nil {
			return protocol.TooSlow(ctx, err) // marks a node's timeout as a reason to fail over
		}
		reply = protocol.WatchReply{}
		if err = msgpackutil.Unmarshal(data, &reply); err == nil && reply.Shared {
			w.shared = w.client.sharedPollAt(node) // later requests may join the shared long poll
		}
		return err
	})
	return reply, err
}

// closeAtNode asks the node, in the background, to close its side of the watch.
func (w *Watch) closeAtNode() {
	if w.node == "" {
		return
	}
	node := w.node
	id := binary.BigEndian.AppendUint64(nil, w.request.ID)
	w.node = ""
	w.shared = nil
	// No timeout: a watch that waits in the connection's shared long poll never expires at the
	// node.
	w.client.Go(func(ctx context.Context) { _, _ = w.client.callNode(ctx, node, protocol.MethodCloseWatch, id) })
}

// Close closes the watch.
func (w *Watch) Close() {
	w.client.progress.remove(w)
	w.cancelRequest()
	w.closeAtNode()
}

// ClusterID returns the cluster's ID, and requests it if it is not known yet.
func (c *Client) ClusterID(ctx context.Context) (wire.ClusterID, error) {
	if id := c.cluster.get(); !id.IsZero() {
		return id, nil
	}
	var v protocol.ClusterView
	err := c.withFailover(ctx, func(ctx context.Context, node string) error {
		data, err := c.callNode(ctx, node, protocol.MethodCluster, nil)
		if err != nil {
			return protocol.TooSlow(ctx, err)
		}
		if err := msgpackutil.Unmarshal(data, &v); err != nil {
			return err
		}
		if v.ClusterID.IsZero() { // for example after the loss of its disk; try another node
			return fmt.Errorf("%w: the node does not know its cluster yet", errs.ErrNoLeader)
		}
		return nil
	})
	if err != nil {
		return wire.ClusterID{}, err
	}
	c.updateMembers(v)
	return c.cluster.get(), nil
}
