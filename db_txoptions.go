package skiff

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"

	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// WithDB returns a handle to the same transaction that uses the options of db. For example, one
// transaction can then write keys with different TTLs.
//
//   - Keys are in the key space of db; see [DB.Extension].
//   - Written keys get the TTL or lease of db. The last write of a key decides, but [DB.KeepTTL]
//     keeps the choice of an earlier put. If the handle that started the transaction has a TTL or a
//     lease, db must choose too, for example [DB.WithoutTTL]. Otherwise a put fails with
//     [ErrTTLUnspecified].
//   - A write adds the conditions ([DB.While]) and the commit level ([DB.WithCommit]) of db to the
//     commit. If the commit already has a different level, the write fails with [ErrRejected].
//
// The role, the conditions and the commit level of the handle that started the transaction still
// apply, and the commit fails if that handle's [Lease] has expired. That handle also sets the
// context, the read consistency and the priority ([DB.InBackground]).
//
// A transaction has one connection and one identity. WithDB therefore returns [ErrRejected] if db
// comes from another node or another call of [Dial], or if db has a role ([DB.As]) that differs
// from the transaction's role.
func (tx *Tx) WithDB(db *DB) (*Tx, error) {
	if err := db.checkOpen(); err != nil {
		return nil, err
	}
	if err := tx.tr.db.checkSameCaller(db); err != nil {
		return nil, tx.tr.db.wrap(tx.tr.db.ctx, "use a handle in a transaction", withCause(ErrRejected, err))
	}
	tr := &Transaction{db: tx.tr.db, space: db.space, writeDB: db, sharedTxn: tx.tr.sharedTxn}
	return &Tx{tr: tr, readOnly: tx.readOnly}, nil
}

// checkSameCaller returns an error unless other has at least the permissions of db. Handles with
// different connections are refused even if they reach the same cluster: a client does not know the
// role of its certificate or token, so it cannot compare roles.
func (db *DB) checkSameCaller(other *DB) error {
	switch {
	case other.handle.sharedState != db.handle.sharedState:
		return errors.New("the handle belongs to another node, client or cluster; derive both handles from one DB")
	case other.hasRole && !sameRole(db.backend, other.backend):
		return errors.New("the handle has a different role; start the transaction on a handle with that role")
	}
	return nil
}

// sameRole reports whether two backends of the same node or client have the same role ([DB.As]).
func sameRole(a, b backend) bool {
	switch a := a.(type) {
	case *local:
		b, ok := b.(*local)
		return ok && *a.Handle == *b.Handle // a Handle includes the caller's roles
	case *remote:
		b, ok := b.(*remote)
		return ok && a.Client == b.Client // each role has its own Client
	}
	return false
}

// commitOptions collects the leases, conditions and commit level that writes through [Tx.WithDB]
// add to a transaction's commit.
type commitOptions struct {
	mu sync.Mutex // held during each write, so that leases matches the write set
	// leases maps each prefixed key that was last written through WithDB to its lease. A nil lease
	// means that its handle has not chosen.
	leases map[string]leaseProvider
	// whileConditions are the [DB.While] conditions of the writing handles. hasCondition is the same
	// set, by the pointer that identifies each condition, so that repeated writes add it only once.
	whileConditions []Condition
	hasCondition    map[*spaceWrite]bool
	commitGoal      *commitGoal // which replicas the commit waits for; nil means a quorum

	version *uint64 // if not nil, receives the commit's version; only for the committing goroutine
}

// write adds operations to a transaction, and records the options of the writing handle. A write
// through the handle that started the transaction adds no options, and resets its keys to that
// handle's lease.
func (o *commitOptions) write(tr *Transaction, ops []command.Op) error {
	o.mu.Lock()
	defer o.mu.Unlock()

	db, choosing := tr.writeDB, tr.opsThatChooseTTL(ops)
	if db == tr.db { // the handle that started the transaction
		if err := tr.txn.Write(ops...); err != nil {
			return err
		}
		for _, op := range choosing {
			delete(o.leases, string(op.Key))
		}
		return nil
	}

	if err := db.checkWritable(); err != nil {
		return err
	}
	if db.commitGoal != nil && o.commitGoal != nil && !sameCommitGoal(db.commitGoal, o.commitGoal) {
		return withCause(ErrRejected, errors.New("the handle's commit level differs from the transaction's"))
	}

	if i := slices.IndexFunc(ops, isPut); i >= 0 && db.lease == nil && attachesKeys(tr.db.lease) {
		return withCause(ErrTTLUnspecified, fmt.Errorf("the transaction has a TTL or a lease, but the handle or table "+
			"that puts key %s has none; give it WithTTL, KeepTTL, WithoutTTL or a lease", keyspace.Describe(ops[i].Key)))
	}

	if db.whileConditions != nil {
		tr.txn.RaiseWriteLimit(db.maxWriteSet())
	}
	if err := tr.txn.Write(ops...); err != nil {
		return err
	}
	o.recordOptions(db, choosing)
	return nil
}

// opsThatChooseTTL returns those of the next operations whose keys get the lease of the writing
// handle. The commit has only the last put of a key, so the state machine could not keep the TTL of an
// earlier one.
func (tr *Transaction) opsThatChooseTTL(ops []command.Op) []command.Op {
	if tr.writeDB.lease != (keptLease{}) {
		return ops
	}
	return slices.DeleteFunc(slices.Clone(ops), func(op command.Op) bool { return isPut(op) && tr.txn.HasPut(op.Key) })
}

// recordOptions adds the write options of the handle db to the transaction's commit. Its lease or
// TTL, if any, applies to the keys of ops. Its [DB.While] conditions and its commit level
// (commitGoal) apply to the whole commit. The caller holds o.mu.
func (o *commitOptions) recordOptions(db *DB, ops []command.Op) {
	if o.leases == nil {
		o.leases = map[string]leaseProvider{}
		o.hasCondition = map[*spaceWrite]bool{}
	}
	for _, op := range ops {
		o.leases[string(op.Key)] = db.lease
	}

	for _, c := range db.whileConditions {
		// Add each condition once. Conditions are not comparable, so a pointer inside serves as the
		// key.
		if !o.hasCondition[c.spaceWrite] {
			o.hasCondition[c.spaceWrite] = true
			o.whileConditions = append(o.whileConditions, c)
		}
	}

	if db.commitGoal != nil {
		o.commitGoal = db.commitGoal
	}
}

// sameCommitGoal reports whether two handles wait for the same replicas. An invalid goal equals
// only itself.
func sameCommitGoal(a, b *commitGoal) bool {
	bothValid := a.invalid == nil && b.invalid == nil
	return a == b || bothValid && reflect.DeepEqual(a.Goal, b.Goal)
}

// handleForCommit returns a copy of db, the handle that started the transaction, with the
// conditions and the commit level of all handles that have written. Each key can have a different
// lease; see groupByLease.
func (o *commitOptions) handleForCommit(db *DB) *DB {
	o.mu.Lock()
	defer o.mu.Unlock()
	merged := *db
	merged.whileConditions = slices.Concat(db.whileConditions, o.whileConditions)
	merged.commitGoal = o.commitGoal
	return &merged
}

// leasedOps groups a transaction's operations by their lease. defaultLease belongs to the handle that
// started the transaction.
func (o *commitOptions) leasedOps(ops []command.Op, defaultLease leaseProvider) []leasedOps {
	o.mu.Lock()
	defer o.mu.Unlock()
	return groupByLease(ops, o.leases, defaultLease)
}

// groupByLease groups operations by the lease that their keys get, and leaves out keys for which
// nobody has chosen. defaultLease may be nil. It applies to each key that is not in byKey.
func groupByLease(ops []command.Op, byKey map[string]leaseProvider, defaultLease leaseProvider) []leasedOps {
	var groups []leasedOps
	groupIndex := map[leaseProvider]int{}
	if _, isFixed := defaultLease.(fixedLease); isFixed {
		// The commit must fail if this lease has expired, even if no key is attached to it. An empty
		// group makes the commit check the lease.
		groupIndex[defaultLease] = 0
		groups = append(groups, leasedOps{provider: defaultLease})
	}

	for _, op := range ops {
		provider, overridden := byKey[string(op.Key)]
		if !overridden {
			provider = defaultLease
		}
		if provider == nil {
			continue
		}

		i, exists := groupIndex[provider]
		if !exists {
			i = len(groups)
			groupIndex[provider] = i
			groups = append(groups, leasedOps{provider: provider})
		}
		groups[i].ops = append(groups[i].ops, op)
	}
	return groups
}

// committer implements txn.Database for one transaction. It adds the leases, conditions and commit
// level that the transaction has collected ([Tx.WithDB]) to the commit.
type committer struct {
	transactor
	options *commitOptions
}

// Propose commits the transaction's write, with the leases, conditions and commit level of all its
// handles.
func (c committer) Propose(ctx context.Context, w command.Write) error {
	db := c.options.handleForCommit(c.db)
	leased := c.options.leasedOps(w.Ops, c.db.lease)

	write := session.NewWrite(w)
	write.Versioned = c.options.version != nil
	receipt, err := db.proposeAttached(ctx, commitOp, write, leased)
	if write.Versioned && (err == nil || errors.Is(err, ErrNotEverywhere)) {
		*c.options.version = receipt.Version
	}
	return err
}
