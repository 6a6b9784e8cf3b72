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
// an election, or if the write itself takes longer than ttl; see [Lease]. The caller's clock may be
// wrong: neither the deletion nor the deadline of [DB.Expiry] depends on it.
//
// Each write through the handle restarts the TTL of its keys. A plain [DB.Put] replaces a key and
// its TTL. A write that has read the key must choose; see [ErrTTLUnspecified].
//
// Writes through one node or client share a lease if they expire at about the same time. Each key
// counts twice towards [Limits.MaxBatchSize].
func (db *DB) WithTTL(ttl time.Duration) *DB { return db.withLease(ttlLease(ttl)) }

// KeepTTL returns a handle whose puts leave the TTL or the lease of each key as it is. A permanent
// key stays permanent, and an expiring key expires no later. A put of a key that does not exist
// fails with [ErrTTLUnspecified], because the key may have just expired. Each key counts twice
// towards [Limits.MaxBatchSize]. In a transaction, a put keeps the choice of an earlier put of its key.
//
// After an upgrade from 0.19.0 or earlier, puts fail with [ErrUnsupported] until the leader has
// recorded the TTLs of the existing keys.
func (db *DB) KeepTTL() *DB { return db.withLease(keptLease{}) }

// WithoutTTL returns a handle whose writes make their keys permanent, also keys that they have read.
// It drops the TTL of [DB.WithTTL] or the lease of [Lease.DB], and keeps all other options. Its writes
// also succeed after that lease has ended. Use it in code that stores permanent data through a
// caller's handle.
func (db *DB) WithoutTTL() *DB { return db.withLease(noLease{}) }

// until returns a handle whose keys expire once both the caller's and the cluster's clock have
// reached deadline. The caller may have derived the deadline from its own clock, or have got it from
// elsewhere. In either case, one wrong clock must not end the key early.
func (db *DB) until(deadline time.Time) *DB { return db.withLease(rowLease(ExpiresAt(deadline))) }

func (db *DB) withLease(provider leaseProvider) *DB {
	derived := *db
	derived.lease = provider
	return &derived
}

// permanentByDefault returns a handle that has chosen [DB.WithoutTTL], unless db has made a choice.
func (db *DB) permanentByDefault() *DB {
	if db.lease != nil {
		return db
	}
	return db.WithoutTTL()
}

// leaseProvider says to which lease a write's keys are attached. It is one of the types below, which
// are comparable. nil means that the caller has not chosen.
type leaseProvider interface {
	// attaches reports whether the keys get a lease.
	attaches() bool
}

type (
	fixedLease    uint64        // the ID of an explicit lease; see Lease.DB
	ttlLease      time.Duration // a lease from the pool that expires about this long after the write
	deadlineLease Expiry        // a lease from the pool that expires at about this time; see SetExpiry
	rowLease      Expiry        // like deadlineLease, but by the later of two clocks; see DB.until
	keptLease     struct{}      // whatever each key has; see KeepTTL
	noLease       struct{}      // see WithoutTTL
)

func (fixedLease) attaches() bool    { return true }
func (ttlLease) attaches() bool      { return true }
func (deadlineLease) attaches() bool { return true }
func (rowLease) attaches() bool      { return true }
func (keptLease) attaches() bool     { return false }
func (noLease) attaches() bool       { return false }

// attachesKeys is [leaseProvider.attaches] for a provider that may be nil.
func attachesKeys(p leaseProvider) bool { return p != nil && p.attaches() }

// leasedOps is the subset of a write's operations whose keys get their lease from one provider.
type leasedOps struct {
	provider leaseProvider
	ops      []command.Op
}

// attachment is the subset of a write's operations whose keys get one lifetime.
type attachment struct {
	leasedOps
	command.Lifetime // zero unless the provider attaches keys
}

// currentLeases returns the leases for a write that starts now, with their operations, in the order
// of leased. TTLs below shortestTTL get a lease for that time.
func (db *DB) currentLeases(ctx context.Context, leased []leasedOps, shortestTTL time.Duration) ([]attachment, error) {
	var requests []lease.PoolRequest
	assigned := make([]lease.Assignment, len(leased))
	var now time.Time // the cluster's; it is read before the leases are chosen, so that none ends early
	for i, l := range leased {
		request, err := db.prepareLease(ctx, l, &now)
		if err != nil {
			return nil, errorBeforeSending(err)
		}
		if request.TTL > 0 {
			request.TTL = max(request.TTL, shortestTTL)
			request.Assigned = &assigned[i]
			requests = append(requests, request)
		}
	}

	if err := db.handle.ttlLeases.Assign(ctx, requests, db.grantPooled); err != nil {
		return nil, errorBeforeSending(err)
	}

	attachments := make([]attachment, len(leased))
	for i, l := range leased {
		attachments[i] = attachment{leasedOps: l, Lifetime: lifetimeOf(l.provider, assigned[i])}
	}
	return attachments, nil
}

// prepareLease checks that a provider can be used. It returns the request for the pooled lease that
// the provider needs, or one without a TTL. It sets now to the cluster's time if it needs that, and
// now is still zero.
func (db *DB) prepareLease(ctx context.Context, l leasedOps, now *time.Time) (_ lease.PoolRequest, err error) {
	switch provider := l.provider.(type) {
	case ttlLease:
		return lease.PoolRequest{TTL: time.Duration(provider)}, checkTTL(time.Duration(provider))
	case deadlineLease:
		if now.IsZero() {
			*now, err = db.clusterTime(ctx)
		}
		return lease.PoolRequest{TTL: Expiry(provider).ttlAt(*now)}, err
	case rowLease:
		return lease.PoolRequest{TTL: Expiry(provider).ttlAt(time.Now()), NotBefore: int64(provider)}, nil
	case keptLease:
		if slices.ContainsFunc(l.ops, isPut) {
			err = db.requireLabels(ctx, LinearizableReads)
		}
	}
	return lease.PoolRequest{}, err
}

// ttlAt returns the time that is left of a deadline, within the range of valid TTLs.
func (e Expiry) ttlAt(now time.Time) time.Duration {
	deadline, _ := e.Deadline()
	return min(max(deadline.Sub(now), minTTL), lease.MaxTTL)
}

// isPut reports whether op is a put or an append.
func isPut(op command.Op) bool { return op.Kind != command.OpDelete }

// errorBeforeSending marks an error as one after which the write may be retried, unless it is
// permanent.
func errorBeforeSending(err error) error {
	_, isInvalid := errors.AsType[*OptionError](err)
	if isInvalid || errors.Is(err, ErrRejected) || protocol.IsLevelDB(err) {
		return err
	}
	return withCause(ErrNotApplied, err)
}

// lifetimeOf returns the lifetime that a provider gives its keys. pooled is its lease from the pool,
// if it needs one.
func lifetimeOf(provider leaseProvider, pooled lease.Assignment) command.Lifetime {
	var expiry int64
	switch provider := provider.(type) {
	case fixedLease:
		return command.Lifetime{Lease: uint64(provider), Expiry: command.ExpiryLeased}
	case deadlineLease:
		return command.Lifetime{Lease: pooled.ID, Expiry: int64(provider)}
	case ttlLease:
		expiry = pooled.Time + time.Duration(provider).Microseconds()
	case rowLease:
		expiry = max(int64(provider), pooled.Time+Expiry(provider).ttlAt(time.Now()).Microseconds())
	default:
		return command.Lifetime{}
	}

	if pooled.Time == 0 { // the leader did not know the cluster's time
		expiry = command.ExpiryUnknown
	}
	return command.Lifetime{Lease: pooled.ID, Expiry: expiry}
}

// withAttachments returns a copy of w that also attaches keys to leases, on the condition that all
// these leases still exist. For each key it writes an attachment record, by which the cluster finds
// the keys to delete when the lease expires. Several attachments may use the same lease.
//
// exempt holds the keys that need an instruction to become permanent; see command.DropExpiry.
func withAttachments(w *session.Write, attachments []attachment, exempt command.ReadSet) *session.Write {
	leased := command.Write{Conditions: slices.Clip(w.Conditions), Ops: slices.Clip(w.Ops)}
	hasCondition := map[uint64]bool{} // by lease ID
	markedUsed := map[uint64]bool{}
	for _, a := range attachments {
		if !a.provider.attaches() {
			leased.Ops = appendInstructions(leased.Ops, a.leasedOps, exempt)
			continue
		}

		if !hasCondition[a.Lease] {
			hasCondition[a.Lease] = true
			leased.Conditions = append(leased.Conditions,
				command.Condition{Kind: command.CondPresent, Key: keyspace.Lease(a.Lease)})
		}

		for _, op := range a.ops { // deleting a key also deletes its attachment
			leased.Ops = append(leased.Ops, command.Attach(op, a.Lifetime))
		}

		// The version of the usage marker tells the cluster whether the lease has new attachments.
		if len(a.ops) > 0 && !markedUsed[a.Lease] {
			markedUsed[a.Lease] = true
			leased.Ops = append(leased.Ops, command.Op{Key: keyspace.LeaseUsed(a.Lease)})
		}
	}

	write := session.NewWrite(leased)
	write.Versioned = w.Versioned
	if len(hasCondition) > 0 {
		write.Versioned = true // an attachment without a label is valid only for this version of its key
	}
	write.Keep = w.Keep
	write.Token = w.Token
	write.Background = w.Background
	return write
}

// appendInstructions appends the operations that keep or drop the leases of keys.
func appendInstructions(ops []command.Op, l leasedOps, exempt command.ReadSet) []command.Op {
	for _, op := range l.ops {
		switch {
		case l.provider == keptLease{} && isPut(op):
			ops = append(ops, command.KeepExpiry(op))
		case exempt.Rewrites(op):
			ops = append(ops, command.DropExpiry(op.Key))
		}
	}
	return ops
}

// endedLease returns the index of the attachment whose lease no longer exists, if that is why a
// write has failed with err. Otherwise it returns -1.
func endedLease(err error, attachments []attachment) int {
	conflict := conflictIn(err)
	if conflict == nil {
		return -1
	}
	return slices.IndexFunc(attachments, func(a attachment) bool {
		return a.provider.attaches() && conflict.Key == string(keyspace.Lease(a.Lease))
	})
}

// grantPooled grants a lease for the pool. That is shared by all roles, and any writer may grant
// leases. So the grant does not have db's role.
func (db *DB) grantPooled(ctx context.Context, ttl time.Duration) (lease.Reply, error) {
	owner := *db
	owner.backend = db.owner
	owner.hasRole = false
	owner.ctx = nil
	owner.lease = nil
	return owner.grantLease(ctx, lease.Request{TTL: ttl, Kind: lease.KindShared})
}

// releaseLeases deletes the pool's leases that never had a key. After an error, a lease expires by
// itself.
func (db *DB) releaseLeases(ctx context.Context) {
	for _, id := range db.handle.ttlLeases.IDs() {
		db.handle.ttlLeases.Forget(id)
		_, _ = requestLease.send(ctx, db.owner, lease.Request{Op: lease.Release, ID: id})
	}
}
