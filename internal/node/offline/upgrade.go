package offline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Upgrade converts a data directory from the old format of Skiff's Git commit 12eff52 to the
// current format. It does nothing if the directory is already in the current format.
//
// Both formats store keys and values in the same way, but sessions and log entries differ. So
// Upgrade deletes all sessions, takes a snapshot, and compacts the log up to the snapshot. To raft,
// the upgraded node looks as if it had just compacted its log. It has the same last entry, term,
// vote and members as before, so elections stay safe.
//
// This version cannot apply entries in the old format. If any entry is unapplied, Upgrade returns
// an [*UpgradeError] and changes nothing: the entry may be committed, and only the cluster can
// tell.
//
// The next Upgrade completes an interrupted Upgrade by repeating all steps. Until then, no other
// version opens the directory: without its sessions, a node of commit 12eff52 would skip writes
// that the other members apply.
func Upgrade(ctx context.Context, v disk.Volume, logger *slog.Logger) error {
	return upgradeFor(ctx, v, logger, nil)
}

// upgradeFor is like [Upgrade], for use by another offline operation. If precheck returns an error,
// nothing is changed. precheck may be nil.
func upgradeFor(ctx context.Context, v disk.Volume, logger *slog.Logger, precheck func(*survey) error) error {
	d, ok := v.(disk.Dir)
	if !ok || !d.Identity().Outdated() { // not a directory, or already in the current format
		return nil
	}
	if err := verifyUpgrade(ctx, d, precheck); err != nil {
		return err
	}

	u, err := openUpgrade(d)
	if err != nil {
		return err
	}

	for _, step := range u.steps() {
		if err = step(); err != nil {
			break
		}
	}
	if err = errors.Join(err, u.close()); err != nil {
		return fmt.Errorf("upgrade data directory %s: %w", d.Path(), err)
	}

	logger.Info("upgraded the data directory from format 2", "dir", d.Path())
	return nil
}

// UpgradeError means that a directory cannot be upgraded in its present condition. It matches
// [errs.ErrMismatch].
type UpgradeError struct{ Dir, Reason string }

func (e *UpgradeError) Error() string {
	return fmt.Sprintf("data directory %s: has format 2, from before Skiff 0.1.0, and %s", e.Dir, e.Reason)
}

func (e *UpgradeError) Unwrap() error { return errs.ErrMismatch }

// The reasons of an UpgradeError.
const (
	unappliedReason = "its state lacks the log entries from %d on: " +
		"start all nodes that have this format with the old version, wait until they are ready, " +
		"stop all writers, and a second later the nodes, before you start this version; if too few of the nodes are left for a leader, " +
		"run \"skiff recover\" of the old version; if the cluster already has a leader with this version, move the directory away instead"
	interruptedRecovery = `a recovery was interrupted here: run "skiff recover" of the old version again`
)

// verifyUpgrade returns an error if a directory cannot be upgraded, or if the optional precheck
// rejects it. It changes nothing there.
func verifyUpgrade(ctx context.Context, d disk.Dir, precheck func(*survey) error) (err error) {
	store, err := openState((&checker{dir: d.Path()}).currentState())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	var damaged []error
	log, err := raftlog.OpenReadOnly(ctx, d.Path("raft"), raftlog.Kind(d.Identity().LogStore),
		func(file string, err error) {
			damaged = append(damaged, errs.Corruptf("%s: %w", file, err))
		})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()

	if err := errors.Join(damaged...); err != nil {
		return err
	}
	if err := disk.CheckContinuity(store, log); err != nil {
		return fmt.Errorf("%s: %w", d.Path(), err)
	}
	if err := refuseUnapplied(d.Path(), store, log); err != nil || precheck == nil {
		return err
	}

	s, err := inspectReadOnly(d.Identity(), store, log)
	if err != nil {
		return fmt.Errorf("%s: %w", d.Path(), err)
	}
	return precheck(s)
}

// openState opens the store at a path read-only, or an empty store if the path is "". It takes both
// results of checker.currentState, and returns a non-nil err as is.
func openState(path string, err error) (*storage.Store, error) {
	switch {
	case err != nil:
		return nil, err
	case path == "":
		return storage.OpenMemory(nil)
	}
	return storage.OpenReadOnly(path, nil)
}

// refuseUnapplied returns an [*UpgradeError] if the log contains entries that the store has not
// applied.
func refuseUnapplied(dir string, store *storage.Store, log *raftlog.Log) error {
	reached, err := disk.Reached(store)
	if err != nil {
		return err
	}
	last, err := log.LastIndex()
	if err != nil {
		return err
	}

	for i := reached.Index + 1; i <= last; i++ {
		if forState, err := log.IsStateMachineEntry(i); err != nil || forState {
			return cmp.Or(err, error(&UpgradeError{Dir: dir, Reason: fmt.Sprintf(unappliedReason, i)}))
		}
	}
	return nil
}

// upgrade is an [Upgrade] in progress, of a directory that has been verified.
type upgrade struct {
	dir   disk.Dir
	store *storage.Store
	log   *raftlog.Log
}

func openUpgrade(d disk.Dir) (*upgrade, error) {
	root, err := d.State()
	if err != nil {
		return nil, err
	}
	store, err := storage.OpenCurrent(root, nil)
	if err != nil {
		return nil, err
	}
	log, err := raftlog.Open(d.Raft, raftlog.Config{})
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return &upgrade{dir: d, store: store, log: log}, nil
}

func (u *upgrade) close() error { return errors.Join(u.store.Close(), u.log.Close()) }

// steps returns the steps, in order. After a crash, all steps are repeated.
func (u *upgrade) steps() []func() error {
	return []func() error{
		u.dir.SyncDirEntries,
		func() error { return u.dir.Update((*datadir.Identity).BeginUpgrade) },
		u.takeSnapshot, u.compactLog,
		func() error { return u.dir.Update((*datadir.Identity).EndUpgrade) },
	}
}

// takeSnapshot deletes all sessions, and takes a Raft snapshot at the last applied entry. A
// snapshot is only a marker in the store, which says that the store is durable up to that entry.
func (u *upgrade) takeSnapshot() error {
	applied, err := u.store.Applied()
	if err != nil || applied.Index == 0 {
		return err
	}

	marker, err := u.store.Marker()
	if err != nil {
		return err
	}
	if marker.Index < applied.Index {
		marker.Position = applied
		marker.Applied = applied.Index
		if marker.Configuration, err = u.store.Configuration(); err != nil {
			return err
		}
	}

	// Restart the history at the applied position, so that replicas at the same position get the
	// same history.
	var history storage.History
	history.Follow(applied, nil, nil)

	var b storage.Batch
	err = u.store.Sessions(func(id uint64, _ []byte) error { b.DeleteSession(id); return nil })
	const termEndsChanged = false
	if err := errors.Join(err, b.SetHistory(history, termEndsChanged)); err != nil {
		return err
	}
	return u.store.WriteMarked(&b, marker)
}

// compactLog removes the entries up to the snapshot.
func (u *upgrade) compactLog() error {
	marker, err := u.store.Marker()
	if err != nil {
		return err
	}
	first, err := u.log.FirstIndex()
	if err != nil {
		return err
	}
	last, err := u.log.LastIndex()
	if err != nil || last == 0 || first > marker.Index {
		return err
	}

	return u.log.DeleteRange(first, min(last, marker.Index))
}
