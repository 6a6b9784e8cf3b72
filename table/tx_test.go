package table_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

type numberTable = table.Table[string, int]

func numbersIn(db *skiff.DB) *numberTable { return table.New[string, int](db, "n/") }

func wantKeys(t *testing.T, tb *numberTable, want ...string) {
	t.Helper()
	equal(t, "keys", keysOf(t, tb.Scan(t.Context(), table.Range[string]{})), want)
}

// put returns a write of a key through a table, for commit.
func put(tb *numberTable, key string) func(*skiff.Tx) error {
	return func(tx *skiff.Tx) error { return tb.WithTx(tx).Put(key, 1) }
}

// commit runs the steps in one transaction.
func commit(t *testing.T, db *skiff.DB, steps ...func(*skiff.Tx) error) error {
	return db.Update(t.Context(), func(tx *skiff.Tx) error {
		for _, step := range steps {
			if err := step(tx); err != nil {
				return err
			}
		}
		return nil
	})
}

func TestWithTxKeepsEachTablesTTL(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		users, sessions, tokens :=
			numbersIn(db.WithoutTTL()), numbersIn(db.WithTTL(10*time.Second)), numbersIn(db.WithTTL(time.Minute))
		for _, begun := range []*skiff.DB{db, db.WithTTL(10 * time.Second), db.WithTTL(time.Hour)} {
			require.NoError(t, commit(t, begun,
				put(users, "user"), put(sessions, "session"), put(tokens, "token"),
				put(numbersIn(db.WithTTL(10*time.Second)), "session 2"), // the same lease by another handle
				put(users, "last: session"), put(sessions, "last: session"),
				put(sessions, "last: user"), put(users, "last: user"),
			))

			wantKeys(t, users, "last: session", "last: user", "session", "session 2", "token", "user")
			time.Sleep(20 * time.Second)
			wantKeys(t, users, "last: user", "token", "user")
			time.Sleep(time.Minute)
			wantKeys(t, users, "last: user", "user")
		}
	})
}

func TestPlainWritesKeepTheTransactionsTTL(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		users := numbersIn(db.WithoutTTL())
		plain := func(tx *skiff.Tx) error { return tx.Put([]byte("n/plain"), []byte("1")) }
		require.NoError(t, commit(t, db.WithTTL(time.Second), put(users, "plain"), put(users, "user"), plain))

		time.Sleep(5 * time.Second)
		wantKeys(t, users, "user")
	})
}

func TestWithTxKeepsEachTablesLease(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, all := t.Context(), numbersIn(db.WithoutTTL())
		a, errA := db.NewLease(ctx, time.Minute)
		b, errB := db.NewLease(ctx, time.Minute)
		require.NoError(t, errors.Join(errA, errB))
		ofA, ofB := numbersIn(a.DB()), numbersIn(b.DB())
		deleted := func(tx *skiff.Tx) error { return ofB.WithTx(tx).Delete("deleted") }
		require.NoError(t, commit(t, a.DB(),
			put(all, "user"), put(ofA, "a"), put(ofB, "b"), put(ofA, "deleted"), deleted))

		require.NoError(t, a.Close(ctx))
		wantKeys(t, all, "b", "user")

		wantError(t, commit(t, db, put(all, "late"), put(ofB, "late b"), put(ofA, "late a")), skiff.ErrLeaseEnded)
		wantError(t, commit(t, a.DB(), put(all, "late")), skiff.ErrLeaseEnded)

		require.NoError(t, b.Close(ctx))
		wantKeys(t, all, "user")
	})
}

func TestWithTxRefusesAnInvalidTTL(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		valid, invalid := numbersIn(db.WithTTL(time.Minute)), numbersIn(db.WithTTL(0))
		wantError(t, commit(t, db, put(valid, "x"), put(invalid, "y")), skiff.ErrRejected)
		wantKeys(t, valid)
	})
}

func TestWithTxChecksEachTablesCondition(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		leader := []byte("leader")
		whileLeader := func() *skiff.DB { return db.While(skiff.IfValue(leader, []byte("me"))) }
		all, fenced := numbersIn(db), numbersIn(whileLeader().WithTTL(time.Hour))
		require.NoError(t, db.Put(leader, []byte("me"), nil))
		// one condition, three times
		require.NoError(t, commit(t, whileLeader(), put(fenced, "a"), put(numbersIn(whileLeader()), "b")))

		require.NoError(t, db.Put(leader, []byte("another"), nil))
		runs := 0
		counted := func(*skiff.Tx) error { runs++; return nil }
		wantError(t, commit(t, db, counted, put(all, "c"), put(fenced, "d")), skiff.ErrConditionEnded)
		equal(t, "runs", runs, 1)
		wantError(t, commit(t, whileLeader(), put(all, "c")), skiff.ErrConditionEnded)

		read := func(tx *skiff.Tx) error { return errorOf(fenced.WithTx(tx).Get("a")) }
		require.NoError(t, commit(t, db, read, put(all, "only read")))
		wantKeys(t, all, "a", "b", "only read")
	})
}

func TestWithTxUsesEachTablesKeySpace(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		users, own := numbersIn(db), numbersIn(db.Extension("app"))
		expiring := own.WithDB(db.Extension("app").WithTTL(time.Second))

		require.NoError(t, commit(t, db, put(users, "a"), put(own, "b"), put(expiring, "a")))
		require.NoError(t, commit(t, db.Extension("other"), put(users, "c"), put(own, "d"), func(tx *skiff.Tx) error {
			equal(t, "scan", keysOf(t, own.WithTx(tx).Scan(table.Range[string]{})), []string{"a", "b", "d"})
			return nil
		}))

		time.Sleep(5 * time.Second)
		wantKeys(t, users, "a", "c")
		wantKeys(t, own, "b", "d")
		wantKeys(t, numbersIn(db.Extension("other")))
	})
}

// The options of an attempt that has conflicted do not reach the next one.
func TestWithTxInRetries(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, all, expiring := t.Context(), numbersIn(db), numbersIn(db.WithTTL(10*time.Second))
		fenced := numbersIn(db.While(skiff.IfAbsent([]byte("n/stop"))))

		runs := 0
		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			_, err := all.WithTx(tx).Has("read")
			switch runs++; runs {
			case 1:
				return errors.Join(err, put(expiring, "plain")(tx), put(fenced, "first")(tx), all.Put(ctx, "read", 1))
			case 2:
				return errors.Join(
					err, all.Put(ctx, "stop", 1), tx.Put([]byte("n/plain"), []byte("1")), put(expiring, "session")(tx),
				)
			}
			return errors.New("a third run")
		}))

		wantKeys(t, all, "plain", "read", "session", "stop")
		time.Sleep(20 * time.Second)
		wantKeys(t, all, "plain", "read", "stop")
	})
}

func TestWithTxFromManyGoroutines(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *skifftest.Cluster) {
		db := c.DB((c.WaitLeader() + 1) % 3)
		users, sessions := numbersIn(db), numbersIn(db.WithTTL(time.Second))

		require.NoError(t, db.Update(t.Context(), func(tx *skiff.Tx) error {
			var writers sync.WaitGroup
			errs := make([]error, 20)
			for i := range errs {
				writers.Go(func() { errs[i] = put([]*numberTable{users, sessions}[i%2], fmt.Sprint(i))(tx) })
			}
			writers.Wait()
			return errors.Join(errs...)
		}))

		time.Sleep(5 * time.Second)
		wantKeys(t, users, "0", "10", "12", "14", "16", "18", "2", "4", "6", "8")
		c.WantSame()
	})
}

func TestWithTxAwaitsEachTablesCommitLevel(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *skifftest.Cluster) {
		leader := c.WaitLeader()
		db := c.DB(leader)
		all, everywhere := numbersIn(db), numbersIn(db.WithCommit(skiff.CommitAll))
		require.NoError(t, commit(t, db.WithCommit(skiff.CommitAll), put(everywhere, "a"), put(all, "b")))
		wantError(t, commit(t, db.WithCommit(skiff.CommitQuorum, c.Address(0)), put(everywhere, "c")),
			skiff.ErrRejected)

		c.Kill((leader + 1) % 3)
		time.Sleep(10 * time.Second)
		wantError(t, commit(t, db, put(everywhere, "d"), put(all, "e")), skiff.ErrNotApplied)
		require.NoError(t, commit(t, db, put(all, "f")))
		wantKeys(t, all, "a", "b", "f")
	})
}

// wantEachMethodFails binds a table to a transaction of db.
func wantEachMethodFails(t *testing.T, db *skiff.DB, tb *numberTable, want error) {
	t.Helper()
	require.NoError(t, db.Update(t.Context(), func(tx *skiff.Tx) error {
		bound, all := tb.WithTx(tx), table.Range[string]{}
		errs := []error{
			errorOf(bound.Get("k")), errorOf(bound.Has("k")),
			bound.Put("k", 1), bound.Insert("k", 1), bound.Delete("k"),
			errorOf(bound.Count(all)), errorOf(bound.DeleteRange(all)),
		}

		for _, err := range bound.Scan(all) {
			errs = append(errs, err)
		}
		for _, err := range bound.ScanAfter("k", all) {
			errs = append(errs, err)
		}

		equal(t, "errors", len(errs), 9)
		for _, err := range errs {
			wantError(t, err, want)
		}
		return nil
	}))
}

func TestWithTxAndRoles(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1, skifftest.WithTLS())
		cluster := c.DB(0).Cluster()
		require.NoError(t, cluster.Grant(t.Context(), "client", skiff.Rights{
			Administer: true,
			Read:       [][]byte{nil},
			Write:      [][]byte{nil},
		}))
		require.NoError(t, cluster.Grant(t.Context(), "writer", skiff.Rights{
			Read:  [][]byte{nil},
			Write: [][]byte{[]byte("n/")},
		}))
		require.NoError(t, cluster.Grant(t.Context(), "reader", skiff.Rights{Read: [][]byte{nil}}))

		for _, db := range []*skiff.DB{c.DB(0), c.Client()} {
			all := numbersIn(db)
			require.NoError(t, commit(t, db.As("writer"),
				put(all, "a"), put(numbersIn(db.As("writer").WithTTL(time.Second)), "b")))
			wantError(t, commit(t, db.As("reader"), put(all, "c")), skiff.ErrDenied)
			wantEachMethodFails(t, db, numbersIn(db.As("reader")), skiff.ErrRejected)
			wantEachMethodFails(t, db.As("writer"), numbersIn(db.As("reader")), skiff.ErrRejected)

			time.Sleep(5 * time.Second)
			wantKeys(t, all, "a")
		}
	})
}

func TestWithTxRefusesOtherConnections(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		wantEachMethodFails(t, c.DB(0), numbersIn(skifftest.New(t, 1).DB(0)), skiff.ErrRejected)
		wantEachMethodFails(t, c.DB(0), numbersIn(c.Client()), skiff.ErrRejected)
		wantKeys(t, numbersIn(c.DB(0)))

		second := c.Node(0).DB() // another handle of the same node
		require.NoError(t, commit(t, c.DB(0), put(numbersIn(second), "a")))
		require.NoError(t, second.SetReadOnly())
		wantError(t, commit(t, c.DB(0), put(numbersIn(second), "b")), leveldb.ErrReadOnly)
		require.NoError(t, second.Close())
		wantEachMethodFails(t, c.DB(0), numbersIn(second), leveldb.ErrClosed)
		wantError(t, c.DB(0).View(t.Context(), put(numbersIn(c.DB(0)), "c")), leveldb.ErrReadOnly)
	})
}

func TestWithTxDuringAnOutage(t *testing.T) {
	testmode.OnlyFull(t)
	inCluster(t, 3, func(t *testing.T, c *skifftest.Cluster) {
		db := c.DB(c.WaitLeader())
		users, sessions := numbersIn(db), numbersIn(db.WithTTL(time.Hour))
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()

		wantError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			c.Partition([]int{0}, []int{1}, []int{2}) // before the lease is granted
			return errors.Join(put(users, "user")(tx), put(sessions, "session")(tx))
		}), skiff.ErrNotApplied)

		c.Heal()
		c.WaitReady()
		fillDisks(c)
		wantError(t, commit(t, db, put(users, "user"), put(sessions, "session")), skiff.ErrNotApplied, skiff.ErrNoSpace)
		wantKeys(t, users)
	})
}
