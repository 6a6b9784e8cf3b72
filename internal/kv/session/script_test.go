package session

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// attempt is one call of send, to which the test replies.
type attempt struct {
	t   *testing.T
	r   *scriptedRouter
	raw []byte
	cmd *command.Command
	ctx context.Context

	answer chan sendAnswer
}

type sendAnswer struct {
	result command.Result
	err    error
}

// ok replies that the command was applied at a log index. The writes at the positions in rejected
// fail their conditions.
func (a *attempt) ok(index uint64, rejected ...uint64) {
	o := command.Outcome{Span: a.span(), Index: index}
	for _, i := range rejected {
		o.Rejected = append(o.Rejected, command.Rejection{Write: a.cmd.Seq + i})
	}
	a.replyWith(index, o)
}

// replyWith replies with the given outcomes.
func (a *attempt) replyWith(index uint64, outcomes ...command.Outcome) {
	if a.cmd.Kind == command.KindRegister {
		a.r.secrets[index] = a.cmd.Proof
		outcomes = nil
	}
	a.reply(command.Result{Index: index, Outcomes: outcomes}, nil)
}

// span returns the sequence numbers of the attempt.
func (a *attempt) span() command.Span {
	if a.cmd.Kind == command.KindResolve {
		return command.Span{First: a.cmd.Seq, Count: 1}
	}
	return command.Span{First: a.cmd.Seq, Count: uint64(len(a.cmd.Writes))}
}

func (a *attempt) fail(err error) { a.reply(command.Result{}, err) }

func (a *attempt) noSession() { a.reply(command.Result{Status: command.StatusNoSession}, nil) }

// reply sends a reply, and returns when the writer has handled it.
func (a *attempt) reply(r command.Result, err error) {
	a.t.Helper()
	select {
	case a.answer <- sendAnswer{r, err}:
	default:
		a.t.Fatal("nobody waits for the answer")
	}
	synctest.Wait()
}

// keys returns the keys that the attempt writes.
func (a *attempt) keys() []string {
	var keys []string
	for _, w := range a.cmd.Writes {
		for _, op := range w.Ops {
			keys = append(keys, string(keyspace.Users.Key(op.Key)))
		}
	}
	return keys
}

// scriptedRouter passes attempts to the test. It implements router.
type scriptedRouter struct {
	t        *testing.T
	attempts chan *attempt
	changed  chan struct{}
	secrets  map[uint64]command.Proof // by ID, for the sessions that the test has opened
}

func (r *scriptedRouter) send(ctx context.Context, cmd []byte) (command.Result, error) {
	c, err := command.Decode(cmd)
	if err != nil {
		return command.Result{}, err
	}
	a := &attempt{t: r.t, r: r, raw: slices.Clone(cmd), cmd: c, ctx: ctx, answer: make(chan sendAnswer)}
	r.attempts <- a
	select {
	case answer := <-a.answer:
		return answer.result, answer.err
	case <-ctx.Done():
		return command.Result{}, context.Cause(ctx)
	}
}

func (r *scriptedRouter) leaderChanged() <-chan struct{} { return r.changed }

// router replaces a cluster in tests.
type router interface {
	send(ctx context.Context, cmd []byte) (command.Result, error)
	leaderChanged() <-chan struct{}
}

func newWriter(ctx context.Context, r router, retry RetryPolicy) *Writer {
	return New(ctx, Config{
		Send:          r.send,
		LeaderChanged: r.leaderChanged,
		ClusterID:     testClusterID,
		Retry:         retry,
		Abandoned:     &Abandoned{},
	})
}

// writerTest is a writer and the state of its test, all in one synctest bubble.
type writerTest struct {
	*Writer
	t      *testing.T
	router *scriptedRouter
	end    context.CancelCauseFunc
	left   chan *attempt // attempts that grouped has left in flight
}

const retryWait = time.Second

func testClusterID() wire.ClusterID { return wire.ClusterID{1} }

// inBubble runs a test of a writer, and checks that no goroutine is left.
func inBubble(t *testing.T, retries int, test func(*writerTest)) {
	t.Helper()
	bubble(t, func(t *testing.T) {
		ctx, end := context.WithCancelCause(context.Background())
		r := &scriptedRouter{t: t, attempts: make(chan *attempt, 100), changed: make(chan struct{}), secrets: map[uint64]command.Proof{}}
		policy := RetryPolicy{Wait: retryWait, Count: retries}
		p := &writerTest{newWriter(ctx, r, policy), t, r, end, make(chan *attempt, maxInFlight)}
		p.gap = func([][]byte) uint32 { return 0 }
		p.linger, p.groups = func(time.Duration) time.Duration { return 0 }, maxInFlight
		defer func() { // also on failure, which the bubble's deadlock error would otherwise hide
			end(errStopped)
			p.Close(errStopped)
		}()
		test(p)
		end(errStopped)
		p.Close(errStopped)
		if p.groupsInFlight != 0 || len(p.sequencer.outstanding) != 0 || p.waiting.Len() != 0 {
			t.Errorf("left over: %d groups, numbers %v, %d writes; want none",
				p.groupsInFlight, p.sequencer.outstanding, p.waiting.Len())
		}
	})
}

// caller is the caller of a write.
type caller struct {
	*writerTest
	key   string
	leave context.CancelCauseFunc
	done  chan result
}

var errCallerLeft = errors.New("the caller had enough")

// write starts a write of key, and returns when the write is blocked or has finished.
func (p *writerTest) write(key string) *caller { return p.propose(NewWrite(ops(putOp(key, "")))) }

func (p *writerTest) propose(w *Write) *caller {
	ctx, cancel := context.WithCancelCause(context.Background())
	c := &caller{p, string(keyspace.Users.Key(w.Ops[0].Key)), cancel, make(chan result, 1)}
	go func() {
		r, err := p.Write(ctx, w)
		c.done <- result{r, err}
	}()
	synctest.Wait()
	return c
}

func (c *caller) leaves() {
	c.leave(errCallerLeft)
	synctest.Wait()
}

// gets checks the write's outcome: its version, or the errors that its error must match.
func (c *caller) gets(version uint64, wants ...error) {
	c.t.Helper()
	select {
	case o := <-c.done:
		if o.receipt.Version != version || (o.err == nil) != (len(wants) == 0) {
			c.t.Errorf("%s: got %d, %v; want %d, %v", c.key, o.receipt.Version, o.err, version, wants)
		}
		for _, want := range wants {
			if !errors.Is(o.err, want) {
				c.t.Errorf("%s: %v is not %v", c.key, o.err, want)
			}
		}
		if errors.Is(o.err, errs.ErrNotApplied) && errors.Is(o.err, errs.ErrUnknownOutcome) {
			c.t.Errorf("%s: %v is both", c.key, o.err)
		}
	default:
		c.t.Errorf("%s: has no outcome", c.key)
	}
}

func (c *caller) waits() {
	c.t.Helper()
	select {
	case o := <-c.done:
		c.t.Errorf("%s: got %d, %v; should wait", c.key, o.receipt.Version, o.err)
	default:
	}
}

// next returns the next attempt. There must be one.
func (p *writerTest) next() *attempt {
	p.t.Helper()
	select {
	case a := <-p.router.attempts:
		return a
	default:
		p.t.Fatal("no attempt")
		return nil
	}
}

func (p *writerTest) noAttempt() {
	p.t.Helper()
	select {
	case a := <-p.router.attempts:
		p.t.Fatalf("an attempt of kind %d with %q, want no attempt", a.cmd.Kind, a.keys())
	default:
	}
}

// nextWrite returns the next attempt, and checks its session, first sequence number, low-water mark
// and keys.
func (p *writerTest) nextWrite(session, seq, low uint64, keys ...string) *attempt {
	p.t.Helper()
	a := p.next()
	if a.cmd.Kind != command.KindWrite {
		p.t.Fatalf("an attempt of kind %d, want a write of %q", a.cmd.Kind, keys)
	}
	if a.cmd.Session != session || a.cmd.Seq != seq || a.cmd.Low != low {
		p.t.Fatalf("the write of %q has session %d, number %d, low %d; want %d, %d, %d",
			a.keys(), a.cmd.Session, a.cmd.Seq, a.cmd.Low, session, seq, low)
	}
	if !slices.Equal(a.keys(), keys) {
		p.t.Fatalf("a write of the keys %q, want %q", a.keys(), keys)
	}
	if a.cmd.Proof != p.router.secrets[session] {
		p.t.Errorf("%q carries another proof than the secret of session %d", a.keys(), session)
	}
	return a
}

// opens replies to the next attempt, which must open a session.
func (p *writerTest) opens(session uint64) {
	p.t.Helper()
	a := p.next()
	if a.cmd.Kind != command.KindRegister {
		p.t.Fatalf("an attempt of kind %d with %q, want a registration", a.cmd.Kind, a.keys())
	}
	a.ok(session)
}

// token returns the token of a write.
func (p *writerTest) token(session, seq uint64) Token {
	return writeID{testClusterID(), session, seq, p.router.secrets[session].ForWrite(session, seq)}.token()
}

// retries sleeps through the longest backoff, so that the next attempt is made.
func (p *writerTest) retries() {
	synctest.Sleep(16 * retryWait)
}

var (
	errLost      = errors.New("connection lost")
	errNoLeader  = errors.New("no leader")
	errNotLeader = errs.WithCause(errs.ErrNotApplied, errNoLeader)
	errStopped   = errors.New("the owner has stopped")
)
