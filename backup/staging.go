package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/gofrs/flock"

	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// staging is a sibling of the target directory, in which a restore builds the data. It is locked
// until close.
type staging struct {
	target, path string      // the directory to restore into, and the staging directory
	oldTarget    fs.FileInfo // the target if it is an existing empty directory, otherwise nil
	lock         *flock.Flock
}

// openStaging checks that the target is missing or a replaceable empty directory, and creates and
// locks the staging directory. It removes the leftovers of an interrupted restore.
func openStaging(dir string) (*staging, error) {
	target, err := datadir.Abs(dir)
	if err != nil {
		return nil, err
	}
	if real, err := filepath.EvalSymlinks(target); err == nil {
		target = real
	}

	s := &staging{target: target, path: target + ".restoring"}
	s.oldTarget, err = os.Lstat(target)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if err == nil {
		if !s.oldTarget.IsDir() {
			return nil, fmt.Errorf("%w: %s is not a directory", fs.ErrExist, target)
		}
		if entries, err := os.ReadDir(target); err != nil || len(entries) > 0 {
			return nil, s.explainUnusableTarget(err)
		}
	}

	if err := datadir.MakeDir(s.path); err != nil {
		return nil, s.explainUnusableTarget(err)
	}
	s.lock = flock.New(filepath.Join(s.path, "LOCK"))
	if err := s.tryLock(); err != nil {
		return nil, errors.Join(err, s.lock.Close())
	}

	if err := s.prepare(); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return s, nil
}

// prepare removes the leftovers of an interrupted restore. If the target exists, prepare rehearses
// the final rename: it replaces the target with an empty directory of the same owner and mode. So a
// mount point or a missing permission fails now, and not after hours of restoring.
func (s *staging) prepare() error {
	if err := os.RemoveAll(s.dataDir()); err != nil || s.oldTarget == nil { // nil: no target to replace
		return err
	}

	datadir.GiveTo(s.path, s.oldTarget) // the data inherits the owner of the target
	if err := os.Mkdir(s.dataDir(), 0o700); err != nil {
		return err
	}
	datadir.GiveTo(s.dataDir(), s.oldTarget)

	if err := errors.Join(os.Chmod(s.dataDir(), s.oldTarget.Mode()), replaceDir(s.dataDir(), s.target)); err != nil {
		return s.explainUnusableTarget(err)
	}
	return nil
}

// explainUnusableTarget adds to err why the target cannot be replaced, and suggests another
// directory.
func (s *staging) explainUnusableTarget(err error) error {
	suggestion := filepath.Join(s.target, "restored") // works for a mount point, and for a read-only parent
	if entries, _ := os.ReadDir(s.target); len(entries) > 0 {
		err = fmt.Errorf("%w: the directory contains %q", fs.ErrExist, entries[0].Name())
	}
	if _, statErr := os.Stat(filepath.Join(s.target, "skiff.json")); statErr == nil { // the target is a data directory
		suggestion = s.target + "-restored"
	}
	return fmt.Errorf("%w; name a new directory, such as %s", err, suggestion)
}

// tryLock locks the staging directory, or fails if another restore uses it.
func (s *staging) tryLock() error {
	locked, err := s.lock.TryLock()
	if err == nil && (!locked || !s.lockFileStillInPlace()) {
		return &datadir.InUseError{Dir: s.path, Holder: "another restore"}
	}
	return err
}

// lockFileStillInPlace reports whether the locked file is still at its path. Another restore may
// have just finished and removed it.
func (s *staging) lockFileStillInPlace() bool {
	locked, err := s.lock.Stat()
	if err != nil {
		return false
	}
	atPath, err := os.Stat(s.lock.Path())
	return err == nil && os.SameFile(locked, atPath)
}

// dataDir returns the path of the data directory that becomes the target.
func (s *staging) dataDir() string { return filepath.Join(s.path, "data") }

// publish makes the restored data the target. It first marks the data, so that the node checks at its
// first start that no other cluster has a member at its address.
func (s *staging) publish() error {
	if err := datadir.SetUntried(s.dataDir()); err != nil {
		return err
	}
	return s.finish()
}

// finish renames the complete data directory to the target, and syncs the parent directory.
func (s *staging) finish() error {
	if err := replaceDir(s.dataDir(), s.target); err != nil {
		return err
	}

	// The rename is not undone, because a node may already have started in the target.
	if err := datadir.SyncDir(filepath.Dir(s.target)); err != nil {
		return fmt.Errorf("the directory is complete, but a power loss can still remove it: %w; "+
			"check the disk, and run 'sync' before you start the node", err)
	}
	return nil
}

// close removes the staging directory and releases the lock.
func (s *staging) close() error { return errors.Join(os.RemoveAll(s.path), s.lock.Close()) }
