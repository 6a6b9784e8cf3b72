package table_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// backlog is a number of unindexed rows for which readers wait. The catch-up takes six batches.
const backlog = 1500

// countingNameOf returns nameOf, and the number of its calls.
func countingNameOf() (func(int, account) []string, *atomic.Int64) {
	calls := new(atomic.Int64)
	return func(key int, u account) []string {
		calls.Add(1)
		return nameOf(key, u)
	}, calls
}

func countUnindexed(t *testing.T, db *skiff.DB) int {
	t.Helper()
	return strings.Count(indexRecords(t, db), string(indexing.KindUnindexedRow))
}

// withRoles runs a test with a node's handle. The role "app" may read and write the accounts, and
// "reader" may read them.
func withRoles(t *testing.T, test func(*testing.T, *skiff.DB)) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db, whole := skifftest.New(t, 1, skifftest.WithTLS()).DB(0), [][]byte{[]byte("member/")}
		require.NoError(t, db.Cluster().Grant(t.Context(), "app", skiff.Rights{Read: whole, Write: whole}))
		require.NoError(t, db.Cluster().Grant(t.Context(), "reader", skiff.Rights{Read: whole}))
		test(t, db)
	})
}

func TestReadersShareABacklog(t *testing.T) {
	t.Parallel()
	t.Run("node", func(t *testing.T) {
		inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) { shareBacklog(t, c, c.DB(0)) })
	})
	t.Run("client", func(t *testing.T) {
		inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) { shareBacklog(t, c, c.Client()) })
	})
}

func shareBacklog(t *testing.T, c *skifftest.Cluster, db *skiff.DB) {
	ctx, rows := t.Context(), lastingAccounts(db)
	keysOf, calls := countingNameOf()
	byName := must(table.OpenUnique(ctx, rows, "name", keysOf))(t)
	must(olderAccounts(db).PutAll(ctx, namedAccounts(backlog)))(t)

	// All readers arrive before the first batch commits. A late one would evaluate the last rows itself.
	c.SlowDisk(0, 100*time.Millisecond)
	var readers sync.WaitGroup
	for i := range 4 {
		readers.Go(func() { must(table.OpenUnique(ctx, lastingAccounts(db), "name", keysOf))(t) })
		readers.Go(func() { equal(t, "row", must(byName.Get(ctx, fmt.Sprint(i)))(t).Key, i) })
		readers.Go(func() { wantDuplicate(t, rows.Put(ctx, -1-i, account{Name: "7"}), "7", 7, -1-i) })
		readers.Go(func() {
			_, err := rows.Update(ctx, -100, func(account, bool) (account, error) { return account{Name: "7"}, nil })
			wantDuplicate(t, err, "7", 7, -100)
		})
	}
	readers.Wait()

	if got := calls.Load(); got > backlog*3/2 { // each opening also compares a sample
		t.Errorf("got %d evaluations, want about %d", got, backlog)
	}
}

// A slow disk delays each batch of the catch-up, but no read.
func TestWaitForTheCatchUp(t *testing.T) {
	testmode.OnlyFull(t)
	type program struct {
		db           *skiff.DB
		rows         *accountTable
		fresh, stale *accountIndex
	}
	get := func(ctx context.Context, p program) error { return errorOf(p.fresh.Get(ctx, "7")) }
	getStale := func(ctx context.Context, p program) error { return errorOf(p.stale.Get(ctx, "7")) }
	open := func(ctx context.Context, p program) error {
		return errorOf(table.OpenUnique(ctx, p.rows, "name", nameOf))
	}
	view := func(ctx context.Context, p program) error {
		return p.db.View(ctx, func(tx *skiff.Tx) error { return errorOf(p.fresh.WithTx(tx).Get("7")) })
	}
	update := func(ctx context.Context, p program) error {
		_, err := p.rows.Update(ctx, -1, func(account, bool) (account, error) { return account{Name: "7"}, nil })
		if errors.As(err, new(*table.DuplicateError)) {
			return nil
		}
		return fmt.Errorf("got %w, want a duplicate", err)
	}

	const slow, second = time.Second / 4, time.Second
	for _, test := range []struct {
		name          string
		sync, timeout time.Duration
		call          func(context.Context, program) error
		least, most   time.Duration
	}{
		{name: "Get", call: get, sync: slow, timeout: time.Hour, least: 6 * slow, most: time.Minute},
		{name: "opening", call: open, sync: slow, timeout: time.Hour, least: 6 * slow, most: time.Minute},
		{name: "deadline", call: get, sync: slow, timeout: second, least: second / 2, most: second},
		{name: "deadline of Update", call: update, sync: slow, timeout: second, least: second / 2, most: second},
		{name: "no progress", call: get, sync: 3 * second, timeout: time.Hour, least: 2 * second, most: 3 * second},
		{name: "stale read", call: getStale, sync: slow, timeout: time.Hour, most: delay},
		{name: "View", call: view, sync: slow, timeout: time.Hour, most: delay},
	} {
		t.Run(test.name, func(t *testing.T) {
			inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
				p := program{db: c.DB(0)}
				p.rows = lastingAccounts(p.db)
				staleRows := lastingAccounts(p.db.WithConsistency(skiff.StaleReads))
				p.stale = must(table.OpenUnique(t.Context(), staleRows, "name", nameOf))(t)
				p.fresh = must(table.OpenUnique(t.Context(), p.rows, "name", nameOf))(t)
				must(olderAccounts(p.db).PutAll(t.Context(), namedAccounts(backlog)))(t)
				c.SlowDisk(0, test.sync)
				defer c.HealDisk(0)

				ctx, cancel := context.WithTimeout(t.Context(), test.timeout)
				defer cancel()
				start := time.Now()
				require.NoError(t, test.call(ctx, p))
				if took := time.Since(start); took < test.least || took >= test.most {
					t.Errorf("the call took %v, want %v to %v", took, test.least, test.most)
				}
			})
		})
	}
}

func TestGroupWaitsForTheCatchUpByItsFirstDeadline(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		rows := lastingAccounts(c.Client())
		must(table.OpenUnique(t.Context(), rows, "name", nameOf))(t)
		must(olderAccounts(c.DB(0)).PutAll(t.Context(), namedAccounts(backlog)))(t)
		c.SlowDisk(0, time.Second/4)
		defer c.HealDisk(0)

		var calls sync.WaitGroup
		for i, timeout := range []time.Duration{time.Hour, time.Second} {
			calls.Go(func() {
				time.Sleep(time.Duration(i) * time.Microsecond)
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				_, err := rows.Update(ctx, -1, func(account, bool) (account, error) { return account{Name: "7"}, nil })
				wantDuplicate(t, err, "7", 7, -1)
			})
		}
		calls.Wait()
	})
}

// A transaction keeps the evaluation for its snapshot, but the index frees it after the catch-up.
func TestEvaluationIsFreedAfterTheCatchUp(t *testing.T) {
	testmode.OnlyFull(t)
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx := t.Context()
		keysOf, calls := countingNameOf()
		byName := must(table.OpenIndex(ctx, lastingAccounts(db), "name", keysOf))(t)
		must(olderAccounts(db).PutAll(ctx, namedAccounts(backlog)))(t)

		require.NoError(t, db.View(ctx, func(tx *skiff.Tx) error {
			must(byName.WithTx(tx).Get("7"))(t)
			time.Sleep(time.Second)
			equal(t, "unindexed rows", countUnindexed(t, db), 0)
			equal(t, "evaluation in memory", byName.HasEvaluation(), false)

			calls.Store(0)
			equal(t, "row", must(byName.WithTx(tx).Get("8"))(t).Key, 8)
			equal(t, "evaluations of the second read", calls.Load(), 1)
			return nil
		}))
	})
}

func TestReadOnlyRoleEvaluatesOncePerWrite(t *testing.T) {
	testmode.OnlyFull(t)
	withRoles(t, func(t *testing.T, db *skiff.DB) {
		// The role that may not write is the only one that has used the index.
		ctx := t.Context()
		id := indexing.Index{Prefix: "member/", Name: "name"}
		ready := indexing.Definition{State: indexing.Ready, ID: 1}.Encode()
		require.NoError(t, db.Extension(keyspace.IndexExtension).Put(id.Key(indexing.KindDefinition, ""), ready, nil))
		must(olderAccounts(db).PutAll(ctx, namedAccounts(backlog)))(t)
		keysOf, calls := countingNameOf()
		byName := must(table.OpenIndex(ctx, lastingAccounts(db.As("reader")), "name", keysOf))(t)

		evaluationsOfGet := func() int64 {
			time.Sleep(time.Minute)
			calls.Store(0)
			equal(t, "row", must(byName.Get(ctx, "7"))(t).Key, 7)
			return calls.Load()
		}
		equal(t, "evaluations of the first read", evaluationsOfGet(), backlog+1)
		equal(t, "evaluations of the second read", evaluationsOfGet(), 1)

		require.NoError(t, olderAccounts(db).Put(ctx, 8, account{}))
		equal(t, "evaluations after a write", evaluationsOfGet(), backlog+1)

		// A table of a role that may write lets the connection catch up, without an opening.
		require.NoError(t, lastingAccounts(db.As("app")).Put(ctx, -1, account{}))
		equal(t, "evaluations after the catch-up", evaluationsOfGet(), 1)
		equal(t, "unindexed rows", countUnindexed(t, db), 0)
	})
}

func TestCatchUpUsesARoleThatMayWrite(t *testing.T) {
	withRoles(t, func(t *testing.T, db *skiff.DB) {
		ctx := t.Context()
		must(table.OpenIndex(ctx, lastingAccounts(db.As("app")), "name", nameOf))(t)
		byName := must(table.OpenIndex(ctx, lastingAccounts(db.As("reader")), "name", nameOf))(t)
		must(olderAccounts(db).PutAll(ctx, namedAccounts(backlog)))(t)

		equal(t, "row", must(byName.Get(ctx, "7"))(t).Key, 7)
		equal(t, "unindexed rows", countUnindexed(t, db), 0)
	})
}

func TestCatchUpUsesTheHandleOfATransaction(t *testing.T) {
	testmode.OnlyFull(t)
	t.Run("the opening's handle is closed", func(t *testing.T) {
		inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
			ctx, db, closed := t.Context(), c.DB(0), c.Node(0).DB()
			must(table.OpenUnique(ctx, lastingAccounts(closed), "name", nameOf))(t)
			require.NoError(t, closed.Close())
			must(olderAccounts(db).PutAll(ctx, namedAccounts(backlog)))(t)

			require.NoError(t, lastingAccounts(db).Put(ctx, -1, account{Name: "ada"}))
			equal(t, "unindexed rows", countUnindexed(t, db), 0)
		})
	})

	t.Run("the opening's role may not write", func(t *testing.T) {
		withRoles(t, func(t *testing.T, db *skiff.DB) {
			ctx, records := t.Context(), db.Extension(keyspace.IndexExtension)
			id := indexing.Index{Prefix: "member/", Name: "name"}
			ready := indexing.Definition{State: indexing.Ready, Unique: true, ID: 1}.Encode()
			require.NoError(t, records.Put(id.Key(indexing.KindDefinition, ""), ready, nil))
			must(table.OpenUnique(ctx, lastingAccounts(db.As("reader")), "name", nameOf))(t)
			must(olderAccounts(db).PutAll(ctx, namedAccounts(backlog)))(t)

			require.NoError(t, lastingAccounts(db.As("app")).Put(ctx, -1, account{Name: "ada"}))
			equal(t, "unindexed rows", countUnindexed(t, db), 0)
		})
	})
}

func TestCatchUpIgnoresTheOptionsOfAHandle(t *testing.T) {
	testmode.OnlyFull(t)
	guard := []byte("guard")
	for name, derive := range map[string]func(*skiff.DB) *skiff.DB{
		"While":     func(db *skiff.DB) *skiff.DB { return db.While(skiff.IfVersion(guard, 0)) },
		"CommitAll": func(db *skiff.DB) *skiff.DB { return db.WithCommit(skiff.CommitAll) },
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, c *skifftest.Cluster) {
				ctx, db := t.Context(), c.Client()
				byName := must(table.OpenIndex(ctx, lastingAccounts(derive(db)), "name", nameOf))(t)
				require.NoError(t, db.Put(guard, nil, nil))
				c.Kill(2)
				must(olderAccounts(db).PutAll(ctx, namedAccounts(backlog)))(t)

				equal(t, "row", must(byName.Get(ctx, "7"))(t).Key, 7)
				equal(t, "unindexed rows", countUnindexed(t, db), 0)
			})
		})
	}
}

func TestWriterCatchesUpAndLeavesUnindexableRowsAlone(t *testing.T) {
	testmode.OnlyFull(t)
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, rows := t.Context(), lastingAccounts(db)
		var failures atomic.Int64
		must(table.OpenIndex(ctx, rows, "name", func(key int, u account) []string {
			if u.Name == "bad" {
				failures.Add(1)
				panic("it cannot be indexed")
			}
			return nameOf(key, u)
		}))(t)
		must(olderAccounts(db).PutAll(ctx, slices.All([]account{{Name: "bad"}, {Name: "good"}})))(t)

		readsInAMinute := func() int64 {
			failures.Store(0)
			for range 60 {
				require.NoError(t, rows.Put(ctx, 5, account{}))
				time.Sleep(time.Second)
			}
			return failures.Load()
		}
		readsInAMinute()
		equal(t, "unindexed rows", countUnindexed(t, db), 1)
		equal(t, "reads of the unchanged row", readsInAMinute(), 0)

		require.NoError(t, olderAccounts(db).Put(ctx, 0, account{Name: "bad"}))
		equal(t, "reads of the changed row", readsInAMinute(), 1)
	})
}

// The link's speed shows how many bytes a client receives before its first hit.
func TestIndexReadsFewLargeValues(t *testing.T) {
	testmode.OnlyFull(t)
	const rowBytes, count = 16 << 10, 256
	large := make([]byte, rowBytes)
	for _, test := range []struct {
		name, prefix string
		limit        int
		mostRows     int
	}{
		{name: "rows", prefix: "blob/", mostRows: count / 4},
		{name: "rows with a limit", prefix: "blob/", limit: count, mostRows: count / 4},
		{name: "keys that are no rows", prefix: "blob/other/", mostRows: 4},
	} {
		t.Run(test.name, func(t *testing.T) {
			inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
				ctx, blobs := t.Context(), table.New[int, []byte](c.Client(), "blob/").WithValues(table.Raw{})
				all := must(table.OpenIndex(ctx, blobs, "all", func(int, []byte) []int { return []int{0} }))(t)
				require.NoError(t, blobs.Put(ctx, -1, large))
				written := table.New[int, []byte](c.Client(), test.prefix).WithValues(table.Raw{})
				must(written.PutAll(ctx, slices.All(slices.Repeat([][]byte{large}, count))))(t)
				c.SetLinks(skifftest.Link{Delay: delay, Bandwidth: 100 * rowBytes})

				start := time.Now()
				for _, err := range all.Scan(ctx, table.Range[int]{Limit: test.limit}) {
					require.NoError(t, err)
					break
				}
				if got := int(time.Since(start) / (time.Second / 100)); got > test.mostRows {
					t.Errorf("the first hit took the time of %d rows, want at most %d", got, test.mostRows)
				}
			})
		})
	}
}

func TestOpeningLeavesUnindexableRowsAlone(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db := t.Context(), c.DB(0)
		keysOf, calls := countingNameOf()
		tooLong := slices.Repeat([]account{{Name: strings.Repeat("x", 1025)}}, backlog)
		must(olderAccounts(db).PutAll(ctx, slices.All(tooLong)))(t)
		must(table.OpenIndex(ctx, lastingAccounts(db), "name", keysOf))(t)

		calls.Store(0)
		must(table.OpenIndex(ctx, lastingAccounts(db), "name", keysOf))(t)
		if got := calls.Load(); got >= backlog {
			t.Errorf("got %d evaluations, want only those of a sample", got)
		}
	})
}

// A program that is changing its codec has the index open with both. What one opening cannot decode,
// the other still indexes.
func TestCatchUpOfAnOpeningWithAnotherCodec(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db, msgpack := t.Context(), c.DB(0), table.Msgpack[account]{}
		inJSON := must(table.OpenIndex(ctx, lastingAccounts(db), "name", nameOf))(t)
		inMsgpack := must(table.OpenIndex(ctx, lastingAccounts(db).WithValues(msgpack), "name", nameOf))(t)
		must(olderAccounts(db).WithValues(msgpack).PutAll(ctx, namedAccounts(backlog)))(t)

		wantError(t, errorOf(inJSON.Get(ctx, "7")), skiff.ErrNotFound)
		equal(t, "row", must(inMsgpack.Get(ctx, "7"))(t).Key, 7)
		equal(t, "unindexed rows", countUnindexed(t, db), 0)
	})
}

// Each row has a key or an error of 1 MiB, and its evaluation takes a second.
func TestEvaluationThatIsTooLargeToShare(t *testing.T) {
	testmode.OnlyFull(t)
	const count = 70
	large := strings.Repeat("x", 1<<20)
	for name, test := range map[string]struct {
		keys func() []string
		want error
	}{
		"entries":  {keys: func() []string { return []string{large} }},
		"failures": {keys: func() []string { panic(large) }, want: skiff.ErrRejected},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
				ctx, db := t.Context(), c.DB(0)
				index := must(table.OpenIndex(ctx, lastingAccounts(db), "large", func(int, account) []string {
					time.Sleep(time.Second)
					return test.keys()
				}))(t)
				must(olderAccounts(db).PutAll(ctx, namedAccounts(count)))(t)
				read := func() {
					_, err := index.Count(ctx, table.Equal("absent"))
					equal(t, "the read has the expected result", errors.Is(err, test.want), true)
				}
				read()
				equal(t, "items in memory", index.SharedItems(), 0)

				start := time.Now()
				var readers sync.WaitGroup
				readers.Go(read)
				readers.Go(read)
				readers.Wait()
				equal(t, "the readers ran side by side", time.Since(start) < 2*count*time.Second, true)
			})
		})
	}
}

// The link's speed shows how many bytes a client receives before it evaluates the first row.
func TestEvaluationReadsFewLargeValues(t *testing.T) {
	testmode.OnlyFull(t)
	const rowBytes, count = 16 << 10, 256
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, firstCall := t.Context(), sync.OnceValue(time.Now)
		byName := must(table.OpenIndex(ctx, lastingAccounts(c.Client()), "name", func(int, account) []string {
			firstCall()
			return nil
		}))(t)
		large := slices.Repeat([]account{{Name: strings.Repeat("x", rowBytes)}}, count)
		must(olderAccounts(c.DB(0)).PutAll(ctx, slices.All(large)))(t)
		c.SetLinks(skifftest.Link{Delay: delay, Bandwidth: 100 * rowBytes})

		start := time.Now()
		must(byName.Count(ctx, table.Range[string]{}))(t)
		if got := int(firstCall().Sub(start) / (time.Second / 100)); got > count/4 {
			t.Errorf("the first evaluation took the time of %d rows, want at most %d", got, count/4)
		}
	})
}

func TestIndexReadsNoRowBeyondItsLimit(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db, tagged := t.Context(), c.DB(0), account{Tags: []string{"t"}}
		rows := lastingAccounts(db)
		byTag := must(table.OpenIndex(ctx, rows, "tag", tagsOf))(t)
		must(rows.PutAll(ctx, slices.All(slices.Repeat([]account{tagged}, 100))))(t)

		attempts := 0
		rewrite := sync.OnceValue(func() error { return rows.Put(ctx, 50, tagged) })
		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			attempts++
			equal(t, "hits", len(hitKeys(t, byTag.WithTx(tx).Scan(table.Range[string]{Limit: 40}))), 40)
			return errors.Join(rewrite(), tx.Put([]byte("result"), nil))
		}))
		equal(t, "attempts", attempts, 1)
	})
}
