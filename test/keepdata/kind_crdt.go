package main

import (
	"context"
	"errors"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/link"
)

func init() { generators["crdt"] = writeCRDTs }

// writeCRDTs shares a counter and a set between two linked clusters, and then changes them in both.
// It also leaves a key with both values of a conflict.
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
	keepBoth := link.Options{Prefix: []byte("note"), Resolve: link.KeepBoth}
	add := func(db *skiff.DB, n int64) error {
		_, err := link.Add(ctx, db, counter, n)
		return err
	}
	return errors.Join(
		add(a, 1),
		link.AddTo(ctx, a, set, "kept", "removed"),
		link.Sync(ctx, a, b, link.Options{Prefix: []byte("counter/"), Resolve: link.Counters}),
		link.Sync(ctx, a, b, link.Options{Prefix: []byte("set/"), Resolve: link.Sets}),
		link.Sync(ctx, a, b, keepBoth),
		put(a, "note", "first"),
		put(b, "note", "second"),
		link.Sync(ctx, a, b, keepBoth),
		add(a, 10),
		add(b, 100),
		link.AddTo(ctx, a, set, "added"),
		link.RemoveFrom(ctx, b, set, "removed"))
}
