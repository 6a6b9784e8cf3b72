package data

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/lock"
)

// locker acquires the lock for "skiff lock".
type locker struct {
	options lock.Options
	wait    time.Duration // 0 means no limit
	try     bool          // fail instead of waiting if the lock is held
	timeout time.Duration // request timeout
}

// acquire takes the lock, and waits for it as --wait and --try allow. It returns
// [skiff.ErrConflict] only if it has confirmed that the lock is held, which is impossible without a
// quorum.
func (l locker) acquire(ctx context.Context, db *skiff.DB, name string) (*lock.Lock, error) {
	if l.wait == 0 && !l.try {
		return lock.Take(ctx, db, name, l.options)
	}
	if l.wait > 0 {
		waitCtx, cancel := context.WithTimeout(ctx, l.wait)
		defer cancel()
		jobLock, err := lock.Take(waitCtx, db, name, l.options)
		switch {
		case err == nil || waitCtx.Err() == nil || ctx.Err() != nil: // not a timeout of --wait
			return jobLock, err
		case errors.Is(err, skiff.ErrNoLeader):
			return nil, holdersUnknownError(err)
		}
	}
	// With --try, or after --wait has expired: one attempt shows whether the lock is held.
	tryCtx, cancel := context.WithTimeout(ctx, l.timeout)
	defer cancel()
	jobLock, err := lock.Try(tryCtx, db, name, l.options)
	switch {
	case errors.Is(err, lock.ErrTaken):
		return nil, fmt.Errorf("%w: others have it", skiff.ErrConflict)
	case err != nil && tryCtx.Err() != nil && ctx.Err() == nil: // the request timed out
		return nil, holdersUnknownError(err)
	}
	return jobLock, err
}

// holdersUnknownError returns the error for a lock whose holders could not be read in time. It does
// not wrap err, because an unknown outcome in err refers to an internal write, not to a write of
// the user.
func holdersUnknownError(err error) error {
	return fmt.Errorf("%w: it is not known whether others have the lock: %v", skiff.ErrNoLeader, err) //nolint:errorlint // see above
}
