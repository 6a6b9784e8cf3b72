package txn

import (
	"context"
	"errors"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// If a range is too old for the state machine to check, the commit compares it with a new view.
func TestRefresh(t *testing.T) {
	for _, test := range []struct {
		name   string
		tooOld int
		change func(*solo)
		want   error
	}{
		{"nothing changed", 1, func(*solo) {}, nil},
		{"a change elsewhere", 1, func(s *solo) { s.apply(t, putOp("z", "new")) }, nil},
		{"a new key", 1, func(s *solo) { s.apply(t, putOp("ab", "new")) }, errs.ErrConflict},
		{"a new value", 1, func(s *solo) { s.apply(t, putOp("b", "new")) }, errs.ErrConflict},
		{"a deleted key", 1, func(s *solo) { s.apply(t, deleteOp("b")) }, errs.ErrConflict},
		{"a single key changed", 1, func(s *solo) { s.apply(t, putOp("single", "new")) }, errs.ErrConflict},
		{"too old often", maxRevalidations, func(*solo) {}, nil},
		{"too old always", maxRevalidations + 1, func(*solo) {}, session.ErrTooOld},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newSolo(t)
			defer s.store.Close()
			s.apply(t, putOp("a", "old"), putOp("b", "old"), putOp("single", "old"))

			tr := s.begin(t)
			it := tr.iterator(nil)
			for ok := it.First(); ok && string(it.Key()) != "b"; ok = it.Next() {
			}
			it.Release()
			_, err := tr.get("single")
			require.NoError(t, err)
			require.NoError(t, tr.Write(putOp("written", "own")))

			test.change(s)
			s.tooOld = test.tooOld
			if err := tr.Commit(); !errors.Is(err, test.want) {
				t.Errorf("Commit returned %v, want %v", err, test.want)
			}
			if has, err := s.store.Has(named("written"), nil); has != (test.want == nil) || err != nil {
				t.Errorf("Has(written) = %v, %v, want true only after a successful commit", has, err)
			}
		})
	}
}

// faultyView counts its releases. Its reads of single keys return err, if there is one.
type faultyView struct {
	View
	err      error
	released int
}

func (v *faultyView) Get(ctx context.Context, key []byte, ro *opt.ReadOptions) ([]byte, uint64, error) {
	if v.err != nil {
		return nil, 0, v.err
	}
	return v.View.Get(ctx, key, ro)
}

func (v *faultyView) Release() { v.released++; v.View.Release() }

// A transaction with an incomplete read set applies nothing. It releases its view once, whatever
// the result.
func TestNoCommitAfterFailedRead(t *testing.T) {
	failed := errors.New("a page that cannot be read")
	for _, test := range []struct {
		name   string
		err    error
		limit  int
		write  bool
		result error
	}{
		{"all is known", nil, 100, true, nil},
		{"a failed read", failed, 100, true, errs.ErrNotApplied},
		{"a large read set", nil, 10, true, ErrReadSetTooLarge},
		{"a failed read, without writes", failed, 100, false, nil},
		{"a large read set, without writes", nil, 10, false, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := newSolo(t)
			defer s.store.Close()
			v, err := s.View(t.Context())
			require.NoError(t, err)
			view := &faultyView{View: v, err: test.err}
			tr := userTransaction{New(s, view, test.limit, 1<<30)}

			_, _ = tr.get("key")
			if test.write {
				require.NoError(t, tr.Write(putOp("written", "own")))
			}

			if err := tr.Commit(); !errors.Is(err, test.result) || test.result == errs.ErrNotApplied && !errors.Is(err, failed) {
				t.Errorf("Commit returned %v, want %v", err, test.result)
			}
			if has, err := s.store.Has(named("written"), nil); has != (test.write && test.result == nil) || err != nil {
				t.Errorf("Has(written) = %v, %v, want true only after a committed write", has, err)
			}

			if err := tr.Commit(); err != errs.ErrTransactionDone {
				t.Errorf("a second Commit returned %v, want errs.ErrTransactionDone", err)
			}
			tr.Close()
			if view.released != 1 {
				t.Errorf("the view was released %d times, want 1", view.released)
			}
		})
	}
}
