package main

import (
	"context"
	"errors"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/lock"
)

func init() { generators["backup"] = writeBackup }

// writeBackup backs up the data that expires: a TTL, a lease and a lock. The backup of kind
// "clusters" has the other data.
func writeBackup(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}
	db := node.DB()

	lease, err := db.Leases().Grant(ctx, leaseTTL)
	if err != nil {
		return err
	}
	if _, err := lock.Take(ctx, db, "job", lock.Options{TTL: leaseTTL}); err != nil {
		return err
	}

	return errors.Join(
		put(db, "permanent", "v"),
		put(db.WithTTL(leaseTTL), "ttl", "v"),
		put(db.Leases().DB(lease.ID), "leased", "v"),
		s.run(ctx, "backup", "backup.skiff", "--node", node.Address()))
}
