package data

import (
	"context"
	"errors"
	"time"

	"github.com/skiffdb/skiff"
)

// withOwnLease grants a dedicated lease with the given TTL, and calls put with a handle whose
// writes are attached to it. If the write is rejected, the lease is revoked, since it has no keys.
// After an unknown outcome the lease is kept, since the key may exist.
func withOwnLease(ctx context.Context, db *skiff.DB, ttl time.Duration, put func(*skiff.DB) error) error {
	leases := db.Leases()
	lease, err := leases.Grant(ctx, ttl)
	if err != nil {
		return err
	}
	err = put(leases.DB(lease.ID))
	if errors.Is(err, skiff.ErrRejected) && !errors.Is(err, skiff.ErrUnknownOutcome) {
		_ = leases.Revoke(ctx, lease.ID) // if this fails, the lease expires by itself
	}
	return err
}
