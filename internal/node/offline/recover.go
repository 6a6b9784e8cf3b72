package offline

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/base/clock"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// NewFSM returns the state machine that applies Raft entries to a store, as in a running node.
type NewFSM func(*storage.Store) (raft.FSM, error)

// Recover makes a directory's node the only member of a new cluster, or completes an interrupted
// Recover. It returns the node's address, and the plan that was carried out.
func Recover(ctx context.Context, dir string, newFSM NewFSM) (address string, done datadir.Recovery, err error) {
	d, err := disk.OpenStopped(dir)
	if err != nil {
		return "", done, err
	}
	defer func() { err = errors.Join(err, d.Close()) }()

	if err := refuseDamaged(ctx, dir); err != nil {
		return "", done, err
	}

	// Upgrade an old format only if the recovery is possible. The trial plan is discarded.
	precheck := func(s *survey) error { _, err := planRecovery(s, wire.ClusterID{}, 0); return err }
	if err := upgradeFor(ctx, d, slog.New(slog.DiscardHandler), precheck); err != nil {
		return "", done, err
	}

	r, err := OpenRecovery(d, nil, newFSM)
	if err != nil {
		return "", done, err
	}
	defer func() { err = errors.Join(err, r.Close()) }()

	for _, step := range r.Steps() {
		if ctx.Err() != nil {
			return "", done, context.Cause(ctx)
		}
		if err := step(ctx); err != nil {
			return "", done, err
		}
	}
	return r.self.Address, r.Plan, nil
}

// Recovery is a [Recover] in progress. It opens the state store and the log as a node does, and
// changes them in idempotent steps:
//  1. Record the plan in skiff.json, which keeps nodes from starting.
//  2. Raise the term.
//  3. Apply the rest of the log to the store.
//  4. Switch the store to the new cluster in one synced write, as if it had applied one more entry
//     in the new term.
//  5. Empty the log, which the store now covers.
//  6. Clear the plan from skiff.json, so that the node can start.
type Recovery struct {
	Plan datadir.Recovery

	self   datadir.Identity // the identity before the recovery
	volume disk.Volume
	newFSM NewFSM
	store  *storage.Store
	log    *raftlog.Log
}

// OpenRecovery opens the state store and the log on a volume. It computes the plan, or reuses the
// plan of an interrupted recovery. o may be nil. The caller closes the volume.
func OpenRecovery(v disk.Volume, o *opt.Options, newFSM NewFSM) (*Recovery, error) {
	r := &Recovery{self: v.Identity(), volume: v, newFSM: newFSM}
	if r.self.Relocation != nil {
		return nil, datadir.ErrRelocating
	}

	root, err := v.State()
	if err != nil {
		return nil, err
	}
	if r.store, err = storage.OpenCurrent(root, o); err != nil {
		return nil, err
	}
	if r.log, err = raftlog.Open(v.Raft, raftlog.Config{}); err != nil {
		return nil, errors.Join(err, r.store.Close())
	}

	if err = v.SyncDirEntries(); err == nil {
		err = r.prepare()
	}
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

// Close closes the state store and the log.
func (r *Recovery) Close() error { return errors.Join(r.store.Close(), r.log.Close()) }

// prepare computes the plan, or reuses the plan of an interrupted recovery.
func (r *Recovery) prepare() error {
	if r.self.Recovery != nil {
		r.Plan = *r.self.Recovery
		return disk.CheckContinuity(r.store, r.log)
	}

	s, err := inspect(r.self, r.store, r.log)
	if err != nil {
		return err
	}

	var id wire.ClusterID
	rand.Read(id[:]) // never fails, see its documentation
	r.Plan, err = planRecovery(s, id, clock.Wall())
	return err
}

// planRecovery returns the plan that makes the node the only member of a new cluster with the given
// id. The new cluster starts in a new term, at an index that is derived from the time now.
func planRecovery(s *survey, id wire.ClusterID, now int64) (datadir.Recovery, error) {
	switch {
	case s.last.Index == 0:
		return datadir.Recovery{}, notMember("the directory has neither log nor state")
	case !s.wasMember:
		return datadir.Recovery{}, notMember("the known members (%s) do not include %s",
			strings.Join(s.members, ", "), s.address)
	}
	return datadir.Recovery{
		ClusterID: id.String(),
		Index:     startIndex(s.last.Index, s.time, now),
		Term:      s.term + 1,

		// The remaining fields describe the old cluster.
		OldClusterID: s.clusterID,
		Members:      s.members,
		LastIndex:    s.last.Index,
		LastTerm:     s.last.Term,
		Applied:      s.applied,
		Unapplied:    s.unapplied,
	}, nil
}

// startIndex returns the log index at which a recovered cluster starts. The index must be higher
// than any index that the old cluster may have reached, so it is the current time. All times are in
// microseconds since 1970. An old cluster that started at index 1, or at an earlier time, could
// only have got there by appending a million entries per second.
//
// last is the last known index, and lastTime the state's time, which helps if this machine's clock
// is behind. If last is ahead of both times, a clock was wrong when the old cluster started, and
// the only option is to skip indexGap entries.
func startIndex(last uint64, lastTime, now int64) uint64 {
	if latestTime := uint64(max(lastTime, now, 0)); latestTime > last {
		return latestTime
	}
	return last + indexGap
}

// indexGap is more entries than a cluster appends in a year at 30,000 entries per second.
const indexGap = 1_000_000_000_000

// Steps returns the steps of the recovery, in order. After a crash, all steps must be repeated.
func (r *Recovery) Steps() []func(context.Context) error {
	return []func(context.Context) error{
		r.savePlan, r.raiseTerm, r.applyLog, r.bootstrap, r.emptyLog, r.clearPlan,
	}
}

// savePlan records the plan in skiff.json, which keeps nodes from starting.
func (r *Recovery) savePlan(context.Context) error {
	return r.volume.Update(func(id *datadir.Identity) { id.BeginRecovery(r.Plan) })
}

// clearPlan completes the recovery in skiff.json, so that the node can start.
func (r *Recovery) clearPlan(context.Context) error {
	return r.volume.Update((*datadir.Identity).EndRecovery)
}

// raiseTerm stores the new cluster's term. It must run before bootstrap: a node does not start if
// its state is ahead of the stored term.
func (r *Recovery) raiseTerm(context.Context) error { return r.log.SetTerm(r.Plan.Term) }

// applyLog applies the rest of the log to the state, as raft does with committed entries.
func (r *Recovery) applyLog(ctx context.Context) error {
	reached, err := disk.Reached(r.store)             // the last entry that the store covers
	if err != nil || reached.Index >= r.Plan.Last() { // Last is the old cluster's last log index
		return err
	}

	machine, err := r.newFSM(r.store)
	if err != nil {
		return err
	}

	for i := reached.Index + 1; i <= r.Plan.Last(); i++ {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		var entry raft.Log
		if err := r.log.GetLog(i, &entry); err != nil {
			return err
		}
		if !raftlog.IsForState(&entry) {
			continue
		}
		if err, failed := machine.Apply(&entry).(error); failed {
			return err
		}
	}
	return nil
}

// bootstrap durably switches the store to the new cluster, with this node as the only voter.
func (r *Recovery) bootstrap(context.Context) error {
	id, err := hex.DecodeString(r.Plan.ClusterID)
	if err != nil {
		return err
	}

	ownAddress := r.self.Address
	// The admission makes this data directory (its incarnation) the member at ownAddress.
	admission := statemachine.Admission{Term: r.Plan.Term, Index: r.Plan.Index}
	if _, err := hex.Decode(admission.Incarnation[:], []byte(r.self.Incarnation)); err != nil {
		return fmt.Errorf("incarnation of the directory: %w", err)
	}

	start := r.startPosition()
	configuration := storage.Configuration{
		Index: start.Index,
		Data: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{
			{Suffrage: raft.Voter, ID: raft.ServerID(ownAddress), Address: raft.ServerAddress(ownAddress)},
		}}),
	}

	// Extend the store's history as if it had applied an empty entry at start.
	history, err := r.store.History()
	if err != nil {
		return err
	}
	if history.Applied.Position != start { // equal if the step is being repeated
		history.Follow(start, nil, nil)
	}

	// The records that watches need for each log entry are useless once the log is emptied.
	if err := r.store.DeleteEntryRecords(); err != nil {
		return err
	}

	var b storage.Batch
	b.SetClusterID(id)
	b.SetAdmitted(ownAddress, admission.Encode())
	const termEndsChanged = true
	if err := errors.Join(b.SetHistory(history, termEndsChanged), b.SetConfiguration(configuration)); err != nil {
		return err
	}
	return r.store.WriteMarked(&b, storage.Marker{Position: start, Applied: start.Index, Configuration: configuration})
}

// startPosition returns the log position at which the new cluster starts.
func (r *Recovery) startPosition() storage.Position {
	return storage.Position{Index: r.Plan.Index, Term: r.Plan.Term}
}

// emptyLog removes all log entries, which the store now covers.
func (r *Recovery) emptyLog(context.Context) error {
	const raftRunning = false
	return r.log.ReconcileSnapshot(raftlog.Position(r.startPosition()), raftRunning)
}
