package skiff

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/hook"
	"github.com/skiffdb/skiff/internal/kv/reopen"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

func init() {
	hook.Register(hook.Indexes[*DB, *Tx]{
		RequireLevel:    (*DB).requireIndexes,
		IsExtension:     func(db *DB) bool { return db.space != keyspace.Users },
		SameConnection:  func(a, b *DB) bool { return a.handle.sharedState == b.handle.sharedState },
		Go:              func(db *DB, task func(context.Context)) { db.handle.leaks.background(task) },
		SameRole:        func(a, b *DB) bool { return sameRole(a.backend, b.backend) },
		Plain:           (*DB).plain,
		IsWritable:      func(db *DB) bool { return db.checkWritable() == nil },
		HandleOf:        func(tx *Tx) *DB { return tx.tr.db },
		Shared:          func(db *DB) *sync.Map { return &db.handle.indexes },
		View:            (*DB).restartableView,
		ExplainNoRoom:   (*DB).explainNoRoom,
		RestartAfter:    (*Tx).restartAfter,
		ReadSnapshot:    (*Tx).readSnapshot,
		SnapshotKeys:    (*Tx).snapshotKeys,
		SnapshotVersion: (*Tx).snapshotVersion,
		HasWrites:       func(tx *Tx) bool { return tx.tr.txn.HasWrites() },
		HasRead:         func(tx *Tx, key []byte) bool { return tx.tr.txn.HasRead(tx.tr.space.Name(key)) },
		HasWritten:      func(tx *Tx, key []byte) bool { return tx.tr.txn.HasWritten(tx.tr.space.Name(key)) },
		WritesSince:     (*Tx).writesSince,
		State:           func(tx *Tx, key any, create func() any) any { return tx.tr.txn.State(key, create) },
	})
}

// plain implements hook.Indexes.Plain.
func (db *DB) plain() *DB {
	b := db.backend
	if r, isClient := b.(*remote); isClient {
		b = &remote{Client: r.Client} // without the read of withFirstRead
	}

	return &DB{
		backend: b,
		space:   keyspace.Users,
		handle:  db.handle,
		limits:  db.limits,
		levels:  db.levels,
		hasRole: db.hasRole,
		owner:   db.owner,
	}
}

func (db *DB) requireIndexes(ctx context.Context) error {
	if err := db.checkOpen(); err != nil {
		return err
	}
	return db.wrap(ctx, "use an index", db.requireLevel(ctx, command.MinLevel))
}

// limitsFor returns the limits of the node, with what it knows about the indexes of a range; see
// session.LimitsRequest.
func (db *DB) limitsFor(keys *util.Range, entries int) (session.LimitsReply, error) {
	if err := db.checkOpen(); err != nil {
		return session.LimitsReply{}, err
	}

	q := session.LimitsRequest{Keys: db.space.Range(keys), Entries: entries}
	return reopen.Value(func() (session.LimitsReply, error) { // the node may lose its snapshot
		reply, err := requestLimits.send(db.ctx, db.backend, q)
		return reply, db.wrap(db.ctx, "get limits", err)
	})
}

// explainNoRoom implements hook.Indexes.ExplainNoRoom.
func (db *DB) explainNoRoom(ctx context.Context, index indexing.Index, refusal error) error {
	if !errors.Is(refusal, session.ErrNoRoomForIndex) {
		return refusal
	}

	reply, _ := db.WithContext(ctx).limitsFor(util.BytesPrefix([]byte(index.Prefix)), 0 /* entries */) // best effort
	if len(reply.Indexes) == 0 {
		return refusal
	}

	var names []string
	for _, x := range reply.Indexes[:min(len(reply.Indexes), indexing.MaxPerTable)] {
		if x.Prefix == index.Prefix {
			names = append(names, fmt.Sprintf("%.100q", x.Name))
		} else {
			names = append(names, x.Describe())
		}
	}
	return fmt.Errorf("%w; the table has %s", refusal, strings.Join(names, ", "))
}

func (db *DB) restartableView(ctx context.Context, fn func(*Tx) error) error {
	return db.runTransaction(ctx, txnRunner{op: "view", readOnly: true, fn: fn, mayRestart: true})
}

// indexWait is the reason for restarting a transaction: a snapshot has too many unindexed rows.
type indexWait struct {
	index indexing.Index
	wait  func(context.Context)
}

func (w *indexWait) Error() string { return w.index.Describe() + " is adding unindexed rows" }

// restartAfter implements hook.Indexes.RestartAfter. The wait follows the attempt, so that the
// waiting calls of a client do not use up its views.
func (tx *Tx) restartAfter(index indexing.Index, wait func(context.Context)) error {
	tr := tx.tr
	if !tr.mayRestart || slices.Contains(tr.awaitedIndexes, index) {
		return nil
	}

	w := &indexWait{index: index, wait: wait}
	tr.indexWait.Store(w)
	return &Error{Op: indexReadOp, Kind: ErrViewLost, Err: errors.New(w.Error())}
}

// unindexedConflict explains a conflict with a writer that lacks an index. It returns nil for any other
// error.
func unindexedConflict(err error) error {
	conflict, ok := errors.AsType[*session.Conflict](err)
	if !ok || !indexing.KindUnindexedCount.Is([]byte(conflict.Key)) {
		return nil
	}

	record, _ := indexing.Parse([]byte(conflict.Key))
	return fmt.Errorf("the transaction reads %s, and a writer without that index keeps changing the table; "+
		"read the index outside the transaction, or open it in that program too", record.Describe())
}

// indexReadOp is the [Error.Op] of a read for an index.
const indexReadOp = "read an index"

func (tx *Tx) readSnapshot(records, rows [][]byte, untracked int) ([]txn.Versioned, error) {
	tr := tx.tr
	if tr.txn.Done() {
		return nil, tr.db.wrap(tr.db.ctx, indexReadOp, ErrTransactionDone)
	}

	keys := append(indexing.Space.Names(records), keyspace.Users.Names(rows)...)
	found, err := tr.txn.ReadSnapshot(keys, untracked)
	return found, tr.db.wrap(tr.db.ctx, indexReadOp, err)
}

func (tx *Tx) snapshotKeys(r *util.Range, limit int) ([][]byte, error) {
	tr := tx.tr
	keys, err := tr.txn.SnapshotKeys(tr.space.Range(r), limit)
	for i, key := range keys {
		keys[i] = tr.space.Key(key)
	}
	return keys, tr.db.wrap(tr.db.ctx, indexReadOp, err)
}

func (tx *Tx) snapshotVersion() (uint64, error) {
	version, err := tx.tr.txn.SnapshotVersion()
	return version, tx.tr.db.wrap(tx.tr.db.ctx, indexReadOp, err)
}

func (tx *Tx) writesSince(position int, prefix string) (rows []hook.Written, next int) {
	internalPrefix := tx.tr.space.Name([]byte(prefix))
	ops, next := tx.tr.txn.WritesSince(position, internalPrefix)
	for _, op := range ops {
		rows = append(rows, hook.Written{Row: string(op.Key[len(internalPrefix):]), Value: op.Value})
	}
	return rows, next
}
