package main

import (
	"context"

	"github.com/skiffdb/skiff"
)

func init() { generators["once"] = writeOnce }

// writeOnce records a success of "skiff lock --once".
func writeOnce(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}
	return s.run(ctx, "lock", "nightly", "--once", "1h", "--node", node.Address(), "--", "true")
}
