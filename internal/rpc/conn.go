package rpc

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// MethodPing is the only method that this package calls itself. Every handler must reply to it
// immediately. Any reply proves that the process is alive.
const MethodPing byte = 1

// Limits for the requests in flight on one connection. MaxRequests is below the number of requests
// that the peer serves concurrently (wire.Config.MaxServing). The difference is reserved for pings,
// and for canceled requests whose handlers are still running.
const (
	MaxRequests   = 1000
	initialWindow = 64 // for a client's new connection
	maxSlotWait   = time.Second
)

// Conn is a request connection with flow control. It keeps the number of requests in flight below
// the point at which the peer stops reading. A client's connection uses slow start: it starts with
// a small window, and each reply grows the window by one. So when a node fails under load, the next
// node does not get the whole load at once.
type Conn struct {
	*wire.Conn
	cause func(context.Context) error
	slots chan struct{} // semaphore: one element per request in flight, and per closed slot

	mu          sync.Mutex
	closedSlots int       // slots that slow start has not opened yet
	users       int       // calls in progress, plus unreleased holds
	idleSince   time.Time // when the last call or hold finished
	retired     bool      // accepts no more calls
}

// NewConn wraps a connection whose handshake has succeeded. window is the initial limit of requests
// in flight. cause returns why a context is done, for use in errors.
func NewConn(c net.Conn, window int, cause func(context.Context) error) *Conn {
	conn := &Conn{
		Conn:        wire.NewConn(c, wire.Config{}),
		cause:       cause,
		slots:       make(chan struct{}, MaxRequests),
		closedSlots: MaxRequests - window,
		idleSince:   time.Now(),
	}
	for range conn.closedSlots { // placeholders that keep the window small; GrowWindow removes them
		conn.slots <- struct{}{}
	}
	return conn
}

// Call waits for a free slot, sends a request, and waits for the reply. It returns the same errors
// as wire.Conn.Call. If ctx is done, the error wraps its cause.
func (c *Conn) Call(ctx context.Context, method byte, payload []byte) ([]byte, error) {
	if err := c.Hold(); err != nil {
		return nil, err
	}
	defer c.Release()

	if err := c.acquireSlot(ctx); err != nil {
		return nil, fmt.Errorf("%w: %w", wire.ErrNotSent, err)
	}
	defer func() { <-c.slots }()

	reply, err := c.Conn.Call(ctx, method, payload)
	if err == nil || Answered(err) {
		c.GrowWindow()
	}

	canceled := ctx.Err() != nil && errors.Is(err, ctx.Err())
	if !canceled {
		return reply, err
	}
	if errors.Is(err, wire.ErrNotSent) {
		return nil, fmt.Errorf("%w: %w", wire.ErrNotSent, c.cause(ctx))
	}
	return nil, fmt.Errorf("no reply yet: %w", c.cause(ctx))
}

// Ping sends a ping and waits for the reply. It bypasses the limit on requests in flight.
func (c *Conn) Ping(ctx context.Context) error {
	_, err := c.Conn.Call(ctx, MethodPing, nil)
	return err
}

// Hold keeps the connection from being closed as idle, until Release is called. It fails if the
// connection has already been retired.
func (c *Conn) Hold() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.retired {
		return fmt.Errorf("%w: closed because it was idle", wire.ErrNotSent)
	}
	c.users++
	return nil
}

// Release undoes a Hold.
func (c *Conn) Release() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.users--
	c.idleSince = time.Now()
}

// Usable reports whether the connection accepts calls.
func (c *Conn) Usable() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.retired && c.Err() == nil
}

// acquireSlot waits until the window, the limit on requests in flight, allows one more request.
// Normally replies grow the window (slow start). A caller that has waited for a random time of up
// to maxSlotWait also grows it, because replies can be slow, for example while there is no leader.
func (c *Conn) acquireSlot(ctx context.Context) error {
	select {
	case c.slots <- struct{}{}:
		return nil
	default:
	}

	overdue := time.NewTimer(rand.N(maxSlotWait))
	defer overdue.Stop()
	for {
		select {
		case c.slots <- struct{}{}:
			return nil
		case <-overdue.C:
			c.GrowWindow()
		case <-ctx.Done():
			return c.cause(ctx)
		}
	}
}

// GrowWindow allows one more request in flight, up to MaxRequests. A slot that slow start has not
// opened yet is a placeholder in the semaphore c.slots, so GrowWindow removes one placeholder.
func (c *Conn) GrowWindow() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closedSlots > 0 {
		c.closedSlots--
		<-c.slots
	}
}

// retire marks the connection as retired if it has been unused for idleTimeout. A retired
// connection rejects new calls, so it can be closed safely. Otherwise retire returns the remaining
// time.
func (c *Conn) retire(idleTimeout time.Duration) (left time.Duration, retired bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.users > 0 {
		return idleTimeout, false
	}
	left = idleTimeout - time.Since(c.idleSince)
	c.retired = left <= 0
	return left, c.retired
}

// waiting reports whether any request is waiting for its reply, and when the last call finished.
func (c *Conn) waiting() (pending bool, lastFinished time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	inFlight := len(c.slots) - c.closedSlots // slots also holds one element per closed slot
	return inFlight > 0, c.idleSince
}
