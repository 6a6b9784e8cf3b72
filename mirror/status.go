package mirror

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"
)

// Status describes a mirror, as its target has it.
type Status struct {
	Name   string   // of a stored mirror, "" for others; see [Add]
	Nodes  []string // of the source of a stored mirror
	Paused bool     // as in [Stored]

	Source  string // id of the source's cluster
	Prefix  []byte // of the keys in the source
	Into    []byte // of the keys in the target
	Exclude [][]byte

	Version uint64    // the copy is the source at this version
	Time    time.Time // when the latest change in the copy was made
	// Current is the time up to which the copy has everything. While nothing is wrong, it is at most ten
	// seconds ago, and during a run about a second.
	Current time.Time

	// Copying is set during a first copy, and while differences are repaired. Meanwhile the copy has keys
	// of several versions.
	Copying  bool
	Promoted bool

	// Stopped is since when nobody has run the mirror, zero while somebody does. After a crash it takes 30 seconds to
	// notice.
	Stopped time.Time
	// Trouble is why the mirror waits, or why a stored one has stopped, nil if it does neither.
	Trouble error

	// The rest is known during a run only: the source's latest version, what the run has copied so far, and
	// how many bytes it expects to copy in all while Copying is set.
	Latest                uint64
	Keys, Bytes, Expected int64

	runner string // name of the stored mirror that runs
}

// Statuses returns all mirrors into a target, in the order of Into.
func Statuses(ctx context.Context, target Target) ([]Status, error) {
	all, err := statuses(ctx, target)
	return all, wrap("get status", err)
}

func statuses(ctx context.Context, target Target) ([]Status, error) {
	records, err := target.loadAll(ctx)
	if err != nil {
		return nil, err
	}
	stored, err := target.stored(ctx)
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
		all = append(all, s)
	}
	for _, m := range stored {
		i := slices.IndexFunc(all, func(s Status) bool { return bytes.Equal(s.Into, m.Into) })
		if i < 0 { // it has not begun yet
			i = len(all)
			all = append(all, Status{Prefix: m.Prefix, Into: m.Into, Exclude: m.Exclude, Copying: true})
			all[i].applyHeartbeat(heartbeat{At: m.Added, Ended: m.Paused || m.failure.Error != ""})
		}
		all[i].addStored(&m)
	}
	slices.SortFunc(all, func(a, b Status) int { return bytes.Compare(a.Into, b.Into) })
	return all, nil
}

// applyHeartbeat adds what the latest sign of life says.
func (s *Status) applyHeartbeat(last heartbeat) {
	seen := last.At
	if s.Current.After(seen) { // released versions give no signs
		seen = s.Current
	}
	s.Latest, s.runner = max(last.Latest, s.Version), last.Name
	switch {
	case last.Ended:
		s.Stopped = last.At
	case !seen.IsZero() && time.Since(seen) > heartbeatTimeout:
		s.Stopped = seen
	case last.Trouble != "":
		s.Trouble = errors.New(last.Trouble)
	}
}

func (s *Status) addStored(m *storedMirror) {
	s.Name, s.Nodes, s.Paused = m.Name, m.Nodes, m.Paused
	if s.Paused && s.Stopped.IsZero() && s.runner == m.Name {
		s.Stopped = m.Added // the leader ends it within seconds, or has crashed and cannot say that it has ended
	}
	runs := s.Stopped.IsZero() && s.runner == m.Name
	if m.failure.Error != "" && !runs && !m.failure.At.Before(s.Stopped) {
		s.Trouble = errors.New(m.failure.Error)
	}
}
