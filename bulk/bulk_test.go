package bulk_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/bulk"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

// inCluster runs a test with three nodes on a fake clock. Commits take time, so writes queue up.
func inCluster(t *testing.T, test func(*testing.T, *skifftest.Cluster), options ...skifftest.Option) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3, options...)
		c.SetLinks(skifftest.Link{Delay: time.Millisecond})
		test(t, c)
	})
}

func rowKey(i int64) []byte { return fmt.Appendf(nil, "row/%08d", i) }

// putRows ignores errors, as a careless program does.
func putRows(w *bulk.Writer, from, to int64) {
	var reused []byte
	for i := from; i < to; i++ {
		reused = append(reused[:0], rowKey(i)...)
		_ = w.Put(reused, reused)
	}
}

// wantRows checks that exactly the first n rows exist.
func wantRows(t *testing.T, db *skiff.DB, n int64) {
	t.Helper()
	rows := clustertest.KeysOf(t, db, util.BytesPrefix([]byte("row/")))
	for i, row := range rows {
		if want := fmt.Sprintf("%s=%[1]s", rowKey(int64(i))); row != want {
			t.Fatalf("got %s, want %s", row, want)
		}
	}
	if int64(len(rows)) != n {
		t.Fatalf("got %d rows, want %d", len(rows), n)
	}
}

func wantFailure(t *testing.T, err, kind error, committed int64) {
	t.Helper()
	if e, ok := errors.AsType[*bulk.Error](err); !ok || !errors.Is(err, kind) || e.Committed != committed {
		t.Fatalf("got %v, want %v after %d writes", err, kind, committed)
	}
}

func TestCommitsWithoutFlush(t *testing.T) {
	inCluster(t, func(t *testing.T, c *skifftest.Cluster) {
		var escaped *bulk.Writer
		errInput := errors.New("bad input")
		err := bulk.Run(t.Context(), c.Client(), func(_ context.Context, w *bulk.Writer) error {
			escaped = w
			putRows(w, 0, 1)
			time.Sleep(50 * time.Millisecond)
			wantRows(t, c.DB(0), 1)
			putRows(w, 1, 100)
			return errInput
		})

		if !errors.Is(err, errInput) {
			t.Errorf("got %v, want %v", err, errInput)
		}
		wantRows(t, c.DB(0), 100)
		if err := escaped.Delete(rowKey(0)); !errors.Is(err, leveldb.ErrClosed) {
			t.Errorf("got %v after Run, want ErrClosed", err)
		}
	})
}

func TestStopsAtTheRefusedWrite(t *testing.T) {
	const badRow, maxValueSize = 700, 1000
	lowLimits := skifftest.WithOptions(func(_ int, o *skiff.Options) {
		o.MaxKeySize, o.MaxValueSize, o.MaxBatchSize, o.MaxReadSet = 100, maxValueSize, 8000, 1000
	})
	for kind, refused := range map[error]func(*bulk.Writer, *skiff.DB) error{
		skiff.ErrDenied: func(w *bulk.Writer, _ *skiff.DB) error { return w.Delete([]byte("other")) },
		skiff.ErrTooLarge: func(w *bulk.Writer, _ *skiff.DB) error {
			var batch leveldb.Batch
			batch.Put(rowKey(badRow), nil) // must not be applied alone
			batch.Put(rowKey(badRow+1), make([]byte, maxValueSize+1))
			return w.Write(&batch)
		},
		skiff.ErrConditionEnded: func(w *bulk.Writer, db *skiff.DB) error {
			return w.WithDB(db.While(skiff.IfPresent([]byte("lock")))).Delete(rowKey(0))
		},
	} {
		t.Run(kind.Error(), func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *skifftest.Cluster) {
				admin := c.DB(0).Cluster()
				require.NoError(t, admin.Grant(t.Context(), "admin", skiff.Rights{Administer: true}))
				require.NoError(t, admin.Grant(t.Context(), "client", skiff.Rights{
					Read:  clustertest.Prefixes("lock"),
					Write: clustertest.Prefixes("row/"),
				}))
				db := c.Client().WithTTL(time.Hour)

				err := bulk.Run(t.Context(), db, func(ctx context.Context, w *bulk.Writer) error {
					putRows(w, 0, badRow)
					require.NoError(t, refused(w, db))
					putRows(w, badRow, badRow+100)
					<-ctx.Done() // like a consumer that waits for its next message
					return nil
				})

				wantFailure(t, err, kind, badRow)
				wantRows(t, c.DB(0), badRow)
			}, lowLimits, skifftest.WithTLS())
		})
	}
}

func TestReportsBothErrors(t *testing.T) {
	inCluster(t, func(t *testing.T, c *skifftest.Cluster) {
		fenced := c.Client().While(skiff.IfPresent([]byte("lock")))
		errInput := errors.New("bad input")
		for fnErr, wantMatch := range map[error]bool{errInput: true, context.Canceled: false} {
			err := bulk.Run(t.Context(), fenced, func(ctx context.Context, w *bulk.Writer) error {
				putRows(w, 0, 1)
				<-ctx.Done()
				return fmt.Errorf("read: %w", fnErr)
			})
			wantFailure(t, err, skiff.ErrConditionEnded, 0)
			if errors.Is(err, fnErr) != wantMatch {
				t.Errorf("got %v after %v, want errors.Is to be %t", err, fnErr, wantMatch)
			}
		}
	})
}

// A producer that closes its channel when ctx is done makes half an import look complete to the loop.
func TestCanceledRunFailsWithAnEmptyQueue(t *testing.T) {
	inCluster(t, func(t *testing.T, c *skifftest.Cluster) {
		ctx, cancel := context.WithCancelCause(t.Context())
		defer cancel(nil)
		errShutdown := errors.New("shutdown")
		err := bulk.Run(ctx, c.Client(), func(_ context.Context, w *bulk.Writer) error {
			putRows(w, 0, 10)
			require.NoError(t, w.Flush())
			cancel(errShutdown)
			return nil
		})
		wantFailure(t, err, context.Canceled, 10)
		wantFailure(t, err, errShutdown, 10)
	})
}

func TestFullDisksTakeDeletions(t *testing.T) {
	const rows = 100
	inCluster(t, func(t *testing.T, c *skifftest.Cluster) {
		err := bulk.Run(t.Context(), c.Client(), func(_ context.Context, w *bulk.Writer) error {
			putRows(w, 0, rows)
			require.NoError(t, w.Flush())

			for _, i := range c.Members() {
				c.SetDiskFree(i, 1<<20)
			}
			for c.DB(0).Put([]byte("probe"), nil, nil) == nil {
				time.Sleep(time.Second)
			}

			for i := range int64(rows) {
				require.NoError(t, w.Delete(rowKey(i)))
			}
			return w.Put(rowKey(0), nil)
		})
		wantFailure(t, err, skiff.ErrNoSpace, 2*rows)
		wantRows(t, c.DB(0), 0)
	})
}

func TestOutageBlocksTheLoop(t *testing.T) {
	const valueSize, maxQueued = 10 << 10, 1 << 20
	inCluster(t, func(t *testing.T, c *skifftest.Cluster) {
		// A lock's context has this cause. It implies ErrRejected, but is no refusal of the batch.
		ctx, cancel := context.WithTimeoutCause(t.Context(), 15*time.Second, skiff.ErrLeaseEnded)
		defer cancel()
		err := bulk.Run(ctx, c.DB(c.WaitLeader()), func(_ context.Context, w *bulk.Writer) error {
			putRows(w, 0, 10)
			require.NoError(t, w.Flush())
			require.NoError(t, w.Put([]byte("k"), payload.Incompressible(10*valueSize))) // opens the session for large writes
			require.NoError(t, w.Flush())

			c.Partition()
			for range maxQueued / valueSize {
				if err := w.Put([]byte("k"), payload.Incompressible(valueSize)); err != nil {
					return err
				}
			}
			t.Error("the queue has no limit")
			return nil
		})

		wantFailure(t, err, skiff.ErrUnknownOutcome, 11)
	})
}

func TestFlushWaitsForTheCommitLevel(t *testing.T) {
	inCluster(t, func(t *testing.T, c *skifftest.Cluster) {
		leader := c.WaitLeader()
		c.SlowDisk((leader+1)%3, time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()

		err := bulk.Run(ctx, c.DB(leader).WithCommit(skiff.CommitAll), func(_ context.Context, w *bulk.Writer) error {
			putRows(w, 0, 1)
			wantFailure(t, w.Flush(), skiff.ErrNotEverywhere, 1)
			putRows(w, 1, 2)
			return nil
		})

		wantFailure(t, err, skiff.ErrNotEverywhere, 1)
		wantRows(t, c.DB(leader), 1)
		c.HealDisk((leader + 1) % 3)
	})
}

func TestPanicDoesNotWaitForAQuorum(t *testing.T) {
	inCluster(t, func(t *testing.T, c *skifftest.Cluster) {
		defer func() { _ = recover() }()
		c.Partition()
		err := bulk.Run(t.Context(), c.DB(0), func(_ context.Context, w *bulk.Writer) error {
			putRows(w, 0, 10)
			panic("a bug in the loop")
		})
		t.Errorf("Run has returned %v", err)
	})
}

func TestTablesKeepTheirExpiry(t *testing.T) {
	inCluster(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.Client()
		sessions := table.New[string, time.Time](db, "session/").WithExpiry(func(at time.Time) time.Time { return at })
		users := table.New[string, int](db, "user/")

		require.NoError(t, bulk.Run(t.Context(), db.InBackground(), func(_ context.Context, w *bulk.Writer) error {
			return errors.Join(
				users.WithWriter(w).Put("bob", 1),
				sessions.WithWriter(w).Put("ada", time.Now().Add(time.Second)),
				users.WithWriter(w).Put("ada", 2),
				users.WithWriter(w).Delete("bob"),
			)
		}))

		_, err := sessions.Get(t.Context(), "ada")
		require.NoError(t, err)
		time.Sleep(5 * time.Second)
		clustertest.WantPairs(t, db, nil, "user/ada=2")
	})
}

// Each run is cut off by its deadline or a fault, and the next one resumes where the error says. A
// watch must see each write once, in order.
func TestExactlyOnceUnderFaults(t *testing.T) {
	inCluster(t, func(t *testing.T, c *skifftest.Cluster) {
		db := c.Client()
		start, err := db.WriteIf(t.Context(), nil)
		require.NoError(t, err)

		shaking, stop := context.WithCancel(t.Context())
		var written, seen int64
		var running sync.WaitGroup
		running.Go(func() {
			for shaking.Err() == nil {
				written += committedBy(t, db, countUp(t.Context(), db, written))
			}
			if err := db.Delete([]byte("counter"), nil); err != nil {
				t.Error(err)
			}
		})
		running.Go(func() { seen = watchCounter(t, db, start) })

		c.Shake(10 * time.Second)
		stop()
		running.Wait()

		t.Logf("%d writes", written)
		if seen != written || written == 0 {
			t.Errorf("the watch saw %d writes, and the errors report %d, want the same number, above 0", seen, written)
		}
	})
}

// countUp writes ascending numbers to one key until a write fails.
func countUp(ctx context.Context, db *skiff.DB, from int64) error {
	ctx, cancel := context.WithTimeout(ctx, 700*time.Millisecond)
	defer cancel()
	return bulk.Run(ctx, db, func(_ context.Context, w *bulk.Writer) error {
		for i := from; ; i++ {
			if err := w.Put([]byte("counter"), fmt.Append(nil, i)); err != nil {
				return err
			}
			if i%20 == 0 {
				time.Sleep(20 * time.Millisecond)
			}
		}
	})
}

// committedBy returns the exact number of writes that a failed run has committed.
func committedBy(t *testing.T, db *skiff.DB, err error) int64 {
	failure, _ := errors.AsType[*bulk.Error](err)
	if failure.Unknown == 0 {
		return failure.Committed
	}

	cause, _ := errors.AsType[*skiff.Error](err)
	for {
		_, err := db.Resolve(t.Context(), cause.Token)
		t.Logf("resolved %d writes: %v", failure.Unknown, err)
		switch {
		case err == nil:
			return failure.Committed + failure.Unknown
		case !errors.Is(err, skiff.ErrUnknownOutcome):
			return failure.Committed
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// watchCounter checks that the values count up from 0, until the key is deleted.
func watchCounter(t *testing.T, db *skiff.DB, after uint64) (seen int64) {
	for commit, err := range db.Watch(t.Context(), util.BytesPrefix([]byte("counter")), skiff.AfterVersion(after)) {
		if err != nil {
			t.Error(err)
			return seen
		}
		for _, change := range commit.Changes {
			if change.Deleted {
				return seen
			}
			if string(change.Value) != strconv.FormatInt(seen, 10) {
				t.Errorf("got %s, want %d", change.Value, seen)
				return seen
			}
			seen++
		}
	}
	return seen
}
