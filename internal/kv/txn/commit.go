package txn

import (
	"context"
	"errors"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// maxRevalidations bounds the calls of revalidateRanges in one commit.
const maxRevalidations = 8

// Commit applies the transaction's writes atomically. The transaction is finished afterwards,
// whatever the result. The error is errs.ErrConflict if anything in the read set has changed, and
// errs.ErrNotApplied if an earlier read failed.
func (t *Transaction) Commit() error {
	w, err := t.finish()
	if err != nil || len(w.Ops) == 0 {
		return err // a read-only transaction needs no validation: it read one snapshot
	}
	ctx := t.db.Context()
	for revalidations := 0; ; revalidations++ {
		err = t.db.Propose(ctx, w)
		if !errors.Is(err, session.ErrTooOld) || revalidations == maxRevalidations {
			return err
		}
		// ErrTooOld: the state machine no longer knows all writes since the transaction's view.
		if w.Conditions, err = t.revalidateRanges(ctx); err != nil {
			return err
		}
	}
}

// finish marks the transaction as done. It returns the buffered writes as one conditional write,
// whose conditions validate the read set.
func (t *Transaction) finish() (w command.Write, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.done {
		return w, errs.ErrTransactionDone
	}
	defer t.markDone()
	if err := t.db.Writable(); err != nil {
		return w, err
	}
	if t.tooLarge {
		return w, ErrWriteSetTooLarge
	}

	t.writes.Each(func(key, value []byte, deleted bool) {
		op := command.Op{Key: key, Value: value}
		if deleted {
			op.Kind = command.OpDelete
		}
		w.Ops = append(w.Ops, op)
	})
	switch {
	case len(w.Ops) == 0:
		return w, nil
	case t.readErr != nil: // the caller may have mistaken the failed read for the end of a range
		return w, errs.WithCause(errs.ErrNotApplied, t.readErr)
	case t.reads.tooLarge():
		return w, ErrReadSetTooLarge
	}
	w.Conditions, err = t.conditions(t.view)
	return w, err
}

// conditions returns the conditions that validate the read set. The read set must be consistent
// with view v.
func (t *Transaction) conditions(v View) ([]command.Condition, error) {
	var version uint64 // only conditions on ranges need the view's log index
	if len(t.reads.intervals) > 0 {
		var err error
		if version, err = v.Version(); err != nil {
			return nil, errs.WithCause(errs.ErrNotApplied, err)
		}
	}
	return t.reads.conditions(version), nil
}

// revalidateRanges compares the scanned ranges with a new view. If they are unchanged, it returns
// conditions based on the new view's version; otherwise it returns ErrConflict. It is needed when
// so much has been written since the transaction started that the state machine can no longer tell
// whether a range has changed.
func (t *Transaction) revalidateRanges(ctx context.Context) ([]command.Condition, error) {
	v, err := t.db.View(ctx)
	if err != nil {
		return nil, errs.WithCause(errs.ErrNotApplied, err)
	}
	defer v.Release()
	same, err := t.reads.unchangedIn(func(r *util.Range) VersionedIterator {
		return v.Keys(func() context.Context { return ctx }, r, nil)
	})
	if err != nil {
		return nil, errs.WithCause(errs.ErrNotApplied, err)
	}
	if !same {
		return nil, errs.WithCause(errs.ErrConflict, errors.New("a range that was read has changed"))
	}
	return t.conditions(v)
}
