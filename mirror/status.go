package mirror

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// Status describes a mirror, as recorded in its target.
type Status struct {
	Name   string   // name of a stored mirror, otherwise ""; see [Add]
	Nodes  []string // source addresses of a stored mirror
	Paused bool     // as in [Stored]

	Source  string // ID of the source cluster
	Prefix  []byte // key prefix in the source
	Into    []byte // key prefix in the target
	Exclude [][]byte

	Version uint64    // the source version that the copy reflects
	Time    time.Time // when the latest change in the copy was made
	// Current is the time up to which the copy contains all of the source's writes. For a healthy
	// mirror it is at most ten seconds old, and about one second in [Options.OnProgress]. If the
	// source's clock is ahead, a lagging mirror can overstate it by as much.
	Current time.Time

	// Copying is true during the initial copy and during a repair. The copy then mixes keys of
	// different versions.
	Copying  bool
	Promoted bool
	// PromotedAt is the time of the latest promotion. It is zero unless Promoted is true, and if the
	// stored promotion has no time.
	PromotedAt time.Time
	// Choices has the values of [Options.OnDifference] that runs have used; see [Options.Accept].
	Choices []Choice

	// Stopped is when the mirror stopped running, or zero while it runs. A crash is detected after
	// 30 seconds.
	Stopped time.Time
	// Trouble is the error that stalls the mirror, or that stopped a stored mirror. It is
	// [ErrUnfinished] until a promotion is complete. Otherwise it is nil.
	Trouble error

	// Latest is the source's latest version. The other fields are set only in [Options.OnProgress]:
	// Keys and Bytes count what this run has copied, and Expected estimates the total bytes while
	// Copying is true.
	Latest                uint64
	Keys, Bytes, Expected int64

	runnerName string // the stored mirror that sent the latest heartbeat; "" for a manual run
}

// Statuses returns the status of each mirror into a target, sorted by Into.
func Statuses(ctx context.Context, target Target) ([]Status, error) {
	all, err := target.statuses(ctx)
	return all, wrap("get status", err)
}

// statuses implements Target. It reads from a snapshot, which takes one round trip to the quorum.
// Linearizable reads would take two more for each mirror, and a scrape of the metrics has a second.
func (c cluster) statuses(ctx context.Context) ([]Status, error) {
	return reopen.Value(func() ([]Status, error) {
		s, err := c.db.WithContext(ctx).GetSnapshot()
		if err != nil {
			return nil, err
		}
		defer s.Release()
		return statuses(ctx, snapshot{s})
	})
}

// statuses implements Target.
func (l *levelTarget) statuses(ctx context.Context) ([]Status, error) { return statuses(ctx, l) }

// statusSource has the methods of a Target from which statuses reads.
type statusSource interface {
	loadAll(ctx context.Context) ([]record, error)
	storedMirrors(ctx context.Context) ([]storedMirror, error)
	lastHeartbeat(ctx context.Context, r *record) (heartbeat, error)
}

func (s snapshot) loadAll(context.Context) ([]record, error) {
	return allRecords(s.Extension(recordExtension).NewIterator(nil, nil))
}

func (s snapshot) storedMirrors(ctx context.Context) ([]storedMirror, error) {
	return readStoredMirrors(ctx, s.Extension(controlExtension))
}

func (s snapshot) lastHeartbeat(ctx context.Context, r *record) (heartbeat, error) {
	return readHeartbeat(ctx, s.Extension(controlExtension), r)
}

// statuses joins two lists by target prefix: the records that runs have written, and the
// configurations that [Add] has stored. A mirror can be in either list or in both.
func statuses(ctx context.Context, target statusSource) ([]Status, error) {
	records, err := target.loadAll(ctx)
	if err != nil {
		return nil, err
	}
	stored, err := target.storedMirrors(ctx)
	if err != nil {
		return nil, err
	}

	all := make([]Status, 0, len(records)+len(stored))
	for _, r := range records {
		last, err := target.lastHeartbeat(ctx, &r)
		if err != nil {
			return nil, err
		}
		s := r.status()
		s.applyHeartbeat(last)
		if r.Promoted {
			s.PromotedAt = r.PromotedAt
		}
		if r.Releasing {
			s.Trouble = ErrUnfinished
		}
		all = append(all, s)
	}

	for _, m := range stored {
		i := slices.IndexFunc(all, func(s Status) bool { return bytes.Equal(s.Into, m.Into) })
		if i < 0 { // it has no record yet
			i = len(all)
			all = append(all, Status{Prefix: m.Prefix, Into: m.Into, Exclude: m.Exclude, Copying: true})
			// It has no heartbeat either, so the time at which it was added stands in for one.
			all[i].applyHeartbeat(heartbeat{At: m.Added, Ended: m.Paused || m.failure.Error != ""})
		}
		all[i].addStored(&m)
	}

	slices.SortFunc(all, func(a, b Status) int { return bytes.Compare(a.Into, b.Into) })
	return all, nil
}

// applyHeartbeat updates the status from the latest heartbeat.
func (s *Status) applyHeartbeat(last heartbeat) {
	lastActive := last.At
	if s.Current.After(lastActive) { // a run can write its record without a heartbeat
		lastActive = s.Current
	}

	s.Latest = max(last.Latest, s.Version)
	s.runnerName = last.Name
	switch {
	case last.Ended:
		s.Stopped = last.At
	case !lastActive.IsZero() && time.Since(lastActive) > heartbeatTimeout:
		s.Stopped = lastActive
	case last.Trouble != "":
		s.Trouble = last.trouble()
	}
}

// addStored adds a stored mirror's configuration to the status, and its last error unless the
// mirror has run since. s.runnerName is the stored mirror that sent the latest heartbeat. Pausing
// goes through [Add], so m.Added is also the time of the pause.
func (s *Status) addStored(m *storedMirror) {
	s.Name = m.Name
	s.Nodes = m.Nodes
	s.Paused = m.Paused

	if s.Paused && s.Stopped.IsZero() && s.runnerName == m.Name {
		s.Stopped = m.Added // the leader stops it within seconds, or has crashed without a final heartbeat
	}

	running := s.Stopped.IsZero() && s.runnerName == m.Name
	failedSinceStop := m.failure.Error != "" && !m.failure.At.Before(s.Stopped)
	if failedSinceStop && !running && !errors.Is(s.Trouble, ErrUnfinished) {
		s.Trouble = errors.New(m.failure.Error)
	}
}
