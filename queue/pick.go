package queue

import "time"

// patience is how long a due job is left to the worker that its ID selects. That spreads the jobs
// evenly, and claims rarely conflict. After that, any worker that has none of its own takes it.
const patience = 100 * time.Millisecond

// maxClaimBytes bounds the keys and values of one claim, unless it has only one job. It is well
// within the default limits for a batch and its conditions.
const maxClaimBytes = 256 << 10

// selection collects the jobs for one claim.
type selection struct {
	jobs  []*entry
	bytes int
	limit int // of len(jobs)
}

// add adds a job if it fits, and reports whether a further one may.
func (s *selection) add(e *entry) (hasRoom bool) {
	size := len(e.key) + len(e.value)
	if len(s.jobs) == s.limit || len(s.jobs) > 0 && s.bytes+size > maxClaimBytes {
		return false
	}

	s.jobs = append(s.jobs, e)
	s.bytes += size
	return len(s.jobs) < s.limit
}

// pick returns up to n jobs to claim. If there are none, it returns the time until the worker's
// patience with another one runs out.
func (v *view) pick(n int) (picked []*entry, next time.Duration) {
	own, overdue := selection{limit: n}, selection{limit: n}
	next = longestSleep
	now := time.Now()

	for e := range v.unattended {
		// A claim of this worker is probably that of a finished job, whose deletion the watch is
		// about to report. So it has to wait too.
		isOwn := v.workers[e.hash%uint32(len(v.workers))] == v.self && e.worker != v.self
		if isOwn {
			if !own.add(e) {
				break
			}
		} else if wait := patience - now.Sub(e.dueSince); wait > 0 {
			next = min(next, wait)
		} else {
			overdue.add(e)
		}
	}

	if len(own.jobs) > 0 {
		return own.jobs, next
	}
	return overdue.jobs, next
}

// unattended yields the jobs that need a worker: first those that are lost, and then the due ones
// in the order of their times. It stops at the first scheduled job that is not due.
//
// A job is lost if its worker is dead. So is a claim of this worker that it does not run, for
// example after "skiff undo".
func (v *view) unattended(yield func(*entry) bool) {
	for worker, claims := range v.running {
		if worker != v.self && v.isAlive(worker) {
			continue
		}
		for _, e := range claims {
			if !yield(e) {
				return
			}
		}
	}

	readyJobs, scheduledJobs := v.ready.jobs, v.scheduled.jobs
	for {
		var e *entry
		hasDue := len(scheduledJobs) > 0 && !scheduledJobs[0].dueSince.IsZero()
		switch {
		case hasDue && (len(readyJobs) == 0 || scheduledJobs[0].time.Before(readyJobs[0].time)):
			e, scheduledJobs = scheduledJobs[0], scheduledJobs[1:]
		case len(readyJobs) > 0:
			e, readyJobs = readyJobs[0], readyJobs[1:]
		default:
			return
		}

		if !yield(e) {
			return
		}
	}
}
