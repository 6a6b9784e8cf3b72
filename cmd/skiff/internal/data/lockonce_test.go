package data

import (
	"crypto/rand"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/skifftest"
)

// onceCaller is a machine that runs "skiff lock job --once". Times use the clock of a synctest
// bubble.
type onceCaller struct {
	start    time.Duration
	requeued time.Duration // after the start, if the caller has lost its first queue entry
	job      time.Duration
	fails    bool
}

func (c onceCaller) run(t *testing.T, db *skiff.DB, within time.Duration, runs *atomic.Int32) {
	errJob := errors.New("the job has failed")
	time.Sleep(c.start)
	record := newOnceRecord(db, "job")
	time.Sleep(c.requeued)

	jobLock, err := lock.Take(t.Context(), db, "job", lock.Options{})
	if err != nil {
		t.Error(err)
		return
	}

	err = record.runOnce(t.Context(), &cli.Env{Stderr: io.Discard}, jobLock, within, time.Minute, func() error {
		runs.Add(1)
		time.Sleep(c.job)
		if c.fails {
			return errJob
		}
		return nil
	})
	if err != nil && !errors.Is(err, errJob) {
		t.Error(err)
	}

	if err := jobLock.Close(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestOnceAfterWaiting(t *testing.T) {
	testmode.OnlyFull(t)
	const s = time.Second
	for _, test := range []struct {
		name    string
		within  time.Duration
		callers []onceCaller
		runs    int32
	}{
		{"job longer than the interval", 4 * s, []onceCaller{{job: 8 * s}, {job: 8 * s}, {job: 8 * s}}, 1},
		{"interval below the clock's resolution", time.Nanosecond, []onceCaller{{job: s / 2}, {job: s / 2}, {job: s / 2}}, 1},
		{"success of a caller that waited", 4 * s, []onceCaller{{job: 20 * s, fails: true}, {start: s}, {start: 22 * s}}, 2},
		{"success before a second queue entry", 4 * s, []onceCaller{{job: 2 * s}, {start: s, requeued: 20 * s}}, 1},
		{"interval is over", 4 * s, []onceCaller{{job: 8 * s}, {start: 14 * s}}, 2},
	} {
		t.Run(test.name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := skifftest.New(t, 1)
				c.WaitReady()
				var runs atomic.Int32
				var callers sync.WaitGroup
				for _, caller := range test.callers {
					callers.Go(func() { caller.run(t, c.Client(), test.within, &runs) })
				}
				callers.Wait()
				if runs.Load() != test.runs {
					t.Errorf("the job ran %d times, want %d", runs.Load(), test.runs)
				}
			})
		})
	}
}

// On full disks, the job runs at most once. If its success could not be recorded, it does not run
// at all.
func TestOnceOnFullDisks(t *testing.T) {
	testmode.OnlyFull(t)
	for name, test := range map[string]struct {
		floods bool
		runs   int
	}{"the record is exempt": {false, 1}, "its budget is used up": {true, 0}} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.DiskReserve = 10 << 20 }))
				db := c.Client()

				c.SetDiskFree(0, 2<<20) // less than half of the reserve, so the budget is not renewed
				clustertest.Until(t, "the disk is full", func() bool { return errors.Is(db.Put([]byte("k"), nil, nil), skiff.ErrNoSpace) })
				for size := 8 << 10; test.floods && size > 0; {
					if db.Extension(keyspace.OnceExtension).Put([]byte(rand.Text()), make([]byte, size), nil) != nil {
						size /= 2
					}
				}

				runs := 0
				for range 3 {
					jobLock, err := lock.Take(t.Context(), db, "a job with a long name", lock.Options{})
					require.NoError(t, err)
					err = newOnceRecord(db, "a job with a long name").runOnce(
						t.Context(), &cli.Env{Stderr: io.Discard}, jobLock, time.Hour, time.Minute,
						func() error { runs++; return nil })
					if errors.Is(err, skiff.ErrNoSpace) != test.floods {
						t.Errorf("runOnce returns %v, want ErrNoSpace: %v", err, test.floods)
					}
					require.NoError(t, jobLock.Close(t.Context()))
				}

				if runs != test.runs {
					t.Errorf("the job ran %d times, want %d", runs, test.runs)
				}
			})
		})
	}
}
