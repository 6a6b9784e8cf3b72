package outbox

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// diskReserve is the disk space, in bytes, that Put leaves free. goleveldb cannot be opened on a
// full disk, so pending events could then be neither delivered nor removed.
const diskReserve = 64 << 20

// minCompactBytes is the minimum number of delivered bytes between two manual compactions, which
// reclaim disk space. With a larger backlog the threshold is the backlog's size, because a
// compaction may rewrite the pending events. goleveldb compacts by itself only after many writes.
const minCompactBytes = 8 << 20

// checkOnlySpoolKeys returns an error if the database belongs to another program. It is called if
// the database has no key with partPrefix. An outbox writes such a key first, so its own database is
// then empty, unless damage has lost that key.
func (s *spool) checkOnlySpoolKeys() error {
	it := s.db.NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		if !isSpoolKey(it.Key()) {
			return errNotOutbox
		}
	}
	return it.Error()
}

// open opens the database. The caller holds s.dbMu, unless the spool is not shared yet.
func (s *spool) open() error {
	files, err := s.openFiles()
	if err != nil {
		return err
	}

	// Events are read once and in order, soon after they were written.
	db, err := storage.OpenDB(files, s.dir, &opt.Options{
		BlockCacheCapacity: 1 << 20,
		BlockSize:          32 << 10,
		WriteBuffer:        groupBytes,
		DisableBufferPool:  true,
	})
	if err != nil {
		return errors.Join(err, files.Close())
	}

	err = s.noteDamage(files)
	if err == nil && s.options.path != "" {
		s.journal, err = openJournalFile(s.options.path)
	}
	if err != nil {
		return errors.Join(err, db.Close(), files.Close())
	}

	s.db, s.dbFiles = db, files
	datadir.KeepOwner(s.dir) // the process may drop root before it reopens the database
	return nil
}

// closeDB waits for a running compaction, and closes the database for good.
func (s *spool) closeDB() error {
	s.compaction.Wait()
	_ = s.reopen() // removes events whose Put has failed

	s.dbMu.Lock()
	defer s.dbMu.Unlock()
	s.dbClosed = true
	if s.db == nil {
		return nil
	}

	err := errors.Join(s.db.Close(), s.dbFiles.Close())
	s.db = nil
	datadir.KeepOwner(s.dir) // after a run as root, give the new files to the directory's owner
	return s.dbError(err)
}

// getJSON decodes the JSON value of key into v. If the key does not exist, v is unchanged.
func getJSON(db *leveldb.DB, key []byte, v any) error {
	text, err := db.Get(key, nil)
	if errors.Is(err, leveldb.ErrNotFound) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(text, v)
	}
	return err
}

func encodeCounters(c counters) []byte {
	text, _ := json.Marshal(c) // cannot fail: only numbers and text
	return text
}

// withDB calls do with the database. goleveldb refuses all writes after an error, so withDB closes
// the database if do fails, and the next call reopens it.
func (s *spool) withDB(do func(*leveldb.DB) error) error {
	s.dbMu.RLock()
	if s.db == nil {
		s.dbMu.RUnlock()
		if err := s.reopen(); err != nil {
			return err
		}
		s.dbMu.RLock()
	}

	db := s.db
	err := leveldb.ErrClosed
	if db != nil {
		err = do(db)
	}
	s.dbMu.RUnlock()
	if err == nil {
		return nil
	}

	s.dbMu.Lock()
	defer s.dbMu.Unlock()
	if s.db == db && db != nil { // no other goroutine has closed it meanwhile
		_ = errors.Join(db.Close(), s.dbFiles.Close()) // keep the original error
		s.db = nil
	}
	return s.dbError(err)
}

// dbError adds the directory to an error of the database, and makes damage match
// [skiff.ErrCorrupt]. Any call can report damage, since a compaction may have found it.
func (s *spool) dbError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("outbox %s: %w", s.dir, asCorrupt(storage.Damaged(s.dir, err)))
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
	s.dbMu.Lock()
	defer s.dbMu.Unlock()
	if s.db != nil {
		return nil
	}
	if s.dbClosed {
		return ErrClosed
	}

	if err := s.open(); err != nil {
		return s.dbError(err)
	}

	s.mu.Lock()
	hasParts := len(s.parts) > 0
	s.mu.Unlock()
	if !hasParts {
		return nil // creation failed; writing keys without a part could alter a foreign database
	}

	if err := s.reconcile(); err != nil {
		_ = errors.Join(s.db.Close(), s.dbFiles.Close())
		s.db = nil
		return s.dbError(err)
	}
	return nil
}

// reconcile makes a reopened database match the state in memory; see reopen. Afterwards it holds
// only the events after s.dropped.Last (delivered) up to s.stored.Last (acknowledged by Put). The
// caller holds s.dbMu exclusively, which keeps other writers out.
func (s *spool) reconcile() error {
	var storedOnDisk, droppedOnDisk counters
	if err := errors.Join(
		getJSON(s.db, storedKey, &storedOnDisk),
		getJSON(s.db, droppedKey, &droppedOnDisk),
	); err != nil {
		return err
	}

	s.mu.Lock()
	parts := s.parts
	stored := s.stored
	dropped := s.dropped
	s.mu.Unlock()
	if droppedOnDisk.Last >= dropped.Last { // a removal may have been applied despite an error
		dropped = droppedOnDisk
	}
	if storedOnDisk.Last < stored.Last { // acknowledged events are missing
		return errOtherDisk
	}

	var b leveldb.Batch
	for _, p := range parts {
		b.Put(numberedKey(partPrefix, p.first), p.encode())
	}
	b.Put(storedKey, encodeCounters(stored))
	b.Put(droppedKey, encodeCounters(dropped))

	it := s.db.NewIterator(util.BytesPrefix([]byte(eventPrefix)), nil)
	defer it.Release()
	lastDroppedKey := numberedKey(eventPrefix, dropped.Last)
	for ok := it.First(); ok && bytes.Compare(it.Key(), lastDroppedKey) <= 0; ok = it.Next() {
		b.Delete(it.Key()) // a delivered event
	}
	for ok := it.Seek(numberedKey(eventPrefix, stored.Last+1)); ok; ok = it.Next() {
		b.Delete(it.Key()) // an event whose Put has failed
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
