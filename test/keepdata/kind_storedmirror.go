package main

import (
	"context"
	"errors"
	"log/slog"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/mirror"
)

func init() { generators["storedmirror"] = writeStoredMirror }

// writeStoredMirror stores a mirror in its target, runs it for a while, and then changes the
// source.
func writeStoredMirror(ctx context.Context, s *sample) error {
	source, err := s.start(ctx, "source", skiff.Options{})
	if err != nil {
		return err
	}
	target, err := s.start(ctx, "target", skiff.Options{})
	if err != nil {
		return err
	}

	db := source.DB()
	return errors.Join(
		put(db, "price/changed", "before"),
		put(db, "price/deleted", "before"),
		mirror.Add(ctx, target.DB(), mirror.Stored{
			Name:    "prices",
			Nodes:   []string{source.Address()},
			Prefix:  []byte("price/"),
			Into:    []byte("copy/"),
			Exclude: [][]byte{[]byte("price/secret")},
		}),
		serveMirror(ctx, source, target),
		put(db, "price/secret", "after"),
		db.Delete([]byte("price/deleted"), nil),
		put(db, "price/changed", "after"))
}

// serveMirror runs the stored mirror until it has made its first copy, and has followed one change.
func serveMirror(ctx context.Context, source, target *skiff.Node) error {
	serving, stop := context.WithCancel(ctx)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		dial := func(context.Context, []string) (*skiff.DB, error) { return source.DB(), nil }
		_ = mirror.Serve(serving, target, dial, slog.Default()) // it returns when it is canceled
	}()

	err := errors.Join(
		awaitKeys(ctx, target.DB(), "copy/", 2),
		put(source.DB(), "price/same", "before"),
		awaitKeys(ctx, target.DB(), "copy/same", 1))
	stop()
	<-stopped
	return err
}
