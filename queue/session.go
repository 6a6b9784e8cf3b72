package queue

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/permanent"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

const (
	// drainTimeout is the time for running jobs at a shutdown. With recordTimeout, it is as long as
	// web.Serve's for requests.
	drainTimeout = 10 * time.Second
	// recordTimeout is the further time for canceled jobs to return and be handed over.
	recordTimeout = time.Second

	// longestSleep bounds the wait for a due time, because the cluster's clock can be corrected, and
	// a machine's timers stop while it is suspended.
	longestSleep = time.Hour
)

// session is a worker during the life of one lease.
type session struct {
	*worker
	id    string
	own   ownership
	lease *skiff.Lease
	abort context.CancelCauseFunc // closes the session; for any goroutine

	view view // only for the goroutine of run
}

func newSession(w *worker, own ownership, lease *skiff.Lease) *session {
	id := fmt.Sprintf("%016x", rand.Uint64()) // not the lease's ID, which is a secret
	return &session{
		worker: w,
		id:     id,
		own:    own,
		lease:  lease,
		view:   view{db: w.db, keys: w.keys, cluster: own.cluster, self: id, claims: w.claims},
	}
}

func (s *session) workerKey(id string) []byte { return []byte(s.keys.workers(s.own.cluster) + id) }

// isAlive holds until the session's lease has expired.
func (s *session) isAlive() skiff.Condition { return skiff.IfPresent(s.workerKey(s.id)) }

// run works until stop is done and the running jobs are drained, or until the session fails. Its
// lease is then revoked, which releases any claims that remain.
func (s *session) run(stop context.Context) error {
	defer s.lease.Close(stop) //nolint:errcheck // otherwise it expires

	ctx, abort := context.WithCancelCause(context.WithoutCancel(stop))
	s.abort = abort
	defer abort(nil)
	defer context.AfterFunc(s.lease.Context(), func() { abort(skiff.ErrLeaseEnded) })()

	jobs, cancelJobs := context.WithCancel(ctx)
	defer cancelJobs()
	s.goroutines.Go(func() {
		select {
		case <-ctx.Done():
		case <-stop.Done():
			syncutil.Sleep(ctx, drainTimeout)
			cancelJobs()
			syncutil.Sleep(ctx, recordTimeout)
			abort(nil)
		}
	})

	changes := newFeed()
	s.goroutines.Go(func() { s.watch(ctx, changes) })

	start := func(claimed *entry, isLost bool) {
		s.goroutines.Go(func() { s.attempt(ctx, jobs, claimed, isLost) })
	}
	return s.dispatch(ctx, stop, changes, start)
}

// startFunc starts the attempt at a claimed job. isLost means that the job was taken from a dead
// worker, whose attempt only needs to be recorded as failed.
type startFunc func(claimed *entry, isLost bool)

// isFatal reports whether the session cannot continue after an error.
func (s *session) isFatal(err error) bool {
	return permanent.Is(s.db, err) || errors.Is(err, skiff.ErrReadOnly) ||
		errors.Is(err, errOwnerChanged) || errors.Is(err, skiff.ErrLeaseEnded)
}

// dispatch claims and starts jobs. A busy worker makes one write per round, which claims jobs for
// all free slots, and deletes the jobs that have finished since the last one.
func (s *session) dispatch(ctx, stop context.Context, changes *feed, start startFunc) error {
	timer := time.NewTimer(longestSleep)
	defer timer.Stop()

	stopping := stop.Done()
	for stop.Err() == nil || s.running > 0 || len(s.finished) > 0 {
		select {
		case u := <-changes.updates:
			s.view.update(changes.received(u))
		case r := <-s.results:
			s.finish(r)
			runtime.Gosched() // Go runs a woken goroutine first; other short jobs should share the write
		case <-timer.C:
		case <-stopping:
			stopping = nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		for range len(changes.updates) {
			s.view.update(changes.received(<-changes.updates))
		}
		for range len(s.results) {
			s.finish(<-s.results)
		}

		next, err := longestSleep, s.view.refresh(ctx)
		if err == nil && stop.Err() == nil {
			next, err = s.claimDue(ctx, start)
		}
		// This also follows a failed claim, since deletions still work on full disks.
		if len(s.finished) > 0 {
			err = errors.Join(err, s.flush(ctx))
		}

		if s.isFatal(err) {
			return err
		}
		if err != nil {
			s.pause(ctx, err)
			next = 0
		}
		timer.Reset(next)
	}
	return nil
}

// claimDue starts due jobs in the free slots. It returns how long the worker may sleep if nothing
// changes.
func (s *session) claimDue(ctx context.Context, start startFunc) (next time.Duration, err error) {
	free := s.Concurrency - s.running
	if free == 0 || s.view.state != current {
		return longestSleep, nil
	}

	untilDue, err := s.view.markDue(ctx)
	if err != nil {
		return 0, err
	}
	s.forgetFinished()
	picked, untilOverdue := s.view.pick(free)
	if len(picked) == 0 {
		return min(untilDue, untilOverdue), nil
	}

	err = s.claimInParts(ctx, picked, start)
	if errors.Is(err, skiff.ErrConflict) && !s.isFatal(err) {
		s.view.state = behind
		return longestSleep, nil
	}
	return 0, err
}

// forgetFinished removes the finished jobs from the view. A job that has succeeded under an earlier
// lease looks lost there, and a claim would count it as failed. The next write deletes it instead.
func (s *session) forgetFinished() {
	for _, key := range s.finished {
		h, _ := s.keys.parseJob(key)
		s.view.remove(h, key)
	}
}

// claimInParts is claim, and splits a write that exceeds this worker's limits. A job that is too
// large by itself leaves the view, and waits for a worker with higher limits.
func (s *session) claimInParts(ctx context.Context, picked []*entry, start startFunc) error {
	err := s.claim(ctx, picked, start)
	switch {
	case !errors.Is(err, skiff.ErrTooLarge):
		return err
	case len(s.finished) > 0: // their deletions were part of the write
		if err := s.flush(ctx); err != nil {
			return err
		}
		return s.claimInParts(ctx, picked, start)
	case len(picked) == 1:
		e := picked[0]
		s.Logger.Error("job is too large for this worker, and waits for one with higher limits", "job", e.id, "err", err)
		s.view.remove(e.header, e.key)
		return nil
	}

	half := len(picked) / 2
	if err := s.claimInParts(ctx, picked[:half], start); err != nil {
		return err
	}
	return s.claimInParts(ctx, picked[half:], start)
}

// claim makes this worker the holder of jobs, and starts them. The claim counts the attempt, so a
// job that crashes its process becomes a dead letter too.
//
// If the write is applied although it has returned an error, the watch shows claims of this worker
// that it does not run. Those count as lost; see view.unattended.
func (s *session) claim(ctx context.Context, picked []*entry, start startFunc) error {
	batch := new(leveldb.Batch)
	conditions := []skiff.Condition{s.own.condition(), s.isAlive()}
	claimed := make([]entry, len(picked))
	for i, e := range picked {
		h := header{state: running, time: e.time, id: e.id, attempts: e.attempts, worker: s.id}
		if e.state != running {
			h.attempts++
		} else if e.worker != s.id {
			conditions = append(conditions, skiff.IfAbsent(s.workerKey(e.worker)))
		}
		conditions = append(conditions, skiff.IfPresent([]byte(e.key)))

		claimed[i] = entry{header: h, key: s.keys.job(h), value: e.value}
		move(batch, e.key, claimed[i].key, e.value)
	}

	if err := s.write(ctx, batch, len(s.finished), conditions...); err != nil {
		return err
	}

	for i, e := range picked {
		s.view.remove(e.header, e.key)
		s.claims[claimed[i].key] = true
		s.running++
		start(&claimed[i], e.state == running)
	}
	return nil
}

// move adds the change of a job's key to a batch.
func move(batch *leveldb.Batch, from, to string, value []byte) {
	batch.Put([]byte(to), value)
	if from != to {
		batch.Delete([]byte(from))
	}
}

// flush deletes the finished jobs, in as many writes as this worker's limits require.
func (s *session) flush(ctx context.Context) error {
	for n := len(s.finished); n > 0; n = min(n, len(s.finished)) {
		err := s.write(ctx, new(leveldb.Batch), n)
		if errors.Is(err, skiff.ErrTooLarge) && n > 1 {
			n /= 2
		} else if err != nil {
			return err
		}
	}
	return nil
}

// write applies a batch, and deletes the first n finished jobs with it. The deletions need no
// condition, since only this worker's claim has such a key.
func (s *session) write(ctx context.Context, batch *leveldb.Batch, n int, conditions ...skiff.Condition) error {
	for _, key := range s.finished[:n] {
		batch.Delete([]byte(key))
	}
	if _, err := s.db.WriteIf(ctx, batch, conditions...); err != nil {
		return err
	}

	for _, key := range s.finished[:n] {
		delete(s.claims, key)
	}
	s.finished = s.finished[n:]
	return nil
}
