package disk

import (
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// CheckContinuity returns an error if there is a gap between the state store and the Raft log. It
// also removes log entries that a snapshot has superseded, and that a crash left behind. The
// store's marker is its latest Raft snapshot: a record of the log position up to which it is
// durable.
func CheckContinuity(store *storage.Store, log *raftlog.Log) error {
	applied, err := store.Applied()
	if err != nil {
		return err
	}
	marker, err := store.Marker()
	if err != nil {
		return err
	}

	if applied.Index < marker.Applied {
		return errs.Corruptf("the state is at log index %d, behind its own snapshot marker at %d",
			applied.Index, marker.Applied)
	}

	if applied.Index > marker.Index {
		// The entries after the marker were applied from the log, so the log must still contain the
		// last of them.
		gone, err := log.Conflicts(raftlog.Position(applied))
		if err != nil {
			return err
		}
		if gone {
			return errs.Corruptf("the state is at log index %d of term %d, and the log does not have that entry",
				applied.Index, applied.Term)
		}
	}
	return log.ReconcileSnapshot(raftlog.Position(marker.Position), false /* raftRunning */)
}

// Reached returns the last log position that a store covers: its last applied entry or its latest
// Raft snapshot, whichever is later. The snapshot is later if it ends with no-ops or barriers,
// which are never applied. The store needs no log entries up to that position.
func Reached(store *storage.Store) (storage.Position, error) {
	applied, err := store.Applied()
	if err != nil {
		return applied, err
	}
	marker, err := store.Marker()
	if marker.Index > applied.Index {
		return marker.Position, err
	}
	return applied, err
}
