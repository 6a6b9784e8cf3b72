package skiff

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"sync"

	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// WithDB returns a handle of the same transaction that uses the options of db, so that one
// transaction can write keys with different lifetimes:
//
//   - Keys are in db's key space, see [DB.Extension].
//   - Written keys get db's TTL or lease. If db has neither, they do not expire, whatever handle
//     began the transaction. The last write of a key decides.
//   - A write adds db's conditions ([DB.While]) and commit level ([DB.WithCommit]) to the commit. If
//     the commit already has another level, the write fails with [ErrRejected].
//
// The role, the conditions and the commit level of the handle that began the transaction still
// apply, and the commit fails if its [Lease] has expired. That handle also sets the context, the read
// consistency and the priority ([DB.InBackground]).
//
// A transaction has one connection and one identity. So the error is [ErrRejected] if db is of
// another node or another call of [Dial], or if it has a role ([DB.As]) that is not the
// transaction's.
func (tx *Tx) WithDB(db *DB) (*Tx, error) {
	if err := db.ok(); err != nil {
		return nil, err
	}
	if err := tx.tr.db.checkSameCaller(db); err != nil {
		return nil, tx.tr.db.wrap(tx.tr.db.ctx, "use a handle in a transaction", withCause(ErrRejected, err))
	}
	return &Tx{&Transaction{tx.tr.db, db.space, db, tx.tr.sharedTxn}, tx.readOnly}, nil
}

// checkSameCaller returns an error unless other may do everything that a transaction of db may.
// Different connections are refused even to one cluster: a client does not know its certificate's
// or token's role, so it cannot compare them.
func (db *DB) checkSameCaller(other *DB) error {
	switch {
	case other.handle.source != db.handle.source:
		return errors.New("the handle is of another node, client or cluster; derive both handles from one DB")
	case other.limited && !sameRole(db.backend, other.backend):
		return errors.New("the handle has another role; begin the transaction on a handle with that role")
	}
	return nil
}

// sameRole compares two backends of one node or one client.
func sameRole(a, b backend) bool {
	switch a := a.(type) {
	case *local:
		b, ok := b.(*local)
		return ok && *a.Handle == *b.Handle
	case *remote:
		b, ok := b.(*remote)
		return ok && a.Client == b.Client // there is one for each role
	}
	return false
}

// commitOptions is what writes through [Tx.WithDB] add to the commit of a transaction.
type commitOptions struct {
	mu     sync.Mutex             // held during each write, so that leases matches the write set
	leases map[string]leaseholder // by name, of keys whose last write was through WithDB; nil: no expiry
	while  []Condition
	added  map[*part]bool // the conditions in while
	commit *commitGoal
}

// write adds operations to a transaction, with the options of the handle that makes them.
func (o *commitOptions) write(tr *Transaction, ops []command.Op) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	db := tr.options
	if db == tr.db {
		for _, op := range ops {
			delete(o.leases, string(op.Key))
		}
		return tr.txn.Write(ops...)
	}
	if err := db.writable(); err != nil {
		return err
	}
	if db.commit != nil && o.commit != nil && !sameGoal(db.commit, o.commit) {
		return withCause(ErrRejected, errors.New("the transaction has another commit level than the handle"))
	}
	if err := tr.txn.Write(ops...); err != nil {
		return err
	}
	o.add(db, ops)
	return nil
}

func (o *commitOptions) add(db *DB, ops []command.Op) {
	if o.leases == nil {
		o.leases, o.added = map[string]leaseholder{}, map[*part]bool{}
	}
	for _, op := range ops {
		o.leases[string(op.Key)] = db.lease
	}
	for _, c := range db.while {
		if !o.added[c.also] {
			o.while, o.added[c.also] = append(o.while, c), true
		}
	}
	if db.commit != nil {
		o.commit = db.commit
	}
}

func sameGoal(a, b *commitGoal) bool {
	return a == b || a.invalid == nil && b.invalid == nil && reflect.DeepEqual(a.Goal, b.Goal)
}

// apply returns the handle for the commit, and the operations for each lease. db has begun the
// transaction.
func (o *commitOptions) apply(db *DB, ops []command.Op) (*DB, []leasedOps) {
	o.mu.Lock()
	defer o.mu.Unlock()
	merged := *db
	merged.lease, merged.while, merged.commit = nil, slices.Concat(db.while, o.while), o.commit

	var leased []leasedOps
	index := map[leaseholder]int{}
	if _, fences := db.lease.(given); fences { // also if no key is attached to it
		leased, index[db.lease] = append(leased, leasedOps{holder: db.lease}), 0
	}
	for _, op := range ops {
		holder, own := o.leases[string(op.Key)]
		if !own {
			holder = db.lease
		}
		if holder == nil {
			continue
		}
		i, known := index[holder]
		if !known {
			i, index[holder] = len(leased), len(leased)
			leased = append(leased, leasedOps{holder: holder})
		}
		leased[i].ops = append(leased[i].ops, op)
	}
	return &merged, leased
}

// committer is the database of one transaction.
type committer struct {
	transactor
	options *commitOptions
}

func (c committer) Propose(ctx context.Context, w command.Write) error {
	db, leased := c.options.apply(c.db, w.Ops)
	_, err := db.proposeAttached(ctx, commitOp, session.NewWrite(w), leased)
	return err
}

func init() {
	txn.WarnIgnoredOptions = func(tx, db any, table string) {
		tx.(*Tx).warnIgnoredOptions(db.(*DB), table)
	}
}

// warnIgnoredOptions logs, once per node or client, that Table.In does not apply an option of db.
func (tx *Tx) warnIgnoredOptions(db *DB, table string) {
	source := tx.tr.db.handle.source
	if source.warnedOfIn.Load() {
		return
	}
	if err := tx.ignoredOption(db); err != nil && source.warnedOfIn.CompareAndSwap(false, true) {
		source.warn(err, "Table.In ignores an option of the table; use Table.WithTx", "table", table)
	}
}

// ignoredOption names an option in which tx differs from db, or returns nil.
func (tx *Tx) ignoredOption(db *DB) error {
	if err := tx.tr.db.checkSameCaller(db); err != nil {
		return err
	}
	used := tx.tr.options
	unchecked := func(c Condition) bool {
		same := func(other Condition) bool { return reflect.DeepEqual(c, other) }
		return !slices.ContainsFunc(used.while, same) && !slices.ContainsFunc(tx.tr.db.while, same)
	}
	switch {
	case db.space != tx.tr.space:
		return errors.New("the table is in another key space (Extension) than the transaction")
	case tx.readOnly:
		return nil
	case !sameLifetime(db.lease, used.lease):
		return errors.New("rows get the TTL or lease of the transaction, which differs from the table's")
	case slices.ContainsFunc(db.while, unchecked):
		return errors.New("the table's condition (While) is not checked")
	case db.commit != nil && (used.commit == nil || !sameGoal(db.commit, used.commit)):
		return errors.New("the table's commit level (WithCommit) is not awaited")
	}
	return nil
}

func sameLifetime(a, b leaseholder) bool {
	ttlA, okA := a.(expiring)
	ttlB, okB := b.(expiring)
	return a == b || okA && okB && ttlA.ttl == ttlB.ttl
}
