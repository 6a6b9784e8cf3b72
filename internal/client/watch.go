package client

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/latency"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Watch is the client's side of a watch. It fetches changes by long polling, and the node keeps the
// watch open between requests. If the node fails or loses contact with the cluster, the watch
// resumes at the next node, after the last change received. It is not safe for concurrent use.
//
// A long poll is either a separate MethodWatch request for this watch alone, or part of the
// connection's sharedPoll. The node answers it with changes, or with a progress notification.
type Watch struct {
	client   *Client
	request  protocol.WatchRequest
	buffered []feed.Commit // received, but not yet returned by Next
	position feed.Position // position after the buffered commits

	node    string      // the node at which the watch is open; "" if none
	shared  *sharedPoll // nil if the next request must be a separate one
	answers chan answer // receives one value for each request in the sharedPoll
}

// answer is the result of one request for changes.
type answer struct {
	reply protocol.WatchReply
	err   error
}

// Watch returns a watch for the key ranges in a request. The caller must close it once.
func (c *Client) Watch(r protocol.WatchRequest) *Watch {
	c.openWatches.Add(1)
	return &Watch{client: c, request: r, answers: make(chan answer, 1)}
}

// Begin opens the watch at a node. The watch starts after a position (a log index, and a hash of
// the last write up to it), or at the latest entry if atLatest is set. Begin returns the start
// position.
func (w *Watch) Begin(ctx context.Context, after feed.Position, atLatest bool) (feed.Position, error) {
	w.position = after
	w.request.Now = atLatest
	w.request.Begin = true
	reply, err := w.callWithFailover(ctx)
	for try := 0; try < maxCloseWaits && w.client.countsClosedWatches(err) &&
		w.client.retry.Pause(ctx, try, nil) == nil; try++ {
		reply, err = w.callWithFailover(ctx)
	}

	// Later requests continue from w.position.
	w.request.Now = false
	w.request.Begin = false
	return w.advance(reply.Position()), err
}

// maxCloseWaits limits the retries of a watch that waits for closed watches to free their slots.
const maxCloseWaits = 8

// countsClosedWatches reports whether a node has refused a watch although this client is within the
// limit. Watches close in the background, so a new one can overtake the close of its predecessor.
func (c *Client) countsClosedWatches(err error) bool {
	return c.openWatches.Load() <= protocol.MaxWatches &&
		errors.Is(err, errs.ErrRejected) && problem.Has(err, problem.TooManyWatches)
}

// advance records that the client has all changes up to p.Index, and returns the watch's position.
// p.Hash identifies the last write up to that index, or is 0 if unknown. If p repeats the index
// without a hash, advance keeps the known hash.
func (w *Watch) advance(p feed.Position) feed.Position {
	if p.Hash != 0 || p.Index != w.position.Index {
		w.position = p
	}
	return w.position
}

// Next returns the next commit, or a progress notification, which is a commit without changes.
// stale means that the node could not confirm that it is up to date.
func (w *Watch) Next(ctx context.Context) (c feed.Commit, stale bool, err error) {
	if len(w.buffered) == 0 {
		reply, err := w.awaitReply(ctx)
		if err != nil {
			return c, false, err
		}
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

// awaitReply returns the next changes or the next progress notification, whichever comes first.
func (w *Watch) awaitReply(ctx context.Context) (protocol.WatchReply, error) {
	for {
		var a answer
		if w.canShare() && ctx.Err() == nil {
			a = w.awaitShared(ctx)
		} else {
			a.reply, a.err = w.callWithFailover(ctx)
		}

		if a.err == nil && w.client.movedFrom(ctx, w.node) { // the new node may lack these changes yet
			w.closeAtNode()
			continue
		}
		if final := w.handleAnswer(a); final {
			return a.reply, a.err
		}
	}
}

// canShare reports whether the next request should join the connection's sharedPoll. A separate
// request is faster if the client has only one watch.
func (w *Watch) canShare() bool {
	return w.shared != nil && w.client.openWatches.Load() > 1 && w.node == w.client.Node()
}

// awaitShared requests the next changes through the sharedPoll, and waits for the answer.
func (w *Watch) awaitShared(ctx context.Context) answer {
	w.shared.resume(w.request.ID, w.position.Index, w.answers)
	select {
	case a := <-w.answers:
		return a
	case <-ctx.Done():
		w.shared.cancel(w.request.ID)
		<-w.answers
		w.closeAtNode() // the node would keep waiting for changes
		return answer{err: errs.ContextError(ctx)}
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

// callWithFailover sends a separate MethodWatch request for the changes after w.position. If the
// current node is not the watch's node, the request reopens the watch there under a new ID.
func (w *Watch) callWithFailover(ctx context.Context) (reply protocol.WatchReply, err error) {
	err = w.client.withFailover(ctx, func(ctx context.Context, node string) error {
		if node != w.node {
			w.closeAtNode()
			w.node = node
			w.request.ID = w.client.lastID.Add(1)
		}

		w.request.After = w.position.Index
		w.request.Hash = w.position.Hash
		payload, err := msgpack.Marshal(&w.request)
		if err != nil {
			return err
		}
		data, err := w.longPoll(ctx, payload)
		if err != nil {
			return protocol.TooSlow(ctx, err) // marks a node's timeout as a reason to fail over
		}

		if reply, err = decodeWatchReply(data); err == nil && reply.Shared {
			w.shared = w.client.sharedPollAt(node) // later requests may join the shared long poll
		}
		return err
	})
	return reply, err
}

// decodeWatchReply decodes a reply, and fills in its commits' hashes and expiries. Nothing may
// modify the changes afterwards, because a sharedPoll passes them to many watches.
func decodeWatchReply(data []byte) (reply protocol.WatchReply, err error) {
	if err := msgpackutil.Unmarshal(data, &reply); err != nil {
		return protocol.WatchReply{}, err
	}

	feed.SetHashes(reply.Commits, reply.Hashes)
	feed.SetExpiries(reply.Commits, reply.Expiries)
	return reply, nil
}

// longPoll sends a MethodWatch request. A node gives up shortly before the caller's deadline, even if
// there is just no change. That must not make the whole client fail over, so the request is repeated
// if the node can still serve a linearizable read.
func (w *Watch) longPoll(ctx context.Context, payload []byte) ([]byte, error) {
	data, err := w.client.callNode(ctx, w.node, protocol.MethodWatch, payload)
	timedOut := rpc.Answered(err) && errors.Is(protocol.DecodeError(err), context.DeadlineExceeded)
	if !timedOut || w.request.Begin || w.client.timeRead(ctx, protocol.LinearizableReads, w.node) == latency.Never {
		return data, err
	}
	return w.client.callNode(hiddenDeadline{ctx}, w.node, protocol.MethodWatch, payload)
}

// hiddenDeadline is a context whose deadline is not sent to the node. It still expires.
type hiddenDeadline struct{ context.Context }

func (hiddenDeadline) Deadline() (time.Time, bool) { return time.Time{}, false }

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
	w.client.openWatches.Add(-1)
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
