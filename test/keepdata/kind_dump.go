package main

import (
	"context"
	"errors"

	"github.com/skiffdb/skiff"
)

func init() { generators["dump"] = writeDumps }

// writeDumps dumps keys and values that need escaping, in both formats.
func writeDumps(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}

	db := node.DB()
	return errors.Join(
		put(db, "binary\x00\xff", "\xfe\x01"),
		put(db, "empty", ""),
		put(db, "text\t\"é\"", "a\\b\r\n"),
		s.run(ctx, "dump", "dump.jsonl", "--node", node.Address()),
		s.run(ctx, "dump", "dump.tsv", "--format", "tsv", "--node", node.Address()))
}
