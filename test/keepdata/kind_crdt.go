package main

import (
	"context"
	"errors"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/link"
)

func init() { generators["crdt"] = writeCRDTs }

// writeCRDTs shares a counter and a set between two linked clusters, and then changes them in both.
func writeCRDTs(ctx context.Context, s *sample) error {
	nodeA, err := s.start(ctx, "a", skiff.Options{})
	if err != nil {
		return err
	}
	nodeB, err := s.start(ctx, "b", skiff.Options{})
	if err != nil {
		return err
	}

	a, b := nodeA.DB(), nodeB.DB()
	counter, set := []byte("counter/visits"), []byte("set/tags")
	add := func(db *skiff.DB, n int64) error {
		_, err := link.Add(ctx, db, counter, n)
		return err
	}
	return errors.Join(
		add(a, 1),
		link.AddTo(ctx, a, set, "kept", "removed"),
		link.Sync(ctx, a, b, link.Options{Prefix: []byte("counter/"), Resolve: link.Counters}),
		link.Sync(ctx, a, b, link.Options{Prefix: []byte("set/"), Resolve: link.Sets}),
		add(a, 10),
		add(b, 100),
		link.AddTo(ctx, a, set, "added"),
		link.RemoveFrom(ctx, b, set, "removed"))
}
