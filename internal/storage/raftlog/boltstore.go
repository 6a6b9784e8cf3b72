//go:build !wasm

package raftlog

import (
	"errors"
	"io"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/skiffdb/skiff/internal/base/fsync"
)

// The buckets of raft-boltdb.
const (
	bucketLogs = "logs" // entries by index, 8 bytes in big-endian order
	bucketConf = "conf" // term and vote
)

// boltFile is a file that raft-boltdb has opened, or package portablebolt where raft-boltdb does
// not compile.
type boltFile interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

// boltStore is a boltFile with workarounds for raft-boltdb and ext4, see docs/internals/upstream.md.
type boltStore struct {
	raft.LogStore
	raft.StableStore
	io.Closer
	syncer *fsync.Syncer // every write goes through its Commit
}

// openBoltStore opens a raft-boltdb file. Unless the options are read-only, it creates the file and
// its buckets if necessary.
func openBoltStore(path string, options *bbolt.Options) (*boltStore, error) {
	var syncer *fsync.Syncer
	withOpener := *options
	withOpener.OpenFile = fsync.Opener(&syncer)
	store, err := openBoltFile(path, &withOpener)
	if err != nil {
		return nil, err
	}

	found := true
	if options.ReadOnly {
		found, err = hasBuckets(path, options)
	} else {
		err = syncer.Complete() // the commit that creates the buckets
	}
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}

	if !found { // an interrupted first start leaves a file without buckets, on which raft-boltdb panics
		empty := raft.NewInmemStore()
		return &boltStore{empty, empty, store, syncer}, nil
	}
	return &boltStore{store, store, store, syncer}, nil
}

// hasBuckets reports whether raft-boltdb has initialized the file.
func hasBuckets(path string, readOnly *bbolt.Options) (found bool, err error) {
	db, err := bbolt.Open(path, 0o600, readOnly)
	if err != nil {
		return false, err
	}
	err = db.View(func(tx *bbolt.Tx) error {
		found = tx.Bucket([]byte(bucketLogs)) != nil && tx.Bucket([]byte(bucketConf)) != nil
		return nil
	})
	return found, errors.Join(err, db.Close())
}

// GetLog implements raft.LogStore. raft-boltdb would decode into the slices that entry has.
func (b *boltStore) GetLog(index uint64, entry *raft.Log) error {
	*entry = raft.Log{}
	return b.LogStore.GetLog(index, entry)
}

// StoreLog implements raft.LogStore.
func (b *boltStore) StoreLog(entry *raft.Log) error { return b.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (b *boltStore) StoreLogs(entries []*raft.Log) error {
	return b.syncer.Commit(func() error { return b.LogStore.StoreLogs(entries) })
}

// DeleteRange implements raft.LogStore.
func (b *boltStore) DeleteRange(first, last uint64) error {
	return b.syncer.Commit(func() error { return b.LogStore.DeleteRange(first, last) })
}

// Set implements raft.StableStore.
func (b *boltStore) Set(key, value []byte) error {
	return b.syncer.Commit(func() error { return b.StableStore.Set(key, value) })
}

// SetUint64 implements raft.StableStore.
func (b *boltStore) SetUint64(key []byte, value uint64) error {
	return b.syncer.Commit(func() error { return b.StableStore.SetUint64(key, value) })
}
