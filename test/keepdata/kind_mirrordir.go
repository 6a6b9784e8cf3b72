package main

import (
	"context"
	"errors"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/mirror"
)

func init() { generators["mirrordir"] = writeMirrorDir }

// writeMirrorDir mirrors a cluster into a local goleveldb, and then changes the cluster.
func writeMirrorDir(ctx context.Context, s *sample) error {
	node, err := s.start(ctx, "node", skiff.Options{})
	if err != nil {
		return err
	}
	local, err := leveldb.OpenFile(s.path("copy"), nil)
	if err != nil {
		return err
	}

	db := node.DB()
	return errors.Join(
		put(db, "price/changed", "before"),
		put(db, "price/deleted", "before"),
		put(db, "price/same", "before"),
		mirror.Run(ctx, db, mirror.LevelDB(local), mirror.Options{Prefix: []byte("price/"), Once: true}),
		put(db, "price/changed", "after"),
		db.Delete([]byte("price/deleted"), nil),
		local.Close())
}
