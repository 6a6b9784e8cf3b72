package client

import (
	"context"
	"sync"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// progressPoller fetches progress notifications for a client's idle watches, with one request per
// node for all watches that are due. The watches' long polls stay open meanwhile. That costs a
// tenth of answering each long poll with a notification, after which the watch would have to send a
// new one.
type progressPoller struct {
	client *Client

	mu       sync.Mutex
	watches  map[*Watch]struct{}
	inFlight map[string]bool // nodes with a request in flight; an unresponsive node delays only its own watches
	running  bool            // whether the goroutine of run exists
	changed  chan struct{}   // signalled when a watch may be due earlier than run expects
}

// notification is a node's report on the progress of one watch.
type notification struct {
	node     string
	position feed.Position // the log index, and its hash, up to which the node reports
	state    byte          // protocol.WatchCurrent or WatchEnded; not set if stale
	stale    bool          // the node cannot confirm that it is up to date
}

// idleWatch identifies one wait of a watch for changes. A notification is valid only for that wait:
// it proves that nothing has changed since the wait started.
type idleWatch struct {
	watch   *Watch
	id      uint64 // the watch's ID at the node
	waitSeq uint64 // Watch.waitSeq of that wait
}

func newProgressPoller(c *Client) *progressPoller {
	return &progressPoller{client: c, watches: map[*Watch]struct{}{}, inFlight: map[string]bool{}, changed: make(chan struct{}, 1)}
}

// add makes the poller fetch notifications for a watch until remove is called. It may be called
// repeatedly. It returns the number of registered watches.
func (p *progressPoller) add(w *Watch) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, known := p.watches[w]; known {
		return len(p.watches)
	}
	p.watches[w] = struct{}{}
	if !p.running {
		p.running = p.client.goUnlessClosed(p.run)
	}
	syncutil.Signal(p.changed)
	return len(p.watches)
}

func (p *progressPoller) remove(w *Watch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.watches, w)
}

// run requests progress notifications for idle watches whenever their interval has passed, with one
// request per node. It returns when no watch is left, or the client is closed.
func (p *progressPoller) run() {
	for {
		wait, ok := p.untilDue()
		if !ok {
			return
		}
		due := time.NewTimer(wait)
		select {
		case <-due.C:
			for node, idle := range p.takeDue() {
				p.client.goUnlessClosed(func() {
					defer p.finishRequest(node)
					p.request(node, idle)
				})
			}
		case <-p.changed: // a new watch may have a shorter interval
		case <-p.client.ctx.Done():
		}
		due.Stop()
	}
}

// untilDue returns the time until the next watch may need a progress notification. ok is false if
// the poller's goroutine must exit, because no watch is left or the client is closed.
func (p *progressPoller) untilDue() (wait time.Duration, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.running = len(p.watches) > 0 && p.client.ctx.Err() == nil
	wait = time.Hour
	for w := range p.watches {
		wait = min(wait, w.untilDue(p.inFlight))
	}
	return wait, p.running
}

// takeDue returns the watches that need a notification, by node, and marks those nodes as having a
// request in flight. A node's watches that are due within half their interval are included, so that
// their schedules converge.
func (p *progressPoller) takeDue() map[string][]idleWatch {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	nodesToAsk := map[string]bool{}
	for w := range p.watches {
		if node := w.nodeIfDue(now); node != "" && !p.inFlight[node] {
			nodesToAsk[node] = true
		}
	}
	due := map[string][]idleWatch{}
	for w := range p.watches {
		if node := w.nodeIfDue(now.Add(w.progressInterval / 2)); nodesToAsk[node] {
			due[node] = append(due[node], w.beginNotification(now))
			p.inFlight[node] = true
		}
	}
	return due
}

// finishRequest records that the request to a node has completed.
func (p *progressPoller) finishRequest(node string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.inFlight, node)
	syncutil.Signal(p.changed) // the node's other watches may be due already
}

// request fetches the progress notifications ("marks" in the protocol) for the watches at one node.
// Nodes before version 0.7.0 reject the request, and send notifications in reply to the long polls
// instead.
func (p *progressPoller) request(node string, watches []idleWatch) {
	var request protocol.MarksRequest
	interval := time.Hour // becomes the shortest notification interval of the watches
	for _, idle := range watches {
		request.IDs = append(request.IDs, idle.id)
		interval = min(interval, idle.watch.progressInterval)
	}
	ctx, cancel := context.WithTimeout(p.client.ctx, max(interval, p.client.timeout))
	defer cancel()
	payload, err := msgpack.Marshal(&request)
	if err != nil {
		return
	}
	data, err := p.client.callNode(ctx, node, protocol.MethodMarks, payload)
	var reply protocol.MarksReply
	if err != nil || msgpackutil.Unmarshal(data, &reply) != nil {
		return // the long polls detect a failed node themselves
	}
	if !reply.Stale && len(reply.States) != len(watches) {
		return // a malformed reply
	}
	for i, idle := range watches {
		result := notification{node: node, stale: reply.Stale, position: feed.Position{Index: reply.Index, Hash: reply.Hash}}
		if !reply.Stale {
			result.state = reply.States[i]
		}
		// A watch that is behind may still have changes to deliver, so it gets no notification.
		if result.stale || result.state != protocol.WatchBehind {
			idle.watch.notify(idle.waitSeq, result)
		}
	}
}

// untilDue returns the time until the watch may need a notification. It returns the full interval
// if the watch is not waiting, or if a request to its node is in flight.
func (w *Watch) untilDue(inFlight map[string]bool) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.waiting || inFlight[w.polledNode] {
		return w.progressInterval
	}
	return time.Until(w.notifyDue)
}

// nodeIfDue returns the watch's node if the watch needs a notification by the given time, and
// otherwise "".
func (w *Watch) nodeIfDue(deadline time.Time) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.waiting || w.notifyDue.After(deadline) {
		return ""
	}
	return w.polledNode
}

// beginNotification is called when a progress notification is requested for the watch. It schedules
// the following notification. The result identifies the current wait of Next for changes, because
// the requested notification is valid only during that wait.
func (w *Watch) beginNotification(now time.Time) idleWatch {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.notifyDue = now.Add(w.progressInterval)
	return idleWatch{watch: w, id: w.id, waitSeq: w.waitSeq}
}

// notify passes a notification to Next, unless the wait with this sequence number is already over.
func (w *Watch) notify(waitSeq uint64, n notification) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.waiting && w.waitSeq == waitSeq {
		w.waiting = false
		w.notifications <- n // does not block: markWaiting has drained the channel
	}
}
