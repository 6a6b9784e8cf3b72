package leveldb

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff"
)

// errRepairable means that the node has to restart; see [skiff.Repairable].
var errRepairable = errors.New("this machine's replica is damaged, and a restart repairs it")

// nodeWatcher follows the events of one node. It is safe for concurrent use.
type nodeWatcher struct {
	node   *skiff.Node
	events *skiff.Subscription

	// usable is canceled when the machine must stop using the node. The cause is errRepairable, or
	// the reason why the node has stopped.
	usable context.Context
	cancel context.CancelCauseFunc

	steppedAside atomic.Pointer[time.Time] // when the node last gave way as a stuck leader
}

// newNodeWatcher returns a watcher for a node that has not started yet.
func newNodeWatcher(node *skiff.Node) *nodeWatcher {
	w := &nodeWatcher{
		node:   node,
		events: node.Subscribe(16, skiff.KindRepairable, skiff.KindLeading, skiff.KindWeakened),
	}
	w.usable, w.cancel = context.WithCancelCause(context.Background())
	return w
}

// run handles events until w.usable is canceled. Without failover, a damaged node stays in use.
func (w *nodeWatcher) run(log *slog.Logger, failover bool) {
	defer w.events.Close()
	var ledTerm uint64
	for w.usable.Err() == nil {
		select {
		case <-w.usable.Done():
		case <-w.node.Done(): // precedes the closing of w.events.C
			w.cancel(w.node.Err())
		case event := <-w.events.C:
			switch e := event.(type) {
			case skiff.Leading:
				ledTerm = e.Term
			case skiff.Weakened:
				// A leader steps aside within its term. Node.Weaken first transfers the leadership.
				if e.Term == ledTerm {
					w.steppedAside.Store(&e.Time)
				}
			case skiff.Repairable:
				if failover {
					w.cancel(errRepairable)
				} else {
					log.Error("this machine's replica is damaged; a restart of this program repairs it")
				}
			}
		}
	}
}

// steppedAsideWithin reports whether the node has stepped aside within the last d. Its state does
// not tell: it stops being weakened as soon as a successor is elected.
func (w *nodeWatcher) steppedAsideWithin(d time.Duration) bool {
	at := w.steppedAside.Load()
	return at != nil && time.Since(*at) < d
}
