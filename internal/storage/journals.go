package storage

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb/storage"
)

// journals tracks the journals that goleveldb has created and not yet removed. goleveldb writes
// only to the last journal. Full journals are synced lazily: a bulk load can fill and remove a
// journal every few milliseconds, and data that was flushed to tables need not reach the disk
// twice.
type journals struct {
	mu      sync.Mutex
	current *safeWriter   // the journal that goleveldb writes to
	full    []*safeWriter // closed by goleveldb, but neither synced nor removed; oldest first
}

func (j *journals) setCurrent(w *safeWriter) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.current = w
}

// deferClose keeps a journal open that goleveldb closes, until syncFull syncs it or discard drops
// it. It returns false, and does nothing, if w is still the current journal.
func (j *journals) deferClose(w *safeWriter) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.current == w {
		return false
	}
	j.full = append(j.full, w)
	return true
}

// syncFull syncs and closes all full journals, oldest first.
func (j *journals) syncFull() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	for len(j.full) > 0 {
		w := j.full[0]
		if err := errors.Join(w.sync(), w.Writer.Close()); err != nil {
			return err
		}
		j.full = j.full[1:]
	}
	return nil
}

// discard closes a full journal that is about to be removed, without syncing it.
func (j *journals) discard(fd storage.FileDesc) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	i := slices.IndexFunc(j.full, func(w *safeWriter) bool { return w.fd == fd })
	if i < 0 {
		return nil
	}
	w := j.full[i]
	j.full = slices.Delete(j.full, i, i+1)
	return w.Writer.Close()
}

// unflushedBytes counts the bytes in the journals. goleveldb has at most one full journal, and
// removes it after the flush of its memtable. That flush needs space too, and can be late; see
// [crashSafeStorage.Create].
type unflushedBytes struct{ current, full atomic.Int64 }

// rotate counts the current journal as full. Only the goroutine that writes may call it.
func (u *unflushedBytes) rotate() {
	u.full.Add(u.current.Load())
	u.current.Store(0)
}

// total returns the bytes of both journals. During rotate it may count one twice, but misses none.
func (u *unflushedBytes) total() int64 {
	current := u.current.Load()
	return current + u.full.Load()
}
