package mirror

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// report updates the run's status and passes it to OnProgress.
func (m *replicator) report(change func(*Status)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.progress)
	m.progress.Latest = max(m.progress.Latest, m.progress.Version)
	if m.options.OnProgress != nil {
		m.options.OnProgress(m.progress)
	}
}

// reportRecord updates the status from the current record, and adds keys and bytes to the run's
// totals.
func (m *replicator) reportRecord(keys, bytes int) {
	m.report(func(s *Status) {
		next := m.record.status()
		next.Keys, next.Bytes, next.Latest, next.Trouble = s.Keys+int64(keys), s.Bytes+int64(bytes), s.Latest, s.Trouble
		if next.Copying {
			next.Expected = s.Expected
		}
		*s = next
	})
}

// slowWrite is how long a write to the target may take before Status.Trouble reports it.
const slowWrite = 5 * time.Second

// reportLatest updates Status.Latest and Status.Trouble once per second, until ctx is done.
func (m *replicator) reportLatest(ctx context.Context) {
	for syncutil.Sleep(ctx, time.Second) {
		asked, cancel := context.WithTimeout(ctx, 5*time.Second)
		stats, err := m.source.NodeStats(asked)
		cancel()
		if err == nil && stats.Leader == "" { // NodeStats also succeeds without a quorum
			err = fmt.Errorf("the source has no leader: %s", stats.WaitingFor)
		}
		if since := m.saving.Load(); since != nil && time.Since(*since) > slowWrite {
			err = errors.Join(err, fmt.Errorf("the target has not answered for %v", time.Since(*since).Round(time.Second)))
		}
		if refused := m.refused.Load(); refused != nil {
			err = errors.Join(err, *refused)
		}
		if ctx.Err() != nil {
			return
		}
		m.report(func(s *Status) {
			s.Trouble = err
			s.Latest = max(s.Latest, stats.CommitIndex)
		})
	}
}
