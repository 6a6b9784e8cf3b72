package statemachine

import (
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/statemachine/overlay"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// batch accumulates the effects of log entries for one atomic write to the state store. One call of
// Apply uses one or more batches.
type batch struct {
	m             *Machine
	store         *storage.Store
	changes       storage.Batch
	appliedBefore uint64                      // the applied index before this batch
	last          storage.Position            // the last entry in the batch, if any
	history       storage.History             // running hash of the entries, as of last
	points        []storage.Point             // position and running hash after each entry
	newTerm       bool                        // the batch contains the first entry of a term
	dirtySessions map[uint64]*command.Session // sessions to be written
	level         uint64                      // the feature level as of last
	permissions   *access.Table               // as of last
	owners        *owners                     // owned key prefixes, as of last
	indexes       indexSet                    // secondary indexes, as of last
	configured    Members                     // as of last; zero unless this batch changes the configuration
	caller        access.Caller               // the caller of the entry at last
	clusterID     []byte                      // the cluster's id, if an entry of this batch sets it
	memberUpdates []func(*membership)         // membership changes to publish after the write
	timeRows      []storage.VersionTime       // new rows of the version-to-time table

	// pending is an overlay of this batch's writes, against which conditions are evaluated. It is
	// built lazily from writes, when it is first needed.
	pending *overlay.Overlay
	writes  []versionedOp
}

// versionedOp is an operation with the header of its value.
type versionedOp struct {
	command.Op
	header storage.Header
}

// maxKeptOps is the largest capacity of batch.writes that is reused for the next batch.
const maxKeptOps = 4096

// newBatch returns an empty batch. Only one batch exists at a time, and it reuses the memory of the
// previous batch.
func (m *Machine) newBatch() *batch {
	b := m.reusableBatch
	if b == nil {
		b = &batch{m: m, dirtySessions: map[uint64]*command.Session{}}
		m.reusableBatch = b
	}

	m.Store().Reset(&b.changes)
	clear(b.dirtySessions)
	if cap(b.writes) > maxKeptOps {
		b.writes = nil
	}
	clear(b.writes)

	*b = batch{
		m:             m,
		store:         m.store.Load(),
		appliedBefore: m.applied.value(),
		history:       m.history,
		level:         m.level.Load(),
		permissions:   m.permissions.current(),
		owners:        m.owners,
		indexes:       m.indexes,

		// The reused memory:
		changes:       b.changes,
		dirtySessions: b.dirtySessions,
		writes:        b.writes[:0],
		points:        b.points[:0],
	}
	return b
}

// applyEntry applies one log entry to the batch. After an error the machine must stop.
func (b *batch) applyEntry(e Entry) (command.Result, error) {
	if e.Index <= b.appliedBefore {
		return command.Result{}, nil // already applied; raft is replaying the log
	}

	b.last = storage.Position{Index: e.Index, Term: e.Term}
	b.m.skipped.advance(e.Index, &b.changes) // deletes expired records of skipped writes
	b.extendHistory(e)

	stamp, err := command.DecodeStamp(e.Stamp) // the time and caller that the leader has attached
	if err != nil {
		return command.Result{}, err
	}
	b.advanceTime(stamp.Time, e.Index)
	b.caller = access.Caller(stamp.Caller)

	if e.Kind == Membership {
		return command.Result{}, b.configure(storage.Configuration{Index: e.Index, Data: e.Data})
	}

	c, err := command.Decode(e.Data)
	if err == nil {
		err = b.checkLevel(c) // the cluster's feature level must allow the command
	}
	if err != nil {
		return command.Result{}, err
	}

	if c.Order != nil {
		b.fence(c.Order.Abandoned)
	}

	switch c.Kind {
	case command.KindInit:
		return command.Result{Index: e.Index}, b.initClusterID(c.ClusterID)
	case command.KindRegister:
		return b.register(c, e.Index), nil
	case command.KindLevel:
		return command.Result{Index: e.Index}, b.raiseLevel(storage.Level{Number: c.Level, Since: c.Since})
	case command.KindAccess:
		return b.changePermissions(c.Access, e.Index), nil
	case command.KindSessionAccess:
		return b.changePermissionsOnce(c, e.Index), nil
	case command.KindPrevious:
		return b.setPrevious(c, e.Index), nil
	case command.KindResolve:
		return b.resolve(c, e.Index), nil
	case command.KindEnd:
		return b.closeSession(c, e.Index), nil
	case command.KindAdmit:
		b.admit(c.Address, Admission{Incarnation: [16]byte(c.Incarnation), Term: e.Term, Index: e.Index})
		return command.Result{Index: e.Index}, nil
	case command.KindLocation:
		return command.Result{Index: e.Index}, b.recordLocation(c.Address, c.Location)
	default: // KindWrite
		return b.write(c, e.Index)
	}
}

// extendHistory adds an entry to the history: a running hash of the applied entries, which replicas
// compare to detect divergence. The hash omits the data of entries that contain member addresses or
// the cluster id, because a relocation (an offline change of all addresses) rewrites those, so they
// can differ between the logs of replicas.
func (b *batch) extendHistory(e Entry) {
	data := e.Data
	if e.Kind == Membership || command.IsAdmit(data) || command.IsLocation(data) || command.IsInit(data) {
		data = nil
	}
	if startsTerm := b.history.Follow(b.last, e.Stamp, data); startsTerm {
		b.newTerm = true
	}
	b.points = append(b.points, b.history.Applied)
}

// initClusterID sets the cluster's id, unless it is already set.
func (b *batch) initClusterID(id []byte) error {
	stored, err := b.store.ClusterID()
	if err != nil || stored != nil || b.clusterID != nil {
		return err
	}
	b.clusterID = id
	b.changes.SetClusterID(id)
	return nil
}

// configure applies a new Raft configuration, and deletes the stored locations (region and zone) of
// the members that it removes.
func (b *batch) configure(c storage.Configuration) error {
	members, err := b.m.config.DecodeMembers(c.Data)
	if err != nil {
		return err
	}

	next := Members{Index: c.Index, List: members}
	if b.configured.Index == 0 { // the first configuration in this batch
		b.configured = b.m.Members()
	}
	for _, old := range b.configured.List {
		if _, stays := next.Find(old.Address); !stays {
			b.changes.DeleteLocation(old.Address) // keep locations for members only
		}
	}

	b.configured = next
	b.memberUpdates = append(b.memberUpdates, func(m *membership) { m.configure(next) })
	return b.changes.SetConfiguration(c)
}

// admit records which process, identified by its data directory, is from now on the member at an
// address; see [Admission].
func (b *batch) admit(address string, a Admission) {
	b.memberUpdates = append(b.memberUpdates, func(m *membership) { m.admit(address, a) })
	b.changes.SetAdmitted(address, a.Encode())
}

// recordLocation stores a member's region, zone and standby flag. Readers see them after the batch
// is written.
func (b *batch) recordLocation(address string, l command.Location) error {
	b.memberUpdates = append(b.memberUpdates, func(m *membership) { m.recordLocation(address, l) })
	return b.changes.SetLocation(address, storage.Location(l))
}

// applyWrite applies a write if the caller has permission, no key is under a prefix that another
// writer owns, and all conditions hold. Otherwise it returns the first reason for rejection. An
// append has the implicit condition that its key does not exist. seq is the write's sequence number
// in its session, and index is the log index.
func (b *batch) applyWrite(w command.Write, seq, index uint64) (rejection *command.Rejection, err error) {
	explicitConditions := w.Conditions // the caller's own, without the implicit conditions of appends
	for i, op := range w.Ops {
		if op.Kind == command.OpAppend {
			w.Ops[i].Key = append(op.Key, command.AppendSuffix(index, seq)...)
			absent := command.Condition{Kind: command.CondVersion, Key: w.Ops[i].Key, Version: 0}
			w.Conditions = append(w.Conditions, absent)
		}
	}

	if denied := b.checkPermissions(w.Ops, explicitConditions); denied != nil {
		return denied, nil
	}
	if opIndex, rejected := b.owners.firstRejected(w.Ops, explicitConditions); rejected {
		return command.ReadOnly(opIndex), nil
	}
	if rejection, err = b.checkConditions(w.Conditions); err != nil || rejection != nil {
		return rejection, err
	}

	w.Conditions = explicitConditions
	indexed, rejection, err := b.planIndexes(w)
	if err != nil || rejection != nil {
		return rejection, err
	}

	if rejection, err = b.applyOps(w, index); err != nil || rejection != nil {
		return rejection, err
	}
	return nil, b.updateIndexes(indexed)
}

// applyOp adds a put, an append or a deletion to the batch. It also updates the record of recent
// writes, the owned prefixes and the definitions of indexes.
func (b *batch) applyOp(op command.Op, h storage.Header) {
	if indexing.KindDeclaration.Is(op.Key) && b.level >= command.LevelIndexes {
		return // an instruction for planIndexes
	}

	b.storeOp(op, h)
	b.m.recent.Write(op.Key, h.Version) // for conditions on ranges
	if keyspace.Owners.Has(op.Key) {    // the operation claims or releases a key prefix
		b.changeOwner(op)
	}
	if indexing.KindDefinition.Is(op.Key) {
		b.indexes = b.indexes.after(op)
	}
}

// storeOp changes the stored value, the version cache and the pending writes.
func (b *batch) storeOp(op command.Op, h storage.Header) {
	if op.Kind == command.OpAppend {
		b.m.versions.forget(op.Key) // the key is new, and conditions rarely refer to appended keys
	}

	if op.Kind == command.OpDelete {
		b.changes.Delete(op.Key)
		b.m.versions.wrote(op.Key, keyInfo{})
	} else {
		h.Compressed = op.Compressed
		b.changes.PutWith(op.Key, op.Value, h)
		b.m.versions.wrote(op.Key, keyInfo{Header: h, size: op.PlainSize()})
	}

	// Later reads in the batch must see this write. The first such read builds the overlay.
	w := versionedOp{op, h}
	if b.pending != nil {
		w.addTo(b.pending)
	} else {
		b.writes = append(b.writes, w)
	}
}

// addTo adds a write to an overlay, with the value in its stored form.
func (w versionedOp) addTo(o *overlay.Overlay) {
	if w.Kind == command.OpDelete {
		o.Delete(w.Key)
	} else {
		o.Put(w.Key, w.header.AppendValue(make([]byte, 0, w.header.Size()+len(w.Value)), w.Value))
	}
}

// commit writes the batch. It then hands snapshots to the callers of [Machine.ViewAt] that wait for
// a log index below next, the index of the entry that follows the batch.
func (b *batch) commit(next uint64) error {
	if err := b.flush(); err != nil {
		return err
	}
	if b.m.views.due(next) {
		b.m.views.serve(b.store, b.m.applied.value(), next)
	}
	return nil
}

// flush writes the batch to the store, and then publishes its changes to readers and callbacks.
func (b *batch) flush() error {
	if b.last.Index == 0 { // the batch has no entries
		return nil
	}

	// Fail if another replica has reported a different running hash for one of these entries.
	if !b.m.trail.Add(b.points) {
		return &DivergedError{Index: b.last.Index}
	}

	if err := b.addMetadata(); err != nil {
		return err
	}

	var err error
	if b.permissions != b.m.permissions.current() {
		b.changes.SetAccess(b.permissions.Encode())
		err = b.m.permissions.change(b.permissions, b.writeToStore)
	} else {
		err = b.writeToStore()
	}
	if err != nil {
		return err
	}

	return b.publish()
}

// addMetadata adds the state machine's own records to the batch's changes, so that one write stores both.
func (b *batch) addMetadata() error {
	if err := b.changes.SetHistory(b.history, b.newTerm); err != nil {
		return err
	}
	for id, s := range b.dirtySessions {
		b.changes.SetSession(id, s.Encode())
	}
	b.m.recent.Save(&b.changes)
	return b.m.previous.save(&b.changes)
}

// writeToStore writes the batch's changes, and syncs them only in two cases.
//
// It syncs at the start of each term, so that after a crash this replica still knows every term that
// it has applied. That lets it detect a leader with a different history, see
// internal/consensus/completeness.go. It also syncs membership changes: the node records their
// effects in skiff.json, such as a completed move, and the state must not fall behind that.
func (b *batch) writeToStore() error {
	if b.newTerm || len(b.memberUpdates) > 0 {
		return b.store.WriteSynced(&b.changes)
	}
	return b.store.Write(&b.changes)
}

// publish updates the machine's memory after the batch is in the store, and then runs the callbacks.
func (b *batch) publish() error {
	if b.clusterID != nil {
		if err := b.m.reportClusterID(b.clusterID); err != nil {
			return err
		}
	}
	for _, change := range b.memberUpdates {
		change(&b.m.membership)
	}

	oldLevel := b.m.level.Swap(b.level)
	b.m.times.advance(b.history.Time, b.timeRows)
	b.m.history = b.history
	b.m.owners = b.owners
	b.m.indexes = b.indexes
	b.m.applied.advance(b.last.Index)

	b.m.levelChanged(oldLevel)
	if len(b.memberUpdates) > 0 {
		b.m.membershipChanged()
	}
	return nil
}
