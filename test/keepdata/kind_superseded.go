package main

import (
	"context"
	"errors"

	"github.com/skiffdb/skiff"
)

func init() { generators["superseded"] = writeSuperseded }

// writeSuperseded restores a backup at the address of one of three voters. Of the two others, the
// node "told" then meets the restored node, and stores it as its successor. The node "unaware"
// stays down.
func writeSuperseded(ctx context.Context, s *sample) error {
	first, err := s.start(ctx, "first", skiff.Options{})
	if err != nil {
		return err
	}
	join := skiff.Options{Join: []string{first.Address()}}
	told, err := s.start(ctx, "told", join)
	if err != nil {
		return err
	}
	unaware, err := s.start(ctx, "unaware", join)
	if err != nil {
		return err
	}

	s.facts["restored"] = s.facts["first"]
	err = errors.Join(
		put(first.DB(), "k", "v"),
		told.ReadConsensus(ctx),
		unaware.ReadConsensus(ctx),
		s.run(ctx, "backup", "backup.skiff", "--node", first.Address()),
		kill(unaware),
		kill(told),
		kill(first),
		s.run(ctx, "restore", "backup.skiff", first.Address(), "--dir", "restored"))
	if err != nil {
		return err
	}

	if _, err := startNode(ctx, first.Address(), skiff.Options{Dir: s.path("restored")}); err != nil {
		return err
	}
	if _, err := s.start(ctx, "told", skiff.Options{}); !errors.Is(err, skiff.ErrPeersDisagree) {
		return errors.Join(errors.New("the old voter is not superseded"), err)
	}
	return nil
}
