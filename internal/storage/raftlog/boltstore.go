//go:build !wasm

package raftlog

import (
	"errors"
	"io"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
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

// boltStore is a boltFile with workarounds for raft-boltdb, see docs/internals/upstream.md.
type boltStore struct {
	raft.LogStore
	raft.StableStore
	io.Closer
}

// openBoltStore opens a raft-boltdb file. Unless the options are read-only, it creates the file and
// its buckets if necessary.
func openBoltStore(path string, options *bbolt.Options) (*boltStore, error) {
	store, err := openBoltFile(path, options)
	if err != nil {
		return nil, err
	}
	if options.ReadOnly {
		// An interrupted first start leaves a file without buckets, on which raft-boltdb panics.
		if found, err := hasBuckets(path, options); err != nil {
			return nil, errors.Join(err, store.Close())
		} else if !found {
			empty := raft.NewInmemStore()
			return &boltStore{empty, empty, store}, nil
		}
	}
	return &boltStore{store, store, store}, nil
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
