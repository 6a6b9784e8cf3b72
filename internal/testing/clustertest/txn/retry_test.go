package txn_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// loseEachTime returns a function that reads k, which another handle then overwrites, so that each
// commit has a conflict.
func loseEachTime(t *testing.T, somebodyElse *skiff.DB) func(*skiff.Tx) error {
	return func(tx *skiff.Tx) error {
		_, err := tx.Has([]byte("k"))
		clustertest.MustPut(t, somebodyElse, "k", "v")
		return errors.Join(err, tx.Put([]byte("own"), nil))
	}
}

// TestUpdateIsCanceled checks that the error of a canceled Update wraps the context's
// cause, and also ErrConflict if an earlier attempt conflicted.
func TestUpdateIsCanceled(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		lose := loseEachTime(t, c.Node(0).DB())
		for _, test := range []struct {
			name string
			run  int // the run during which the context is canceled
			kind error
		}{
			{"the first time", 1, skiff.ErrNotApplied},
			{"the third time", 3, skiff.ErrConflict},
		} {
			ctx, cancel := context.WithCancelCause(clustertest.Context(t))
			runs := 0
			err := db.Update(ctx, func(tx *skiff.Tx) error {
				if runs++; runs == test.run {
					defer cancel(errOwn)
				}
				return lose(tx)
			})

			if _, ok := errors.AsType[*skiff.Error](err); !ok {
				t.Errorf("%s: got %v, want a *skiff.Error", test.name, err)
			}
			if !errors.Is(err, test.kind) || !errors.Is(err, errOwn) {
				t.Errorf("%s: got %v, want both %q and the context's cause", test.name, err, test.kind)
			}
			if runs != test.run {
				t.Errorf("%s: got %d runs, want %d", test.name, runs, test.run)
			}
			wantOneKind(t, err)
		}
		clustertest.WantAbsent(t, db, "own")
	})
}

func wantOneKind(t *testing.T, err error) {
	t.Helper()
	n := 0
	for _, kind := range []error{skiff.ErrNotApplied, skiff.ErrUnknownOutcome, skiff.ErrRejected} {
		if errors.Is(err, kind) {
			n++
		}
	}
	if n != 1 {
		t.Errorf("%v matches %d error kinds, want 1", err, n)
	}
}

// TestUpdateRetriesAfterNodeLoss checks that a client retries the function when the node that holds
// its read view is lost, regardless of what the function returns.
func TestUpdateRetriesAfterNodeLoss(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		db := clustertest.DialFrom(t, c, c.Addrs...)
		clustertest.MustPut(t, db, "k", "v")

		for name, read := range map[string]func(*skiff.Tx) error{
			"a function that hands the error on": func(tx *skiff.Tx) error { _, err := tx.Get([]byte("k")); return err },
			"a function that forgets it":         func(tx *skiff.Tx) error { _, _ = tx.Has([]byte("k")); return nil },
			"an iterator nobody asks for it":     func(tx *skiff.Tx) error { _, _ = countKeys(tx, "k"); return nil },
		} {
			for op, run := range map[string]func(context.Context, func(*skiff.Tx) error) error{"Update": db.Update, "View": db.View} {
				killed, runs := -1, 0
				err := run(clustertest.Context(t), func(tx *skiff.Tx) error {
					if runs++; runs == 1 {
						_, _ = tx.Has([]byte("k")) // opens the view
						killed = c.ServedBy(db)
						c.StopAbruptly(killed)
					}
					if op == "Update" {
						if err := tx.Put([]byte("run"), []byte{byte(runs)}); err != nil {
							return err
						}
					}
					return read(tx)
				})
				if err != nil || runs < 2 {
					t.Errorf("%s, %s: %v after %d runs, want success after a retry", op, name, err, runs)
				}

				c.Start(killed)
				c.WaitReady()
				if value, err := db.Get([]byte("run"), nil); op == "Update" && (err != nil || value[0] < 2) {
					t.Errorf("%s, %s: run %v has been committed, %v, want run 2 or later", op, name, value, err)
				}
			}
		}
	})
}

// TestUpdateWithoutNodes checks that the error wraps ErrViewLost and the context's cause.
func TestUpdateWithoutNodes(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		for op, run := range map[string]func(*skiff.DB, context.Context, func(*skiff.Tx) error) error{
			"update": (*skiff.DB).Update, "view": (*skiff.DB).View,
		} {
			c := clustertest.New(t, 1, clustertest.InMemory)
			db := clustertest.DialFrom(t, c, c.Addrs...)
			ctx, cancel := context.WithCancelCause(clustertest.Context(t))

			err := run(db, ctx, func(tx *skiff.Tx) error {
				_, _ = tx.Has([]byte("k")) // opens the view
				c.StopAbruptly(0)
				_, err := tx.Has([]byte("k"))
				time.AfterFunc(100*time.Millisecond, func() { cancel(errOwn) })
				return err
			})

			clustertest.WantKinds(t, err, c.Addrs[0], skiff.ErrViewLost, errOwn)
			if e := new(skiff.Error); errors.As(err, &e) && e.Op != op {
				t.Errorf("the error names the operation %q, want %q", e.Op, op)
			}
			if errors.Is(err, skiff.ErrNotApplied) != (op == "update") {
				t.Errorf("%s: got %v, want ErrNotApplied from an update, and only from an update", op, err)
			}
		}
	})
}

// TestStaleUpdateIsSerializable reads from a partitioned node with stale data. Writes that are
// based on those reads must not be committed.
func TestStaleUpdateIsSerializable(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		i := c.Follower()
		db := c.Node(i).DB()
		clustertest.MustPut(t, db, "k", "before")
		clustertest.WantValue(t, db, "k", "before") // the node has applied it
		c.Net.Partition(c.Addrs, c.Others(i))
		clustertest.MustPut(t, c.Node((i+1)%3).DB(), "k", "after")

		var read []string
		err := db.WithConsistency(skiff.StaleReads).Update(clustertest.Context(t), func(tx *skiff.Tx) error {
			value, err := tx.Get([]byte("k"))
			read = append(read, string(value))
			c.Net.Heal()
			return errors.Join(err, tx.Put([]byte("copy"), value))
		})
		if err != nil || read[0] != "before" || read[len(read)-1] != "after" {
			t.Errorf("read %v, %v, want 'before' first and 'after' last", read, err)
		}
		clustertest.WantValue(t, db, "copy", "after")
	})
}

// TestUpdateDoesNotRetryUnknownOutcome checks that Update does not retry after an unknown result,
// because the write may have been applied.
func TestUpdateDoesNotRetryUnknownOutcome(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		leader := c.WaitLeader()
		db := c.Node(leader).DB()
		clustertest.MustPut(t, db, "begin", "") // opens the session
		ctx, cancel := context.WithCancelCause(clustertest.Context(t))
		runs := 0
		err := db.Update(ctx, func(tx *skiff.Tx) error {
			runs++
			c.Net.Partition(c.Addrs, c.Others(leader))
			time.AfterFunc(200*time.Millisecond, func() { cancel(errOwn) })
			return tx.Put([]byte("k"), nil)
		})
		clustertest.WantKinds(t, err, c.Addrs[leader], skiff.ErrUnknownOutcome, errOwn)
		wantOneKind(t, err)
		if e := new(skiff.Error); runs != 1 || !errors.As(err, &e) || e.Token == "" {
			t.Errorf("got %d runs and %#v, want one run and an error with a token", runs, err)
		}
	})
}

// TestUpdateOfClosedDB checks that Update does not call its function if the handle is closed
// or read-only.
func TestUpdateOfClosedDB(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		db := c.Node(0).DB()
		never := func(*skiff.Tx) error { t.Error("the function was called"); return nil }
		require.NoError(t, db.SetReadOnly())
		if err := db.Update(clustertest.Context(t), never); err != leveldb.ErrReadOnly {
			t.Errorf("Update, read only: got %v, want leveldb.ErrReadOnly", err)
		}
		if err := db.View(clustertest.Context(t), func(tx *skiff.Tx) error { _, err := tx.Has(nil); return err }); err != nil {
			t.Errorf("View, read only: %v", err)
		}
		require.NoError(t, db.Close())
		for op, err := range map[string]error{
			"Update": db.Update(clustertest.Context(t), never),
			"View":   db.View(clustertest.Context(t), never),
		} {
			if err != leveldb.ErrClosed {
				t.Errorf("%s, closed: got %v, want leveldb.ErrClosed", op, err)
			}
		}
	})
}
