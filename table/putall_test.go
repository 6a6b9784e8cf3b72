package table_test

import (
	"context"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

func wantCount[K, V any](t *testing.T, tb *table.Table[K, V], want int64) {
	t.Helper()
	n, err := tb.Count(t.Context(), table.Range[K]{})
	require.NoError(t, err)
	equal(t, "rows", n, want)
}

func wantWritten(t *testing.T, written int64, err error, want int64, kind error) {
	t.Helper()
	wantError(t, err, kind)
	if written != want || !strings.Contains(fmt.Sprint(err), fmt.Sprintf(" %d rows written", want)) {
		t.Errorf("got %d, %v; want %d rows written", written, err, want)
	}
}

func TestPutAllWritesBatches(t *testing.T) {
	const rows = 2*table.BatchRows + table.BatchRows/2
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		ctx, files := t.Context(), table.New[int, []byte](db, "file/").WithValues(table.Raw{})

		written, err := files.PutAll(ctx, func(yield func(int, []byte) bool) {
			var reused []byte
			for i := range rows {
				if reused = fmt.Append(reused[:0], i); !yield(i, reused) {
					return
				}
			}
		})
		require.NoError(t, err)
		equal(t, "written", written, rows)

		scanned := 0
		for row, err := range files.Scan(ctx, table.Range[int]{}) {
			require.NoError(t, err)
			equal(t, "value", string(row.Value), fmt.Sprint(row.Key))
			scanned++
		}
		equal(t, "scanned", scanned, rows)
		wantCount(t, files, rows)

		versionOf := func(i int) uint64 {
			key, _ := files.Key(i)
			_, version, err := db.GetVersioned(ctx, key)
			require.NoError(t, err)
			return version
		}
		if versionOf(0) != versionOf(table.BatchRows-1) || versionOf(table.BatchRows-1) >= versionOf(table.BatchRows) {
			t.Errorf("the first batch does not have %d rows", table.BatchRows)
		}

		require.NoError(t, errorOf(files.PutAll(ctx, slices.All([][]byte{}))))
	})
}

func TestPutAllStopsAtARowThatDoesNotEncode(t *testing.T) {
	const badRow = table.BatchRows + table.BatchRows/2 // in the middle of the second batch
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		numbers, values := table.New[int, float64](c.DB(0), "n/"), make([]float64, 2*table.BatchRows)
		values[badRow] = math.NaN()

		written, err := numbers.PutAll(t.Context(), slices.All(values))
		wantWritten(t, written, err, badRow, skiff.ErrRejected)
		wantCount(t, numbers, badRow)
	})
}

// The client does not know the node's lower limits, and a TTL makes each key count twice.
func TestPutAllAdaptsToLimits(t *testing.T) {
	t.Parallel()
	const rows, badRow, maxValueSize = 500, 400, 1000
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.MaxKeySize, o.MaxValueSize, o.MaxBatchSize, o.MaxReadSet = 100, maxValueSize, 8000, 1000
		}))
		files := table.New[int, []byte](c.Client().WithTTL(time.Minute), "file/").WithValues(table.Raw{})
		values := make([][]byte, rows)
		values[badRow] = make([]byte, maxValueSize+1)

		written, err := files.PutAll(t.Context(), slices.All(values))
		wantWritten(t, written, err, badRow, skiff.ErrTooLarge)
		wantCount(t, files, badRow)
	})
}

func TestPutAllDuringAnOutage(t *testing.T) {
	testmode.OnlyFull(t)
	for name, test := range map[string]struct {
		fault func(*skifftest.Cluster)
		want  error
	}{
		"no quorum": {func(c *skifftest.Cluster) {
			c.Partition([]int{0}, []int{1}, []int{2})
		}, skiff.ErrUnknownOutcome},
		"full disks": {fillDisks, skiff.ErrNotApplied},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, c *skifftest.Cluster) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				numbers := table.New[int, int](c.DB(c.WaitLeader()), "n/")

				written, err := numbers.PutAll(ctx, func(yield func(int, int) bool) {
					for i := 0; yield(i, i); i++ {
						if i == table.BatchRows { // the first batch is committed, and the second is not
							test.fault(c)
						}
					}
				})
				wantWritten(t, written, err, table.BatchRows, test.want)
			})
		})
	}
}

// fillDisks returns when the nodes have noticed that their disks are full.
func fillDisks(c *skifftest.Cluster) {
	for _, i := range c.Members() {
		c.SetDiskFree(i, 1<<20)
	}
	for c.DB(0).Put([]byte("probe"), nil, nil) == nil {
		time.Sleep(time.Second) // on the fake clock
	}
}

// Each loop takes a second per row, and would take 100 s.
func TestSlowLoopsStopAtTheDeadline(t *testing.T) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		numbers := table.New[int, int](db, "n/")
		require.NoError(t, errorOf(numbers.PutAll(t.Context(), slices.All(make([]int, 100)))))

		readSlowly := func(rows iter.Seq2[table.Row[int, int], error]) error {
			for _, err := range rows {
				if err != nil {
					return err
				}
				time.Sleep(time.Second)
			}
			return nil
		}

		for name, loop := range map[string]func(context.Context) error{
			"PutAll": func(ctx context.Context) error {
				return errorOf(numbers.PutAll(ctx, func(yield func(int, int) bool) {
					for i := 100; i < 200 && yield(i, i); i++ {
						time.Sleep(time.Second)
					}
				}))
			},
			"Scan": func(ctx context.Context) error { return readSlowly(numbers.Scan(ctx, table.Range[int]{})) },
			"Scan in a transaction": func(ctx context.Context) error {
				return db.Update(ctx, func(tx *skiff.Tx) error {
					return readSlowly(numbers.WithTx(tx).Scan(table.Range[int]{}))
				})
			},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 4500*time.Millisecond)
			start := time.Now()
			wantError(t, loop(ctx), skiff.ErrNotApplied, context.DeadlineExceeded)
			cancel()
			equal(t, name+" took", time.Since(start).Round(time.Second), 5*time.Second)
		}

		wantCount(t, numbers, 100)
	})
}
