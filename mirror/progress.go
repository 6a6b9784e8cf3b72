package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/base/sliceutil"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// updateStatus updates the run's status and passes it to OnProgress.
func (m *replicator) updateStatus(change func(*Status)) {
	m.mu.Lock()
	defer m.mu.Unlock()

	change(&m.progress)
	m.progress.Latest = max(m.progress.Latest, m.progress.Version)

	if m.options.OnProgress != nil {
		s := m.progress
		s.Prefix, s.Into, s.Exclude = slices.Clone(s.Prefix), slices.Clone(s.Into), sliceutil.DeepClone(s.Exclude)
		m.options.OnProgress(s)
	}
}

// reportRecord updates the status from m.record, the mirror's stored position and state.
func (m *replicator) reportRecord() { m.reportCopied(0, 0) }

// reportCopied adds copied keys and bytes to the run's totals, and updates the rest of the status
// from the current record.
func (m *replicator) reportCopied(keys, bytes int) {
	m.updateStatus(func(s *Status) {
		next := m.record.status()
		next.Keys = s.Keys + int64(keys)
		next.Bytes = s.Bytes + int64(bytes)
		next.Latest = s.Latest
		next.Trouble = s.Trouble
		if next.Copying {
			next.Expected = s.Expected
		}
		*s = next
	})
}

// slowWrite is how long a write to the target may take before Status.Trouble reports it.
const slowWrite = 5 * time.Second

// pollStatus updates Status.Latest and Status.Trouble once per second, until ctx is done.
func (m *replicator) pollStatus(ctx context.Context) {
	for syncutil.Sleep(ctx, time.Second) {
		timeoutCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
		stats, err := m.source.NodeStats(timeoutCtx)
		cancel()

		if err == nil && stats.Leader == "" { // NodeStats also succeeds without a quorum
			err = fmt.Errorf("the source has no leader: %s", stats.WaitingFor)
		}
		if since := m.saveStart.Load(); since != nil && time.Since(*since) > slowWrite {
			err = errors.Join(err,
				fmt.Errorf("the target has not answered for %v", time.Since(*since).Round(time.Second)))
		}
		if refused := m.writeRefusal.Load(); refused != nil {
			err = errors.Join(err, *refused)
		}

		if ctx.Err() != nil {
			return
		}
		m.updateStatus(func(s *Status) {
			s.Trouble = err
			s.Latest = max(s.Latest, stats.CommitIndex)
		})
	}
}
