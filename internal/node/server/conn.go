package server

import (
	"context"
	"fmt"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/statemachine/access"
)

// conn is the state of one client connection. It implements rpc.Session, and is safe for
// concurrent use.
type conn struct {
	*Server
	secured    *secure.Accepted // nil for a node without TLS
	caller     access.Caller
	db         Database // with the permissions of caller
	quota      *quota   // its share of the node's memory for clients
	views      *registry[database.View]
	watches    *registry[*remoteWatch]
	sharedPoll *sharedPoll        // serves many watches with a few long polls
	sessions   session.ConnQuota  // limits the sessions that this connection opens
	lockCalls  protocol.LockCalls // limits its concurrent LockKey requests

	firstRedirect atomic.Pointer[time.Time] // see Server.RedirectViews

	mu       sync.Mutex
	busy     int       // requests whose reply is not queued yet, except pings
	lastUsed time.Time // when the last such request completed
}

// beginRequest counts a request as busy until endRequest is called. A connection with busy requests
// is not idle.
func (c *conn) beginRequest() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.busy++
}

func (c *conn) endRequest() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.busy--
	c.lastUsed = time.Now()
}

// Idle returns how long the connection has been unused. A connection with open views or watches is
// never idle, because closing it would close them.
func (c *conn) Idle() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.busy > 0 || c.views.hasOpen() || c.watches.hasOpen() {
		return 0
	}
	return time.Since(c.lastUsed)
}

// Close releases the connection's views and watches, and waits for the watches' workers.
func (c *conn) Close() {
	c.credentials.remove(c.secured)
	c.views.closeAll()
	c.watches.closeAll()
	c.sharedPoll.workers.Wait()
}

// sent completes a request, and releases its reply's memory. It is called when a successful reply
// has been copied into the send queue, or was dropped.
func (c *conn) sent(method byte, reply []byte) {
	switch method {
	case protocol.MethodPing:
		return
	case protocol.MethodGet, protocol.MethodViewGet, protocol.MethodViewGetMany, protocol.MethodScan,
		protocol.MethodWatch, protocol.MethodPoll, protocol.MethodHash, protocol.MethodBackup:
		c.quota.sent(len(reply)) // only these methods charge their replies to the quota
	case protocol.MethodOpenView:
		if charged, ok := protocol.FirstReply(reply); ok {
			c.quota.sent(len(charged))
		}
	}

	if method == protocol.MethodScan {
		protocol.ReuseScan(reply) // returns the buffer to a pool
	}
	c.endRequest()
}

// serve handles a request. It returns errors in their wire encoding.
func (c *conn) serve(ctx context.Context, method byte, payload []byte) (reply []byte, err error) {
	if method == protocol.MethodPing {
		return nil, nil
	}

	c.beginRequest()
	defer func() {
		if err != nil { // after a successful reply, sent ends the request
			c.endRequest()
		}
	}()

	ctx, cancel, payload, err := protocol.CutDeadline(ctx, payload)
	if err != nil {
		return nil, err
	}
	defer cancel()

	ctx, end, err := c.node.Begin(ctx, isLongPoll(method))
	if err != nil {
		if method == protocol.MethodSubmit || method == protocol.MethodResubmit { // the write has had no effect
			err = errs.WithCause(errs.ErrNotApplied, err)
		}
		return nil, protocol.EncodeError(err)
	}
	defer end()

	reply, err = c.dispatch(ctx, method, payload)
	if method == protocol.MethodOpenView && err == nil {
		reply = c.readFirst(ctx, payload, reply)
	}
	return reply, protocol.EncodeError(err)
}

// isLongPoll reports whether requests of a method wait for changes, possibly forever.
func isLongPoll(method byte) bool {
	return method == protocol.MethodWatch || method == protocol.MethodPoll
}

// dispatch calls the handler of a method, and converts a panic into an error.
func (c *conn) dispatch(ctx context.Context, method byte, payload []byte) (reply []byte, err error) {
	// A client's request must not crash the node, even if goleveldb panics.
	defer func() {
		if p := recover(); p != nil {
			reply, err = nil, c.reportPanic(method, p)
		}
	}()

	if handler := requests[method]; handler != nil {
		return handler(c, ctx, payload)
	}
	return c.db.Answer(ctx, method, payload)
}

// requests holds the handlers that need per-connection state: a memory quota, a view, a watch, or a
// slot to wait in a per-key queue.
var requests = protocol.Table[*conn]{
	protocol.MethodSubmit:   (*conn).serveSubmit,
	protocol.MethodResubmit: (*conn).serveResubmit,
	protocol.MethodGet:      (*conn).get,

	protocol.MethodOpenView:  (*conn).openView,
	protocol.MethodCloseView: (*conn).closeView,
	protocol.MethodViewHas:   (*conn).hasInView,
	protocol.MethodViewGet:   withMemory((*quota).read, (*conn).getInView),
	protocol.MethodScan:      withMemory((*quota).scan, (*conn).scan),
	protocol.MethodBackup:    withMemory((*quota).scan, (*conn).backup),
	protocol.MethodHash:      withMemory((*quota).scan, protocol.Typed((*conn).hash)), // limits concurrent hashes

	protocol.MethodViewGetMany: withMemory((*quota).scan, (*conn).getManyInView),

	protocol.MethodWatch:      (*conn).watch,
	protocol.MethodPoll:       (*conn).poll,
	protocol.MethodCloseWatch: (*conn).closeWatch,

	protocol.MethodLockKey:   (*conn).lockKey,
	protocol.MethodUnlockKey: (*conn).unlockKey,
}

// withMemory wraps a handler so that its reply is charged to the connection's quota. charge is
// quota.read or quota.scan.
func withMemory(
	charge func(*quota, context.Context, func() ([]byte, error)) ([]byte, error), handler protocol.Handler[*conn],
) protocol.Handler[*conn] {
	return func(c *conn, ctx context.Context, payload []byte) ([]byte, error) {
		return charge(c.quota, ctx, func() ([]byte, error) { return handler(c, ctx, payload) })
	}
}

// lockKey serves MethodLockKey. It replies when the client holds the key's advisory retry lock.
func (c *conn) lockKey(ctx context.Context, key []byte) ([]byte, error) {
	id, err := c.lockCalls.Take(ctx, key, func() (uint64, error) { return c.db.LockKey(ctx, key) })
	return protocol.EncodeLockID(id), err
}

func (c *conn) unlockKey(ctx context.Context, payload []byte) ([]byte, error) {
	id, err := protocol.DecodeLockID(payload, nil)
	if err == nil {
		c.db.UnlockKey(ctx, id)
	}
	return nil, err
}

// reportPanic logs a panic, and returns the error for the client.
func (c *conn) reportPanic(method byte, p any) error {
	c.node.Logger.Error("panic while serving a client", "method", method, "panic", p, "stack", string(debug.Stack()))
	return fmt.Errorf("%s: internal error: %v", c.node.Address, p)
}
