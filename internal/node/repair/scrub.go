package repair

import (
	"context"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
)

// scrubDelay postpones the first scrub after a node starts, because the disk is busy then. A
// shorter Scrubber.Interval takes precedence.
const scrubDelay = time.Minute

// Scrubber verifies all tables of the state store about once per Interval, one table at a time and
// evenly spaced. The store itself reports any corruption. The scrubber's position is saved in the
// data directory, so that a node that restarts often still reaches every table.
type Scrubber struct {
	Volume   disk.Volume
	State    func() *storage.Store // returns the current store
	Interval time.Duration
}

// Run scrubs until ctx is done.
func (s Scrubber) Run(ctx context.Context) {
	untilDue := time.Until(time.Unix(s.Volume.Identity().ScrubDue, 0))
	// Wait no longer than Interval, because the clock may have been set back.
	timer := time.NewTimer(min(max(untilDue, scrubDelay), s.Interval))
	defer timer.Stop()

	for {
		select {
		case <-timer.C:
			timer.Reset(s.scrubNext(ctx))
		case <-ctx.Done():
			return
		}
	}
}

// scrubNext verifies the next table, and returns how long to wait before the following table.
func (s Scrubber) scrubNext(ctx context.Context) (wait time.Duration) {
	state := s.State()
	id := s.Volume.Identity() // includes the scrubber's saved position
	tables := state.Tables()
	if len(tables) == 0 {
		return min(s.Interval, time.Hour)
	}

	table, passEnd := nextTable(tables, id.ScrubTable, id.ScrubEnd)
	// The store itself reports corruption, so only a cancellation is handled here.
	if err := state.Scrub(ctx, table); ctx.Err() != nil && err != nil {
		return s.Interval
	}

	wait = s.Interval / time.Duration(len(tables))
	// If the position cannot be saved, the table is simply read again. A write error that matters
	// stops the node elsewhere.
	_ = s.Volume.Update(func(id *datadir.Identity) {
		id.ScrubTable = table.Number
		id.ScrubEnd = passEnd
		id.ScrubDue = time.Now().Add(wait).Unix()
	})
	return wait
}

// nextTable returns the table to verify after the table numbered last. passEnd is the number of the
// final table of the current pass; the second result is its new value. A pass stops at the table
// that was newest when the pass started. Otherwise a busy store would never have its old tables
// verified again.
func nextTable(tables []storage.Table, last, passEnd int64) (storage.Table, int64) {
	if i := slices.IndexFunc(tables, func(t storage.Table) bool {
		return t.Number > last
	}); i >= 0 && tables[i].Number <= passEnd {
		return tables[i], passEnd
	}
	return tables[0], tables[len(tables)-1].Number // start a new pass
}

// Intact scrubs all tables of a store back to back, and reports whether all of them are intact.
func Intact(ctx context.Context, state *storage.Store) bool {
	for _, table := range state.Tables() {
		if state.Scrub(ctx, table) != nil {
			return false
		}
	}
	return !state.Closed()
}
