package main

import (
	"context"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/leveldb"
)

func init() { generators["failover"] = writeFailover }

// writeFailover crashes the active machine of the drop-in's active/passive failover, which holds
// the database's lock.
func writeFailover(_ context.Context, s *sample) error {
	address, err := s.address("machine")
	if err != nil {
		return err
	}
	o := skiff.Options{Dir: s.path("cluster"), LogStore: skiff.LogStoreBolt}
	if err := leveldb.Configure(leveldb.Config{Address: address, Options: o, Active: leveldb.ActiveOne}); err != nil {
		return err
	}

	db, err := leveldb.OpenFile(s.path("db"), nil)
	if err != nil {
		return err
	}
	return db.Put([]byte("replicated"), []byte("v"), nil)
}
