package main

import (
	"context"
	"errors"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/leveldb"
)

func init() { generators["dropin"] = writeDropIn }

// writeDropIn migrates a local goleveldb into a cluster, which leaves a marker at its path.
func writeDropIn(_ context.Context, s *sample) error {
	local, err := leveldb.OpenFile(s.path("db"), nil)
	if err != nil {
		return err
	}
	if err := errors.Join(local.Put([]byte("migrated"), []byte("v"), nil), local.Close()); err != nil {
		return err
	}

	address, err := s.address("machine")
	if err != nil {
		return err
	}
	o := skiff.Options{Dir: s.path("cluster"), LogStore: skiff.LogStoreBolt}
	if err := leveldb.Configure(leveldb.Config{Address: address, Options: o, Active: leveldb.ActiveAll}); err != nil {
		return err
	}

	db, err := leveldb.OpenFile(s.path("db"), nil)
	if err != nil {
		return err
	}
	return db.Put([]byte("replicated"), []byte("v"), nil)
}
