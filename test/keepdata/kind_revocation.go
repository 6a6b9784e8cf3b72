package main

import (
	"context"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

func init() { generators["revocation"] = writeRevocation }

// writeRevocation crashes while a lease is being revoked. One write deletes at most 500 of its keys.
// The crash races with the remaining writes, so the lease has enough keys for several.
func writeRevocation(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}
	db := node.DB()

	lease, err := db.Leases().Grant(ctx, leaseTTL)
	if err != nil {
		return err
	}
	s.facts["lease"] = lease.ID

	keys := new(leveldb.Batch)
	for i := range 1600 {
		keys.Put(fmt.Appendf(nil, "%04d", i), nil)
	}
	written, err := db.Leases().DB(lease.ID).WriteIf(ctx, keys)
	if err != nil {
		return err
	}

	go func() { _ = db.Leases().Revoke(ctx, lease.ID) }() // the watch shows its effect
	for commit, err := range db.Watch(ctx, nil, skiff.AfterVersion(written)) {
		if err != nil || len(commit.Changes) > 0 {
			return err
		}
	}
	return ctx.Err()
}
