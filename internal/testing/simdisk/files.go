package simdisk

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"

	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/storage"
)

// root implements storage.Root, with the same steps as the implementation for a real directory.
type root struct{ *volume }

const stateName = "state"

// currentName is the directory key for goleveldb's CURRENT file, which names the manifest.
var currentName leveldb.FileDesc

func sortedNames[I any](names map[string]I) []string { return slices.Sorted(maps.Keys(names)) }

// Path implements storage.Root.
func (r root) Path(name string) string { return path.Join(diskPath, stateName, name) }

// Free implements storage.Root. It does not wait for a frozen disk, like statfs.
func (r root) Free() (int64, bool) {
	r.disk.mu.Lock()
	defer r.disk.mu.Unlock()
	return r.disk.faults.free, r.disk.faults.free > 0
}

// List implements storage.Root.
func (r root) List() (states []string, err error) {
	err = r.doAtomic(Read, stateName, func(c *content) error {
		states = slices.DeleteFunc(sortedNames(c.states.Now), func(name string) bool {
			return !storage.IsStateName(name)
		})
		return nil
	})
	return states, err
}

// Current implements storage.Root.
func (r root) Current() (name string, err error) {
	err = r.doAtomic(Read, path.Join(stateName, storage.CurrentFile), func(c *content) error {
		current := c.states.Now[storage.CurrentFile]
		if current == nil {
			return fs.ErrNotExist
		}
		name = string(current.Data)
		return nil
	})
	return name, err
}

// SetCurrent implements storage.Root. It syncs the directory, renames a file that was written and
// synced, and syncs the directory again.
func (r root) SetCurrent(name string) error {
	if err := r.syncNames(); err != nil {
		return err
	}

	err := r.doAtomic(replace, path.Join(stateName, storage.CurrentFile), func(c *content) error {
		c.states.Change(storage.CurrentFile, newFile([]byte(name)))
		return nil
	})
	if err != nil {
		return err
	}
	return r.syncNames()
}

func (r root) syncNames() error {
	return r.doAtomic(Sync, stateName, func(c *content) error { c.states.Sync(); return nil })
}

// Open implements storage.Root.
func (r root) Open(name string) (storage.Files, error) {
	f := &files{volume: r.volume, name: name}
	err := r.doAtomic(Read, f.path(), func(c *content) error {
		if r.states[name] {
			return fmt.Errorf("state %s is open already", name)
		}
		if f.state = c.states.Now[name]; f.state != nil {
			r.states[name] = true
		}
		return nil
	})
	if err != nil || f.state != nil {
		return f, err
	}

	return f, r.doAtomic(create, f.path(), func(c *content) error {
		f.state = &inode{files: NewDirectory(map[leveldb.FileDesc]*inode{})}
		c.states.Change(name, f.state)
		r.states[name] = true
		return nil
	})
}

// Remove implements storage.Root. It removes all files in no particular order, and then the
// directory.
func (r root) Remove(name string) error {
	var state *inode
	var fds []leveldb.FileDesc
	elem := path.Join(stateName, name)
	err := r.doAtomic(Read, elem, func(c *content) error {
		if state = c.states.Now[name]; state != nil {
			fds = slices.Collect(maps.Keys(state.files.Now))
		}
		return nil
	})
	if err != nil || state == nil {
		return err
	}

	for _, fd := range fds {
		err := r.doAtomic(remove, path.Join(elem, fd.String()), func(*content) error {
			state.files.Change(fd, nil)
			return nil
		})
		if err != nil {
			return err
		}
	}

	return r.doAtomic(remove, elem, func(c *content) error {
		c.states.Change(name, nil)
		return nil
	})
}

// files implements storage.Files, the files of one state.
type files struct {
	*volume
	name  string
	state *inode // its content is guarded by disk.mu
}

func (f *files) path(elem ...string) string {
	return path.Join(append([]string{stateName, f.name}, elem...)...)
}

// SyncDirEntries implements storage.Files.
func (f *files) SyncDirEntries() error {
	return f.doAtomic(Sync, f.path(), func(*content) error { f.state.files.Sync(); return nil })
}

// The rest implements goleveldb's Storage.

// Lock implements goleveldb's Storage. The lock is taken by Open.
func (f *files) Lock() (leveldb.Locker, error) { return locked{}, nil }

type locked struct{}

func (locked) Unlock() {}

// Log implements goleveldb's Storage.
func (f *files) Log(string) {}

// Close implements goleveldb's Storage.
func (f *files) Close() error {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if !f.states[f.name] {
		return leveldb.ErrClosed
	}
	delete(f.states, f.name)
	return nil
}

// SetMeta implements goleveldb's Storage. It renames a file that was written and synced, and syncs
// the directory.
func (f *files) SetMeta(fd leveldb.FileDesc) error {
	err := f.doAtomic(replace, f.path(storage.CurrentFile), func(*content) error {
		f.state.files.Change(currentName, newFile([]byte(fd.String())))
		return nil
	})
	if err != nil {
		return err
	}
	return f.SyncDirEntries()
}

// GetMeta implements goleveldb's Storage.
func (f *files) GetMeta() (fd leveldb.FileDesc, err error) {
	err = f.doAtomic(Read, f.path(storage.CurrentFile), func(*content) error {
		current := f.state.files.Now[currentName]
		if current == nil {
			return fs.ErrNotExist
		}
		for named := range f.state.files.Now {
			if !named.Zero() && named.String() == string(current.Data) {
				fd = named
				return nil
			}
		}
		return fmt.Errorf("%s, which CURRENT names, is not there", current.Data)
	})
	return fd, err
}

// List implements goleveldb's Storage.
func (f *files) List(types leveldb.FileType) (fds []leveldb.FileDesc, err error) {
	err = f.doAtomic(Read, f.path(), func(*content) error {
		fds = slices.DeleteFunc(SortedFiles(f.state.files.Now), func(fd leveldb.FileDesc) bool {
			return fd.Type&types == 0
		})
		return nil
	})
	return fds, err
}

// Open implements goleveldb's Storage.
func (f *files) Open(fd leveldb.FileDesc) (leveldb.Reader, error) {
	r := &reader{files: f, fd: fd}
	err := f.doAtomic(Read, f.path(fd.String()), func(*content) error {
		file := f.state.files.Now[fd]
		if file == nil {
			return fs.ErrNotExist
		}
		r.data = bytes.NewReader(slices.Clip(file.Data))
		return nil
	})
	if err != nil {
		return nil, err
	}
	return r, nil
}

// Create implements goleveldb's Storage. It truncates an existing file.
func (f *files) Create(fd leveldb.FileDesc) (leveldb.Writer, error) {
	w := &writer{files: f, fd: fd}
	err := f.doAtomic(create, f.path(fd.String()), func(*content) error {
		if w.file = f.state.files.Now[fd]; w.file != nil {
			w.file.Truncate()
			return nil
		}
		w.file = &inode{}
		f.state.files.Change(fd, w.file)
		return nil
	})
	if err != nil {
		return nil, err
	}
	return w, nil
}

// Remove implements goleveldb's Storage.
func (f *files) Remove(fd leveldb.FileDesc) error {
	return f.doAtomic(remove, f.path(fd.String()), func(*content) error {
		if f.state.files.Now[fd] == nil {
			return fs.ErrNotExist
		}
		f.state.files.Change(fd, nil)
		return nil
	})
}

// Rename implements goleveldb's Storage. goleveldb uses it only for repairs.
func (f *files) Rename(_, _ leveldb.FileDesc) error { return errors.ErrUnsupported }

// reader implements goleveldb's Reader. It reads the content as of Open.
type reader struct {
	*files
	fd   leveldb.FileDesc
	data *bytes.Reader
}

func (r *reader) Read(b []byte) (n int, err error) {
	err = r.doAtomic(Read, r.path(r.fd.String()), func(*content) error {
		n, err = r.data.Read(b)
		return err
	})
	return n, err
}

func (r *reader) ReadAt(b []byte, at int64) (n int, err error) {
	err = r.doAtomic(Read, r.path(r.fd.String()), func(*content) error {
		n, err = r.data.ReadAt(b, at)
		if f := &r.disk.faults; f.badSector != nil && r.fd.Type == leveldb.TypeTable &&
			bytes.Contains(b[:n], []byte(f.badText)) {
			n, err = 0, &fs.PathError{Op: "read", Path: path.Join(diskPath, r.path(r.fd.String())), Err: f.badSector}
		}
		return err
	})
	return n, err
}

func (r *reader) Seek(offset int64, whence int) (int64, error) { return r.data.Seek(offset, whence) }

func (r *reader) Close() error { return nil }

// writer implements goleveldb's Writer.
type writer struct {
	*files
	fd   leveldb.FileDesc
	file *inode
}

// Write appends b to the file. A failed write appends a random prefix of b.
func (w *writer) Write(b []byte) (n int, err error) {
	err = w.do(create, w.path(w.fd.String()), func(_ *content, fault error) error {
		n = len(b)
		if fault != nil {
			n = w.disk.random.IntN(len(b) + 1)
		}
		if data := w.file.Data; cap(data)-len(data) < n { // append's smaller steps would copy a journal five times
			w.file.Data = slices.Grow(data, len(data)+n)
		}
		w.file.Data = append(w.file.Data, b[:n]...)
		return fault
	})
	return n, err
}

// Sync syncs the file, and after a manifest also the directory, as goleveldb's own storage does.
func (w *writer) Sync() error {
	err := w.do(Sync, w.path(w.fd.String()), func(_ *content, fault error) error {
		if fault != nil {
			w.file.FailSync(w.disk.random)
			return fault
		}
		w.file.Sync()
		return nil
	})
	if err != nil || w.fd.Type != leveldb.TypeManifest {
		return err
	}
	return w.SyncDirEntries()
}

func (w *writer) Close() error { return nil }
