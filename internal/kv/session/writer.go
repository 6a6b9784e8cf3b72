package session

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/limiter"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Each group costs an fsync on every member, so a writer avoids small groups. While groups are in
// flight, it sends a further group only if at least as many writes are waiting as are in flight, or
// after maxLinger. The time limit matters when members are far apart, and a round trip takes longer
// than an fsync. It counts from the start of the previous group, so that a write after a pause does
// not wait at all.
const (
	maxInFlight = 4  // maximum number of groups in flight, until maxLinger has passed
	maxGroups   = 32 // the maximum even then
	maxLinger   = 5 * time.Millisecond

	maxSmallBackground = 2 // groups in flight from which a small group of background writes waits
)

// lingerFor returns how long a small group waits, given the round trip of a group. Distant members'
// disks are idle for most of a round trip, so waiting saves little. The wait is then just long enough
// that 24 groups cover a round trip, which leaves some of maxGroups for jitter.
func lingerFor(roundTrip time.Duration) time.Duration {
	const distant, farLinger = 3 * maxLinger, time.Millisecond
	if roundTrip < distant {
		return maxLinger
	}
	return min(maxLinger, max(farLinger, roundTrip/24))
}

// Config holds the dependencies of a Writer, which its node or client provides.
type Config struct {
	// Send makes one attempt to deliver a command to the leader. After ErrNotApplied, the command
	// is certainly not in the Raft log. After any other error, it may be.
	Send func(ctx context.Context, cmd []byte) (command.Result, error)
	// LeaderChanged returns a channel that is closed when the leader may have changed, which cuts
	// the backoff short. It returns nil if the owner gets no such notifications.
	LeaderChanged func() <-chan struct{}
	// ClusterID returns the cluster's ID, or zero while it is unknown.
	ClusterID func() wire.ClusterID
	Retry     RetryPolicy
	// SyncTime estimates how long a commit waits for fsyncs. The writer passes it to its queue, see
	// [limiter.Queue.SyncTime]. It is nil in a client, which has no Raft log to measure.
	SyncTime func() time.Duration
	// GaveUp, if not nil, is called for each write whose caller stops waiting or is refused. sent is
	// false if the write was withdrawn. It must not block, and must be safe for concurrent use.
	GaveUp func(sent bool)
	// Abandoned is shared by all writers of the node or client.
	Abandoned *Abandoned
}

// Writer sends the writes of a node or client in one session, with group commit and retries. It is
// safe for concurrent use.
//
// It runs one goroutine per group in flight, and no goroutine while it is idle.
type Writer struct {
	ctx     context.Context // canceled, with a cause, when the owner stops
	config  Config
	running sync.WaitGroup
	opening chan struct{} // semaphore that serializes openSession
	// gap returns how many sequence numbers to skip before a group. It is randomGap, except in
	// tests.
	gap    func(writes [][]byte) uint32
	linger func(roundTrip time.Duration) time.Duration // lingerFor, except in tests
	groups int                                         // maxGroups, except in tests

	admission admission

	mu             sync.Mutex                   // guards the fields below, and the mutable fields of groups
	closeReason    error                        // reason passed to Close; nil while open
	waiting        limiter.Queue[*pendingWrite] // also limits the bytes in flight under overload
	lingerTimer    *time.Timer                  // calls maybeStartGroup when the linger has passed
	lastGroupAt    time.Time                    // when the latest group started
	forming        bool                         // a goroutine has started, but has not yet formed its group
	groupsInFlight int                          // number of groups, including a group that is forming
	writesInFlight int                          // number of writes in those groups
	expectedWrites int                          // likely size of the next group, see awaitCallers
	leaderChanged  <-chan struct{}              // of the group that last succeeded
	sequencer      sequencer
}

// pendingWrite is a write whose caller is waiting for the result.
type pendingWrite struct {
	*Write
	request    limiter.Request[*pendingWrite] // its element of Writer.waiting
	deadline   time.Time                      // of the caller's context, or zero
	expired    bool                           // removed from the queue at its deadline, before the caller noticed that
	done       chan result                    // buffered, because the caller may have stopped waiting
	group      *group                         // nil until the write joins a group
	abandoned  bool                           // the caller stopped waiting after the write was sent
	alone      bool                           // must be sent in a group of its own
	counted    bool                           // its earlier group was split after a failure; see IsCounted
	callerLeft bool                           // see [Shared.Leave]
}

// isDue reports whether the write's deadline has passed. In a process that is short of CPU time, its
// caller may not notice that for a while.
func (p *pendingWrite) isDue(now time.Time) bool {
	return !p.deadline.IsZero() && !now.Before(p.deadline)
}

// waited returns how long the caller has been willing to wait.
func (p *pendingWrite) waited(now time.Time) time.Duration {
	if p.isDue(now) {
		now = p.deadline
	}
	return now.Sub(p.request.QueuedAt)
}

type result struct {
	receipt Receipt
	err     error
}

// New returns a writer. To shut it down, cancel ctx and then call Close.
func New(ctx context.Context, c Config) *Writer {
	w := &Writer{
		ctx:     ctx,
		config:  c,
		opening: make(chan struct{}, 1),
		gap:     randomGap,
		linger:  lingerFor,
		groups:  maxGroups,
	}
	w.waiting.SyncTime = c.SyncTime
	w.admission.init()

	w.lingerTimer = time.AfterFunc(maxLinger, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.maybeStartGroup()
	})
	w.lingerTimer.Stop() // maybeStartGroup arms it when writes wait for a larger group
	return w
}

// Write applies a write and returns its receipt. An error matches exactly one of
// errs.ErrNotApplied, errs.ErrRejected and errs.ErrUnknownOutcome.
func (w *Writer) Write(ctx context.Context, write *Write) (Receipt, error) {
	if write.Token != nil { // a retry of a write whose outcome is unknown
		return w.retryWithToken(ctx, *write.Token, write.encode())
	}
	if ctx.Err() != nil {
		return Receipt{}, errs.WithCause(errs.ErrNotApplied, errs.ContextError(ctx))
	}

	now, deadline := time.Now(), deadlineOf(ctx)
	if !w.admission.enter(now, deadline) {
		if w.config.GaveUp != nil {
			w.config.GaveUp(false /* sent */)
		}
		return Receipt{}, errRefused
	}
	defer w.admission.exit()

	write.encode()
	p := &pendingWrite{Write: write, deadline: deadline, done: make(chan result, 1), alone: write.access}
	p.request.Value, p.request.QueuedAt = p, now
	if err := w.enqueueTracked(p); err != nil {
		return Receipt{}, err
	}

	select {
	case r := <-p.done:
		return r.receipt, r.err
	case <-ctx.Done():
		return w.abandon(ctx, p)
	}
}

// deadlineOf returns when ctx expires, or zero.
func deadlineOf(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok && ctx.Done() != nil { // a detached context may keep its deadline
		return deadline
	}
	return time.Time{}
}

// enqueue adds a write to the queue from which groups are formed.
func (w *Writer) enqueue(p *pendingWrite) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.closeReason != nil {
		return errs.WithCause(errs.ErrNotApplied, w.closeReason)
	}

	// Background writes are slow by design. The leader paces them per command, so smaller groups would
	// only slow them down further.
	w.waiting.Unlimited = p.Background
	w.waiting.Push(&p.request)
	w.maybeStartGroup()
	return nil
}

// maybeStartGroup starts a goroutine that sends the waiting writes as a group, unless they should
// wait for more writes (see maxLinger) or for a group to finish. The caller holds mu.
func (w *Writer) maybeStartGroup() {
	if w.waiting.Len() == 0 || w.forming || w.groupsInFlight == w.groups || w.waiting.Room() == 0 {
		return
	}

	// The leader pauses after each background group, however small. Many small ones would queue there,
	// where they cannot merge any more.
	if oldest := w.waiting.Oldest().Value; oldest.Background && w.groupsInFlight >= maxSmallBackground {
		if estimatedBytes := int64(w.waiting.Len()) * int64(len(oldest.encoded)); estimatedBytes < maxGroupBytes/4 {
			return
		}
	}

	// A write that did not fit into the previous group has waited longer than since its start.
	now := time.Now()
	lingerLeft := w.linger(w.waiting.RoundTrip()) - max(now.Sub(w.lastGroupAt), now.Sub(w.waiting.Oldest().QueuedAt))
	// Each group costs an fsync on every member, so a small group waits briefly for more writes.
	groupIsSmall := w.waiting.Len() < w.writesInFlight
	if (groupIsSmall || w.groupsInFlight >= maxInFlight) && lingerLeft > 0 {
		w.lingerTimer.Reset(lingerLeft)
		return
	}

	w.forming = true
	w.lastGroupAt = now
	w.groupsInFlight++
	w.running.Go(w.sendGroup)
}

// abandon handles a caller that stops waiting. If the write cannot be in the Raft log, abandon
// withdraws it and returns ErrNotApplied. Otherwise the error is ErrUnknownOutcome. A result that
// has already arrived takes precedence.
func (w *Writer) abandon(ctx context.Context, p *pendingWrite) (Receipt, error) {
	// Under overload most calls end here, so mu must be held briefly. ContextError can block, because
	// the goroutine that cancels ctx wakes its waiters before it unlocks it.
	cause := errs.ContextError(ctx)
	r, load := w.leave(p, cause)
	switch {
	case r != nil:
		return r.receipt, r.err
	case load == limiter.Overloaded:
		cause = overloadError{cause}
	}
	return Receipt{}, errs.WithCause(errs.ErrNotApplied, cause)
}

// leave removes a write from the writer, and returns its result. If the write never joined a group,
// leave returns no result, but the load of the queue.
func (w *Writer) leave(p *pendingWrite, cause error) (*result, limiter.Load) {
	waited := p.waited(time.Now())
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case r := <-p.done:
		return &r, limiter.Normal
	default:
	}

	w.waiting.GaveUp(waited, len(p.encoded))
	w.admission.bound.Store(w.waiting.Bound())
	if w.config.GaveUp != nil {
		w.config.GaveUp(p.group != nil && p.group.mayBeInLog)
	}

	if p.group != nil {
		return &result{err: w.leaveGroup(p, cause)}, limiter.Normal
	}
	if !p.expired {
		w.waiting.Remove(&p.request)
	}
	return nil, w.waiting.Load()
}

// leaveGroup returns the error for a write whose caller gives up on its group. The caller holds mu.
func (w *Writer) leaveGroup(p *pendingWrite, cause error) error {
	g := p.group
	index := slices.Index(g.writes, p)
	cause = GaveUp(cause, g.lastErr)

	err := errs.WithCause(errs.ErrNotApplied, cause)
	if g.mayBeInLog {
		err = w.unknownOutcome(g, index, cause)
		p.abandoned = true
		g.abandonedWrites++
	} else {
		g.writes = slices.Delete(g.writes, index, index+1)
	}

	if g.abandonedWrites >= len(g.writes) { // no caller is waiting any more
		g.cancel(context.Canceled)
	}
	return err
}

// sendGroup is the goroutine of one group: it forms the group from the waiting writes, sends it
// until it is finished, and releases it.
func (w *Writer) sendGroup() {
	syncutil.GrowStack()
	w.awaitCallers()
	g := w.nextGroup()
	if g.size > 0 {
		w.send(g)
	}
	w.releaseGroup(g)
}

// awaitCallers yields the processor a few times, so that the callers of the group that has just
// finished can submit their next writes in time for this group. It stops yielding once
// expectedWrites are waiting: the size of that group, plus the writes that were waiting when it
// finished.
func (w *Writer) awaitCallers() {
	const maxYields = 3
	for range maxYields {
		w.mu.Lock()
		ready := w.waiting.Len() >= w.expectedWrites
		w.mu.Unlock()
		if ready {
			return
		}
		sched.Yield()
	}
}

// nextGroup forms a group from the waiting writes. The group is empty if all their callers have
// stopped waiting, or if the window has filled meanwhile.
func (w *Writer) nextGroup() *group {
	w.mu.Lock()
	defer w.mu.Unlock()

	var builder groupBuilder
	g := &group{writes: make([]*pendingWrite, 0, min(w.waiting.Len(), command.MaxWrites))}
	now := time.Now()
	for room := w.waiting.Room(); builder.bytes < room; {
		r := w.nextInTime(now)
		if r == nil || !builder.add(r.Value) {
			break
		}
		w.waiting.Remove(r)
		r.Value.group = g
		g.writes = append(g.writes, r.Value)
	}

	g.size = len(g.writes)
	g.access = g.size > 0 && g.writes[0].access
	g.ticket = w.waiting.Send(g.size, builder.bytes)
	g.ctx, g.cancel = context.WithCancelCause(w.ctx)
	if g.size > 0 && g.writes[0].counted { // such a write is alone
		g.ctx = withCounted(g.ctx)
	}

	w.admission.bound.Store(w.waiting.Bound())
	w.forming = false
	w.writesInFlight += g.size
	w.maybeStartGroup() // for the writes that did not fit
	return g
}

// nextInTime returns the next write to send, or nil. It drops the writes whose deadlines have passed;
// their callers are about to call abandon. The caller holds mu.
func (w *Writer) nextInTime(now time.Time) *limiter.Request[*pendingWrite] {
	for {
		r := w.waiting.Next()
		if r == nil || !r.Value.isDue(now) {
			return r
		}
		w.waiting.Remove(r)
		r.Value.expired = true
	}
}

// releaseGroup records that a finished group will never be sent again, so that the state machine
// may drop its results unless a caller still needs them. It then lets the next group start.
func (w *Writer) releaseGroup(g *group) {
	g.cancel(nil)

	w.mu.Lock()
	defer w.mu.Unlock()
	if g.mayBeInLog { // otherwise the group holds no sequence numbers
		keep := g.tokenIssued || g.keptResults > 0 // a caller may still look up a result
		delivered := !g.tokenIssued                // no caller was left with an unknown outcome
		w.sequencer.retire(g.session, g.span, keep, delivered)
		g.released = true
	}
	if !g.answered {
		w.waiting.Done(g.ticket, false)
	}

	w.groupsInFlight--
	w.writesInFlight -= g.size
	w.expectedWrites = g.size + w.waiting.Len()
	w.maybeStartGroup()
}

// openSession returns the ID of the current session. It opens a new session if the writer has no
// session, or if the sequence numbers are exhausted.
func (w *Writer) openSession(ctx context.Context) (uint64, error) {
	select {
	case w.opening <- struct{}{}:
		defer func() { <-w.opening }()
	case <-ctx.Done():
		return 0, errs.ContextError(ctx)
	}

	w.mu.Lock()
	session := w.sequencer.session
	exhausted := w.sequencer.last > maxSeq
	w.mu.Unlock()
	if session != 0 && !exhausted {
		return session, nil
	}

	var secret command.Proof
	_, _ = rand.Read(secret[:]) // never fails
	// If the reply is lost, the writer never uses that session, and it eventually expires.
	res, err := w.register(ctx, secret)
	switch {
	case err != nil:
		return 0, err
	case res.Status == command.StatusTooManySessions:
		return 0, errs.ErrTooManyWriters
	case res.Status == command.StatusDenied:
		return 0, errs.WithCause(errs.ErrDenied,
			errors.New("the caller has no role with any right; a client without TLS has no role"))
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	// Wake the groups that wait for sequence numbers of the old session.
	w.sequencer.wakeWaiters()
	w.sequencer = sequencer{session: res.Index, secret: secret} // a session's ID is its log index
	return res.Index, nil
}

// registerOutlasts is how long a registration continues after its group's callers have given up.
const registerOutlasts = time.Second

// register asks the cluster for a session. All groups wait for that, so one impatient caller must not
// cancel it: the next group would start over, and each attempt would leave an unused session behind.
func (w *Writer) register(groupCtx context.Context, secret command.Proof) (command.Result, error) {
	ctx, cancel := context.WithCancel(w.ctx)
	defer cancel()
	defer context.AfterFunc(groupCtx, func() { time.AfterFunc(registerOutlasts, cancel) })()

	if IsCounted(groupCtx) {
		ctx = withCounted(ctx)
	}
	return w.config.Send(ctx, command.EncodeRegister(secret))
}

// dropSession discards a session that the state machine no longer has. The next write opens a new
// session.
func (w *Writer) dropSession(session uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.sequencer.session == session {
		w.sequencer.wakeWaiters()
		w.sequencer = sequencer{}
	}
}

// Close fails the waiting writes with ErrNotApplied and reason, and waits for the groups in flight
// to finish. The context passed to New must be canceled first.
func (w *Writer) Close(reason error) {
	w.mu.Lock()
	w.closeReason = reason
	for r := w.waiting.Oldest(); r != nil; r = w.waiting.Oldest() {
		w.waiting.Remove(r)
		r.Value.done <- result{err: errs.WithCause(errs.ErrNotApplied, reason)}
	}
	w.lingerTimer.Stop()
	w.mu.Unlock()
	w.running.Wait()
}

// Idle reports whether no write is waiting or being sent. An idle writer that gets no more writes
// need not be closed.
func (w *Writer) Idle() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.waiting.Len() == 0 && w.groupsInFlight == 0
}

// Load reports whether the cluster keeps up with this writer.
func (w *Writer) Load() limiter.Load {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.waiting.Load()
}

// Flooded reports whether so many callers have recently waited that they alone can exhaust the
// process's CPU.
func (w *Writer) Flooded() bool { return w.admission.flooded() }

// EndSession detaches the writer from its session, and returns the command that closes the session.
// It does nothing and returns nil if there is no session, if writes may still be resent, or if a
// caller holds a retry token for a write in the session.
func (w *Writer) EndSession() []byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.sequencer.session == 0 || len(w.sequencer.outstanding)+len(w.sequencer.kept) > 0 {
		return nil
	}
	closeCmd := command.EncodeEnd(w.sequencer.session, w.sequencer.secret)
	w.sequencer = sequencer{} // a later write opens a new session
	return closeCmd
}

// retireTimeout limits Retire's attempt to close a session. If the attempt fails, the session
// expires later.
const retireTimeout = 10 * time.Second

// Retire tries to close the session of a writer that is no longer needed. The writer remains
// usable.
func (w *Writer) Retire() {
	if closeCmd := w.EndSession(); closeCmd != nil {
		ctx, cancel := context.WithTimeout(w.ctx, retireTimeout)
		defer cancel()
		_, _ = w.config.Send(ctx, closeCmd)
	}
}
