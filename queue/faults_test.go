package queue_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/queue"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

const (
	faultTTL = 3 * time.Second

	// poisonAttempts is how often a job that always fails is tried. All others are tried for ever.
	poisonAttempts = 3
)

var errPoison = errors.New("poison")

// behavior is what a job does in its first attempt. All but poison succeed in a later one.
type behavior int

const (
	fails   behavior = iota
	panics           // after its Done has committed
	pauses           // outlasts the TTL, and ignores its context
	lingers          // outlasts the TTL and the time for a shutdown
	poison
	behaviors = 12 // the rest simply succeed
)

// task is the payload of the jobs under faults.
type task struct {
	Number   int
	Behavior behavior
	Due      time.Time
}

// workload adds jobs with a row each. A job adds one to its row, in the transaction of its Done.
type workload struct {
	t      *testing.T
	offset time.Duration // of the nodes' clocks

	mu       sync.Mutex
	attempts map[int]int // the highest attempt that has started, by job
	poisoned map[int]bool
}

func effectsOf(db *skiff.DB) *table.Table[int, int] { return table.New[int, int](db, "effects/") }

func (w *workload) options() queue.Options {
	return queue.Options{
		TTL:    faultTTL,
		Logger: quiet,
		Retry: func(attempt int, err error) (time.Duration, bool) {
			return 200 * time.Millisecond, !errors.Is(err, errPoison) || attempt < poisonAttempts
		},
	}
}

// producer returns a function that adds one job. Every third one is due in two seconds.
func (w *workload) producer(db *skiff.DB, rnd *rand.Rand) func(context.Context) {
	q, number := queue.New[task](db, prefix), 0
	return func(ctx context.Context) {
		number++
		job := task{Number: number, Behavior: behavior(rnd.IntN(behaviors))}
		if number%3 == 0 {
			job.Due = time.Now().Add(w.offset + 2*time.Second)
		}
		w.poisoned[number] = job.Behavior == poison

		tries := 0
		err := db.Update(ctx, func(tx *skiff.Tx) error {
			tries++
			return errors.Join(effectsOf(db).WithTx(tx).Put(number, 0), q.Add(tx, job, job.Due))
		})
		if tries > 1 || errors.Is(err, skiff.ErrConflict) {
			w.t.Errorf("Add has conflicted: %d tries, %v", tries, err)
		}
	}
}

// latestAttempt notes that an attempt has started, and returns the highest one before it.
func (w *workload) latestAttempt(number, started int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	latest := w.attempts[number]
	w.attempts[number] = max(latest, started)
	return latest
}

func (w *workload) handler(db *skiff.DB, mayPause bool) func(context.Context, *queue.Job[task]) error {
	return func(ctx context.Context, j *queue.Job[task]) error {
		// The leader reads the other clocks over links that can be slow, hence the margin.
		if early := j.Value.Due.Sub(time.Now().Add(w.offset)); early > time.Second {
			w.t.Errorf("job %d ran %v early", j.Value.Number, early)
		}
		if w.latestAttempt(j.Value.Number, j.Attempt) == j.Attempt {
			w.t.Errorf("attempt %d of job %d ran twice", j.Attempt, j.Value.Number)
		}

		switch b := j.Value.Behavior; {
		case b == poison:
			return errPoison
		case j.Attempt > 1:
		case b == fails:
			return errTemp
		case b == panics:
			defer panic("bad luck")
		case b == pauses && mayPause:
			time.Sleep(2 * faultTTL)
			ctx = context.WithoutCancel(ctx)
		case b == lingers:
			select {
			case <-time.After(20 * time.Second):
			case <-ctx.Done():
			}
		}
		return w.commit(ctx, db, j)
	}
}

// commit retries after an unknown outcome, which only Done makes safe.
func (w *workload) commit(ctx context.Context, db *skiff.DB, j *queue.Job[task]) (err error) {
	for range 2 {
		bounded, cancel := context.WithTimeout(ctx, faultTTL)
		err = db.Update(bounded, func(tx *skiff.Tx) error {
			effects := effectsOf(db).WithTx(tx)
			n, err := effects.Get(j.Value.Number)
			if err != nil {
				return err
			}
			return errors.Join(effects.Put(j.Value.Number, n+1), j.Done(tx))
		})
		cancel()
		if !errors.Is(err, skiff.ErrUnknownOutcome) {
			break
		}
	}

	if latest := w.latestAttempt(j.Value.Number, 0); err == nil && latest != j.Attempt {
		w.t.Errorf("attempt %d of job %d has committed, although attempt %d has the claim", j.Attempt, j.Value.Number, latest)
	}
	return err
}

// deploy runs a worker on a client until ctx is done.
func (w *workload) deploy(db *skiff.DB) func(context.Context) {
	return func(ctx context.Context) {
		err := queue.New[task](db, prefix).Work(ctx, w.options(), w.handler(db, false /* mayPause */))

		// Ten seconds for the jobs, one to hand them over, two to revoke the lease, and a margin.
		const longestShutdown = 14 * time.Second
		if deadline, _ := ctx.Deadline(); err != nil || time.Since(deadline) > longestShutdown {
			w.t.Errorf("Work returned %v, %v after its context was done", err, time.Since(deadline))
		}
	}
}

// serve runs the worker of a node.
func (w *workload) serve(ctx context.Context, _ int, node *skiff.Node) {
	db := node.DB()
	err := queue.New[task](db, prefix).Work(ctx, w.options(), w.handler(db, true /* mayPause */))
	select {
	case <-ctx.Done():
	case <-time.After(time.Minute):
		w.t.Errorf("Work has given up on a running node: %v", err)
	}
}

// check compares the effects and the dead letters with the jobs that were added.
func (w *workload) check(db *skiff.DB) {
	deadLetters := map[int]int{}
	for j, err := range queue.New[task](db, prefix).Dead(w.t.Context()) {
		require.NoError(w.t, err)
		deadLetters[j.Value.Number]++
	}

	jobs := 0
	for row, err := range effectsOf(db).Scan(w.t.Context(), table.Range[int]{}) {
		require.NoError(w.t, err)
		jobs++

		wantEffects, wantDead := 1, 0
		if w.poisoned[row.Key] {
			wantEffects, wantDead = 0, 1
		}
		if row.Value != wantEffects || deadLetters[row.Key] != wantDead {
			w.t.Errorf("job %d took effect %d times and has %d dead letters, want %d and %d",
				row.Key, row.Value, deadLetters[row.Key], wantEffects, wantDead)
		}
	}
	if jobs == 0 {
		w.t.Error("no job was added")
	}
	w.t.Logf("%d jobs, %d dead letters", jobs, len(deadLetters))
}

// Workers die with their nodes, are redeployed, and lose their leases. Jobs fail, panic and pause.
// The cluster's clock is an hour ahead of the workers', or behind it.
func TestQueueUnderFaults(t *testing.T) {
	testmode.OnlyFull(t)
	for name, offset := range map[string]time.Duration{"ahead": time.Hour, "behind": -time.Hour} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				w := &workload{t: t, offset: offset, attempts: map[int]int{}, poisoned: map[int]bool{}}

				var c *skifftest.Cluster
				wrongClock := skifftest.WithOptions(func(i int, _ *skiff.Options) {
					if c != nil { // also for the nodes that Shake adds
						c.SetClock(i, offset)
					}
				})
				c = skifftest.New(t, 3, wrongClock, skifftest.WithService(w.serve))
				setClocks(c, offset)

				db := c.Client()
				produce := w.producer(db, rand.New(rand.NewPCG(c.Seed(), 0)))
				faults := func() {
					c.Shake(10 * time.Second)
					c.Outages(faultTTL)
				}
				clustertest.During(t, faults, 4*time.Second, produce, w.deploy(db))
				if t.Failed() {
					return
				}

				awaitDrained(t, db)
				w.check(db)

				time.Sleep(6 * faultTTL) // the last paused jobs and leases are over
				before := requests(c)
				time.Sleep(10 * time.Second)
				if n := requests(c) - before; n > 0 {
					t.Errorf("idle workers have made %d requests, want none", n)
				}
			})
		})
	}
}
