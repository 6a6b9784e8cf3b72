package node

import (
	"net/http"
	"sync/atomic"

	"github.com/skiffdb/skiff"
)

// monitor holds the node that the --http server reports on. The server outlives restarts of the
// node. A failed node stays here until its successor has started, so that its metrics say "failed"
// during the whole outage and an alert can fire. It is safe for concurrent use.
type monitor struct {
	handlerOf func(*skiff.Node) http.Handler
	current   atomic.Pointer[monitorTarget]
}

// monitorTarget is a node with its HTTP handler. Each restart creates a new one.
type monitorTarget struct {
	node    *skiff.Node
	handler http.Handler
}

// prepare creates the HTTP handler for node. It must be called before node starts, so that the web
// UI receives the startup events. The first node becomes current immediately. A later node becomes
// current when the caller calls started.
func (m *monitor) prepare(node *skiff.Node) (started func()) {
	next := &monitorTarget{node, m.handlerOf(node)}
	m.current.CompareAndSwap(nil, next)
	return func() { m.current.Store(next) }
}

// node returns the current node, or nil before the first call of prepare.
func (m *monitor) node() *skiff.Node {
	if current := m.current.Load(); current != nil {
		return current.node
	}
	return nil
}

// ServeHTTP passes a request to the current node's handler, or responds 503 if there is no node
// yet.
func (m *monitor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	current := m.current.Load()
	if current == nil {
		http.Error(w, "the node is starting", http.StatusServiceUnavailable)
		return
	}
	current.handler.ServeHTTP(w, r)
}
