package main

import (
	"context"

	"github.com/skiffdb/skiff"
)

func init() { generators["groups"] = writeGroups }

// writeGroups creates two groups that share a port.
func writeGroups(ctx context.Context, s *sample) error {
	address, err := s.address("machine")
	if err != nil {
		return err
	}
	network, err := skiff.NewNetwork(address, skiff.NetworkOptions{})
	if err != nil {
		return err
	}

	for _, group := range []string{"orders", "users"} {
		s.facts[group] = network.Address(group)
		node, err := s.start(ctx, group, skiff.Options{Network: network})
		if err != nil {
			return err
		}
		if err := put(node.DB(), "group", group); err != nil {
			return err
		}
	}
	return nil
}
