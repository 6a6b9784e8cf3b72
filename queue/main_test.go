package queue_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/queue"
	"github.com/skiffdb/skiff/skifftest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

const prefix = "q/"

type job = queue.Job[int]

var (
	quiet   = slog.New(slog.DiscardHandler)
	atOnce  = time.Time{}
	errTemp = errors.New("try again")
)

// onOneNode runs a parallel test in a bubble. The node's heartbeats are rare, so that hours of its
// fake clock take little time.
func onOneNode(t *testing.T, test func(*testing.T, *skifftest.Cluster), options ...skifftest.Option) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) { test(t, newNode(t, options...)) })
}

func newNode(t *testing.T, options ...skifftest.Option) *skifftest.Cluster {
	slow := skifftest.WithOptions(func(_ int, o *skiff.Options) { o.HeartbeatTimeout = time.Second })
	return skifftest.New(t, 1, append(options, slow)...)
}

// add adds jobs in one transaction.
func add[V any](t testing.TB, db *skiff.DB, due time.Time, values ...V) {
	t.Helper()
	q := queue.New[V](db, prefix)
	require.NoError(t, db.Update(t.Context(), func(tx *skiff.Tx) (err error) {
		for _, v := range values {
			err = errors.Join(err, q.Add(tx, v, due))
		}
		return err
	}))
}

// work starts a worker. It runs until stop is called, or the test ends.
func work[V any](
	t testing.TB, db *skiff.DB, o queue.Options, fn func(context.Context, *queue.Job[V]) error,
) (stop func()) {
	if o.Logger == nil {
		o.Logger = quiet
	}

	ctx, cancel := context.WithCancel(t.Context())
	var worker sync.WaitGroup
	worker.Go(func() {
		if err := queue.New[V](db, prefix).Work(ctx, o, fn); err != nil {
			t.Errorf("Work returned %v, want nil", err)
		}
	})

	stop = func() {
		cancel()
		worker.Wait()
	}
	t.Cleanup(stop)
	return stop
}

// collect starts a worker whose jobs all succeed, and returns them.
func collect(t *testing.T, db *skiff.DB, o queue.Options) <-chan *job {
	ran := make(chan *job, 100)
	work(t, db, o, func(_ context.Context, j *job) error {
		ran <- j
		return nil
	})
	return ran
}

// next receives from c, within ten minutes of the fake clock.
func next[T any](t *testing.T, c <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-c:
	case <-time.After(10 * time.Minute):
		t.Fatal("no job has run within ten minutes")
	}
	return value
}

// retryUpTo allows a number of attempts, with a constant backoff of a second.
func retryUpTo(attempts int) func(int, error) (time.Duration, bool) {
	return func(attempt int, _ error) (time.Duration, bool) { return time.Second, attempt < attempts }
}

func statsOf(t *testing.T, db *skiff.DB) queue.Stats {
	t.Helper()
	s, err := queue.New[int](db, prefix).Stats(t.Context())
	require.NoError(t, err)
	return s
}

// wantStats compares all but the lag.
func wantStats(t *testing.T, db *skiff.DB, want queue.Stats) {
	t.Helper()
	got := statsOf(t, db)
	got.Lag = 0
	if got != want {
		t.Errorf("got the stats %+v, want %+v", got, want)
	}
}

// awaitDrained waits until only dead letters are left, for up to three minutes of the fake clock.
func awaitDrained(t *testing.T, db *skiff.DB) {
	t.Helper()
	for begun := time.Now(); ; time.Sleep(time.Second) {
		s := statsOf(t, db)
		if s.Due+s.Scheduled+s.Running == 0 {
			return
		}
		if time.Since(begun) > 3*time.Minute {
			t.Fatalf("jobs are left after three minutes: %+v", s)
		}
	}
}

// requests returns how many reads and writes the nodes have served.
func requests(c *skifftest.Cluster) (n uint64) {
	for _, i := range c.Members() {
		s := c.Node(i).Stats()
		n += s.Reads.Total().OK + s.Writes.OK + s.Writes.Conflict
	}
	return n
}

// setClocks gives all nodes the same wrong clock. A new leader reads the clocks at once.
func setClocks(c *skifftest.Cluster, offset time.Duration) {
	for _, i := range c.Members() {
		c.Stop(i)
		c.SetClock(i, offset)
	}
	for _, i := range c.Members() {
		c.Restart(i)
	}
	c.WaitReady()
}
