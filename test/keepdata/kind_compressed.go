package main

import (
	"context"
	"errors"
	"strings"

	"github.com/skiffdb/skiff"
)

func init() { generators["compressed"] = writeDocuments }

// writeDocuments writes values that the leader compresses, with and without a lease in their header.
func writeDocuments(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}

	db := node.DB()
	return errors.Join(
		put(db, "permanent", strings.Repeat("permanent ", 2000)),
		put(db.WithTTL(leaseTTL), "expiring", strings.Repeat("expiring ", 2000)))
}
