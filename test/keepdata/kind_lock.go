package main

import (
	"context"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/lock"
)

func init() { generators["lock"] = writeLocks }

// writeLocks leaves a lock with a holder and a waiter, and a semaphore with one of two permits
// taken.
func writeLocks(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}
	db := node.DB()

	jobLock, err := lock.Take(ctx, db, "job", lock.Options{TTL: leaseTTL, Value: []byte("holder")})
	if err != nil {
		return err
	}
	s.facts["token"] = jobLock.Token()

	permit := lock.Options{TTL: leaseTTL, Places: 2, Value: []byte("first")}
	if _, err := lock.Take(ctx, db, "pool", permit); err != nil {
		return err
	}

	// The waiter outlives the holder, so it gets the lock. Take does not return before the crash.
	go func() { _, _ = lock.Take(ctx, db, "job", lock.Options{TTL: 2 * leaseTTL, Value: []byte("waiter")}) }()
	return awaitKeys(ctx, db.Extension("user/lock"), "job", 2)
}
