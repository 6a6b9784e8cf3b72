package client

import (
	"context"
	"sync"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// marks gets the progress marks of a client's idle watches: one request to a node for all that have waited there for long. The
// requests of the watches go on waiting meanwhile, so a mark takes a tenth of the time that a reply and a request of its own take.
type marks struct {
	client *Client

	mu      sync.Mutex
	watches map[*Watch]struct{}
	asked   map[string]bool // nodes with a request under way: a silent one holds up only its own watches
	running bool
	changed chan struct{} // has a token when a watch may need a mark earlier than the others
}

// mark is what a node says of one watch.
type mark struct {
	node  string
	place feed.Place
	state byte // see protocol.MarksReply
	stale bool
}

// idle is a watch whose loop waits. A mark is for this wait alone: it proves that there was nothing new after the wait began.
type idle struct {
	watch *Watch
	id    uint64 // at the node
	wait  uint64
}

func newMarks(c *Client) *marks {
	return &marks{client: c, watches: map[*Watch]struct{}{}, asked: map[string]bool{}, changed: make(chan struct{}, 1)}
}

// add gets marks for a watch until remove is called. It returns the number of watches.
func (m *marks) add(w *Watch) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, known := m.watches[w]; known {
		return len(m.watches)
	}
	m.watches[w] = struct{}{}
	if !m.running {
		m.running = m.client.start(m.run)
	}
	signal(m.changed)
	return len(m.watches)
}

func (m *marks) remove(w *Watch) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.watches, w)
}

// run asks for the marks until there are no watches.
func (m *marks) run() {
	for {
		wait, ok := m.untilDue()
		if !ok {
			return
		}
		due := time.NewTimer(wait)
		select {
		case <-due.C:
			for node, idle := range m.due() {
				m.client.start(func() {
					defer m.answered(node)
					m.ask(node, idle)
				})
			}
		case <-m.changed: // a new watch may want marks more often
		case <-m.client.ctx.Done():
		}
		due.Stop()
	}
}

// untilDue returns in which time a watch may want a mark. ok is false if run has to end.
func (m *marks) untilDue() (wait time.Duration, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running = len(m.watches) > 0 && m.client.ctx.Err() == nil
	wait = time.Hour
	for w := range m.watches {
		wait = min(wait, w.untilDue(m.asked))
	}
	return wait, m.running
}

// due returns the watches to ask for, by node, and notes that the nodes are asked. Those that are due soon come along with one that
// is, and so remain together.
func (m *marks) due() map[string][]idle {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, nodes := time.Now(), map[string]bool{}
	for w := range m.watches {
		if node := w.wants(now); node != "" && !m.asked[node] {
			nodes[node] = true
		}
	}
	due := map[string][]idle{}
	for w := range m.watches {
		if node := w.wants(now.Add(w.progress / 2)); nodes[node] {
			due[node] = append(due[node], w.asked(now))
			m.asked[node] = true
		}
	}
	return due
}

// answered ends a request to a node.
func (m *marks) answered(node string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.asked, node)
	signal(m.changed) // others there may be due earlier than run expects
}

// ask gets the marks of watches at one node. Nodes before version 0.7.0 do not know the request, and return marks by themselves.
func (m *marks) ask(node string, watches []idle) {
	var request protocol.MarksRequest
	patience := time.Hour
	for _, i := range watches {
		request.IDs = append(request.IDs, i.id)
		patience = min(patience, i.watch.progress)
	}
	ctx, cancel := context.WithTimeout(m.client.ctx, max(patience, m.client.timeout))
	defer cancel()
	payload, err := msgpack.Marshal(&request)
	if err != nil {
		return
	}
	data, err := m.client.askOne(ctx, node, protocol.MethodMarks, payload)
	var reply protocol.MarksReply
	if err != nil || msgpackutil.Unmarshal(data, &reply) != nil || !reply.Stale && len(reply.States) != len(watches) {
		return // if the node is lost, the watches notice it by themselves
	}
	for n, i := range watches {
		result := mark{node: node, stale: reply.Stale, place: feed.Place{Index: reply.Index, Hash: reply.Hash}}
		if !reply.Stale {
			result.state = reply.States[n]
		}
		if result.stale || result.state != protocol.WatchBehind {
			i.watch.give(i.wait, result)
		}
	}
}

// untilDue returns in which time the watch may want a mark. For those at the asked nodes, it is too early to tell.
func (w *Watch) untilDue(asked map[string]bool) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.idle || asked[w.at] {
		return w.progress
	}
	return time.Until(w.due)
}

// wants returns the node that can give the watch a mark, "" if it needs none by then.
func (w *Watch) wants(by time.Time) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.idle || w.due.After(by) {
		return ""
	}
	return w.at
}

// asked returns the current wait, for which a mark is requested.
func (w *Watch) asked(now time.Time) idle {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.due = now.Add(w.progress)
	return idle{w, w.id, w.waits}
}

// give ends a wait with a mark, unless it has ended already.
func (w *Watch) give(wait uint64, m mark) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.idle && w.waits == wait {
		w.idle = false
		w.marked <- m // there is room: wait has emptied it
	}
}
