//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"os"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/goleveldb"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/storage/raftlog/walfile"
	"github.com/skiffdb/skiff/outbox"
)

// A store opens one kind of file. write makes write number i durable. kept counts the writes of an
// earlier boot.
type store func() (write func(i int), kept func() int)

// Each boot uses only one store, because the sync of another file could hide a loss.
var stores = map[string]store{
	"log":       func() (func(int), func() int) { return openNode(skiff.LogStoreWAL) },
	"bolt-log":  func() (func(int), func() int) { return openNode(skiff.LogStoreBolt) },
	"votes":     openVotes,
	"segments":  openSegmentList,
	"outbox":    openOutbox, // it has the same files as a node's state
	"goleveldb": openGoleveldb,
	"identity":  openSmallFiles,
}

const dataDir = mountPoint + "/data"

func openNode(logStore skiff.LogStore) (write func(int), kept func() int) {
	// This file also builds within 0.19.0, whose Go version has no promoted fields in literals.
	var options skiff.Options
	options.Dir = dataDir
	options.LogStore = logStore
	options.RequestTimeout = time.Hour // an emulated CPU can be very slow
	node, err := skiff.New("/unix/node.sock", options)
	must(err, "create a node")
	must(node.Start(context.Background()), "start")

	// The flushes of the election must not count for the first write.
	db := node.DB()
	must(db.Put([]byte("first"), nil, nil), "put")

	write = func(i int) { must(db.Put(key(i), value(i), nil), "put") }
	return write, counter(func(key []byte) ([]byte, error) { return db.Get(key, nil) })
}

// openVotes uses the bbolt file with the term and the vote.
func openVotes() (write func(int), kept func() int) {
	openFiles := func() (*raftlog.Stores, error) { return raftlog.OpenDir(dataDir, raftlog.WAL) }
	log, err := raftlog.Open(openFiles, raftlog.Config{})
	must(err, "open the log")

	write = func(i int) { must(log.SetTerm(uint64(i+1)), "set the term") }
	return write, func() int {
		term, err := log.Term()
		must(err, "read the term")
		return int(term)
	}
}

// openSegmentList uses the bbolt file of the default log.
func openSegmentList() (write func(int), kept func() int) {
	must(datadir.MakeDir(dataDir), "create a directory")
	var meta walfile.Meta
	state, err := meta.Load(dataDir)
	must(err, "load the segment list")

	write = func(i int) {
		state.NextSegmentID = uint64(i + 1)
		must(meta.CommitState(state), "commit")
	}
	return write, func() int { return int(state.NextSegmentID) }
}

func openOutbox() (write func(int), kept func() int) {
	neverConnect := func(ctx context.Context) (*skiff.DB, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	box, err := outbox.Open(dataDir, neverConnect, outbox.Options{})
	must(err, "open the outbox")

	write = func(i int) {
		_, err := box.Put(context.Background(), value(i))
		must(err, "put")
	}
	return write, func() int { return int(box.Pending()) }
}

// openGoleveldb opens a local database, as package leveldb and the command's mirror do.
func openGoleveldb() (write func(int), kept func() int) {
	db, err := goleveldb.OpenFile(dataDir, nil)
	must(err, "open goleveldb")

	write = func(i int) { must(db.Put(key(i), value(i), &opt.WriteOptions{Sync: true}), "put") }
	return write, counter(func(key []byte) ([]byte, error) { return db.Get(key, nil) })
}

// openSmallFiles writes each value as a node writes its identity.
func openSmallFiles() (write func(int), kept func() int) {
	must(datadir.MakeDir(dataDir), "create a directory")
	path := func(key []byte) string { return dataDir + "/" + string(key) }

	write = func(i int) { must(datadir.WriteFileAtomic(path(key(i)), value(i)), "write") }
	return write, counter(func(key []byte) ([]byte, error) { return os.ReadFile(path(key)) })
}

// counter returns a function that counts the keys for which read returns the right value.
func counter(read func(key []byte) ([]byte, error)) func() int {
	return func() (kept int) {
		for i := range *writesFlag {
			got, err := read(key(i))
			if !errors.Is(err, skiff.ErrNotFound) && !errors.Is(err, os.ErrNotExist) {
				must(err, "read")
			}
			if bytes.Equal(got, value(i)) {
				kept++
			}
		}
		return kept
	}
}
