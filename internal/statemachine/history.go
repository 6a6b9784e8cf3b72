package statemachine

import (
	"fmt"

	"github.com/skiffdb/skiff/internal/storage"
)

// DivergedError means that this machine has applied an entry that the cluster has not committed:
// its history differs from another replica's history.
type DivergedError struct {
	Index uint64 // the histories differ at or before this index
}

func (e *DivergedError) Error() string {
	return fmt.Sprintf("the state has diverged from the cluster's at log index %d or before", e.Index)
}

// Latest returns the last applied log position, with a running hash of all entries up to it. Other
// replicas pass it to Compare to detect divergence.
func (m *Machine) Latest() storage.Point { return m.trail.Latest() }

// Compare reports whether a point from another replica is consistent with this machine's history;
// false means that the replicas have diverged. If the machine has not reached the point yet,
// Compare returns true, and the machine fails with a [DivergedError] if it later applies different
// entries. See [storage.Trail.Compare].
func (m *Machine) Compare(other storage.Point) bool { return m.trail.Compare(other) }

// CheckSuccessor returns an error if next must not replace the machine's store. The error is a
// [DivergedError] if the two histories contradict each other, and an [OutdatedError] if this
// program does not support next's feature level. A store that is merely behind passes the check.
// Like Replace, CheckSuccessor must not be called during Apply.
func (m *Machine) CheckSuccessor(next *storage.Store) error {
	if _, err := LevelOf(next, m.config.Levels); err != nil {
		return err
	}
	theirs, err := next.History()
	if err != nil {
		return err
	}
	if m.history.Contradicts(theirs) {
		return &DivergedError{m.history.Applied.Index}
	}
	return nil
}
