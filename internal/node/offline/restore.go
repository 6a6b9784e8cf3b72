package offline

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/skiffdb/skiff/internal/base/clock"
	"github.com/skiffdb/skiff/internal/kv/backup"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Restore creates a data directory from a backup. Its node, at address, is the only member of a new
// cluster. The directory must be empty or missing. After an error, the caller must remove it.
//
// A restore is a [Recover] whose state comes from the backup, and which has no log to apply.
func Restore(ctx context.Context, dir, address string, b *backup.Reader) (err error) {
	v, err := disk.Directory(dir).Open(address, "")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, v.Close()) }()

	ancestors := append([]string{b.Manifest.ClusterID}, b.Manifest.Ancestors...)
	if err := v.Update(func(id *datadir.Identity) { id.AddAncestors(ancestors...) }); err != nil {
		return err
	}

	r := &Recovery{self: v.Identity(), volume: v, Plan: planRestore(&b.Manifest, clock.Wall())}
	if r.store, err = importBackup(ctx, v, b); err != nil {
		return err
	}
	if r.log, err = raftlog.Open(v.Raft, raftlog.Config{}); err != nil {
		return errors.Join(err, r.store.Close())
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if err := v.SyncDirEntries(); err != nil {
		return err
	}

	for _, step := range r.Steps() {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// planRestore returns the recovery plan for a backup. It leaves OldClusterID empty: the old cluster
// may still exist, so a restored node that finds it among its Peers must treat it as foreign.
func planRestore(m *backup.Manifest, now int64) datadir.Recovery {
	var id wire.ClusterID
	rand.Read(id[:]) // never fails, see its documentation
	return datadir.Recovery{
		ClusterID: id.String(),
		Index:     startIndex(m.Index, backupTime(m), now),
		Term:      m.Term + 1,
		LastIndex: m.Index,
		LastTerm:  m.Term,
		Applied:   m.Index,
	}
}

// backupTime returns when a backup was made, or the time of its last entry if that is later, in
// microseconds since 1970.
func backupTime(m *backup.Manifest) int64 { return max(m.Made, m.Time) }

// importBackup imports a backup into a new state store, and makes that the volume's current store.
func importBackup(ctx context.Context, v disk.Volume, b *backup.Reader) (*storage.Store, error) {
	root, err := v.State()
	if err != nil {
		return nil, err
	}

	name := storage.NewStateName()
	marker := storage.Marker{
		Index:   b.Manifest.Index,
		Term:    b.Manifest.Term,
		Applied: b.Manifest.Index,
	}
	store, err := storage.Import(ctx, root, name, nil, b, marker)
	if err != nil {
		return nil, backup.Explain(err)
	}

	err = b.End()
	if err == nil { // the recovery's steps sync the store
		err = lease.DateRecords(store, backupTime(&b.Manifest))
	}
	if err == nil {
		err = root.SetCurrent(name)
	}
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	return store, nil
}
