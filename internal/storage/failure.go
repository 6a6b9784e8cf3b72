package storage

import (
	"errors"
	"runtime"
	"strings"
	"sync"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// failure makes the first write error of a state store sticky: no write is attempted after it.
// There are three reasons:
//   - goleveldb may have written a record despite the error, and would reuse its sequence number.
//   - An fsync that succeeds after a failed fsync does not prove that the data is on disk.
//   - goleveldb retries failed background work until it succeeds.
type failure struct {
	mu     sync.Mutex // guards the fields below
	first  error
	last   error       // the latest error of a write or a file removal
	notify func(error) // called with first; may be nil
}

// get returns the first write error, or nil.
func (f *failure) get() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.first
}

// record stores the error of a write, and calls notify if it is the first.
func (f *failure) record(err error) {
	f.mu.Lock()
	f.last = err
	first := f.first == nil
	if first {
		f.first = err
	}
	notify := f.notify
	f.mu.Unlock()
	if first && notify != nil {
		notify(err)
	}
}

// write calls do and records its error. If an earlier write failed, it returns that error without
// calling do.
func (f *failure) write(do func() error) error {
	if err := f.get(); err != nil {
		return err
	}
	err := f.withCause(do())
	if err != nil {
		f.record(err)
	}
	return err
}

// remove calls do, which removes a file. Its error is not sticky, but is kept for withCause.
func (f *failure) remove(do func() error) error {
	err := do()
	if err != nil {
		f.mu.Lock()
		f.last = err
		f.mu.Unlock()
	}
	return err
}

// withCause restores an error chain that goleveldb has flattened: if the text of err contains the
// latest file system error, the result wraps that error too.
func (f *failure) withCause(err error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err == nil || f.last == nil || errors.Is(err, f.last) || !strings.Contains(err.Error(), f.last.Error()) {
		return err
	}
	return &causedError{err, f.last}
}

// causedError wraps an error together with the cause that its text mentions.
type causedError struct{ err, cause error }

func (e *causedError) Error() string   { return e.err.Error() }
func (e *causedError) Unwrap() []error { return []error{e.err, e.cause} }

// OnFailure sets a callback for the store's first write error, replacing any earlier callback. If a
// write has already failed, fn is called immediately. goleveldb's background goroutines may call
// fn, so it must not use the store. fn may be nil.
func (s *Store) OnFailure(fn func(error)) {
	s.failure.mu.Lock()
	err := s.failure.first
	s.failure.notify = fn
	s.failure.mu.Unlock()
	if err != nil && fn != nil {
		fn(err)
	}
}

// SetMeta implements storage.Storage. It points CURRENT at a manifest. If it fails, all later
// writes fail too.
func (s *crashSafeStorage) SetMeta(fd storage.FileDesc) error {
	return s.failure.write(func() error { return s.Files.SetMeta(fd) })
}

// Create implements storage.Storage. It wraps the new file in a safeWriter, whose first error stops
// all writes to the store. A new journal becomes the current journal. A manifest is kept short, see
// [manifestWriter].
func (s *crashSafeStorage) Create(fd storage.FileDesc) (storage.Writer, error) {
	created, err := s.create(fd)
	if err != nil {
		return nil, err
	}
	if fd.Type == storage.TypeManifest {
		return newManifestWriter(created), nil
	}
	if fd.Type == storage.TypeJournal {
		s.journals.setCurrent(created)
		s.unflushed.rotate()
		// Yield to the flush goroutine. goleveldb has just woken it, and is about to signal it
		// again with a non-blocking send (rotateMem). If the goroutine is not waiting on its
		// channel by then, the full memtable stays in memory until the next memtable is full, and
		// compactions miss it. Yield twice: for fairness, one in 61 rounds of the scheduler prefers
		// the global queue, and so returns to this goroutine at once.
		runtime.Gosched()
		runtime.Gosched()
	}
	return created, nil
}

// create creates a file, unless an earlier write has failed.
func (s *crashSafeStorage) create(fd storage.FileDesc) (*safeWriter, error) {
	var w storage.Writer
	err := s.failure.write(func() (err error) { w, err = s.Files.Create(fd); return err })
	if err != nil {
		return nil, err
	}
	return &safeWriter{Writer: w, stor: s, fd: fd}, nil
}

// Remove implements storage.Storage. If the file is a full journal that is still open, Remove
// closes it first, without a sync.
func (s *crashSafeStorage) Remove(fd storage.FileDesc) error {
	if fd.Type == storage.TypeJournal {
		s.unflushed.full.Store(0)
	}
	if err := s.journals.discard(fd); err != nil {
		return err
	}
	return s.failure.remove(func() error { return s.Files.Remove(fd) })
}

// safeWriter is a file that crashSafeStorage has created. After a write or a sync has failed, all
// later writes to the store fail too, see [failure].
type safeWriter struct {
	storage.Writer
	stor      *crashSafeStorage
	fd        storage.FileDesc
	dirSynced bool // the directory has been synced since the file was created
}

// Write implements storage.Writer.
func (w *safeWriter) Write(b []byte) (n int, err error) {
	err = w.stor.failure.write(func() error { n, err = w.Writer.Write(b); return err })
	if w.fd.Type == storage.TypeJournal {
		w.stor.unflushed.current.Add(int64(n))
	}
	return n, err
}

// Sync makes the file's content and directory entry durable. Before a journal, it syncs all earlier
// journals, so that a crash cannot keep a later write and lose an earlier write.
func (w *safeWriter) Sync() error {
	if w.fd.Type == storage.TypeJournal {
		if err := w.stor.journals.syncFull(); err != nil {
			return err
		}
	}
	return w.sync()
}

// sync syncs this file alone and, the first time, its directory.
func (w *safeWriter) sync() error {
	return w.stor.failure.write(func() error {
		if err := w.Writer.Sync(); err != nil || w.dirSynced {
			return err
		}
		if err := w.stor.SyncDirEntries(); err != nil {
			return err
		}
		w.dirSynced = true
		return nil
	})
}

// Close implements storage.Writer. It syncs the current journal before closing it. A full journal,
// which has a successor, stays open and unsynced: goleveldb usually removes it soon, after the
// memtable flush, which saves the sync.
func (w *safeWriter) Close() error {
	if w.fd.Type == storage.TypeJournal && w.stor.journals.deferClose(w) {
		return nil // syncFull or discard closes it later
	}
	if w.fd.Type != storage.TypeJournal {
		return w.Writer.Close()
	}
	return errors.Join(w.Sync(), w.Writer.Close())
}
