package offline

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Relocate changes the addresses of members of a directory's cluster, or completes an interrupted
// Relocate with the same moves.
func Relocate(ctx context.Context, dir string, m Moves) (done datadir.Relocation, err error) {
	d, err := disk.OpenStopped(dir)
	if err != nil {
		return done, err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	return (&relocation{dir: d, moves: m}).run(ctx)
}

// relocation is a [Relocate] in progress.
//
// It writes a new raft directory next to the old directory, and updates the state store in one
// synced write. Then it records in skiff.json that both are written, replaces the old raft
// directory, and clears the plan so that the node can start. Each step is idempotent. The cluster
// id in the store shows whether the store has already been updated.
type relocation struct {
	dir   disk.Dir
	moves Moves
	plan  datadir.Relocation

	interrupt func() error // nil except in tests
}

// run carries out a new relocation, or continues an interrupted relocation from where it stopped.
func (r *relocation) run(ctx context.Context) (done datadir.Relocation, err error) {
	id := r.dir.Identity()
	interrupted := id.Relocation
	switch {
	case id.Recovery != nil:
		return done, datadir.ErrRecovering
	case interrupted != nil && interrupted.Moves != r.moves.String():
		return done, fmt.Errorf("%w: %s", datadir.ErrRelocating, interrupted.Moves)
	case interrupted == nil:
		if err := refuseDamaged(ctx, r.dir.Path()); err != nil {
			return done, err
		}
		// Upgrade an old format only if the relocation is possible. The trial plan is discarded.
		precheck := func(s *survey) error { _, err := r.moves.plan(s); return err }
		if err := upgradeFor(ctx, r.dir, slog.New(slog.DiscardHandler), precheck); err != nil {
			return done, err
		}
	}

	if interrupted == nil || !interrupted.Written { // the log and the store have not both been rewritten yet
		if err := r.write(ctx); err != nil {
			return done, err
		}
	}

	done = *r.dir.Identity().Relocation
	return done, r.complete()
}

// movedRaft is the temporary name of the new raft directory.
const movedRaft = "raft.moved"

// write saves the plan, writes the new raft directory, updates the state store, and then marks the
// plan as written.
func (r *relocation) write(ctx context.Context) (err error) {
	root, err := r.dir.State()
	if err != nil {
		return err
	}
	store, err := storage.OpenCurrent(root, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	old, err := raftlog.Open(r.dir.Raft, raftlog.Config{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, old.Close()) }()

	if r.plan, err = r.prepare(store, old); err != nil {
		return err
	}
	if err := r.savePlan(); err != nil {
		return err
	}

	for _, step := range []func() error{
		func() error { return r.writeRaft(ctx, old) },
		func() error { return r.writeState(store) },
		func() error { r.plan.Written = true; return r.savePlan() },
	} {
		if err := r.step(step); err != nil {
			return err
		}
	}
	return nil
}

// prepare computes the plan, or returns the plan of an interrupted relocation.
func (r *relocation) prepare(store *storage.Store, log *raftlog.Log) (datadir.Relocation, error) {
	id := r.dir.Identity()
	if id.Relocation != nil {
		return *id.Relocation, nil
	}

	s, err := inspect(id, store, log)
	if err != nil {
		return datadir.Relocation{}, err
	}
	return r.moves.plan(s)
}

// savePlan records the plan in skiff.json.
func (r *relocation) savePlan() error {
	return r.dir.Update(func(id *datadir.Identity) { id.BeginRelocation(r.plan) })
}

// step runs an idempotent step. Tests can inject an interruption before it.
func (r *relocation) step(do func() error) error {
	if r.interrupt != nil {
		if err := r.interrupt(); err != nil {
			return err
		}
	}
	return do()
}

// writeRaft writes the new raft directory under a temporary name: the term, the vote and the log,
// with the new addresses. It first removes what an interrupted attempt has left.
func (r *relocation) writeRaft(ctx context.Context, old *raftlog.Log) (err error) {
	path := r.dir.Path(movedRaft)
	if err := os.RemoveAll(path); err != nil {
		return err
	}

	kind := raftlog.Kind(r.dir.Identity().LogStore)
	next, err := raftlog.Open(func() (*raftlog.Stores, error) { return raftlog.OpenDir(path, kind) }, raftlog.Config{})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, next.Close()) }()

	if err := r.copyVote(old, next); err != nil {
		return err
	}
	if err := r.copyLog(ctx, old, next); err != nil {
		return err
	}
	return datadir.SyncDir(path)
}

// copyVote copies the term and the vote. It omits the records that the node keeps about other
// members (see [raftlog.Log.Note]).
func (r *relocation) copyVote(old, next *raftlog.Log) error {
	term, err := old.Term()
	if err != nil || term == 0 {
		return err
	}
	if err := next.SetTerm(term); err != nil {
		return err
	}

	voteTerm, candidate, err := old.Vote()
	if err != nil || voteTerm == 0 {
		return err
	}
	return next.SetVote(voteTerm, []byte(r.moves.newAddress(string(candidate))))
}

// copyLog copies all log entries in batches, with the addresses and the cluster ID rewritten.
func (r *relocation) copyLog(ctx context.Context, old, next raft.LogStore) error {
	const maxBatchEntries = 1024
	var batch []*raft.Log
	size := 0
	flush := func() error {
		if len(batch) == 0 {
			return nil
		}
		defer func() { batch, size = nil, 0 }()
		return next.StoreLogs(batch)
	}

	err := eachEntry(old, func(l *raft.Log) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		moved, err := r.moves.rewriteEntry(*l)
		if err != nil {
			return fmt.Errorf("log entry %d: %w", l.Index, err)
		}

		batch = append(batch, moved)
		size += len(moved.Data)
		if size < statemachine.MaxBatch && len(batch) < maxBatchEntries {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

// writeState rewrites the store's cluster ID and all addresses in it, in one synced write: the
// configuration, the metadata of the latest Raft snapshot (its marker), and the records about each
// member. It does nothing if the store already has the new cluster ID.
func (r *relocation) writeState(store *storage.Store) error {
	newClusterID, err := hex.DecodeString(r.plan.ClusterID)
	if err != nil {
		return err
	}

	configuration, err := store.Configuration()
	if err != nil {
		return err
	}
	marker, err := store.Marker()
	if err != nil {
		return err
	}
	storedID, err := store.ClusterID()
	if err != nil || bytes.Equal(storedID, newClusterID) {
		return err // already written
	}

	var b storage.Batch
	b.SetClusterID(newClusterID)
	configuration.Data, err = r.moves.rewriteConfiguration(configuration.Data)
	if err != nil {
		return err
	}
	marker.Configuration.Data, err = r.moves.rewriteConfiguration(marker.Configuration.Data)
	if err != nil {
		return err
	}

	if err := r.moveMemberRecords(store, &b); err != nil {
		return err
	}
	if configuration.Index > 0 {
		if err := b.SetConfiguration(configuration); err != nil {
			return err
		}
	}
	return store.WriteMarked(&b, marker)
}

// moveMemberRecords adds to b the writes that move each member's records to its new address: its
// admission (which data directory is that member) and its location (region and zone). All deletions
// precede the puts, because one member may take over another's address.
func (r *relocation) moveMemberRecords(store *storage.Store, b *storage.Batch) error {
	admissions := map[string][]byte{}
	err := store.Admitted(func(address string, admission []byte) error {
		b.DeleteAdmitted(address)
		admissions[r.moves.newAddress(address)] = bytes.Clone(admission)
		return nil
	})
	if err != nil {
		return err
	}
	for address, admission := range admissions {
		b.SetAdmitted(address, admission)
	}

	locations := map[string]storage.Location{}
	err = store.Locations(func(address string, l storage.Location) {
		b.DeleteLocation(address)
		locations[r.moves.newAddress(address)] = l
	})
	if err != nil {
		return err
	}
	for address, l := range locations {
		if err := b.SetLocation(address, l); err != nil {
			return err
		}
	}
	return nil
}

// complete replaces the old raft directory with the new directory, and updates the identity.
func (r *relocation) complete() error {
	moved := r.dir.Path(movedRaft)
	raftDir := r.dir.Path("raft")
	switch _, err := os.Stat(moved); {
	case err == nil:
		if err := r.step(func() error { return os.RemoveAll(raftDir) }); err != nil {
			return err
		}
		if err := r.step(func() error { return os.Rename(moved, raftDir) }); err != nil {
			return err
		}
	case !errors.Is(err, fs.ErrNotExist): // if it does not exist, an interrupted run has renamed it
		return err
	}

	if err := datadir.SyncDir(r.dir.Path()); err != nil {
		return err
	}
	return r.step(func() error { return r.dir.Update((*datadir.Identity).EndRelocation) })
}
