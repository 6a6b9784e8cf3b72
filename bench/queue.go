package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
)

// queueWorkloads are those of the part queue. The callers are the producers.
var queueWorkloads = []workload{
	{
		name:    "enqueue and work",
		topic:   queueing,
		callers: []int{1, 64},
		prepare: enqueueAndWork,
		writes:  true,
		slow:    true,
	},
}

// measureQueue compares package queue with a JetStream work queue, in otherwise empty clusters.
func measureQueue(ctx context.Context, c config, dir string, r *results) (err error) {
	c.defaultSystems("skiff", "skiff-dial", "nats")
	c.schedule.Slice *= 8 // so that the start from an empty queue is a small part of a slice

	r.Queue, err = measureCases(ctx, c, dir, c.casesOf(queueWorkloads), dataset{})
	return err
}

func renderQueue(r results) string {
	if r.Queue == nil || len(r.Queue.Cases) == 0 {
		return ""
	}
	return r.Queue.ratesAndCPU("nats")
}

// job is encoded as JSON in all systems.
type job struct {
	ID   int
	Body string
}

var jobBody = strings.Repeat("x", valueSize)

// queueClient is a client that supports job queues.
type queueClient interface {
	// openQueue returns the member's handle to the cluster's one queue.
	openQueue(ctx context.Context) (jobQueue, error)
}

// jobQueue is a durable job queue. It is safe for concurrent use.
type jobQueue interface {
	// add returns when the job is committed.
	add(ctx context.Context, j job) error
	// work calls run for jobs, and then removes them. It returns nil when ctx is done.
	work(ctx context.Context, run func(job)) error
	// length returns the number of jobs that are not removed yet.
	length(ctx context.Context) (int, error)
}

// backlogTimeout is the time that the workers get for the jobs that are left at the end of a slice.
const backlogTimeout = 2 * time.Minute

// enqueueAndWork prepares a worker at each member, and an operation that adds a job. The jobs go to
// the members in turn, because the leader of a JetStream queue can be any of them.
func enqueueAndWork(s *setup) (operation, error) {
	jobs := &backlog{pending: map[int]bool{}}
	var queues []jobQueue
	for _, m := range s.members {
		member, ok := m.(queueClient)
		if !ok {
			return nil, errUnsupported
		}
		q, err := member.openQueue(s.ctx)
		if err != nil {
			return nil, err
		}
		queues = append(queues, q)
		s.background.Go(func() {
			jobs.fail(q.work(s.ctx, func(j job) { jobs.remove(j.ID) }))
		})
	}

	s.finish = func() error { return awaitNoJobs("have not run", time.Millisecond, jobs.length) }
	stored := func() (int, error) { return queues[0].length(s.ctx) }
	s.verify = func() error { return awaitNoJobs("are not removed", 100*time.Millisecond, stored) }

	return func(*worker) error {
		id := jobs.add()
		err := queues[id%len(queues)].add(s.ctx, job{ID: id, Body: jobBody})
		if err != nil {
			jobs.remove(id) // it may run or not, and does not count
		}
		return err
	}, nil
}

// awaitNoJobs polls a number of jobs until it is 0. problem describes those jobs.
func awaitNoJobs(problem string, interval time.Duration, jobs func() (int, error)) error {
	for deadline := time.Now().Add(backlogTimeout); ; time.Sleep(interval) {
		n, err := jobs()
		if err != nil || n == 0 {
			return err
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("%d jobs %s after %v", n, problem, backlogTimeout)
		}
	}
}

// backlog tracks the jobs that have not run yet. It holds their IDs, so that a job that runs twice
// cannot hide one that never runs. It is safe for concurrent use.
type backlog struct {
	mu      sync.Mutex
	lastID  int
	pending map[int]bool
	err     error // of the workers
}

func (b *backlog) add() (id int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lastID++
	b.pending[b.lastID] = true
	return b.lastID
}

func (b *backlog) remove(id int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.pending, id)
}

// fail records a worker's error, unless it is nil.
func (b *backlog) fail(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.err = errors.Join(b.err, err)
}

func (b *backlog) length() (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.pending), b.err
}
