package outbox

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// diskReserve is the disk space, in bytes, that Put leaves free. goleveldb cannot be opened on a
// full disk, so pending events could then be neither delivered nor removed.
const diskReserve = 64 << 20

// compactEvery is the minimum number of delivered bytes between two manual compactions, which
// reclaim disk space. With a larger backlog the threshold is the backlog's size, because a
// compaction may rewrite the pending events. goleveldb compacts by itself only after many writes.
const compactEvery = 8 << 20

// checkNew returns an error unless the database is empty. It is called if there are no parts. An
// outbox writes a part first, so any other key belongs to another program.
func (s *spool) checkNew() error {
	it := s.db.NewIterator(nil, nil)
	defer it.Release()
	if it.Next() {
		return fmt.Errorf("%w: the directory contains a goleveldb that is not an outbox", skiff.ErrMismatch)
	}
	return it.Error()
}

// open opens the database. The caller holds s.disk, unless the spool is not shared yet.
func (s *spool) open() error {
	files, err := s.files()
	if err != nil {
		return err
	}
	// Events are read once and in order, soon after they were written.
	db, err := storage.OpenDB(files, s.dir, &opt.Options{BlockCacheCapacity: 1 << 20, BlockSize: 32 << 10, WriteBuffer: groupBytes, DisableBufferPool: true})
	if err != nil {
		return errors.Join(err, files.Close())
	}
	s.db, s.opened = db, files
	return nil
}

// closeDB closes the database.
func (s *spool) closeDB() error {
	s.compaction.Wait()
	_ = s.reopen() // removes events whose Put has failed
	s.disk.Lock()
	defer s.disk.Unlock()
	if s.db == nil {
		return nil
	}
	err := errors.Join(s.db.Close(), s.opened.Close())
	s.db = nil
	datadir.KeepOwner(s.dir)
	return err
}

// get decodes the JSON value of key into v. If the key does not exist, v is unchanged.
func get(db *leveldb.DB, key []byte, v any) error {
	text, err := db.Get(key, nil)
	if errors.Is(err, leveldb.ErrNotFound) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(text, v)
	}
	return err
}

func encode(c counters) []byte {
	text, _ := json.Marshal(c) // cannot fail: only numbers
	return text
}

// use calls do with the database. goleveldb refuses all writes after an error, so use then closes
// the database, and the next call reopens it.
func (s *spool) use(do func(*leveldb.DB) error) error {
	s.disk.RLock()
	if s.db == nil {
		s.disk.RUnlock()
		if err := s.reopen(); err != nil {
			return err
		}
		s.disk.RLock()
	}
	db := s.db
	err := leveldb.ErrClosed
	if db != nil {
		err = do(db)
	}
	s.disk.RUnlock()
	if err == nil {
		return nil
	}
	s.disk.Lock()
	defer s.disk.Unlock()
	if s.db == db && db != nil {
		_ = errors.Join(db.Close(), s.opened.Close()) // keep the original error
		s.db = nil
	}
	return fmt.Errorf("outbox %s: %w", s.dir, err)
}

// errOtherDisk means that acknowledged events are missing after a reopen, for example because the
// disk was unmounted and the path now leads to another directory.
var errOtherDisk = errors.New("stored events are missing from the directory; if its disk was unmounted or replaced, mount the original disk")

// reopen opens the database after an error, and reconciles it with the state in memory:
//   - Events whose Put has failed can be on disk anyway. They are removed, because their callers
//     may have put them again.
//   - The removal of delivered events is not synced. It may have been lost, or applied despite an
//     error. reopen repeats and syncs it before the events' part can be forgotten.
func (s *spool) reopen() error {
	s.disk.Lock()
	defer s.disk.Unlock()
	if s.db != nil {
		return nil
	}
	if err := s.open(); err != nil {
		return fmt.Errorf("outbox %s: %w", s.dir, err)
	}
	s.mu.Lock()
	made := len(s.parts) > 0
	s.mu.Unlock()
	if !made {
		return nil // creation failed; writing keys without a part would make checkNew refuse it
	}
	if err := s.restore(); err != nil {
		_ = errors.Join(s.db.Close(), s.opened.Close())
		s.db = nil
		return fmt.Errorf("outbox %s: %w", s.dir, err)
	}
	return nil
}

// restore makes the database match put, dropped and parts. The caller holds s.disk exclusively,
// which keeps other writers out.
func (s *spool) restore() error {
	var put, dropped counters // the values on disk
	if err := errors.Join(get(s.db, putKey, &put), get(s.db, droppedKey, &dropped)); err != nil {
		return err
	}
	s.mu.Lock()
	lost, parts := put.Last < s.put.Last, s.parts
	put = s.put
	if dropped.Last < s.dropped.Last {
		dropped = s.dropped
	}
	s.mu.Unlock()
	if lost {
		return errOtherDisk
	}
	var b leveldb.Batch
	for _, p := range parts {
		b.Put(numbered(partPrefix, p.first), p.encode())
	}
	b.Put(putKey, encode(put))
	b.Put(droppedKey, encode(dropped))
	it := s.db.NewIterator(util.BytesPrefix([]byte(eventPrefix)), nil)
	defer it.Release()
	for ok := it.First(); ok && bytes.Compare(it.Key(), numbered(eventPrefix, dropped.Last)) <= 0; ok = it.Next() {
		b.Delete(it.Key())
	}
	for ok := it.Seek(numbered(eventPrefix, put.Last+1)); ok; ok = it.Next() {
		b.Delete(it.Key())
	}
	err := it.Error()
	if err == nil {
		err = s.db.Write(&b, &opt.WriteOptions{Sync: true})
	}
	if err == nil {
		s.mu.Lock()
		s.dropped = dropped
		s.mu.Unlock()
	}
	return err
}
