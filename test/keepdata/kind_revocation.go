package main

import (
	"context"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

func init() { generators["revocation"] = writeRevocation }

// writeRevocation crashes while a lease is being revoked. One write deletes at most 500 of its
// keys. The crash races with the remaining writes, so the lease has enough keys for several.
func writeRevocation(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}
	db := node.DB()

	lease, err := db.NewLease(ctx, leaseTTL)
	if err != nil {
		return err
	}
	s.facts["lease"] = lease.ID()

	keys := new(leveldb.Batch)
	for i := range 1600 {
		keys.Put(fmt.Appendf(nil, "%04d", i), nil)
	}
	if err := lease.DB().Write(keys, nil); err != nil {
		return err
	}

	return afterFirstChange(ctx, db, func() { _ = lease.Close(ctx) }) // the watch shows its effect
}

// afterFirstChange starts change in the background, and returns when it has changed a key.
func afterFirstChange(ctx context.Context, db *skiff.DB, change func()) error {
	snapshot, err := db.GetSnapshot()
	if err != nil {
		return err
	}
	defer snapshot.Release()
	cursor, err := snapshot.Cursor(ctx)
	if err != nil {
		return err
	}

	go change()
	for commit, err := range db.Watch(ctx, nil, skiff.After(cursor)) {
		if err != nil || len(commit.Changes) > 0 {
			return err
		}
	}
	return ctx.Err()
}
