// Package outfile writes files that users have named, such as backups: atomically, and at a limited rate.
package outfile

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/skiffdb/skiff/internal/base/fsync"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// File is an output file named by the user. A regular file is replaced atomically once its
// content is complete and synced, and keeps its mode and owner. Other files, such as /dev/stdout or
// a named pipe, are written directly.
type File struct {
	*os.File
	Path string // final path with symlinks resolved; empty if the file is written directly
}

// removeLeftovers removes the temporary files that killed commands left next to path. A temporary
// file counts as abandoned if it has not been modified for an hour.
func removeLeftovers(path string) {
	dir, name := filepath.Split(path)
	entries, _ := os.ReadDir(cmp.Or(dir, ".")) // creating the file returns the error
	tempName := regexp.MustCompile(`^` + regexp.QuoteMeta(name) + `\.\d+\.tmp$`)
	for _, e := range entries {
		info, err := e.Info()
		if err == nil && tempName.MatchString(e.Name()) && time.Since(info.ModTime()) > time.Hour {
			_ = os.Remove(dir + e.Name())
		}
	}
}

// maxLinks is the number of symbolic links that Linux follows.
const maxLinks = 40

// Replace opens a temporary file that Commit renames to path. old is the file there, or nil.
func Replace(path string, old fs.FileInfo) (*File, error) {
	// Follow symlinks, so that the rename replaces the target and not the link. The target need not
	// exist yet.
	for range maxLinks {
		target, err := os.Readlink(path)
		if err != nil {
			break // not a link
		}
		if !filepath.IsAbs(target) {
			target = filepath.Dir(path) + string(filepath.Separator) + target
		}
		path = target
	}

	removeLeftovers(path)
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.tmp")
	if err != nil {
		if failed := new(fs.PathError); errors.As(err, &failed) {
			failed.Path = path // report the user's path, not the temporary file
		}
		return nil, err
	}

	o := &File{f, path}
	if old != nil {
		if err := o.copyOwnerAndMode(old); err != nil {
			o.Discard()
			return nil, err
		}
	}
	return o, nil
}

// copyOwnerAndMode gives f the owner and mode of the file that it replaces. If the owner cannot be
// set, which may require root, f loses its group and other permissions, because its group may
// differ from the old file's.
func (f *File) copyOwnerAndMode(old fs.FileInfo) error {
	mode := old.Mode().Perm()
	if setOwner(f.File, old) != nil {
		mode &= 0o700
	}

	// On an SMB share or a FAT disk, all files have one mode, and chmod can fail.
	err := f.Chmod(mode)
	if now, statErr := f.Stat(); statErr == nil && now.Mode() == old.Mode() {
		return nil
	}
	return err
}

// Commit syncs the temporary file and renames it to f.Path. A file that is written directly, such
// as a pipe, has no Path and is only closed.
func (f *File) Commit() error { return CommitAll(f) }

// CommitAll commits files that belong together. It syncs all of them before it renames any, so that
// only a failed rename can leave some replaced and others not.
func CommitAll(files ...*File) error {
	var err error
	var temporary []*File
	for _, f := range files {
		if f.Path != "" {
			temporary = append(temporary, f)
			err = errors.Join(err, fsync.File(f.File))
		}
		err = errors.Join(err, f.Close())
	}

	for i, f := range temporary {
		if err == nil {
			if err = os.Rename(f.Name(), f.Path); err != nil && i > 0 {
				err = fmt.Errorf("%w; %s is already replaced, so run the command again", err, temporary[i-1].Path)
			}
		}
		if err != nil {
			_ = os.Remove(f.Name())
		}
	}
	if err != nil {
		return err
	}

	for _, f := range temporary {
		err = errors.Join(err, datadir.SyncDir(filepath.Dir(f.Path)))
	}
	return err
}

// Discard closes the file, and removes it if it is a temporary file. The old file at Path is left
// unchanged.
func (f *File) Discard() {
	_ = f.Close()
	if f.Path != "" {
		_ = os.Remove(f.Name())
	}
}
