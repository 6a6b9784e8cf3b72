package link

import (
	"context"
	"fmt"
	"time"
)

// report passes the status on.
func (l *link) report(ctx context.Context) {
	if l.options.OnProgress == nil {
		return
	}
	l.reporting.Lock()
	defer l.reporting.Unlock()
	status := Status{Conflicts: max(l.a.conflicts.Load(), l.b.conflicts.Load()), Clocks: time.Duration(l.b.clockOffset.Load() - l.a.clockOffset.Load())}
	l.refused.mu.Lock()
	if status.Refused = int64(len(l.refused.ids)); status.Refused > 0 {
		status.Refusal = l.refused.latest
	}
	l.refused.mu.Unlock()
	for _, side := range []struct {
		*side
		to *Progress
	}{{&l.a, &status.A}, {&l.b, &status.B}} {
		limited, cancel := context.WithTimeout(ctx, 5*time.Second)
		stats, err := side.db.NodeStats(limited)
		cancel()
		side.mu.Lock()
		side.latest = max(side.latest, stats.CommitIndex)
		switch {
		case status.Trouble != nil:
		case err != nil:
			status.Trouble = fmt.Errorf("cluster %s does not answer: %w", side.id, err)
		case stats.Leader == "": // a node answers without quorum, too
			status.Trouble = fmt.Errorf("cluster %s has no leader: %s", side.id, stats.WaitingFor)
		}
		*side.to = Progress{side.id, side.reached.Version, side.latest, side.reached.Current, side.tombstones.Load()}
		side.mu.Unlock()
	}
	l.options.OnProgress(status)
}
