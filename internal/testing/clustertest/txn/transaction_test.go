package txn_test

import (
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/conflict"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func mustCommit(t testing.TB, tr *skiff.Transaction) {
	t.Helper()
	require.NoError(t, tr.Commit())
}

// TestTransactionReadsItsOwnWrites checks that a transaction sees the state from when it was opened,
// and its own writes.
func TestTransactionReadsItsOwnWrites(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		clustertest.MustPut(t, db, "a", "old")
		clustertest.MustPut(t, db, "b", "old")
		clustertest.MustPut(t, db, "c", "old")
		tr := clustertest.MustOpen(t, db)
		clustertest.MustPut(t, db, "a", "outside")
		clustertest.MustPut(t, db, "d", "outside")
		clustertest.MustPut(t, tr, "b", "own")
		require.NoError(t, tr.Delete([]byte("c"), nil))
		var b leveldb.Batch
		b.Put([]byte("e"), []byte("own"))
		b.Put([]byte("f"), nil)
		b.Delete([]byte("f"))
		require.NoError(t, tr.Write(&b, nil))

		clustertest.WantValue(t, tr, "a", "old")
		clustertest.WantValue(t, tr, "b", "own")
		clustertest.WantAbsent(t, tr, "c")
		clustertest.WantAbsent(t, tr, "d")
		clustertest.WantPairs(t, tr, nil, "a=old", "b=own", "e=own")
		clustertest.WantPairs(t, tr, &util.Range{Start: []byte("b"), Limit: []byte("e")}, "b=own")
		clustertest.WantPairs(t, db, nil, "a=outside", "b=old", "c=old", "d=outside")
		tr.Discard()
		clustertest.WantPairs(t, db, nil, "a=outside", "b=old", "c=old", "d=outside")
	})
}

func TestCommitIsAtomic(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		clustertest.MustPut(t, db, "gone", "v")
		tr := clustertest.MustOpen(t, db)
		clustertest.WantValue(t, tr, "gone", "v")
		clustertest.MustPut(t, tr, "a", "v")
		clustertest.MustPut(t, tr, "b", "v")
		require.NoError(t, tr.Delete([]byte("gone"), nil))
		it := tr.NewIterator(nil, nil) // stays valid after Commit, as in goleveldb
		defer it.Release()
		for _, node := range clustertest.Handles(c) {
			clustertest.WantPairs(t, node, nil, "gone=v")
		}

		mustCommit(t, tr)
		for _, node := range clustertest.Handles(c) {
			clustertest.WantPairs(t, node, nil, "a=v", "b=v")
		}
		if !it.First() || string(it.Key()) != "a" {
			t.Errorf("after First, the iterator is at %q, %v, want a", it.Key(), it.Error())
		}
		if !it.Last() || string(it.Key()) != "b" {
			t.Errorf("after Last, the iterator is at %q, %v, want b", it.Key(), it.Error())
		}
	})
}

// TestReadOnlyTransaction checks that a transaction without writes commits despite concurrent
// writes, because all its reads are from one snapshot.
func TestReadOnlyTransaction(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		clustertest.MustPut(t, db, "a", "old")
		tr := clustertest.MustOpen(t, db)
		clustertest.WantValue(t, tr, "a", "old")
		clustertest.MustPut(t, db, "a", "new")
		mustCommit(t, tr)
	})
}

// TestNoWriteSkew models two doctors on call. Either may leave as long as the other doctor stays.
// Both transactions check that, and then both try to commit.
func TestNoWriteSkew(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		for _, look := range []func(*skiff.Transaction) error{
			clustertest.InOrder(clustertest.GetKey("doctor/1"), clustertest.GetKey("doctor/2")),
			clustertest.Walk("doctor/", "doctor0"),
		} {
			clustertest.MustPut(t, db, "doctor/1", "on call")
			clustertest.MustPut(t, db, "doctor/2", "on call")
			first, second := clustertest.MustOpen(t, db), clustertest.MustOpen(t, c.Node(1).DB())
			require.NoError(t, errors.Join(look(first), look(second)))
			require.NoError(t, errors.Join(first.Delete([]byte("doctor/1"), nil), second.Delete([]byte("doctor/2"), nil)))

			var wg sync.WaitGroup
			errs := make([]error, 2)
			for i, tr := range []*skiff.Transaction{first, second} {
				wg.Go(func() { errs[i] = tr.Commit() })
			}
			wg.Wait()

			if (errs[0] == nil) == (errs[1] == nil) || !errors.Is(errors.Join(errs...), skiff.ErrConflict) {
				t.Fatalf("the commits gave %v and %v, want one success and one ErrConflict", errs[0], errs[1])
			}
			if left := clustertest.KeysOf(t, db, nil); len(left) != 1 {
				t.Fatalf("write skew check: got keys %v, want exactly one", left)
			}
		}
	})
}

// TestTransactionUseAfterDone checks that all methods return ErrTransactionDone after Commit, a
// failed Commit, or Discard.
func TestTransactionUseAfterDone(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		for name, end := range map[string]func(*skiff.Transaction) error{
			"Commit":         (*skiff.Transaction).Commit,
			"Discard":        func(tr *skiff.Transaction) error { tr.Discard(); return nil },
			"failed Commit":  func(tr *skiff.Transaction) error { return loseRace(db, tr) },
			"Discard, twice": func(tr *skiff.Transaction) error { tr.Discard(); tr.Discard(); return nil },
		} {
			tr := clustertest.MustOpen(t, db)
			if err := end(tr); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			var b leveldb.Batch
			b.Delete(nil)
			_, getErr := tr.Get(nil, nil)
			_, hasErr := tr.Has(nil, nil)
			it := tr.NewIterator(nil, nil)
			for call, err := range map[string]error{
				"Get": getErr, "Has": hasErr, "NewIterator": it.Error(),
				"Put": tr.Put(nil, nil, nil), "Delete": tr.Delete(nil, nil), "Write": tr.Write(&b, nil),
				"Commit": tr.Commit(),
			} {
				if !errors.Is(err, skiff.ErrTransactionDone) {
					t.Errorf("%s after %s: got %v, want ErrTransactionDone", call, name, err)
				}
			}
			it.Release()
			tr.Discard()
		}
	})
}

// loseRace makes Commit fail with a conflict.
func loseRace(db *skiff.DB, tr *skiff.Transaction) error {
	err := errors.Join(clustertest.GetKey("k")(tr), clustertest.PutKey("k", "new")(db), tr.Put([]byte("k"), nil, nil))
	if err != nil {
		return err
	}
	if err := tr.Commit(); !errors.Is(err, skiff.ErrConflict) {
		return fmt.Errorf("got %w, want a conflict", err)
	}
	return nil
}

// TestConcurrentIncrements increments a counter in six goroutines on three nodes, which retry on
// conflicts. No increment may be lost or applied twice.
func TestConcurrentIncrements(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const each = 10
		c := clustertest.New(t, 3, clustertest.InMemory)
		var wg sync.WaitGroup
		for _, db := range append(clustertest.Handles(c), clustertest.Handles(c)...) {
			wg.Go(func() {
				for n := 0; n < each && !t.Failed(); {
					switch err := increment(db); {
					case err == nil:
						n++
					case !errors.Is(err, skiff.ErrConflict):
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		clustertest.WantValue(t, c.Node(0).DB(), "counter", strconv.Itoa(6*each))
	})
}

func increment(db *skiff.DB) error {
	tr, err := db.OpenTransaction()
	if err != nil {
		return err
	}
	defer tr.Discard()
	value, err := tr.Get([]byte("counter"), nil)
	if err != nil && err != leveldb.ErrNotFound {
		return err
	}
	n, _ := strconv.Atoi(string(value)) // 0 if it does not exist
	if err := tr.Put([]byte("counter"), strconv.AppendInt(nil, int64(n+1), 10), nil); err != nil {
		return err
	}
	return tr.Commit()
}

// TestLongTransaction keeps transactions open while more than conflict.MaxKeys keys are written. A
// transaction must still conflict only with changes to data that it has read.
func TestLongTransaction(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		for _, key := range []string{"a/1", "a/2", "b/1", "b/2", "c/1"} {
			clustertest.MustPut(t, db, key, "v")
		}

		walk := func(prefix string) *skiff.Transaction {
			tr := clustertest.MustOpen(t, db)
			clustertest.KeysOf(t, tr, util.BytesPrefix([]byte(prefix)))
			if _, err := tr.Get([]byte("c/1"), nil); err != nil {
				t.Error(err)
			}
			if err := tr.Put([]byte("walked "+prefix), nil, nil); err != nil {
				t.Error(err)
			}
			return tr
		}
		unchanged, put, deleted, added := walk("a/"), walk("b/1"), walk("b/2"), walk("d/")

		b := new(leveldb.Batch)
		for i := range conflict.MaxKeys + 1 {
			b.Put(fmt.Appendf(nil, "other/%d", i), nil)
		}
		b.Put([]byte("b/1"), []byte("v"))
		b.Delete([]byte("b/2"))
		b.Put([]byte("d/1"), nil)
		require.NoError(t, db.Write(b, nil))

		mustCommit(t, unchanged)
		for name, tr := range map[string]*skiff.Transaction{"put": put, "deleted": deleted, "added": added} {
			if err := tr.Commit(); !errors.Is(err, skiff.ErrConflict) {
				t.Errorf("a range in which a key was %s: got %v, want ErrConflict", name, err)
			}
		}
	})
}
