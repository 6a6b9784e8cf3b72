// Package portablebolt reads and writes the files of github.com/hashicorp/raft-boltdb/v2. It is
// linked only on riscv64, loong64 and mips, for which that module's dependency boltdb/bolt does not
// compile. The tests of package raftlog run it on every architecture.
package portablebolt

import (
	"bytes"
	"encoding/binary"
	"errors"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// The buckets of a Store.
const (
	bucketLogs = "logs" // entries by index, 8 bytes in big-endian order
	bucketConf = "conf" // term and vote
)

// entryFormat is msgpack, with times in Go's binary format.
var entryFormat = func() *codec.MsgpackHandle {
	format := new(codec.MsgpackHandle)
	format.TimeNotBuiltin = true
	return format
}()

// Store implements raft.LogStore and raft.StableStore in a bbolt file. It is safe for concurrent use.
type Store struct{ db *bbolt.DB }

// Open opens a bbolt file. Unless the options are read-only, it creates the file and its
// buckets if necessary.
func Open(path string, options *bbolt.Options) (*Store, error) {
	db, err := bbolt.Open(path, 0o600, options)
	if err != nil {
		return nil, err
	}
	if options.ReadOnly {
		return &Store{db}, nil
	}
	if err := db.Update(func(tx *bbolt.Tx) error {
		_, errLogs := tx.CreateBucketIfNotExists([]byte(bucketLogs))
		_, errConf := tx.CreateBucketIfNotExists([]byte(bucketConf))
		return errors.Join(errLogs, errConf)
	}); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &Store{db}, nil
}

// Close implements io.Closer.
func (b *Store) Close() error { return b.db.Close() }

// view calls read with a bucket in a read-only transaction. It skips the call if the bucket is
// missing, which happens if the first start was interrupted and the file is opened read-only.
func (b *Store) view(bucket string, read func(*bbolt.Bucket) error) error {
	return b.db.View(func(tx *bbolt.Tx) error {
		if found := tx.Bucket([]byte(bucket)); found != nil {
			return read(found)
		}
		return nil
	})
}

// update calls write with a bucket. The changes are durable when update returns nil.
func (b *Store) update(bucket string, write func(*bbolt.Bucket) error) error {
	return b.db.Update(func(tx *bbolt.Tx) error { return write(tx.Bucket([]byte(bucket))) })
}

func indexKey(index uint64) []byte { return binary.BigEndian.AppendUint64(nil, index) }

// FirstIndex implements raft.LogStore.
func (b *Store) FirstIndex() (uint64, error) { return b.indexAt((*bbolt.Cursor).First) }

// LastIndex implements raft.LogStore.
func (b *Store) LastIndex() (uint64, error) { return b.indexAt((*bbolt.Cursor).Last) }

// indexAt returns the index of the entry that move puts a cursor on, or 0 if the log is empty.
func (b *Store) indexAt(move func(*bbolt.Cursor) (key, value []byte)) (index uint64, err error) {
	err = b.view(bucketLogs, func(logs *bbolt.Bucket) error {
		if key, _ := move(logs.Cursor()); key != nil {
			index = binary.BigEndian.Uint64(key)
		}
		return nil
	})
	return index, err
}

// GetLog implements raft.LogStore.
func (b *Store) GetLog(index uint64, entry *raft.Log) error {
	var data []byte
	err := b.view(bucketLogs, func(logs *bbolt.Bucket) error {
		data = bytes.Clone(logs.Get(indexKey(index)))
		return nil
	})
	if err != nil {
		return err
	}
	if data == nil {
		return raft.ErrLogNotFound
	}
	*entry = raft.Log{}
	return codec.NewDecoderBytes(data, entryFormat).Decode(entry)
}

// StoreLog implements raft.LogStore.
func (b *Store) StoreLog(entry *raft.Log) error { return b.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (b *Store) StoreLogs(entries []*raft.Log) error {
	return b.update(bucketLogs, func(logs *bbolt.Bucket) error {
		for _, entry := range entries {
			var data []byte
			if err := codec.NewEncoderBytes(&data, entryFormat).Encode(entry); err != nil {
				return err
			}
			if err := logs.Put(indexKey(entry.Index), data); err != nil {
				return err
			}
		}
		return nil
	})
}

// DeleteRange implements raft.LogStore.
func (b *Store) DeleteRange(first, last uint64) error {
	return b.update(bucketLogs, func(logs *bbolt.Bucket) error {
		c := logs.Cursor()
		key, _ := c.Seek(indexKey(first))
		for key != nil && binary.BigEndian.Uint64(key) <= last {
			if err := c.Delete(); err != nil {
				return err
			}
			key, _ = c.Seek(key) // the cursor is invalid after a deletion
		}
		return nil
	})
}

// errNoValue reports a missing key. raft compares its text, which must not change.
var errNoValue = errors.New("not found")

// Get implements raft.StableStore.
func (b *Store) Get(key []byte) (value []byte, err error) {
	err = b.view(bucketConf, func(conf *bbolt.Bucket) error {
		value = bytes.Clone(conf.Get(key))
		return nil
	})
	if err == nil && value == nil {
		err = errNoValue
	}
	return value, err
}

// Set implements raft.StableStore.
func (b *Store) Set(key, value []byte) error {
	return b.update(bucketConf, func(conf *bbolt.Bucket) error { return conf.Put(key, value) })
}

// GetUint64 implements raft.StableStore.
func (b *Store) GetUint64(key []byte) (uint64, error) {
	value, err := b.Get(key)
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(value), nil
}

// SetUint64 implements raft.StableStore.
func (b *Store) SetUint64(key []byte, value uint64) error {
	return b.Set(key, binary.BigEndian.AppendUint64(nil, value))
}
