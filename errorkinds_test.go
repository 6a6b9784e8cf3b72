package skiff

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// A write may need several attempts. The outcome of one attempt, such as ErrNotApplied, must not
// leak into the outcome of the whole write. The attempt's cause is kept.
func TestAttemptOutcomeDoesNotLeakIntoWriteError(t *testing.T) {
	kinds := []error{ErrNotApplied, ErrUnknownOutcome, ErrRejected}
	for _, attempt := range []error{
		withCause(ErrNotApplied, ErrNoLeader),
		withCause(ErrUnknownOutcome, ErrNoLeader),
		withCause(ErrTooLarge, ErrNoLeader),
		withCause(ErrConflict, ErrNoLeader),
	} {
		cause := gaveUp(context.Canceled, attempt)
		for want, err := range map[error]error{
			ErrUnknownOutcome: session.UnknownOutcome("token", cause),
			ErrNotApplied:     withCause(ErrNotApplied, cause),
		} {
			err = wrapError(t.Context(), "put", "node", err)

			for _, kind := range kinds {
				if errors.Is(err, kind) != (kind == want) {
					t.Errorf("errors.Is(%v, %v) is %t, want %t", err, kind, kind != want, kind == want)
				}
			}
			if errors.Is(err, ErrConflict) || errors.Is(err, ErrTooLarge) {
				t.Errorf("%v: matches the error of one attempt", err)
			}
			if !errors.Is(err, context.Canceled) || !errors.Is(err, ErrNoLeader) {
				t.Errorf("got %v, want context.Canceled and ErrNoLeader", err)
			}
		}
	}
}

// conflictingBackend is a backend whose reads fail, and whose writes cancel the caller's context
// and return a conflict.
type conflictingBackend struct {
	unreadableBackend
	end func()
}

func (b *conflictingBackend) Write(context.Context, *session.Write) (session.Receipt, error) {
	b.end()
	return session.Receipt{}, ErrConflict
}

// When the context of an Update is canceled, the error has the outcome of the last attempt. This
// holds even if the context's cause is the error of another write.
func TestUpdateErrorHasOneKind(t *testing.T) {
	o := Options{}.withDefaults("/ip4/127.0.0.1/tcp/1")
	for _, cause := range []error{
		&Error{Op: "put", Node: "another", Kind: ErrUnknownOutcome, Token: "its token"},
		&Error{Op: "put", Node: "another", Kind: ErrNotApplied},
		ErrUnknownOutcome,
		ErrTooLarge,
	} {
		for want, fn := range map[error]func(tx *Tx, end func()) error{
			ErrRejected: func(tx *Tx, _ func()) error { return tx.Put([]byte("k"), nil) },
			ErrNotApplied: func(tx *Tx, end func()) error {
				_, err := tx.Get([]byte("k"))
				end()
				return err
			},
		} {
			ctx, cancel := context.WithCancelCause(t.Context())
			end := func() { cancel(cause) }
			b := &conflictingBackend{unreadableBackend{err: ErrViewLost}, end}
			err := newDB(b, newSharedState(nil, nil), o).Update(ctx, func(tx *Tx) error { return fn(tx, end) })

			for _, kind := range []error{ErrNotApplied, ErrUnknownOutcome, ErrRejected} {
				if errors.Is(err, kind) != (kind == want) {
					t.Errorf("because %v: errors.Is(%v, %v) is %t, want %t",
						cause, err, kind, kind != want, kind == want)
				}
			}
			if e, ok := errors.AsType[*Error](err); !ok || e.Node != "node" || e.Token != "" {
				t.Errorf("because %v: got %#v, want an *Error with Node node and no token", cause, err)
			}
		}
	}
}

// If a read's context is canceled with the error of a write, the read's error does not match that
// write's outcome.
func TestReadErrorHidesOutcomeOfContextCause(t *testing.T) {
	cause := &Error{Op: "put", Node: "another", Kind: ErrUnknownOutcome, Token: "its token", Err: ErrNoLeader}
	err := wrapError(t.Context(), "get", "node", gaveUp(cause, ErrUnreachable))
	e, ok := errors.AsType[*Error](err)
	if !ok {
		t.Errorf("got %#v, want an *Error", err)
	} else if e.Op != "get" || e.Node != "node" || e.Token != "" {
		t.Errorf("got Op %q, Node %q and Token %q, want get, node and no token", e.Op, e.Node, e.Token)
	}
	if errors.Is(err, ErrUnknownOutcome) || !errors.Is(err, ErrNoLeader) || !errors.Is(err, ErrUnreachable) {
		t.Errorf("got %v, want ErrNoLeader and ErrUnreachable, but not ErrUnknownOutcome", err)
	}
}

// A context's cause is never mistaken for the reply to a request.
func TestContextErrorIsNotAReply(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(leveldb.ErrNotFound)
	for name, err := range map[string]error{
		"waiting":           freshMachine(t).waitApplied(ctx, 1),
		"given up":          gaveUp(contextError(ctx), nil),
		"after an attempt":  gaveUp(ErrNoLeader, fmt.Errorf("%w: %w", ErrUnreachable, context.Cause(ctx))),
		"without an answer": protocol.NoAnswer("node", fmt.Errorf("%w: %w", wire.ErrNotSent, contextError(ctx))),
	} {
		err = wrapError(t.Context(), "get", "node", err)
		if err == nil || errors.Is(err, leveldb.ErrNotFound) {
			t.Errorf("%s: got %v, want an error other than ErrNotFound", name, err)
		}
	}

	for _, cause := range []error{ErrUnreachable, ErrPeerRefused, wire.ErrNotSent, wire.ErrConnLost} {
		for _, sent := range []bool{false, true} {
			err := canceledCall(t, fmt.Errorf("%w: %w", cause, &wire.RemoteError{}), sent)
			notSent := cause == wire.ErrNotSent && !sent
			if err == nil {
				t.Errorf("because %v, sent: %t: got nil, want an error", cause, sent)
				continue
			}
			if errors.Is(err, cause) && !notSent {
				t.Errorf("because %v, sent: %t: got %v, want no match with the context's cause", cause, sent, err)
			}
			if rpc.Answered(err) {
				t.Errorf("because %v, sent: %t: got %v, want an error that is not a node's answer", cause, sent, err)
			}
			if errors.Is(err, wire.ErrNotSent) == sent {
				t.Errorf("because %v, sent: %t: got %v, want ErrNotSent exactly if it was not sent", cause, sent, err)
			}
		}
	}

	if err := contextError(ctx); !errors.Is(fmt.Errorf("given up: %w", err), contextError(ctx)) {
		t.Errorf("%v does not match a second contextError of the same context", err)
	}
}

// canceledCall returns the error of a request whose context is canceled before it is sent, or while
// it waits for the reply.
func canceledCall(t *testing.T, cause error, sent bool) error {
	t.Helper()
	near, far := net.Pipe()
	defer far.Close()
	conn := rpc.NewConn(near, rpc.MaxRequests, contextError)
	defer conn.Close()

	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	if !sent {
		cancel(cause)
	}
	go func() {
		_, _ = far.Read(make([]byte, 1))
		cancel(cause)
	}()

	_, err := conn.Call(ctx, protocol.MethodPropose, nil)
	return err
}

// A write's context is canceled with the error of another write, as errgroup does. errors.As must
// not find the other write's token.
func TestErrorHidesTokenOfContextCause(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(wrapError(t.Context(), "put", "another",
		session.UnknownOutcome("its token", &net.OpError{Op: "read", Err: syscall.ECONNRESET})))
	err := withCause(ErrNotApplied, gaveUp(contextError(ctx), nil))

	if e, ok := errors.AsType[*Error](err); ok {
		t.Errorf("the cause is found, with token %q", e.Token)
	}
	if _, ok := errors.AsType[*net.OpError](err); !ok {
		t.Errorf("%v: lacks the underlying network error", err)
	}
}

// unreadableBackend is a backend whose reads fail and whose writes succeed.
type unreadableBackend struct {
	backend
	err     error
	written int
}

func (b *unreadableBackend) Node() string { return "node" }
func (b *unreadableBackend) View(context.Context, byte) (database.View, error) {
	return unreadableView{err: b.err}, nil
}

func (b *unreadableBackend) AwaitView(ctx context.Context, c byte) (database.View, error) {
	return b.View(ctx, c)
}

func (b *unreadableBackend) Write(context.Context, *session.Write) (session.Receipt, error) {
	b.written++
	return session.Receipt{Version: 1}, nil
}

type unreadableView struct {
	database.View // nil
	err           error
}

func (v unreadableView) Get(context.Context, []byte, *opt.ReadOptions) ([]byte, uint64, error) {
	return nil, 0, v.err
}

func (v unreadableView) Has(context.Context, []byte, *opt.ReadOptions) (bool, error) {
	return false, v.err
}

func (v unreadableView) Iterator(func() context.Context, *util.Range, *opt.ReadOptions) txn.VersionedIterator {
	return unreadableIterator{iterator.NewEmptyIterator(v.err)}
}
func (v unreadableView) Version() (uint64, error) { return 0, v.err }
func (unreadableView) Node() string               { return "node" }
func (v unreadableView) Release()                 {}

type unreadableIterator struct{ iterator.Iterator }

func (unreadableIterator) Version() uint64 { return 0 }
func (unreadableIterator) Expiry() int64   { return 0 }

// A caller may iterate over a range without checking the iterator's error. Then it has not seen the
// whole range, so the transaction must not be committed.
func TestFailedReadDuringIteration(t *testing.T) {
	o := Options{}.withDefaults("/ip4/127.0.0.1/tcp/1")
	cause := errors.New("a page that cannot be read")
	for name, test := range map[string]struct {
		fails error
		read  func(tx *Tx)
		ok    bool
	}{
		"an iterator": {cause, func(tx *Tx) {
			it := tx.NewIterator(nil)
			defer it.Release()
			for it.Next() {
				t.Error("the failed iterator returned a key")
			}
		}, false},
		"an iterator of a store that was closed": {leveldb.ErrClosed, func(tx *Tx) {
			it := tx.NewIterator(nil)
			defer it.Release()
			it.Next()
		}, false},
		"a get":                      {cause, func(tx *Tx) { _, _ = tx.Get([]byte("k")) }, false},
		"a question whether":         {cause, func(tx *Tx) { _, _ = tx.Has([]byte("k")) }, false},
		"nothing that fails":         {cause, func(*Tx) {}, true},
		"a key that is not there":    {leveldb.ErrNotFound, func(tx *Tx) { _, _ = tx.Get([]byte("k")) }, true},
		"an iterator that has ended": {nil, func(tx *Tx) { it := tx.NewIterator(nil); it.Release(); it.Next() }, true},
	} {
		b := &unreadableBackend{err: test.fails}
		err := newDB(b, newSharedState(nil, nil), o).Update(t.Context(), func(tx *Tx) error {
			test.read(tx)
			return tx.Put([]byte("count"), nil)
		})

		if test.ok {
			if err != nil || b.written != 1 {
				t.Errorf("%s: %v, %d writes, want no error and 1 write", name, err, b.written)
			}
			continue
		}
		if !errors.Is(err, ErrNotApplied) || !errors.Is(err, test.fails) || b.written != 0 {
			t.Errorf("%s: %v, %d writes, want ErrNotApplied, %v and no write", name, err, b.written, test.fails)
		}
	}
}
