// Command jobqueue assigns each job of a queue to one worker at a time. A job can run twice, but its
// result is stored once. Jobs are added and taken through all nodes of a cluster, and one worker dies
// while it has a job:
//
//	jobqueue -jobs 60 -workers 2 -effort 50ms
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/table"
)

func main() {
	jobs := flag.Int("jobs", 60, "number of jobs, at least 1")
	workers := flag.Int("workers", 2, "number of workers on each node")
	effort := flag.Duration("effort", 50*time.Millisecond, "how long each job takes")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := onThreeNodes(ctx, func(dbs []*skiff.DB) error { return run(ctx, os.Stdout, dbs, *jobs, *workers, *effort) })
	if err != nil {
		fmt.Fprintln(os.Stderr, "jobqueue:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer, dbs []*skiff.DB, jobs, workers int, effort time.Duration) error {
	for i := range jobs {
		if err := newQueue(dbs[i%len(dbs)]).add(ctx, fmt.Sprint("job ", i)); err != nil {
			return err
		}
	}
	if err := takeJobAndDie(ctx, newQueue(dbs[0])); err != nil {
		return err
	}

	if err := workAll(ctx, out, dbs, workers, effort); err != nil {
		return err
	}

	dead, err := newQueue(dbs[1]).requeueOfDead(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "%s is dead, and what it had taken goes to the others\n", strings.Join(dead, ", "))
	return workAll(ctx, out, dbs[2:], 1, effort)
}

// takeJobAndDie simulates a worker, "mayfly", that takes a job and dies.
func takeJobAndDie(ctx context.Context, q queue) error {
	if err := newQueue(q.db.WithTTL(time.Second)).alive.Put(ctx, "mayfly", true); err != nil {
		return err
	}
	_, err := q.take(ctx, "mayfly")
	return err
}

// workAll runs workers on each node until no job is left. Workers on the leader have the lowest
// latency and win most conflicts, so jobs are only shared evenly if running a job takes longer than
// claiming it.
func workAll(ctx context.Context, out io.Writer, dbs []*skiff.DB, workers int, effort time.Duration) error {
	var wg sync.WaitGroup
	counts, errs := make([]int, len(dbs)*workers), make([]error, len(dbs)*workers)
	for i := range counts {
		wg.Go(func() {
			worker, q := fmt.Sprintf("worker-%d", i), newQueue(dbs[i%len(dbs)])
			errs[i] = q.whileAlive(ctx, worker, func(ctx context.Context) (err error) {
				counts[i], err = work(ctx, q, worker, effort)
				return err
			})
		})
	}
	wg.Wait()

	for i, n := range counts {
		fmt.Fprintf(out, "worker-%d has done %d\n", i, n)
	}
	jobs, err := newQueue(dbs[0]).count(ctx)
	fmt.Fprintf(out, "%d to do, %d taken, %d done\n", jobs.todo, jobs.taken, jobs.done)
	return errors.Join(append(errs, err)...)
}

// work processes jobs until none is left.
func work(ctx context.Context, q queue, worker string, effort time.Duration) (n int, err error) {
	for {
		j, err := q.take(ctx, worker)
		if errors.Is(err, errEmpty) {
			return n, nil
		}
		if err != nil {
			return n, err
		}

		time.Sleep(effort)
		switch err := q.finish(ctx, worker, j, strings.ToUpper(j.Payload)); {
		case errors.Is(err, errNotAssigned): // requeued: this worker was considered dead
		case err != nil:
			return n, err
		default:
			n++
		}
	}
}

// queue keeps each job in exactly one of the tables todo, taken and done.
//
// Each worker has a lease, and a row in alive that expires with the lease. requeueOfDead then
// returns the worker's job to the queue. No timeout can distinguish a dead worker from a slow
// worker. If the worker was alive after all, it can no longer finish that job.
type queue struct {
	db         *skiff.DB
	todo, done *table.Table[string, string] // payloads and results, by job ID
	taken      *table.Table[string, job]    // by worker
	alive      *table.Table[string, bool]   // by worker
}

func newQueue(db *skiff.DB) queue {
	return queue{
		db:    db,
		todo:  table.New[string, string](db, todoPrefix),
		done:  table.New[string, string](db, "jobs/done/"),
		taken: table.New[string, job](db, "jobs/taken/"),
		alive: table.New[string, bool](db, "workers/"),
	}
}

const todoPrefix = "jobs/todo/"

type job struct{ ID, Payload string }

var (
	errEmpty       = errors.New("no job is left")
	errNotAssigned = errors.New("the job is not assigned to this worker")
)

// ttl is how long a worker counts as alive after it has died.
const ttl = 5 * time.Second

// whileAlive calls work with a context that is canceled before the worker counts as dead.
func (q queue) whileAlive(ctx context.Context, worker string, work func(context.Context) error) error {
	lease, err := q.db.NewLease(ctx, ttl)
	if err != nil {
		return err
	}

	working, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(lease.Context(), func() { cancel(context.Cause(lease.Context())) })()

	if err = newQueue(lease.DB()).alive.Put(ctx, worker, true); err == nil {
		err = work(working)
	}
	return errors.Join(err, lease.Close(ctx))
}

// requeueOfDead waits until a worker that has a job is dead, and requeues the jobs of dead workers.
func (q queue) requeueOfDead(ctx context.Context) (dead []string, err error) {
	// A watch starts with a progress notification, so this checks immediately and after each
	// change.
	for _, err = range q.alive.Watch(ctx) {
		if err == nil {
			dead, err = q.requeue(ctx)
		}
		if err != nil || len(dead) > 0 {
			break
		}
	}
	return dead, err
}

// requeue returns the jobs of dead workers to their original positions in the queue. It uses one
// transaction per job, because a transaction that read the whole table would conflict with every
// busy worker.
func (q queue) requeue(ctx context.Context) (dead []string, err error) {
	for row, err := range q.taken.Scan(ctx, table.Range[string]{}) {
		if err != nil {
			return dead, err
		}
		if _, err = q.alive.Get(ctx, row.Key); errors.Is(err, skiff.ErrNotFound) {
			dead = append(dead, row.Key)
			err = q.release(ctx, row.Key, row.Value, q.todo, row.Value.Payload)
		}
		if err != nil && !errors.Is(err, errNotAssigned) {
			return dead, err
		}
	}
	return dead, nil
}

// add appends a job to the queue. Append chooses its ID, which sorts after all earlier IDs.
func (q queue) add(ctx context.Context, payload string) error {
	value, err := table.JSON[string]{}.Encode(payload)
	if err != nil {
		return err
	}
	return q.settle(ctx, func(ctx context.Context) error {
		_, err := q.db.Append(ctx, []byte(todoPrefix), value)
		return err
	})
}

// take assigns the oldest job to a worker. If the worker already has a job, take returns that job,
// so a worker that restarts under the same name continues it. If several workers try to take the
// same job, one gets it, and Update retries for the others.
func (q queue) take(ctx context.Context, worker string) (j job, err error) {
	err = q.update(ctx, func(tx *skiff.Tx) (err error) {
		if j, err = q.taken.WithTx(tx).Get(worker); !errors.Is(err, skiff.ErrNotFound) {
			return err
		}
		for row, err := range q.todo.WithTx(tx).Scan(table.Range[string]{Limit: 1}) {
			j = job{row.Key, row.Value}
			return errors.Join(err, q.todo.WithTx(tx).Delete(j.ID), q.taken.WithTx(tx).Put(worker, j))
		}
		return errEmpty
	})
	return j, err
}

// finish writes the result of a worker's job. Add all other writes of the job to the same
// transaction, so that they are applied once. Effects outside the database can happen twice: once
// by a worker that was considered dead, and once by its successor.
func (q queue) finish(ctx context.Context, worker string, j job, result string) error {
	return q.release(ctx, worker, j, q.done, result)
}

// release moves a job from a worker to a table, or returns errNotAssigned.
func (q queue) release(ctx context.Context, worker string, j job, to *table.Table[string, string], value string) error {
	return q.update(ctx, func(tx *skiff.Tx) error {
		has, err := q.taken.WithTx(tx).Get(worker)
		if err != nil && !errors.Is(err, skiff.ErrNotFound) {
			return err
		}
		if has != j {
			return errNotAssigned
		}
		return errors.Join(q.taken.WithTx(tx).Delete(worker), to.WithTx(tx).Put(j.ID, value))
	})
}

// count returns the number of jobs in each state, from one snapshot of the database.
func (q queue) count(ctx context.Context) (n struct{ todo, taken, done int64 }, err error) {
	err = q.db.View(ctx, func(tx *skiff.Tx) error {
		var all table.Range[string]
		var errs [3]error
		n.todo, errs[0] = q.todo.WithTx(tx).Count(all)
		n.taken, errs[1] = q.taken.WithTx(tx).Count(all)
		n.done, errs[2] = q.done.WithTx(tx).Count(all)
		return errors.Join(errs[:]...)
	})
	return n, err
}

// update is like DB.Update, but also retries a conflict that is only discovered by Resolve.
func (q queue) update(ctx context.Context, fn func(tx *skiff.Tx) error) error {
	for {
		err := q.settle(ctx, func(ctx context.Context) error { return q.db.Update(ctx, fn) })
		if !errors.Is(err, skiff.ErrConflict) || ctx.Err() != nil {
			return err
		}
	}
}

// writeTimeout is the timeout of a write.
const writeTimeout = 5 * time.Second

// settle runs a write, and resolves an unknown outcome. Simply repeating such a write could add a
// job twice, or take two jobs. Resolve reports whether the write was applied. If not, the write
// never will be, the error is skiff.ErrNotApplied, and a retry is safe. If ctx is done before the
// outcome is known, a taken job stays assigned to the worker, whose next call of take returns it.
func (q queue) settle(ctx context.Context, write func(ctx context.Context) error) error {
	bounded, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()

	err := write(bounded)
	if e, ok := errors.AsType[*skiff.Error](err); errors.Is(err, skiff.ErrUnknownOutcome) && ok {
		_, err = q.db.Resolve(ctx, e.Token)
	}
	return err
}

// onThreeNodes calls do with the databases of three nodes. They run in this process and in memory,
// so that the program needs no setup. See examples/embed for a node that stores its data on disk.
func onThreeNodes(ctx context.Context, do func(dbs []*skiff.DB) error) error {
	dir, err := os.MkdirTemp("", "skiff")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	var addresses []string
	for i := range 3 {
		addresses = append(addresses, fmt.Sprintf("/unix%s/n%d.sock", dir, i))
	}

	var dbs []*skiff.DB
	for i, address := range addresses {
		peers := slices.Concat(addresses[:i], addresses[i+1:])
		node, err := skiff.New(address, skiff.Options{InMemory: true, Peers: peers})
		if err != nil {
			return err
		}
		if err := node.Start(ctx); err != nil {
			return err
		}
		defer func() { _ = node.Stop(context.WithoutCancel(ctx)) }() // in memory, so there is nothing to lose
		dbs = append(dbs, node.DB())
	}

	return do(dbs)
}
