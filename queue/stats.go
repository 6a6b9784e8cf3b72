package queue

import (
	"context"
	"strings"
	"time"
)

// Stats describes a queue.
type Stats struct {
	Due       int // jobs that wait for a worker
	Scheduled int // jobs that are not due yet, including those that wait for a retry
	Running   int // claimed jobs, including those of a dead worker until another one notices
	Dead      int // dead letters
	Workers   int // calls of Work that can claim jobs in this cluster, in all processes

	// Lag is how long the oldest due job has waited. For a job that was added without a due time,
	// it includes the error of the adding machine's clock.
	Lag time.Duration

	// TakeOver is empty, unless the queue belongs to another cluster. It is then the "skiff put"
	// command that gives the queue to this one. Stop the other cluster's workers first. Their jobs
	// run again here, and so do jobs that have finished since the data was copied.
	//
	// A queue on which no cluster has worked needs no takeover. In a mirror, Work then waits only
	// for the promotion.
	TakeOver string
}

// Stats counts the jobs. It reads all keys under the queue's prefix, but not the jobs' values.
func (q *Queue[V]) Stats(ctx context.Context) (Stats, error) {
	if q.invalid != nil {
		return Stats{}, q.invalid
	}

	own, err := readOwnership(ctx, q.db, q.keys)
	if err != nil {
		return Stats{}, err
	}
	now, err := q.db.Now(ctx)
	if err != nil {
		return Stats{}, err
	}

	var s Stats
	if own.isForeign() {
		s.TakeOver = own.takeOver()
	}

	workers := q.keys.workers(own.cluster)
	it := q.db.WithContext(ctx).NewKeyIterator(prefixRange(string(q.keys)), nil)
	defer it.Release()
	for it.Next() {
		key := string(it.Key())
		if h, isJob := q.keys.parseJob(key); isJob {
			s.count(h, now)
		} else if strings.HasPrefix(key, workers) && !own.isForeign() {
			s.Workers++
		}
	}
	if err := it.Error(); err != nil {
		return Stats{}, err
	}
	return s, nil
}

func (s *Stats) count(h header, now time.Time) {
	switch {
	case h.state == dead:
		s.Dead++
	case h.state == running:
		s.Running++
	case h.state == scheduled && h.time.After(now):
		s.Scheduled++
	default:
		s.Due++
		s.Lag = max(s.Lag, now.Sub(h.time))
	}
}
