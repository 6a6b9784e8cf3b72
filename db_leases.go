package skiff

import (
	"context"
	"iter"
	"time"

	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Leases manages leases by ID, from any process. It is safe for concurrent use.
type Leases struct{ db *DB }

// Leases returns the API for managing the cluster's leases by ID.
func (db *DB) Leases() Leases { return Leases{db} }

// LeaseStatus is the leader's view of a lease.
type LeaseStatus struct {
	ID   uint64        `json:"id"`
	TTL  time.Duration `json:"ttl"`           // nanoseconds in JSON, like Left
	Left time.Duration `json:"left"`          // time until it expires, unless it is renewed
	Key  string        `json:"key,omitempty"` // describes its first key; set only by [Leases.All]

	// MoreKeys means that Key is not the only key that was written under the lease. It is set only
	// by [Leases.All].
	MoreKeys bool `json:"more_keys,omitempty"`

	// Shared means that [DB.WithTTL] has created the lease for unrelated keys. It is false for a
	// lease of 0.19.0 or earlier, which did not record that.
	Shared bool `json:"shared,omitempty"`
}

// DB returns a handle whose writes are attached to the lease with the given ID; see [Lease.DB].
func (l Leases) DB(id uint64) *DB { return l.db.withLease(fixedLease(id)) }

// Grant creates a lease. Unlike [DB.NewLease], it does not renew the lease in the background.
func (l Leases) Grant(ctx context.Context, ttl time.Duration) (LeaseStatus, error) {
	granted, err := l.db.grantLease(ctx, lease.Request{TTL: ttl, Kind: lease.KindExplicit})
	return leaseStatusOf(granted.Lease), err
}

// Renew restarts the TTL of a lease. The error is [ErrLeaseEnded] if the lease has expired or was
// revoked.
func (l Leases) Renew(ctx context.Context, id uint64) (LeaseStatus, error) {
	return l.send(ctx, "renew lease", lease.Request{Op: lease.Renew, ID: id})
}

// Status returns the TTL and the remaining time of a lease. The error is [ErrLeaseEnded] if the
// lease has expired or was revoked.
func (l Leases) Status(ctx context.Context, id uint64) (LeaseStatus, error) {
	return l.send(ctx, "get lease", lease.Request{Op: lease.TimeToLive, ID: id})
}

// Revoke deletes a lease and its keys, like [Lease.Close]. The holder notices at its next
// renewal, within a third of the TTL. The error is [ErrLeaseEnded] if the lease has already expired
// or was revoked.
//
// For a shared lease ([LeaseStatus.Shared]), the error is [ErrRejected]. To remove a key with a TTL,
// use [DB.Delete]. Neither [DB.While] nor [DB.SetReadOnly] prevents a revocation.
func (l Leases) Revoke(ctx context.Context, id uint64) error {
	_, err := l.send(ctx, "end lease", lease.Request{Op: lease.Revoke, ID: id})
	return err
}

// send sends a request about one existing lease to the leader. op names the operation in errors.
func (l Leases) send(ctx context.Context, op string, req lease.Request) (LeaseStatus, error) {
	if err := l.db.checkOpen(); err != nil {
		return LeaseStatus{}, err
	}

	reply, err := requestLease.send(ctx, l.db.backend, req)
	return leaseStatusOf(reply.Lease), l.db.wrap(ctx, op, err)
}

func leaseStatusOf(l lease.Lease) LeaseStatus {
	s := LeaseStatus{ID: l.ID, TTL: l.TTL, Left: l.Left, MoreKeys: l.MoreKeys, Shared: l.Kind == lease.KindShared}
	if l.Key != nil {
		s.Key = keyspace.Describe(l.Key)
	}
	return s
}

// All iterates over all leases in ID order, and stops after an error. A client needs the admin
// permission, because a lease's ID is enough to use the lease.
func (l Leases) All(ctx context.Context) iter.Seq2[LeaseStatus, error] {
	return func(yield func(LeaseStatus, error) bool) {
		var lastID uint64
		for {
			err := l.db.checkOpen()
			var page lease.Reply
			if err == nil {
				// The reply is the next page: the leases after lastID.
				page, err = requestLease.send(ctx, l.db.backend, lease.Request{Op: lease.List, ID: lastID})
			}
			if err != nil {
				yield(LeaseStatus{}, l.db.wrap(ctx, "list leases", err))
				return
			}
			if len(page.Leases) == 0 {
				return
			}

			for _, entry := range page.Leases {
				if ctx.Err() != nil {
					yield(LeaseStatus{}, l.db.wrap(ctx, "list leases", contextError(ctx)))
					return
				}
				lastID = entry.ID
				if !yield(leaseStatusOf(entry), nil) {
					return
				}
			}
		}
	}
}
