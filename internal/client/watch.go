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
type Watch struct {
	client   *Client
	progress time.Duration
	waiting  []feed.Commit
	// cancelPoll cancels the request for the next changes, which can outlast a call of Next. It is
	// nil if there is no such request. Each request, cancelled or not, sends one value to answers.
	cancelPoll func()
	answers    chan answer
	sharing    bool // the request is part of a sharedPoll
	marked     chan mark

	// While a separate request is in flight, only its goroutine uses these fields:
	request protocol.WatchRequest
	node    string      // holds the watch open; "" if no node does
	shared  *sharedPoll // nil if the next request must be a separate one

	mu      sync.Mutex
	reached feed.Place // position after the buffered commits
	waits   uint64     // number of waits that Next has begun
	idle    bool       // whether Next is waiting
	due     time.Time  // when the next progress notification is due
	at      string     // copy of node for the progressPoller
	id      uint64     // copy of request.ID for the progressPoller
}

type answer struct {
	reply protocol.WatchReply
	err   error
}

// Watch returns a watch for the ranges of names in a request. The caller must close it.
func (c *Client) Watch(r protocol.WatchRequest) *Watch {
	r.Marks = true
	return &Watch{client: c, progress: r.Progress, answers: make(chan answer, 1), marked: make(chan mark, 1), request: r}
}

// Begin starts the watch after a position, or at the latest entry if now is set. It returns the
// start position.
func (w *Watch) Begin(ctx context.Context, after feed.Place, now bool) (feed.Place, error) {
	w.reached, w.request.Now, w.request.Begin = after, now, true
	reply, err := w.ask(ctx)
	w.request.Now, w.request.Begin = false, false
	return w.reach(reply.Place()), err
}

// advance records that the client has all changes up to p. If p repeats the index without a hash,
// advance keeps the known hash.
func (w *Watch) reach(p feed.Place) feed.Place {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.Hash != 0 || p.Index != w.reached.Index {
		w.reached = p
	}
	return w.reached
}

// Next returns the next commit, or a progress notification, which is a commit without changes.
// stale means that the node could not confirm that it is up to date. All calls must use the same
// context.
func (w *Watch) Next(ctx context.Context) (c feed.Commit, stale bool, err error) {
	if len(w.waiting) == 0 {
		reply, err := w.await(ctx)
		if err != nil {
			return c, false, err
		}
		feed.SetHashes(reply.Commits, reply.Hashes)
		w.waiting = reply.Commits
		at := w.reach(reply.Place())
		if len(w.waiting) == 0 {
			return feed.Commit{Index: at.Index, Hash: at.Hash}, reply.Stale, nil
		}
	}
	c, w.waiting[0], w.waiting = w.waiting[0], feed.Commit{}, w.waiting[1:] // do not retain a large commit
	return c, false, nil
}

// await returns the next changes or the next progress notification, whichever comes first.
func (w *Watch) await(ctx context.Context) (protocol.WatchReply, error) {
	for {
		watches := w.client.marks.add(w)
		if w.cancelPoll == nil {
			w.begin(ctx, watches > 1)
		}
		var done <-chan struct{} // a separate request notices it by itself, and has a better error
		if w.sharing {
			done = ctx.Done()
		}
		w.wait()
		select {
		case <-done:
			w.end()
			w.leave()
			return protocol.WatchReply{}, errs.ContextError(ctx)
		case a := <-w.answers:
			w.endWait(a.err == nil && len(a.reply.Commits) == 0)
			if w.cancelPoll = nil; w.accept(a) {
				return a.reply, a.err
			}
		case m := <-w.marked:
			if m.state != protocol.WatchEnded && !m.stale {
				return protocol.WatchReply{Index: m.place.Index, Hashes: []uint64{m.place.Hash}}, nil
			}
			w.end()
			w.leave()
			if m.stale {
				w.client.lost(m.node)
				return protocol.WatchReply{Index: w.reached.Index, Stale: true}, nil
			}
		}
	}
}

// accept processes the answer to a request. It returns false if another request is needed.
func (w *Watch) accept(a answer) bool {
	if !a.reply.Shared {
		w.shared = nil
	}
	switch {
	case errors.Is(a.err, errPollFailed):
		w.leave()
		return false
	case errors.Is(a.err, errSeparate):
		return false
	case a.reply.Stale:
		w.client.lost(w.node) // another node may reach the leader
	}
	return true
}

// wait begins a wait for changes or a progress notification.
func (w *Watch) wait() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waits++
	w.idle = true
	if w.due.IsZero() {
		w.due = time.Now().Add(w.progress)
	}
	select {
	case <-w.marked: // left over from an earlier wait
	default:
	}
}

func (w *Watch) endWait(marked bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.idle = false
	if marked {
		w.due = time.Now().Add(w.progress)
	}
}

// begin requests the next changes. If share is set, it uses the sharedPoll where possible. A
// client's only watch is faster with a separate request.
func (w *Watch) begin(ctx context.Context, share bool) {
	if w.sharing = share && w.shared != nil && w.node == w.client.Node() && ctx.Err() == nil; w.sharing {
		shared, id := w.shared, w.request.ID
		w.cancelPoll = func() { shared.cancel(id) }
		shared.resume(id, w.reached.Index, w.answers)
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	w.cancelPoll = cancel
	go func() { // await or cancelRequest waits for its answer
		defer cancel()
		reply, err := w.ask(ctx)
		w.answers <- answer{reply, err}
	}()
}

// end cancels the request for the next changes, if there is one.
func (w *Watch) end() {
	if w.cancelPoll != nil {
		w.cancelPoll()
		<-w.answers
		w.cancelPoll = nil
	}
}

func (w *Watch) ask(ctx context.Context) (reply protocol.WatchReply, err error) {
	err = w.client.repeat(ctx, func(ctx context.Context, node string) error {
		if node != w.node {
			w.leave()
			w.node, w.request.ID = node, w.client.lastView.Add(1)
		}
		w.mu.Lock()
		w.at, w.id = w.node, w.request.ID
		w.request.After, w.request.Hash = w.reached.Index, w.reached.Hash
		w.mu.Unlock()
		payload, err := msgpack.Marshal(&w.request)
		if err != nil {
			return err
		}
		data, err := w.client.askOne(ctx, node, protocol.MethodWatch, payload)
		if err != nil {
			return protocol.TooSlow(ctx, err)
		}
		reply = protocol.WatchReply{}
		if err = msgpackutil.Unmarshal(data, &reply); err == nil && reply.Shared {
			w.shared = w.client.sharedPollAt(node)
		}
		return err
	})
	return reply, err
}

// closeAtNode asks the node, in the background, to close its side of the watch.
func (w *Watch) leave() {
	if w.node == "" {
		return
	}
	node, id := w.node, binary.BigEndian.AppendUint64(nil, w.request.ID)
	w.node, w.shared = "", nil
	// No timeout: a watch that was resumed in a sharedPoll does not expire at the node.
	w.client.Go(func(ctx context.Context) { _, _ = w.client.askOne(ctx, node, protocol.MethodCloseWatch, id) })
}

// Close closes the watch.
func (w *Watch) Close() {
	w.client.marks.remove(w)
	w.end()
	w.leave()
}

// ClusterID returns the cluster's ID, and requests it if it is not known yet.
func (c *Client) ClusterID(ctx context.Context) (wire.ClusterID, error) {
	if id := c.cluster.known(); !id.IsZero() {
		return id, nil
	}
	var v protocol.ClusterView
	err := c.repeat(ctx, func(ctx context.Context, node string) error {
		data, err := c.askOne(ctx, node, protocol.MethodCluster, nil)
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
	c.learn(v)
	return c.cluster.known(), nil
}
