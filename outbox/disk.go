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

// diskReserve is the room on the disk that events leave free. Without any, the database cannot be opened, so events that wait could
// not be delivered and removed.
const diskReserve = 64 << 20

// compactEvery is after how many bytes of delivered events the disk gets their room back, or after more while many wait, since these
// may be copied. The database does it by itself only when much is written.
const compactEvery = 8 << 20

// checkNew returns an error if the database is another program's. An outbox begins with a part.
func (s *spool) checkNew() error {
	it := s.db.NewIterator(nil, nil)
	defer it.Release()
	if it.Next() {
		return fmt.Errorf("%w: it has a goleveldb that is no outbox", skiff.ErrMismatch)
	}
	return it.Error()
}

// open opens the database. The caller holds disk, unless nobody else uses the spool.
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
	_ = s.reopen() // which removes events whose Put has returned an error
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

// get decodes a record. Without one, v stays as it is.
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
	text, _ := json.Marshal(c) // it has numbers only
	return text
}

// use calls do with the database. After an error, goleveldb refuses all writes, so the database is opened again for the next
// call.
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
		_ = errors.Join(db.Close(), s.opened.Close()) // the first error says why
		s.db = nil
	}
	return fmt.Errorf("outbox %s: %w", s.dir, err)
}

// errOtherDisk means that a disk has gone, such as one that was unmounted, and that the directory is another one.
var errOtherDisk = errors.New("the directory has lost events that were stored; if another disk is mounted there, put the first one back")

// reopen opens the database after an error. Events whose Put has returned that error can be on the disk nevertheless, and
// are removed: their callers may have put them again. The removal of delivered events is not synced, so it can be undone, or done
// although it has returned an error. Here it is done and synced, before a part that they belong to is forgotten.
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
		return nil // it has failed while it was made, and without a part it would be no outbox
	}
	if err := s.restore(); err != nil {
		_ = errors.Join(s.db.Close(), s.opened.Close())
		s.db = nil
		return fmt.Errorf("outbox %s: %w", s.dir, err)
	}
	return nil
}

// restore makes the database agree with put, gone and parts. These change only while disk is held.
func (s *spool) restore() error {
	var put, dropped counters // on the disk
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
