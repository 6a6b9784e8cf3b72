package main

import (
	"context"

	"github.com/skiffdb/skiff"
)

func init() { generators["pendingvoter"] = writePendingVoter }

// writePendingVoter lets a node join while one of three voters is down. The cluster records the
// node as a pending voter: a nonvoter that it promotes once all voters are back.
func writePendingVoter(ctx context.Context, s *sample) error {
	first, err := s.start(ctx, "first", skiff.Options{})
	if err != nil {
		return err
	}
	join := skiff.Options{Join: []string{first.Address()}}

	if _, err := s.start(ctx, "second", join); err != nil {
		return err
	}
	third, err := s.start(ctx, "third", join)
	if err != nil {
		return err
	}
	if err := kill(third); err != nil {
		return err
	}

	if _, err := s.start(ctx, "pending", join); err != nil {
		return err
	}
	return awaitKeys(ctx, first.DB().Extension("skiff/placement"), "newcomers", 1)
}
