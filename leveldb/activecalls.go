package leveldb

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
)

// Many programs take any read error for a missing key, and then overwrite the key. So a call on the
// active machine fails only as goleveldb's can, or because the database is lost. Each method of a
// database, snapshot, transaction and iterator goes through activeMember.read or write, which
// enforce that. The exception is CompactRange.

// expectedErrors are the errors besides goleveldb's own that a call may return while the database
// stays open. Any other error gives up the database.
var expectedErrors = []error{
	skiff.ErrReadFailed, // goleveldb returns I/O errors too
	skiff.ErrNoSpace,
	skiff.ErrCorrupt,  // only if the damageGate has found no repair
	skiff.ErrRejected, // a conflict, a limit, or a finished transaction
}

// isExpected reports whether a call may return err while the database stays open.
func (a *activeMember) isExpected(err error) bool {
	matches := func(target error) bool { return errors.Is(err, target) }
	switch {
	case protocol.IsLevelDB(err):
		return true
	case matches(skiff.ErrConditionEnded), matches(skiff.ErrFailed), a.node.Err() != nil:
		return false // a fenced write, or a stopped node, whatever else err matches
	case matches(context.DeadlineExceeded) && a.replica.options.RequestTimeout > 0:
		return true
	}
	return slices.ContainsFunc(expectedErrors, matches)
}

// loseUnlessExpected gives up the database if the program must not see err, which may be nil.
func (a *activeMember) loseUnlessExpected(err error) {
	if err != nil && !a.isExpected(err) {
		a.end(err)
	}
}

// refuses reports whether a new call must fail. It blocks like ended, unless Close has returned.
func (a *activeMember) refuses() bool { return a.closed.Load() || a.ended() }

// ended reports whether the database is closed or lost. If so, it first blocks until the program
// has had time to exit.
func (a *activeMember) ended() bool {
	if a.ctx.Err() == nil {
		return false
	}
	<-a.mayFail
	return true
}

// examineFailure gives up the database if the program must not see that a read has failed. After
// damage, it waits until it is known whether a repair is possible. err is nil if it is unknown.
func (a *activeMember) examineFailure(err error) {
	a.loseUnlessExpected(cmp.Or(a.node.Err(), err))
	a.loseUnlessExpected(a.gate.pass(a.ctx))
}

// read runs a call that changes nothing in the cluster.
func (a *activeMember) read(do func() error) error {
	if a.refuses() {
		return ErrClosed
	}

	defer a.stalls.end(a.stalls.begin())
	err := do()
	if err != nil && err != ErrNotFound {
		a.examineFailure(err)
	}

	if a.ended() {
		return ErrClosed
	}
	return err
}

// write runs a write once the damageGate lets it pass.
func (a *activeMember) write(do func() error) error {
	if a.refuses() {
		return ErrClosed
	}
	if a.writes.Acquire(a.ctx, 1) != nil {
		<-a.mayFail
		return ErrClosed
	}

	defer a.writes.Release(1)
	defer a.stalls.end(a.stalls.begin())
	err := a.gate.pass(a.ctx)
	if err == nil {
		err = do()
	}

	a.loseUnlessExpected(err)
	if err != nil && a.ended() && !errors.Is(err, skiff.ErrUnknownOutcome) {
		return ErrClosed
	}
	return err
}

// readValue is activeMember.read for a call with a result.
func readValue[T any](a *activeMember, do func() (T, error)) (T, error) {
	var value, zero T
	err := a.read(func() (err error) {
		value, err = do()
		return err
	})
	if err != nil {
		return zero, err
	}
	return value, nil
}

// forCall returns the handle for one call, with the program's RequestTimeout if it has set one.
// The caller must call done.
func (a *activeMember) forCall() (db *skiff.DB, done func()) {
	timeout := a.replica.options.RequestTimeout
	if timeout == 0 {
		return a.DB, func() {}
	}
	ctx, cancel := context.WithTimeout(a.ctx, timeout)
	return a.WithContext(ctx), cancel
}

func (a *activeMember) Get(key []byte, ro *opt.ReadOptions) ([]byte, error) {
	db, done := a.forCall()
	defer done()
	return readValue(a, func() ([]byte, error) { return db.Get(key, ro) })
}

func (a *activeMember) Has(key []byte, ro *opt.ReadOptions) (bool, error) {
	db, done := a.forCall()
	defer done()
	return readValue(a, func() (bool, error) { return db.Has(key, ro) })
}

func (a *activeMember) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	db, done := a.forCall() // only opening waits for the cluster
	defer done()
	return a.openIterator(db, slice, ro)
}

func (a *activeMember) Put(key, value []byte, wo *opt.WriteOptions) error {
	db, done := a.forCall()
	defer done()
	return a.write(func() error { return db.Put(key, value, wo) })
}

func (a *activeMember) Delete(key []byte, wo *opt.WriteOptions) error {
	db, done := a.forCall()
	defer done()
	return a.write(func() error { return db.Delete(key, wo) })
}

func (a *activeMember) Write(b *Batch, wo *opt.WriteOptions) error {
	db, done := a.forCall()
	defer done()
	return a.write(func() error { return db.Write(b, wo) })
}

func (a *activeMember) GetProperty(name string) (string, error) {
	return readValue(a, func() (string, error) { return a.DB.GetProperty(name) })
}

func (a *activeMember) Stats(s *DBStats) error { return a.read(func() error { return a.DB.Stats(s) }) }

func (a *activeMember) SizeOf(ranges []util.Range) (Sizes, error) {
	return readValue(a, func() (Sizes, error) { return a.DB.SizeOf(ranges) })
}

func (a *activeMember) SetReadOnly() error { return a.read(a.DB.SetReadOnly) }

// CompactRange can take hours on a healthy disk, so it does not count as a stall. Its errors cannot
// be mistaken for data.
func (a *activeMember) CompactRange(r util.Range) error {
	if a.refuses() {
		return ErrClosed
	}

	err := a.DB.CompactRange(r)
	a.loseUnlessExpected(a.node.Err())
	if a.ended() {
		return ErrClosed
	}
	return err
}

func (a *activeMember) snapshot() (snapshot, error) {
	db, done := a.forCall() // only opening waits for the cluster
	defer done()

	var s *skiff.Snapshot
	err := a.read(func() (err error) {
		s, err = db.GetSnapshot()
		return err
	})
	if err != nil && s != nil {
		s.Release()
	}
	return activeSnapshot{s, a}, err
}

func (a *activeMember) transaction() (transaction, error) {
	t := activeTransaction{a: a, cancel: func(error) {}}
	db := a.DB
	if a.replica.options.RequestTimeout > 0 {
		var ctx context.Context
		ctx, t.cancel = context.WithCancelCause(a.ctx)
		db = db.WithContext(ctx)
	}

	defer t.startTimeout()()
	err := a.read(func() (err error) {
		t.tr, err = db.OpenTransaction()
		return err
	})
	if err != nil {
		t.Discard()
	}
	return t, err
}

// activeSnapshot is a snapshot of the active machine.
type activeSnapshot struct {
	*skiff.Snapshot
	a *activeMember
}

func (s activeSnapshot) Get(key []byte, ro *opt.ReadOptions) ([]byte, error) {
	return readValue(s.a, func() ([]byte, error) { return s.Snapshot.Get(key, ro) })
}

func (s activeSnapshot) Has(key []byte, ro *opt.ReadOptions) (bool, error) {
	return readValue(s.a, func() (bool, error) { return s.Snapshot.Has(key, ro) })
}

func (s activeSnapshot) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	return s.a.openIterator(s.Snapshot, slice, ro)
}

// activeTransaction is a transaction of the active machine.
type activeTransaction struct {
	tr     *skiff.Transaction // nil if it could not be opened
	a      *activeMember
	cancel context.CancelCauseFunc // cancels the context of tr, if there is a RequestTimeout
}

// startTimeout applies the program's RequestTimeout, until stop is called. A transaction has one
// context for its whole life, so it cannot use forCall.
func (t activeTransaction) startTimeout() (stop func()) {
	timeout := t.a.replica.options.RequestTimeout
	if timeout == 0 {
		return func() {}
	}
	timer := time.AfterFunc(timeout, func() { t.cancel(context.DeadlineExceeded) })
	return func() { timer.Stop() }
}

func (t activeTransaction) Get(key []byte, ro *opt.ReadOptions) ([]byte, error) {
	return readValue(t.a, func() ([]byte, error) { return t.tr.Get(key, ro) })
}

func (t activeTransaction) Has(key []byte, ro *opt.ReadOptions) (bool, error) {
	return readValue(t.a, func() (bool, error) { return t.tr.Has(key, ro) })
}

func (t activeTransaction) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	return t.a.openIterator(t.tr, slice, ro)
}

// Put, Delete and Write only buffer their changes.

func (t activeTransaction) Put(key, value []byte, wo *opt.WriteOptions) error {
	return t.a.read(func() error { return t.tr.Put(key, value, wo) })
}

func (t activeTransaction) Delete(key []byte, wo *opt.WriteOptions) error {
	return t.a.read(func() error { return t.tr.Delete(key, wo) })
}

func (t activeTransaction) Write(b *Batch, wo *opt.WriteOptions) error {
	return t.a.read(func() error { return t.tr.Write(b, wo) })
}

func (t activeTransaction) Commit() error {
	defer t.Discard() // in case the commit is not attempted
	defer t.startTimeout()()
	return t.a.write(t.tr.Commit)
}

func (t activeTransaction) Discard() {
	if t.tr != nil {
		t.tr.Discard()
	}
	t.cancel(nil)
}
