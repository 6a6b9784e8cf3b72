// Package server serves the requests of remote clients. The other side is package client.
//
// [Server.Accept] identifies the caller of a new connection, and obtains a [Database] with the
// caller's permissions. Each request then passes through conn.serve, which cancels it at the
// client's deadline or when the node stops:
//   - write.go makes one attempt to apply a command. The client's session retries it.
//   - read.go returns the latest value of a key. Gets that arrive together bypass conn.serve, and
//     share one wait for a recent state (conn.getTogether).
//   - view.go reads from a read view, which the node holds open for the client.
//   - watch.go returns the changes of one watch, which stays open between requests. poll.go returns
//     the changes of many watches in one reply.
//   - [Database.Answer] serves all requests that need no per-connection state, such as statistics.
//
// node.go defines the dependencies on the node.
//
// Invariants:
//   - Every resource that a client can make a node hold is bounded per connection: requests and
//     replies in memory, views, watches, sessions, and requests that wait in a per-key queue. All
//     but sessions are released when the connection closes.
//   - No request makes the node panic.
package server

import (
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Server serves the clients of a node. It is safe for concurrent use.
type Server struct {
	node        Node
	memory      *memory
	credentials memberConns
	draining    atomic.Bool // see RedirectViews
}

// New returns a server without connections.
func New(n Node) *Server {
	largestBatch := int64(n.Limits.ForOwner().Batch)
	largestReply := int64(n.Limits.Value) + protocol.MaxScanBytes // a full page of a scan, plus one value
	if n.Shared != nil {
		return &Server{node: n, memory: n.Shared.half(largestBatch, largestReply)}
	}
	return &Server{node: n, memory: newMemory(n.Memory, largestBatch, largestReply)}
}

// MemoryUsage returns how many bytes the requests of clients and their replies use.
func (s *Server) MemoryUsage() int64 { return s.memory.usage() }

// RedirectViews refuses the next new views of each connection, which makes its client fail over. A
// client that still asks after redirectPeriod has no other node, so it is served. Open views keep
// working.
func (s *Server) RedirectViews() { s.draining.Store(true) }

// maxRequests is the maximum number of concurrent requests per connection.
const maxRequests = 1024

// Accept returns the handlers for a new connection from a client.
func (s *Server) Accept(info rpc.ClientInfo) (wire.Config, rpc.Session) {
	caller := s.callerOf(info)
	s.trackCredential(info, caller)

	quota := s.memory.newQuota()
	c := &conn{
		Server:  s,
		secured: info.Secured,
		caller:  caller,
		db:      s.node.Database(caller),
		quota:   quota,
		views:   newRegistry(protocol.MaxViews, s.node.ViewTimeout, database.View.Release),
		watches: newRegistry(protocol.MaxWatches, s.node.ViewTimeout, func(w *remoteWatch) {
			w.Close()
			quota.watches.Release(w.units)
		}),
		sharedPoll: newSharedPoll(),
		lockCalls:  protocol.NewLockCalls(protocol.MaxLockCallsPerConn),
		lastUsed:   time.Now(),
	}

	return wire.Config{
		Handler:     c.serve,
		Batch:       c.getTogether,
		BatchMethod: protocol.MethodGet,
		Sent:        c.sent,
		Budget:      c.quota.requests,
		IsLongPoll:  isLongPoll,
		MaxMessage:  s.node.MaxMessage,
		MaxServing:  maxRequests,
	}, c
}
