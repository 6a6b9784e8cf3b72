package main

import (
	"context"
	"errors"

	"github.com/skiffdb/skiff"
)

func init() { generators["ttl"] = writeTTLs }

// writeTTLs writes keys with two different TTLs. A plain write then removes the TTL of one key.
func writeTTLs(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}

	db := node.DB()
	short, long := db.WithTTL(leaseTTL), db.WithTTL(2*leaseTTL)
	return errors.Join(
		put(short, "short", "v"),
		put(short, "extended", "v"),
		put(short, "permanent", "v"),
		put(long, "long", "v"),
		put(db, "permanent", "plain"))
}
