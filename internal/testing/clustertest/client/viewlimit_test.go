package client_test

import (
	"context"
	"errors"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

// Operations that read many keys resume on another node after ErrViewLost. They must not do so if
// the error comes from the client's limit of open snapshots, or they would retry forever.
func TestViewLimitIsNotRetried(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		other := clustertest.New(t, 1, clustertest.InMemory)
		db := clustertest.Dial(c)
		defer func() { _ = db.Close() }()
		clustertest.MustPut(t, db, "k", "v")

		for range 1024 {
			snapshot, err := db.GetSnapshot()
			require.NoError(t, err)
			defer snapshot.Release()
		}

		watch := func(o skiff.WatchOption) func(context.Context) error {
			return func(ctx context.Context) error {
				for _, err := range db.Watch(ctx, nil, o) {
					return err
				}
				return nil
			}
		}

		for name, read := range map[string]func(context.Context) error{
			"a snapshot":          func(context.Context) error { _, err := db.GetSnapshot(); return err },
			"a transaction":       func(ctx context.Context) error { return db.View(ctx, func(*skiff.Tx) error { return nil }) },
			"DeleteRange":         func(ctx context.Context) error { _, err := db.DeleteRange(ctx, nil); return err },
			"a backup":            func(ctx context.Context) error { _, err := db.Cluster().Backup(ctx, nil); return err },
			"a watch with state":  watch(skiff.WithState()),
			"a watch with resync": watch(skiff.WithResync()),
			"a link": func(ctx context.Context) error {
				return link.Sync(ctx, db, other.Node(0).DB(), link.Options{Accept: true})
			},
			"a mirror": func(ctx context.Context) error {
				return mirror.Run(ctx, db, mirror.Cluster(other.Node(0).DB()), mirror.Options{Once: true, Into: []byte("copy/")})
			},
		} {
			if err := read(clustertest.Context(t)); !errors.Is(err, skiff.ErrViewLost) || !errors.Is(err, skiff.ErrRejected) {
				t.Errorf("%s: got %v, want ErrViewLost and ErrRejected", name, err)
			}
		}
	})
}
