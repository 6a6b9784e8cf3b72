//go:build !wasm

package walfile

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft-wal/metadb"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"go.etcd.io/bbolt"

	"github.com/skiffdb/skiff/internal/base/fsync"
	"github.com/skiffdb/skiff/internal/storage/raftlog/boltfile"
)

// Keys in metadb's bucket.
var (
	keyState  = []byte(metadb.MetaKey)
	keySum    = []byte("sum")    // CRC-32C of the state
	keyClosed = []byte("closed") // the last index at a clean close; CommitState deletes it
)

// Meta is a types.MetaStore that uses the file of metadb.BoltMetaDB, and adds checksums.
type Meta struct {
	// ReadOnly prevents all changes on disk.
	ReadOnly bool

	db          *bbolt.DB
	syncer      *fsync.Syncer // of db's file
	tail        string        // path of the last segment
	lastAtClose uint64        // the stored value of keyClosed; 0 if there is none
}

// Load implements types.MetaStore. It opens and verifies the metadata, and returns the segment
// list.
func (m *Meta) Load(dir string) (state types.PersistentState, err error) {
	file := filepath.Join(dir, metadb.FileName)
	if err := m.open(dir, file); err != nil {
		return state, err
	}
	if m.db == nil {
		return state, nil // read-only, and empty
	}

	var data, sum, closed []byte
	err = m.db.View(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte(metadb.MetaBucket))
		if b == nil {
			return damaged(file, "bucket %q is missing", metadb.MetaBucket)
		}
		data = bytes.Clone(b.Get(keyState))
		sum = bytes.Clone(b.Get(keySum))
		closed = bytes.Clone(b.Get(keyClosed))
		return nil
	})
	if err != nil {
		return state, err
	}

	if data == nil {
		return state, checkNoSegments(dir, file)
	}

	if state, m.lastAtClose, err = decodeState(data, sum, closed); err != nil {
		return state, &DamageError{file, err}
	}
	if n := len(state.Segments); n > 0 {
		m.tail = filepath.Join(dir, segment.FileName(state.Segments[n-1]))
	}

	if m.ReadOnly || m.lastAtClose != 0 { // after a clean close, the segment list is durable
		return state, nil
	}
	// The last commit may have been interrupted during its sync. It is then readable from the page
	// cache, but may not be on disk. An empty commit makes it durable. That must happen before
	// files are deleted that only the previous commit lists, and before entries are written to
	// files that only the last commit lists.
	return state, m.update(func(*bbolt.Bucket) error { return nil })
}

// decodeState verifies and decodes the segment list. last is the log's last index at its last clean
// close, or 0 if it was not closed cleanly. The arguments are the stored values: data is the list
// as JSON, sum is its checksum, and closed encodes last or is empty.
func decodeState(data, sum, closed []byte) (state types.PersistentState, last uint64, err error) {
	if !bytes.Equal(sum, checksum(keySum, data)) {
		return state, 0, errors.New("the segment list does not match its checksum")
	}

	if len(closed) > 0 {
		const indexSize = 8 // the index is followed by its checksum
		if len(closed) != indexSize+crc32.Size ||
			!bytes.Equal(closed[indexSize:], checksum(keyClosed, closed[:indexSize])) {
			return state, 0, errors.New("the last index does not match its checksum")
		}
		last = binary.BigEndian.Uint64(closed)
	}

	err = json.Unmarshal(data, &state)
	return state, last, err
}

// open verifies and opens the metadata file, and creates it if it is missing or empty. With
// ReadOnly it leaves m.db nil instead of creating the file.
func (m *Meta) open(dir, file string) error {
	err := boltfile.Verify(context.Background(), file, []string{metadb.MetaBucket, metadb.StableBucket}, checkKey)
	if err != nil {
		return fileError(file, err)
	}

	info, err := os.Stat(file)
	switch {
	case err == nil && info.Size() > 0: // the file exists
	case err != nil && !errors.Is(err, os.ErrNotExist):
		return err
	default: // the file is missing or empty
		if err := checkNoSegments(dir, file); err != nil || m.ReadOnly {
			return err
		}
		// BoltMetaDB creates the file in a crash-safe way.
		var maker metadb.BoltMetaDB
		_, err := maker.Load(dir)
		if err = errors.Join(err, maker.Close()); err != nil {
			return err
		}
	}

	m.db, err = bbolt.Open(file, 0o600, &bbolt.Options{
		ReadOnly:   m.ReadOnly,
		NoSync:     fsync.Skipped(),
		NoGrowSync: fsync.Skipped(),
		OpenFile:   fsync.Opener(&m.syncer),
	})
	return err
}

// fileError adds the file's path to an error. It returns a DamageError if the error indicates
// corruption.
func fileError(file string, err error) error {
	if errors.Is(err, boltfile.ErrDamaged) || errors.Is(err, ErrDamaged) {
		return &DamageError{file, err}
	}
	return fmt.Errorf("%s: %w", file, err)
}

// checkKey is a [boltfile.Visitor] that rejects all keys other than those that Meta writes.
func checkKey(bucket string, key, _ []byte) error {
	for _, known := range [][]byte{keyState, keySum, keyClosed} {
		if bucket == metadb.MetaBucket && bytes.Equal(key, known) {
			return nil
		}
	}
	return fmt.Errorf("%w: key %q in bucket %q", ErrDamaged, key, bucket)
}

// checkNoSegments is called when the metadata is empty. It returns an error if dir contains segment
// files nevertheless, which would otherwise be deleted as leftovers.
func checkNoSegments(dir, file string) error {
	names, err := osFiles{}.ListDir(dir) // filepath.Glob would hide an I/O error
	for _, name := range names {
		if filepath.Ext(name) == ".wal" {
			return damaged(file, "the metadata does not list segment %s", filepath.Join(dir, name))
		}
	}
	return err
}

// checksum returns the CRC-32C of a key and its value.
func checksum(key, value []byte) []byte {
	return binary.BigEndian.AppendUint32(nil, crc32.Update(crc32.Checksum(key, castagnoli), castagnoli, value))
}

// CommitState implements types.MetaStore. It stores the segment list durably with its checksum, and
// deletes the record of the last clean close.
func (m *Meta) CommitState(state types.PersistentState) error {
	if m.ReadOnly {
		return nil
	}

	data, err := json.Marshal(state)
	if err != nil {
		return err
	}

	m.lastAtClose = 0
	return m.update(func(b *bbolt.Bucket) error {
		return errors.Join(b.Put(keyState, data), b.Put(keySum, checksum(keySum, data)), b.Delete(keyClosed))
	})
}

func (m *Meta) update(fn func(*bbolt.Bucket) error) error {
	return m.syncer.Commit(func() error {
		return m.db.Update(func(tx *bbolt.Tx) error { return fn(tx.Bucket([]byte(metadb.MetaBucket))) })
	})
}

// VerifyEnd returns an error if last, the log's last index, is lower than it was at the last clean
// close.
func (m *Meta) VerifyEnd(last uint64) error {
	if last < m.lastAtClose {
		return damaged(m.tail, "the log ends at entry %d, but ended at entry %d when it was closed",
			last, m.lastAtClose)
	}
	return nil
}

// RewriteTail makes the log's content durable by rewriting and syncing the last segment. It does
// nothing if the log was closed cleanly at index last. An earlier sync may have failed. On Linux
// the data then stays readable in the page cache, but it is not on disk, and later syncs do not
// write it. Load does the same for the segment list. The log must not be written concurrently.
func (m *Meta) RewriteTail(last uint64) error {
	if m.ReadOnly || m.tail == "" || last == m.lastAtClose {
		return nil
	}
	return rewrite(m.tail)
}

// SetClosed records the log's last index at a clean close. The record is valid until the next
// CommitState, which precedes every truncation.
func (m *Meta) SetClosed(last uint64) error {
	if m.ReadOnly || last == m.lastAtClose {
		return nil
	}
	value := binary.BigEndian.AppendUint64(nil, last)
	return m.update(func(b *bbolt.Bucket) error {
		return b.Put(keyClosed, append(value, checksum(keyClosed, value)...))
	})
}

// GetStable implements types.MetaStore. Term and vote are stored elsewhere.
func (*Meta) GetStable([]byte) ([]byte, error) { return nil, errors.ErrUnsupported }

// SetStable implements types.MetaStore.
func (*Meta) SetStable([]byte, []byte) error { return errors.ErrUnsupported }

// Close implements io.Closer. [Log.Close] does not call it.
func (m *Meta) Close() error {
	if m.db == nil {
		return nil
	}
	return m.db.Close()
}
