package main

import (
	"context"
	"errors"

	"github.com/skiffdb/skiff"
)

func init() { generators["lease"] = writeLeases }

// writeLeases grants three leases with keys, for the check to let expire, renew and revoke.
func writeLeases(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}
	db := node.DB()

	for _, name := range []string{"expiring", "renewed", "revoked"} {
		lease, err := db.Leases().Grant(ctx, leaseTTL)
		if err != nil {
			return err
		}
		s.facts[name] = lease.ID

		leased := db.Leases().DB(lease.ID)
		if err := errors.Join(put(leased, name+"/1", "v"), put(leased, name+"/2", "v")); err != nil {
			return err
		}
	}

	return put(db, "expiring/2", "detached")
}
