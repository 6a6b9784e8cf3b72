// Package fsync syncs files durably, also on the kinds of ext4 where a plain fsync is not enough; see
// "Linux: ext4" in docs/internals/upstream.md. Simulated disks must not use it.
//
// It also lets Skiff's own tests skip the syncs. A sync takes many milliseconds on macOS, and only a
// test that cuts the power can tell whether it has happened. No option or environment variable of a
// program reaches [SkipInTests]. TestOnlyTestsSkipSyncs in internal/testing/repo checks its callers.
package fsync

import (
	"os"
	"sync"
	"syscall"
)

var skipped bool

// SkipInTests turns syncs off in this process. Call it before the first test starts.
func SkipInTests() { skipped = true }

// Skipped reports whether syncs are off. It is for the options of libraries that sync on their own.
func Skipped() bool { return skipped }

// File syncs a file or directory once. For repeated syncs, keep the result of [For].
func File(f *os.File) error {
	if skipped {
		return nil
	}
	return For(f).Sync()
}

// OSFile is an [os.File], or a type that embeds one.
type OSFile interface {
	syscall.Conn
	Name() string
	Sync() error
}

// plan says how to sync the files of one file system. The zero value is a plain fsync.
type plan struct {
	// dataOnly means that fdatasync is faster than fsync, and no less durable.
	dataOnly bool
	// touch sets the timestamps before a sync, because the kernel skips an inode that looks clean.
	touch bool
	// twice adds an fdatasync, because only a sync with nothing to commit surely flushes the data disk.
	twice bool
}

// Syncer syncs one open file. It does not own the file.
type Syncer struct {
	file OSFile
	plan plan

	// committing keeps one Commit from cleaning the inode that another has just touched.
	committing sync.Mutex
}

// For examines the file system of f, and returns a Syncer that makes the calls that it needs.
func For(f OSFile) *Syncer { return &Syncer{file: f, plan: planFor(f)} }

// Opener returns [os.OpenFile] for a library that keeps its file private, such as bbolt. The function
// stores the Syncer of the opened file in *syncer.
func Opener(syncer **Syncer) func(path string, flag int, mode os.FileMode) (*os.File, error) {
	return func(path string, flag int, mode os.FileMode) (*os.File, error) {
		f, err := os.OpenFile(path, flag, mode)
		if err == nil {
			*syncer = For(f)
		}
		return f, err
	}
}

// Sync makes the file durable, like fsync.
func (s *Syncer) Sync() error {
	if skipped {
		return nil
	}

	if s.plan.touch {
		touch(s.file)
	}
	if err := s.file.Sync(); err != nil {
		return err
	}
	return s.syncAgain()
}

// HasDataSync reports whether SyncData is faster than Sync for blocks that are overwritten.
func (s *Syncer) HasDataSync() bool { return s.plan.dataOnly }

// SyncData is Sync, but may skip the timestamps, which would need a commit of the journal.
func (s *Syncer) SyncData() error {
	if skipped || !s.plan.dataOnly {
		return s.Sync()
	}

	if err := fdatasync(s.file); err != nil {
		return err
	}
	return s.syncAgain()
}

// Commit calls commit, in which a library writes and syncs the file, and makes the result durable.
func (s *Syncer) Commit(commit func() error) error {
	s.committing.Lock()
	defer s.committing.Unlock()

	// bbolt syncs its pages, and then the meta page that refers to them (tx.go, Tx.Commit). If the
	// first sync flushed nothing, a power cut could keep only the meta page.
	if s.plan.touch && !skipped {
		touch(s.file)
	}
	if err := commit(); err != nil {
		return err
	}
	return s.Complete()
}

// Complete makes the file durable after a library's own sync. It makes no call if that was enough.
func (s *Syncer) Complete() error {
	if s.plan.touch {
		return s.Sync()
	}
	return s.syncAgain()
}

// syncAgain follows a successful sync.
func (s *Syncer) syncAgain() error {
	if skipped || !s.plan.twice {
		return nil
	}
	return fdatasync(s.file)
}
