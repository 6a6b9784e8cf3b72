package txn_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// TestConcurrentUpdates increments a counter in eight goroutines on three nodes and a client. There
// are many conflicts, and no increment may be lost or applied twice.
func TestConcurrentUpdates(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const each = 10
		c := clustertest.New(t, 3, clustertest.InMemory)
		dbs := append(clustertest.Handles(c), clustertest.DialFrom(t, c, c.Addrs...))
		var wg sync.WaitGroup
		for _, db := range append(dbs, dbs...) {
			wg.Go(func() {
				for range each {
					if err := db.Update(clustertest.Context(t), count); err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		clustertest.WantValue(t, c.Node(0).DB(), "counter", strconv.Itoa(8*each))
	})
}

func countKeys(tx *skiff.Tx, prefix string) (n int, err error) {
	it := tx.NewIterator(util.BytesPrefix([]byte(prefix)))
	defer it.Release()
	for it.Next() {
		n++
	}
	return n, it.Error()
}

// counter returns the counter, 0 if it does not exist.
func counter(tx *skiff.Tx) (int, error) {
	value, err := tx.Get([]byte("counter"))
	if err == leveldb.ErrNotFound {
		return 0, nil
	}
	n, _ := strconv.Atoi(string(value)) // the error of Get is returned
	return n, err
}

func count(tx *skiff.Tx) error {
	n, err := counter(tx)
	if err != nil {
		return err
	}
	return tx.Put([]byte("counter"), fmt.Append(nil, n+1))
}

// TestTxReadsItsOwnWrites checks that a transaction sees the state at its first read, and its own
// writes.
func TestTxReadsItsOwnWrites(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		for _, key := range []string{"a", "b", "c"} {
			clustertest.MustPut(t, db, key, "old")
		}

		outside := sync.OnceFunc(func() { clustertest.MustPut(t, db, "aa", "outside") })
		var sawOutside []bool
		err := db.Update(clustertest.Context(t), func(tx *skiff.Tx) error {
			if err := errors.Join(tx.Put([]byte("b"), []byte("own")), tx.Put([]byte("d"), nil), tx.Delete([]byte("c"))); err != nil {
				return err
			}
			_, _ = tx.Has([]byte("a")) // takes the snapshot
			outside()

			wantTxPairs(t, tx, &util.Range{Start: []byte("b")}, "b=own", "d=")
			value, err := tx.Get([]byte("b"))
			if _, gone := tx.Get([]byte("c")); err != nil || string(value) != "own" || gone != leveldb.ErrNotFound {
				t.Errorf("got b = %q, %v and c: %v, want own and ErrNotFound", value, err, gone)
			}

			has, err := tx.Has([]byte("aa"))
			sawOutside = append(sawOutside, has)
			return err
		})
		require.NoError(t, err)

		// The first run's snapshot lacks the outside write, so that run conflicts with it.
		if want := []bool{false, true}; !slices.Equal(sawOutside, want) {
			t.Errorf("the runs saw the outside write: got %v, want %v", sawOutside, want)
		}
		clustertest.WantPairs(t, db, nil, "a=old", "aa=outside", "b=own", "d=")
	})
}

func wantTxPairs(t testing.TB, tx *skiff.Tx, slice *util.Range, want ...string) {
	t.Helper()
	var pairs []string
	it := tx.NewIterator(slice)
	defer it.Release()
	for it.Next() {
		pairs = append(pairs, fmt.Sprintf("%s=%s", it.Key(), it.Value()))
	}
	if it.Error() != nil || fmt.Sprint(pairs) != fmt.Sprint(want) {
		t.Errorf("got %v, %v, want %v", pairs, it.Error(), want)
	}
}

// TestReadOnlyUpdateRunsOnce checks that a read-only function runs once in Update and in View,
// despite concurrent writes, and that all its reads are from one snapshot.
func TestReadOnlyUpdateRunsOnce(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		for name, run := range map[string]func(*skiff.DB, context.Context, func(*skiff.Tx) error) error{
			"Update": (*skiff.DB).Update, "View": (*skiff.DB).View,
		} {
			clustertest.MustPut(t, db, "a", "1")
			clustertest.MustPut(t, db, "b", "1")

			runs := 0
			err := run(db, clustertest.Context(t), func(tx *skiff.Tx) error {
				runs++
				wantTxPairs(t, tx, nil, "a=1", "b=1")
				clustertest.MustPut(t, db, "a", "2")
				clustertest.MustPut(t, c.Node(0).DB(), "b", "2")
				clustertest.MustPut(t, db, "c", "2")
				wantTxPairs(t, tx, nil, "a=1", "b=1")
				value, err := tx.Get([]byte("b"))
				has, hasErr := tx.Has([]byte("c"))
				if string(value) != "1" || has {
					t.Errorf("%s: got b = %q and Has(c) = %v, want 1 and false", name, value, has)
				}
				return errors.Join(err, hasErr)
			})

			if err != nil || runs != 1 {
				t.Errorf("%s ran %d times: got %v, want one successful run", name, runs, err)
			}
			require.NoError(t, db.Delete([]byte("c"), nil))
		}
	})
}

// TestViewCannotWrite checks that writes in a View fail, also if the handle can write.
func TestViewCannotWrite(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		err := db.View(clustertest.Context(t), func(tx *skiff.Tx) error {
			if err := tx.Put(nil, nil); err != leveldb.ErrReadOnly {
				t.Errorf("Put: got %v, want leveldb.ErrReadOnly", err)
			}
			return tx.Delete(nil)
		})
		if err != leveldb.ErrReadOnly {
			t.Errorf("Delete: got %v, want leveldb.ErrReadOnly", err)
		}
		clustertest.WantPairs(t, db, nil)
	})
}

// endings lists the ways in which a function can fail.
var endings = map[string]struct {
	end  func() error
	want any // the error or panic of Update or View
}{
	"error":    {func() error { return errOwn }, errOwn},
	"conflict": {func() error { return skiff.ErrConflict }, skiff.ErrConflict}, // not a conflict of the commit, so it is not retried
	"panic":    {func() error { panic("on purpose") }, "on purpose"},
}

var errOwn = errors.New("own")

// TestUpdateWithErrorOrPanic checks that Update returns the function's error unchanged and
// propagates its panic. Nothing is applied, and the transaction is closed.
func TestUpdateWithErrorOrPanic(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		clustertest.MustPut(t, db, "a", "v")

		for name, ending := range endings {
			runs := 0
			var kept *skiff.Tx
			var it iterator.Iterator
			got := outcomeOf(func() error {
				return db.Update(clustertest.Context(t), func(tx *skiff.Tx) error {
					runs++
					kept, it = tx, tx.NewIterator(nil)
					it.First()
					if err := tx.Put([]byte("k"), nil); err != nil {
						return err
					}
					return ending.end()
				})
			})

			if got != ending.want || runs != 1 {
				t.Errorf("%s: ended with %v after %d runs, want %v after one run", name, got, runs, ending.want)
			}
			wantOver(t, name, kept, it)
		}

		clustertest.WantPairs(t, db, nil, "a=v")
	})
}

// outcomeOf returns the error or the panic of fn.
func outcomeOf(fn func() error) (outcome any) {
	defer func() {
		if p := recover(); p != nil {
			outcome = p
		}
	}()
	return fn()
}

// wantOver checks that a transaction and its iterator are closed.
func wantOver(t *testing.T, after string, tx *skiff.Tx, it iterator.Iterator) {
	t.Helper()
	_, getErr := tx.Get(nil)
	_, hasErr := tx.Has(nil)
	late := tx.NewIterator(nil)
	defer late.Release()
	if it.Next() {
		t.Errorf("after %s the iterator continues to %q", after, it.Key())
	}
	for call, err := range map[string]error{
		"Get": getErr, "Has": hasErr, "NewIterator": late.Error(), "Next": it.Error(),
		"Put": tx.Put(nil, nil), "Delete": tx.Delete(nil),
	} {
		if !errors.Is(err, skiff.ErrTransactionDone) && err != leveldb.ErrReadOnly {
			t.Errorf("%s after %s: got %v, want ErrTransactionDone or ErrReadOnly", call, after, err)
		}
	}
	it.Release()
}

// TestUpdateReleasesItsViews runs more transactions than a client may have open views, each with an
// iterator that is not released.
func TestUpdateReleasesItsViews(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		db := clustertest.DialFrom(t, c, c.Addrs...)
		clustertest.MustPut(t, db, "a", "v")

		var kept *skiff.Tx
		var it iterator.Iterator
		for i := range 1100 {
			run := db.View
			if i%2 == 0 {
				run = db.Update
			}
			err := run(clustertest.Context(t), func(tx *skiff.Tx) error {
				kept, it = tx, tx.NewIterator(nil)
				if !it.First() {
					return errors.Join(errOwn, it.Error())
				}
				return nil
			})
			if err != nil {
				t.Fatal(i, err)
			}
		}

		wantOver(t, "success", kept, it)
	})
}

// TestTxFromManyGoroutines reads, writes and iterates concurrently in one transaction.
func TestTxFromManyGoroutines(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		const n = 8
		err := db.Update(clustertest.Context(t), func(tx *skiff.Tx) error {
			errs := make([]error, n)
			var wg sync.WaitGroup
			for i := range n {
				wg.Go(func() {
					_, err := tx.Has(fmt.Append(nil, i))
					_, walkErr := countKeys(tx, "")
					errs[i] = errors.Join(err, walkErr, tx.Put(fmt.Append(nil, i), nil))
				})
			}
			wg.Wait()
			return errors.Join(errs...)
		})
		require.NoError(t, err)
		if pairs := clustertest.KeysOf(t, db, nil); len(pairs) != n {
			t.Errorf("%d keys were written, want %d: %v", len(pairs), n, pairs)
		}
	})
}

// TestTxUsedAfterUpdate checks that goroutines which still use a transaction after Update or View
// has returned get ErrTransactionDone.
func TestTxUsedAfterUpdate(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		clustertest.MustPut(t, db, "a", "v")

		for name, run := range map[string]func(context.Context, func(*skiff.Tx) error) error{"Update": db.Update, "View": db.View} {
			var underWay, wg sync.WaitGroup
			underWay.Add(2)
			err := run(clustertest.Context(t), func(tx *skiff.Tx) error {
				wg.Go(func() {
					it := tx.NewIterator(nil)
					defer it.Release()
					for started := sync.OnceFunc(underWay.Done); it.First(); started() {
					}
					if !errors.Is(it.Error(), skiff.ErrTransactionDone) {
						t.Errorf("%s: iterator: got %v, want ErrTransactionDone", name, it.Error())
					}
				})

				wg.Go(func() {
					var err error
					for started := sync.OnceFunc(underWay.Done); err == nil; started() {
						_, err = tx.Get([]byte("a"))
					}
					if !errors.Is(err, skiff.ErrTransactionDone) {
						t.Errorf("%s: Get: got %v, want ErrTransactionDone", name, err)
					}
				})

				underWay.Wait()
				return tx.Put([]byte("b"), nil)
			})
			if name == "Update" && err != nil {
				t.Error(err)
			}
			wg.Wait()
		}
	})
}

// TestNestedUpdate nests two transactions. They are independent: the outer transaction does not see
// the inner transaction's writes, and conflicts with them if it has read the same keys.
func TestNestedUpdate(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		runs := 0
		err := db.Update(clustertest.Context(t), func(outer *skiff.Tx) error {
			if runs++; runs == 1 {
				_, _ = outer.Has([]byte("counter")) // takes the snapshot
				if err := db.Update(clustertest.Context(t), count); err != nil {
					return err
				}
			}
			return count(outer)
		})
		if err != nil || runs != 2 {
			t.Errorf("ran %d times: got %v, want success after 2 runs", runs, err)
		}
		clustertest.WantValue(t, db, "counter", "2")
	})
}

// writer is a *skiff.Tx, or a *skiff.Transaction adapted to the same signatures.
type writer interface {
	Put(key, value []byte) error
	Delete(key []byte) error
	NewIterator(*util.Range) iterator.Iterator
}

type transactionWriter struct{ *skiff.Transaction }

func (w transactionWriter) Put(key, value []byte) error { return w.Transaction.Put(key, value, nil) }
func (w transactionWriter) Delete(key []byte) error     { return w.Transaction.Delete(key, nil) }
func (w transactionWriter) NewIterator(r *util.Range) iterator.Iterator {
	return w.Transaction.NewIterator(r, nil)
}

// TestWriteWhileIterating checks that an iterator shows the transaction's content at the time the
// iterator was opened, so that a loop which writes terminates.
func TestWriteWhileIterating(t *testing.T) {
	testmode.OnlyFull(t)
	for _, test := range []struct {
		name  string
		write func(w writer, key, value []byte) error // for each key of the iterator
		want  []string                                // afterwards
	}{
		{"puts after the current key", func(w writer, key, value []byte) error {
			return w.Put(append(bytes.Clone(key), '+'), value)
		}, []string{"a=old", "a+=old", "b=own", "b+=own", "c=old", "c+=old"}},
		{"overwrites", func(w writer, key, value []byte) error {
			return w.Put(key, append(bytes.Clone(value), '+'))
		}, []string{"a=old+", "b=own+", "c=old+"}},
		{"overwrites the next key", func(w writer, key, value []byte) error {
			return w.Put([]byte{key[0] + 1}, value)
		}, []string{"a=old", "b=old", "c=own", "d=old"}},
		{"deletes", func(w writer, key, value []byte) error { return w.Delete(key) }, nil},
		{"deletes all others", func(w writer, key, value []byte) error {
			for _, other := range []string{"a", "b", "c"} {
				if other != string(key) {
					if err := w.Delete([]byte(other)); err != nil {
						return err
					}
				}
			}
			return w.Put(key, value)
		}, []string{"c=old"}},
	} {

		loop := func(w writer) error {
			if err := errors.Join(w.Put([]byte("b"), []byte("own")), w.Delete([]byte("d"))); err != nil {
				return err
			}

			it := w.NewIterator(nil)
			defer it.Release()
			var seen []string
			for it.Next() && len(seen) < 10 {
				seen = append(seen, fmt.Sprintf("%s=%s", it.Key(), it.Value()))
				if err := test.write(w, it.Key(), it.Value()); err != nil {
					return err
				}
			}

			if want := []string{"a=old", "b=own", "c=old"}; !slices.Equal(seen, want) {
				t.Errorf("%s: the loop saw %v, want %v", test.name, seen, want)
			}
			return it.Error()
		}

		t.Run(test.name, func(t *testing.T) {
			clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
				for kind, run := range map[string]func() error{
					"Update": func() error {
						return db.Update(clustertest.Context(t), func(tx *skiff.Tx) error { return loop(tx) })
					},
					"OpenTransaction": func() error {
						tr := clustertest.MustOpen(t, db)
						defer tr.Discard()
						return errors.Join(loop(transactionWriter{tr}), tr.Commit())
					},
				} {
					for _, key := range []string{"a", "b", "c", "d"} {
						clustertest.MustPut(t, db, key, "old")
					}

					if err := run(); err != nil {
						t.Fatalf("%s: %v", kind, err)
					}
					clustertest.WantPairs(t, db, nil, test.want...)

					_, err := db.DeleteRange(clustertest.Context(t), nil)
					require.NoError(t, err)
				}
			})
		})
	}
}

// A key iterator sees the transaction's own writes, and its range is part of the read set.
func TestTxKeyIterator(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		clustertest.MustPut(t, db, "a", "value")
		clustertest.MustPut(t, db, "b", "value")
		var attempts []string
		require.NoError(t, db.Update(t.Context(), func(tx *skiff.Tx) error {
			require.NoError(t, errors.Join(tx.Delete([]byte("b")), tx.Put([]byte("d"), []byte("value"))))
			seen, it := "", tx.NewKeyIterator(nil)
			for it.Next() {
				seen += string(it.Key()) + string(it.Value())
			}
			if attempts = append(attempts, seen); len(attempts) == 1 {
				clustertest.MustPut(t, db, "c", "phantom")
			}
			return it.Error()
		}))
		if want := []string{"ad", "acd"}; !slices.Equal(attempts, want) {
			t.Errorf("the attempts saw %q, want %q", attempts, want)
		}
	})
}
