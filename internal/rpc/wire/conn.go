package wire

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
)

const (
	defaultMaxMessage = 64 << 20
	defaultMaxServing = 1024
	defaultTimeout    = 10 * time.Second

	readBuffer = 16 << 10

	maxLongPollSize = 4 << 10 // size limit, in bytes, of a small request for Config.IsLongPoll
)

var (
	// ErrNotSent means that the request was not sent completely, so the peer has definitely not
	// served it.
	ErrNotSent = errs.NewControl("wire: request not sent")

	// ErrConnLost means that the connection failed after the request may have been sent and before
	// its reply arrived: the peer may or may not have served it.
	ErrConnLost = errs.NewControl("wire: connection lost before the reply")
)

// Handler serves one request. It is called concurrently. The Handler owns payload, and the Conn
// owns the returned reply. A returned *RemoteError reaches the caller unchanged. Any other error
// becomes a RemoteError with code 0.
//
// ctx is canceled when the caller cancels the request or the connection fails. The Handler should
// then return promptly: its reply is no longer needed, but Close waits for it.
type Handler func(ctx context.Context, method byte, payload []byte) ([]byte, error)

// Config configures a Conn. Its zero value is usable.
type Config struct {
	// Handler serves the peer's requests. If nil, every request is refused.
	Handler Handler

	// Batch serves batches of requests whose method is BatchMethod. If it is nil, Handler
	// serves these requests.
	Batch       BatchHandler
	BatchMethod byte

	// MaxMessage limits the size in bytes of a request or reply in either direction, including a
	// small header. The default is 64 MiB, and the minimum is 1 KiB.
	MaxMessage int

	// MaxServing limits the peer's requests that are served at the same time. At the limit the Conn
	// stops reading. The default is 1024.
	MaxServing int

	// Budget provides memory for each of the peer's requests. If nil, there is no limit.
	Budget Budget

	// IsLongPoll reports whether requests of a method are long polls, which can block indefinitely.
	// A small request of such a method releases its memory budget before it is served. IsLongPoll
	// may be nil.
	IsLongPoll func(method byte) bool

	// Sent is called when the Conn no longer holds a reply that the Handler has returned for a
	// method, so that its memory can be released. It may be nil.
	Sent func(method byte, reply []byte)

	// WriteTimeout fails the connection if the peer neither accepts a byte nor sends an alive frame
	// for this long. The default is 10 s; a negative value means no limit.
	WriteTimeout time.Duration

	// ReadTimeout fails the connection if a frame is still incomplete this long after its first
	// byte. It also fails the connection if less than 64 KiB arrive in this time while a permitted
	// large request is incomplete and this side is reading. The default is 10 s.
	ReadTimeout time.Duration

	// IdleTimeout fails the connection if nothing arrives for this long, not even a ping. The
	// default is no limit.
	IdleTimeout time.Duration
}

// Budget limits the memory that a peer's requests use. Acquire is called before a request is
// served, and Release after its reply has been queued, both with the request's size in bytes.
// Config.IsLongPoll makes an exception. A request that holds memory must not wait for other
// requests on the same Conn, because they may not be read before Release.
type Budget interface {
	Acquire(ctx context.Context, n int) error
	TryAcquire(n int) bool // does not wait
	Release(n int)
}

// unlimitedBudget is a Budget without a limit.
type unlimitedBudget struct{}

func (unlimitedBudget) Acquire(context.Context, int) error { return nil }
func (unlimitedBudget) TryAcquire(int) bool                { return true }
func (unlimitedBudget) Release(int)                        {}

func (cfg Config) withDefaults() Config {
	if cfg.Handler == nil {
		cfg.Handler = func(context.Context, byte, []byte) ([]byte, error) {
			return nil, errors.New("wire: this side serves no requests")
		}
	}
	if cfg.MaxMessage <= 0 {
		cfg.MaxMessage = defaultMaxMessage
	}
	cfg.MaxMessage = min(max(cfg.MaxMessage, minMaxMessage), maxMaxMessage)
	if cfg.MaxServing <= 0 {
		cfg.MaxServing = defaultMaxServing
	}
	if cfg.Budget == nil {
		cfg.Budget = unlimitedBudget{}
	}
	if cfg.Sent == nil {
		cfg.Sent = func(byte, []byte) {}
	}

	cfg.WriteTimeout = cmp.Or(cfg.WriteTimeout, defaultTimeout)
	cfg.ReadTimeout = cmp.Or(cfg.ReadTimeout, defaultTimeout)
	return cfg
}

// Conn multiplexes requests, in both directions, over one net.Conn. Its methods may be called
// concurrently. It must be closed, also after it has failed.
type Conn struct {
	nc      net.Conn
	cfg     Config
	queue   *sendQueue
	workers workers
	slots   chan struct{}   // semaphore for the requests being served
	ctx     context.Context // parent of the handlers' contexts; canceled when the connection fails
	cancel  context.CancelFunc
	wg      sync.WaitGroup // the reader, the writer and the handlers

	// outcomes pools the result channels of Call. It is per Conn, because a channel created in a
	// synctest bubble must stay in that bubble.
	outcomes sync.Pool

	received        atomic.Int64 // bytes
	memoryWaitTicks atomic.Int64 // alive frames sent while waiting for request memory; see progress
	aliveFrames     atomic.Int64 // alive frames received
	postponing      atomic.Bool  // the goroutine of postponeWriteTimeout is running

	mu      sync.Mutex
	err     error                         // why the connection failed; nil while it is open
	lastID  uint64                        // the last request ID that this side used
	pending map[uint64]chan outcome       // this side's requests that wait for a reply
	serving map[uint64]context.CancelFunc // the peer's requests being served; the value is nil while in a batch

	batch []frame // requests collected for the BatchHandler; used only by the reader

	// State of large messages; see large.go.
	awaitingPermit map[uint64]chan struct{} // this side's requests that wait for permission
	replies        map[uint64]*body         // partial replies to this side's requests
	requests       map[uint64]*body         // the peer's partial requests
}

// outcome is the result of a call. It is sent by the goroutine that removed the call's channel from
// Conn.pending, so each channel gets at most one and sending never blocks.
type outcome struct {
	reply []byte
	err   error // a *RemoteError or errConnFailed
}

// errConnFailed makes Call check whether its request may have been sent.
var errConnFailed = errors.New("wire: connection failed")

// NewConn takes ownership of nc, whose handshake must be complete, and starts serving.
func NewConn(nc net.Conn, cfg Config) *Conn {
	cfg = cfg.withDefaults()
	ctx, cancel := context.WithCancel(context.Background())
	c := &Conn{
		nc:      nc,
		cfg:     cfg,
		slots:   make(chan struct{}, cfg.MaxServing),
		ctx:     ctx,
		cancel:  cancel,
		pending: make(map[uint64]chan outcome),
		serving: make(map[uint64]context.CancelFunc),

		awaitingPermit: make(map[uint64]chan struct{}),
		replies:        make(map[uint64]*body),
		requests:       make(map[uint64]*body),
	}

	c.workers = workers{wg: &c.wg, done: ctx.Done(), next: make(chan func())}
	c.outcomes.New = func() any { return make(chan outcome, 1) }
	c.queue = newSendQueue(ctx.Done(), func() { c.wg.Go(c.writeLoop) })
	c.wg.Go(c.readLoop)
	return c
}

// Done returns a channel that is closed when the connection failed or was closed.
func (c *Conn) Done() <-chan struct{} { return c.ctx.Done() }

// Err returns nil while the connection is open. Afterwards it returns the cause: net.ErrClosed
// after Close, a *ProtocolError, or a read or write error.
func (c *Conn) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// Received returns the number of bytes received from the peer. While the number grows, the peer is
// alive, even if a reply is delayed by other data in transit.
func (c *Conn) Received() int64 { return c.received.Load() }

// WhenDone calls f in its own goroutine when the connection failed or was closed.
func (c *Conn) WhenDone(f func()) { context.AfterFunc(c.ctx, f) }

// Close closes the connection immediately, without flushing queued frames, and fails the calls in
// flight. It waits for all goroutines, including handlers, so a Handler must not call it. The error
// is always nil.
func (c *Conn) Close() error {
	c.CloseWithCause(net.ErrClosed)
	return nil
}

// CloseWithCause is like Close, but Err and the calls in flight report cause.
func (c *Conn) CloseWithCause(cause error) {
	c.fail(cause)
	c.queue.close() // stop wg from growing, even if a concurrent fail has not closed the queue yet
	c.wg.Wait()
}

// fail shuts the connection down. It keeps only the first error; later errors are consequences of
// it.
func (c *Conn) fail(err error) {
	c.mu.Lock()
	if c.err != nil {
		c.mu.Unlock()
		return
	}
	c.err = err
	pending := c.pending
	c.pending = nil
	c.mu.Unlock()

	c.queue.close() // first, so that the failed calls get a final answer from mayBeSent
	c.cancel()
	for _, ch := range pending {
		ch <- outcome{err: errConnFailed}
	}
	_ = c.nc.Close() // unblocks the loops; its error adds nothing
}

// Call sends a request and waits for the reply, which the caller then owns. Call may use payload
// until it returns.
//
// The error matches one of these with errors.Is or errors.As:
//   - ErrNotSent: the peer has definitely not seen the request, because the connection had failed,
//     ctx was done, or the request is too large. If ctx was done, its error is wrapped too.
//   - ErrConnLost: the connection failed, and the peer may have served the request.
//   - a *RemoteError: the peer's Handler returned an error.
//   - only ctx's error: ctx was done, and the peer may have served the request. Call sends the peer
//     a cancel frame.
func (c *Conn) Call(ctx context.Context, method byte, payload []byte) ([]byte, error) {
	request := frame{typ: frameRequest, method: method, payload: payload}
	if n := request.size(); n > c.cfg.MaxMessage {
		return nil, fmt.Errorf("%w: its %d bytes exceed the limit of %d", ErrNotSent, n, c.cfg.MaxMessage)
	}
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotSent, err)
	}

	id, ch, err := c.register()
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	request.id = id

	position, err := c.sendRequest(ctx, request)
	if err != nil {
		c.dropPending(id)
		if errors.Is(err, errQueueClosed) {
			err = c.Err()
		}
		return nil, fmt.Errorf("%w: %w", ErrNotSent, err)
	}

	var o outcome
	select {
	case o = <-ch:
	case <-ctx.Done():
		if c.dropPending(id) {
			c.queue.putNow(frame{typ: frameCancel, id: id})
			return nil, fmt.Errorf("wire: no reply yet: %w", ctx.Err())
		}
		o = <-ch // the outcome raced with the cancellation
	}

	c.outcomes.Put(ch) // empty, and no longer pending
	if o.err == errConnFailed {
		return nil, c.failedCallError(position)
	}
	return o.reply, o.err
}

// failedCallError returns the error for a call whose connection failed after its request was
// queued: ErrConnLost if the request may have been sent, and otherwise ErrNotSent. position is the
// offset of the request's last frame in the outgoing byte stream.
func (c *Conn) failedCallError(position int64) error {
	if c.queue.mayBeSent(position) {
		return fmt.Errorf("%w: %w", ErrConnLost, c.Err())
	}
	return fmt.Errorf("%w: %w", ErrNotSent, c.Err())
}

// register allocates a request ID, and adds it to the pending requests. The call's reply or error
// arrives on ch.
func (c *Conn) register() (id uint64, ch chan outcome, err error) {
	ch = c.outcomes.Get().(chan outcome)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return 0, nil, c.err
	}

	c.lastID++
	c.pending[c.lastID] = ch
	return c.lastID, ch, nil
}

// dropPending removes a request from the pending requests. It returns false if the request was
// already removed, which means that its outcome has been sent or is about to be.
func (c *Conn) dropPending(id uint64) bool {
	_, ok := c.takePending(id)
	return ok
}

// takePending removes a request from the pending requests, and returns its channel. Only the caller
// that gets the channel may send on it.
func (c *Conn) takePending(id uint64) (ch chan outcome, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	ch, ok = c.pending[id]
	delete(c.pending, id)
	delete(c.awaitingPermit, id)
	delete(c.replies, id)
	return ch, ok
}

// readLoop reads until the connection fails. It must never wait for a write: if both sides did,
// they would wait forever. It waits only for one of the Config.MaxServing slots, and for memory for
// a single-frame request.
func (c *Conn) readLoop() {
	in := &inbound{c: c}
	r := bufio.NewReaderSize(in, readBuffer)
	for {
		in.resetFrame()
		_, err := r.Peek(1) // waits for the next frame to begin
		in.inFrame = true
		if err == nil {
			err = c.readNext(r)
		}

		if err != nil || !holdsFrame(r) {
			c.flushBatch() // collected requests must not wait while the next read blocks
		}
		if err != nil {
			c.fail(readError(err))
			return
		}
	}
}

// readNext reads and handles one frame.
func (c *Conn) readNext(r *bufio.Reader) error {
	f, n, err := readHeader(r, min(c.cfg.MaxMessage, maxFrame))
	if err != nil {
		return err
	}
	if f.typ == frameRequestPart || f.typ == frameReplyPart {
		return c.readPart(r, f, n)
	}

	f.payload = make([]byte, n)
	if _, err := io.ReadFull(r, f.payload); err != nil {
		return unexpectedEOF(err)
	}
	return c.dispatch(f)
}

// readError wraps an error of the read loop, unless it is a *ProtocolError.
func readError(err error) error {
	if _, ok := errors.AsType[*ProtocolError](err); ok {
		return err
	}
	return fmt.Errorf("wire: read: %w", err)
}

// dispatch handles a complete frame, other than a part of a large message.
func (c *Conn) dispatch(f frame) error {
	switch f.typ {
	case frameRequest:
		if c.cfg.Batch != nil && f.method == c.cfg.BatchMethod {
			return c.addToBatch(f)
		}
		return c.startServing(f, len(f.payload))
	case frameAsk: // the peer asks for permission to send a large request
		size, err := c.announcedSize(f)
		if err != nil {
			return err
		}
		return c.startServing(f, size)
	case frameGo: // the peer permits this side's large request
		c.permit(f.id)
	case frameLargeReply: // a reply follows in parts
		return c.expectReply(f)
	case frameAlive:
		c.aliveFrames.Add(1)
		c.postponeWriteTimeout()
	case frameReply:
		c.deliver(f.id, outcome{reply: f.payload})
	case frameError:
		remote, err := decodeRemoteError(f.payload)
		if err != nil {
			return err
		}
		c.deliver(f.id, outcome{err: remote})
	case frameCancel:
		c.cancelServing(f.id)
	}
	return nil
}

// deliver passes an outcome to its call, or drops it if the call is no longer pending.
func (c *Conn) deliver(id uint64, o outcome) {
	if ch, ok := c.takePending(id); ok {
		ch <- o
	}
}

// startServing waits for one of the Config.MaxServing slots, and then runs the handler on a worker
// goroutine. For a single-frame request, it first waits for memory too. size is the size of the
// request's payload.
func (c *Conn) startServing(f frame, size int) error {
	if err := c.acquireCapacity(f, size); err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(c.ctx)
	if err := c.reserveID(f, size, cancel); err != nil {
		cancel()
		return err
	}

	c.workers.run(func() {
		defer cancel()
		switch {
		case f.typ == frameAsk: // only announces a large request; serveLarge waits for its memory
			c.serveLarge(ctx, f, size)
		case size <= maxLongPollSize && c.cfg.IsLongPoll != nil && c.cfg.IsLongPoll(f.method):
			c.cfg.Budget.Release(size) // first, because a long poll can block indefinitely
			c.serve(ctx, f)
		default:
			c.serve(ctx, f)
			c.cfg.Budget.Release(size)
		}
		<-c.slots
	})
	return nil
}

// reserveID marks the ID of a request as being served, after acquireCapacity. cancel cancels its
// handler, and is nil for a request in a batch. A duplicate ID is a protocol error.
func (c *Conn) reserveID(f frame, size int, cancel context.CancelFunc) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, duplicate := c.serving[f.id]; duplicate {
		if f.typ == frameRequest {
			c.cfg.Budget.Release(size) // other connections may share the budget
		}
		return protocolErrorf("request id %d is already being served", f.id)
	}
	c.serving[f.id] = cancel
	return nil
}

// releaseCapacity releases the slot and the memory of a single-frame request.
func (c *Conn) releaseCapacity(f frame) {
	c.cfg.Budget.Release(len(f.payload))
	<-c.slots
}

// acquireCapacity waits for one of the Config.MaxServing slots and, for a single-frame request, for
// size bytes of memory. It fails only if the connection has failed, so it need not release the
// slot.
func (c *Conn) acquireCapacity(f frame, size int) error {
	if err := c.awaitSlot(); err != nil {
		return err
	}
	if f.typ == frameAsk {
		return nil // serveLarge waits for the memory of a large request, without blocking the reader
	}
	return c.awaitMemory(size)
}

// awaitSlot takes one of the Config.MaxServing slots. If it must wait, it first starts the batched
// requests, and sends alive frames so that the peer does not time out.
func (c *Conn) awaitSlot() error {
	select {
	case c.slots <- struct{}{}:
		return nil
	default:
	}

	c.flushBatch()
	// Large requests that are still arriving may hold all slots, and cannot finish until the reader
	// continues. Unlike awaitMemory, this wait does not extend their ReadTimeout, which then breaks
	// that deadlock.
	onAlive := func() {}
	return c.whileSendingAlive(onAlive, func(ctx context.Context) error {
		select {
		case c.slots <- struct{}{}:
			return nil
		case <-ctx.Done():
			return c.Err()
		}
	})
}

// awaitMemory takes size bytes from the Budget. If it must wait, it first starts the batched
// requests, and sends alive frames so that the peer does not time out. The wait extends the
// ReadTimeout of large requests that are still arriving; see progress.
func (c *Conn) awaitMemory(size int) error {
	if c.cfg.Budget.TryAcquire(size) {
		return nil
	}

	c.flushBatch()
	onAlive := func() { c.memoryWaitTicks.Add(1) }
	return c.whileSendingAlive(onAlive, func(ctx context.Context) error { return c.cfg.Budget.Acquire(ctx, size) })
}

// cancelServing cancels the handler of a request. The ID stays in use until the handler has
// returned.
func (c *Conn) cancelServing(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch cancel, ok := c.serving[id]; {
	case !ok: // not being served, for example already answered
	case cancel == nil: // the request is in a batch, and has no handler of its own
		delete(c.serving, id) // tells serveAlone to skip the request
	default:
		cancel()
	}
}

// releaseID undoes reserveID, so that the peer may reuse the request's ID.
func (c *Conn) releaseID(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.serving, id)
}

// serve runs the Handler, and returns when the reply is queued. Until then the request keeps its
// slot and its memory. That applies backpressure to a peer that does not read its replies.
func (c *Conn) serve(ctx context.Context, request frame) {
	reply, err := c.cfg.Handler(ctx, request.method, request.payload)
	c.answer(ctx, request, reply, err)
}

// answer queues the reply to a request, unless ctx is done.
func (c *Conn) answer(ctx context.Context, request frame, reply []byte, err error) {
	f := frame{typ: frameReply, id: request.id, payload: reply}
	switch {
	case err != nil:
		f = c.errorFrame(request.id, err)
	case f.size() > c.cfg.MaxMessage:
		f = c.errorFrame(request.id,
			fmt.Errorf("wire: the reply's %d bytes exceed the limit of %d", f.size(), c.cfg.MaxMessage))
	case len(reply) > maxPayload:
		f = c.sendLargeReply(ctx, f) // queues all parts but the last, which f now holds
	}

	c.releaseID(request.id) // before the last frame, after which the peer may reuse the ID
	if ctx.Err() == nil {   // otherwise the caller has canceled
		_, _ = c.queue.put(c.ctx, f) // fails only if the connection has failed
	}
	if err == nil {
		c.cfg.Sent(request.method, reply)
	}
}

// errorFrame returns the frame that reports a handler's error, truncated to fit into one frame.
func (c *Conn) errorFrame(id uint64, err error) frame {
	maxSize := min(c.cfg.MaxMessage, maxFrame) - headerSize
	return frame{typ: frameError, id: id, payload: remoteError(err, maxSize).encode()}
}

// writeLoop writes until nothing is queued, or the connection fails.
func (c *Conn) writeLoop() {
	// Yield so that runnable senders can share this Write. That makes BenchmarkCall with 64 callers
	// three times as fast.
	sched.Yield()
	for {
		chunk := c.queue.next()
		if chunk == nil {
			return
		}
		if err := c.write(chunk); err != nil {
			c.fail(fmt.Errorf("wire: write: %w", err))
			return
		}
	}
}

// write writes all of p. After a timeout it continues if some bytes were accepted, or if the peer
// has sent an alive frame: the peer is slow, not stuck. The alive frame matters because a kernel
// with a full send buffer accepts more data only after half of the buffer has drained.
func (c *Conn) write(p []byte) error {
	for len(p) > 0 {
		if c.cfg.WriteTimeout > 0 {
			if err := c.nc.SetWriteDeadline(time.Now().Add(c.cfg.WriteTimeout)); err != nil {
				return err
			}
		}

		aliveBefore := c.aliveFrames.Load()
		n, err := c.nc.Write(p)
		p = p[n:]
		peerIsAlive := n > 0 || c.aliveFrames.Load() != aliveBefore
		onlySlow := peerIsAlive && errors.Is(err, os.ErrDeadlineExceeded)
		if err != nil && !onlySlow {
			return err
		}
	}
	return nil
}

// postponeWriteTimeout gives a blocked Write the full WriteTimeout again. A TLS connection fails
// permanently once a Write has timed out, so the retry in write is too late for it.
//
// It uses a goroutine, because the reader must never wait for a write. In some WebSocket adapters,
// SetWriteDeadline does wait for the current Write. They depend on the retry.
func (c *Conn) postponeWriteTimeout() {
	if c.cfg.WriteTimeout < 0 || !c.postponing.CompareAndSwap(false, true) {
		return
	}

	c.wg.Go(func() {
		defer c.postponing.Store(false)
		_ = c.nc.SetWriteDeadline(time.Now().Add(c.cfg.WriteTimeout)) // the next write reports an error
	})
}
