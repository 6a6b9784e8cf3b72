package skiff

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// WithTTL returns a handle whose writes expire: the cluster deletes each written key ttl after the
// write. ttl must be at least one second. A key can outlive its TTL by a tenth, and by more after
// an election, or if the write itself takes longer than ttl; see [Lease].
//
// Each write through the handle restarts the TTL of its keys. Any write without a TTL, also in
// [DB.Update], removes the key's TTL.
//
// Writes through one node or client share a lease if they expire at about the same time. Each key
// counts twice towards [Limits.MaxBatchSize].
func (db *DB) WithTTL(ttl time.Duration) *DB {
	derived := *db
	derived.lease = ttlLease{db, ttl}
	return &derived
}

// WithoutTTL returns a handle whose writes do not expire. It drops the TTL of [DB.WithTTL] or the
// lease of [Lease.DB], and keeps all other options. Its writes also succeed after that lease has
// ended. Use it in code that stores permanent data through a caller's handle.
func (db *DB) WithoutTTL() *DB {
	derived := *db
	derived.lease = nil
	return &derived
}

// ttlLease is the leaseProvider of [DB.WithTTL]. For each write, it takes a lease that expires
// about ttl from now out of the handle's lease.Pool.
type ttlLease struct {
	db  *DB
	ttl time.Duration
}

func (l ttlLease) replace(expired uint64) error {
	l.db.handle.ttlLeases.Forget(expired)
	return nil
}

// leaseProvider supplies the lease to which a handle's writes are attached: one fixed lease
// ([Lease.DB]), or a lease from a pool that matches a TTL ([DB.WithTTL]).
type leaseProvider interface {
	// replace discards a lease that no longer exists, so that the next write gets another one. It
	// returns [ErrLeaseEnded] if the provider cannot switch leases.
	replace(expired uint64) error
}

// fixedLease is a leaseProvider that always returns the same lease ID.
type fixedLease uint64

func (fixedLease) replace(uint64) error { return ErrLeaseEnded }

// leasedOps is the subset of a write's operations whose keys get their lease from one provider.
type leasedOps struct {
	provider leaseProvider
	ops      []command.Op
}

// attachment is the subset of a write's operations whose keys are attached to one lease ID.
type attachment struct {
	lease uint64
	ops   []command.Op
}

// currentLeases returns the lease IDs for a write that starts now, with their operations, in the
// order of leased. All providers belong to one node or client, and so share a pool. TTLs below
// shortestTTL are raised to it.
func currentLeases(ctx context.Context, leased []leasedOps, shortestTTL time.Duration) ([]attachment, error) {
	attachments := make([]attachment, len(leased))
	var requests []lease.PoolRequest
	var db *DB
	for i, l := range leased {
		attachments[i].ops = l.ops
		switch provider := l.provider.(type) {
		case fixedLease:
			attachments[i].lease = uint64(provider)
		case ttlLease:
			if err := checkTTL(provider.ttl); err != nil {
				return nil, err
			}
			db = provider.db
			requests = append(requests, lease.PoolRequest{
				TTL: max(provider.ttl, shortestTTL),
				ID:  &attachments[i].lease,
			})
		}
	}
	if db == nil {
		return attachments, nil
	}

	err := db.handle.ttlLeases.Assign(ctx, requests, db.grantPooled)
	// The write was not sent, so it may be retried, unless the error is permanent.
	if err != nil && !errors.Is(err, ErrRejected) && !protocol.IsLevelDB(err) {
		err = withCause(ErrNotApplied, err)
	}
	return attachments, err
}

// withAttachments returns a copy of w that also attaches keys to leases, on the condition that all
// these leases still exist. For each key it writes an attachment record, by which the cluster finds
// the keys to delete when the lease expires. Several attachments may use the same lease.
func withAttachments(w *session.Write, attachments []attachment) *session.Write {
	leased := command.Write{Conditions: slices.Clip(w.Conditions), Ops: slices.Clip(w.Ops)}
	hasCondition := map[uint64]bool{} // by lease ID
	markedUsed := map[uint64]bool{}
	for _, a := range attachments {
		if !hasCondition[a.lease] {
			hasCondition[a.lease] = true
			leased.Conditions = append(leased.Conditions,
				command.Condition{Kind: command.CondPresent, Key: keyspace.Lease(a.lease)})
		}

		for _, op := range a.ops { // deleting a key also deletes its attachment
			leased.Ops = append(leased.Ops, command.Op{Kind: op.Kind, Key: keyspace.Attachment(a.lease, op.Key)})
		}

		// The version of the usage marker tells the cluster whether the lease has new attachments.
		if len(a.ops) > 0 && !markedUsed[a.lease] {
			markedUsed[a.lease] = true
			leased.Ops = append(leased.Ops, command.Op{Key: keyspace.LeaseUsed(a.lease)})
		}
	}

	write := session.NewWrite(leased)
	write.Versioned = true // an attachment is valid only for the key version that this write creates
	write.Keep = w.Keep
	write.Token = w.Token
	write.Background = w.Background
	return write
}

// endedLease returns the index of the attachment whose lease no longer exists, if that is why a
// write has failed with err. Otherwise it returns -1.
func endedLease(err error, attachments []attachment) int {
	conflict := conflictIn(err)
	if conflict == nil {
		return -1
	}
	return slices.IndexFunc(attachments, func(a attachment) bool {
		return conflict.Key == string(keyspace.Lease(a.lease))
	})
}

// grantPooled grants a lease for the pool. That is shared by all roles, and any writer may grant
// leases. So the grant does not have db's role.
func (db *DB) grantPooled(ctx context.Context, ttl time.Duration) (id uint64, err error) {
	owner := *db
	owner.backend = db.owner
	owner.hasRole = false
	owner.ctx = nil
	owner.lease = nil
	reply, err := owner.grantLease(ctx, lease.Request{TTL: ttl})
	return reply.Lease.ID, err
}
