package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// retryWhileFull retries a write while the target's disks are full, and reports that in
// Status.Trouble. With Once it returns the error instead, so that a scheduled run terminates.
func (m *replicator) retryWhileFull(ctx context.Context, write func() error) error {
	for {
		start := time.Now()
		err := write()
		if !errors.Is(err, skiff.ErrNoSpace) || m.options.Once {
			m.writeRefusal.Store(nil)
			return err
		}

		m.writeRefusal.Store(new(fmt.Errorf("the target refuses writes: %w", err)))
		// An attempt can include a comparison of all keys, so pause longer after a long attempt.
		if !syncutil.Sleep(ctx, min(max(2*time.Since(start), time.Second), time.Minute)) {
			return errs.ContextCause(ctx)
		}

		if !m.ownsRange {
			continue
		}
		// A full target refuses a write before it checks the owner, so check for a promotion here.
		r, err := m.target.load(ctx, m.initialRecord.Into)
		if err == nil && (r.Run != m.initialRecord.Run || r.Promoted) {
			err = ErrTakenOver
		}
		if err != nil {
			return err
		}
	}
}

// applyWithSpace is apply for a target that may be full. A full target refuses any batch that
// contains a put. In that case the commits before the first put are applied separately, because
// their deletions free space.
func (m *replicator) applyWithSpace(ctx context.Context, commits []skiff.Commit) error {
	return m.retryWhileFull(ctx, func() error {
		err := m.applyWithExpiries(ctx, commits)
		if !errors.Is(err, skiff.ErrNoSpace) {
			return err
		}

		if firstPut := slices.IndexFunc(commits, m.hasPut); firstPut > 0 {
			if err := m.apply(ctx, commits[:firstPut]); err != nil {
				return err
			}
			commits = commits[firstPut:]
		}
		return err
	})
}

// hasPut reports whether a commit puts a key in the target.
func (m *replicator) hasPut(c skiff.Commit) bool {
	return slices.ContainsFunc(c.Changes, func(ch skiff.Change) bool {
		op, copied := m.mapping.toOperation(ch)
		return copied && !op.deletes
	})
}
