package outbox

import (
	"context"
	"errors"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// maxAhead is how far an event's timestamp may be ahead of both the local and the cluster's clock
// before it counts as wrong.
const maxAhead = 24 * time.Hour

// clusterTime returns the time of the cluster's latest write, or zero if it is unknown. It is used
// because the local clock can be wrong by years.
func clusterTime(ctx context.Context, db *skiff.DB) (time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	stats, err := db.NodeStats(ctx)
	if err != nil {
		return time.Time{}, err
	}
	return timeOf(ctx, db, stats.AppliedIndex)
}

// timeOf returns when a version was written, or zero if that is unknown.
func timeOf(ctx context.Context, db *skiff.DB, version uint64) (time.Time, error) {
	written, err := db.TimeOf(ctx, version)
	if errors.Is(err, leveldb.ErrNotFound) {
		return time.Time{}, nil
	}
	return written, err
}

// isFarAhead reports whether t is more than maxAhead ahead of both the local clock and the
// cluster's clock. If so, now is the cluster's time. The local clock alone is not trusted: without
// a battery, it starts in 1970.
func (d *delivery) isFarAhead(ctx context.Context, t time.Time) (now time.Time, ahead bool, err error) {
	if t.Before(d.spool.clock().Add(maxAhead)) {
		return now, false, nil
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	// Learn the cluster's time from an empty write, because the latest write can be days old.
	version, err := d.db.InBackground().WriteIf(ctx, nil)
	if err == nil {
		now, err = timeOf(ctx, d.db, version)
	}
	if errors.Is(err, skiff.ErrDenied) {
		return now, false, nil
	}
	clusterTimeKnown := err == nil && !now.IsZero()
	return now, clusterTimeKnown && t.After(now.Add(maxAhead)), err
}

// correctTime recovers from a local clock that was once far ahead, and reports whether it did.
// Timestamps never decrease within a [part] (a series of consecutive events), so all later events
// would have wrong times too. It therefore starts a new part at the cluster's time.
func (d *delivery) correctTime(ctx context.Context) (corrected bool, err error) {
	last := d.spool.lastTime()
	now, ahead, err := d.isFarAhead(ctx, last)
	if !ahead || err != nil {
		return false, err
	}

	d.options.Logger.Warn(
		"local clock was far ahead and has been corrected; readers may have gone past the timestamps of new events",

		"outbox", d.spool.dir, "was", last, "is", now,
	)
	d.position, d.prefetched = nil, nil // the next step reads both again
	if err := d.spool.resetTimestamps(now); err != nil {
		return false, err
	}
	return true, d.closeReplacedPosition(ctx)
}

func (s *spool) clock() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.now()
}

// lastTime returns the lower bound for the timestamp of the next event.
func (s *spool) lastTime() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Unix(0, s.stored.Time)
}

// resetTimestamps resets the lower bound for timestamps to t. Later events can then sort before
// earlier events, so they start a new [part], which has its own name in their keys.
func (s *spool) resetTimestamps(t time.Time) error {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()

	s.mu.Lock()
	totals := s.stored
	s.mu.Unlock()
	totals.Time = t.UnixNano()

	if err := s.beginPart(totals.Last+1, string(s.options.Prefix)); err != nil {
		return err
	}

	return s.withDB(func(db *leveldb.DB) error {
		err := db.Put(storedKey, encodeCounters(totals), nil)
		if err == nil {
			s.mu.Lock()
			s.stored = totals
			s.mu.Unlock()
		}
		return err
	})
}
