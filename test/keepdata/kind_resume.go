package main

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/skiffdb/skiff"
)

func init() { generators["resume"] = writeResumeFile }

// writeResumeFile leaves the state file of a "skiff load --resume" that has failed at its third
// line, whose value is too large for the node.
func writeResumeFile(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{MaxValueSize: 1000})
	if err != nil {
		return err
	}

	input := s.path("input.tsv")
	s.facts["input"] = input // the state file has this path
	if err := os.WriteFile(input, []byte("a\tv\nb\tv\nc\t"+strings.Repeat("x", 2000)+"\nd\tv\n"), 0o644); err != nil {
		return err
	}

	loadErr := s.run(ctx, "load", input, "--format", "tsv", "--resume", "load.state",
		"--batch", "1", "--parallel", "1", "--node", node.Address())
	if loaded, _ := node.DB().Has([]byte("b"), nil); loadErr == nil || !loaded {
		return fmt.Errorf("the load has not failed at its third line: %w", loadErr)
	}
	return nil
}
