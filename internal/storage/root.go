package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/base/fsync"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/goleveldb"
)

// Root is the parent directory of a node's state stores: the current store, a store that is being
// received, and replaced stores that still have open read views. All methods may be called
// concurrently for different stores.
type Root interface {
	// List returns the names of all stores.
	List() ([]string, error)
	// Open returns the files of a store. A store that does not exist is empty.
	Open(name string) (Files, error)
	// Remove deletes a store's files.
	Remove(name string) error
	// Current returns the name of the current store, or fs.ErrNotExist if it was never set.
	Current() (string, error)
	// SetCurrent durably makes a store the current store. After an error, either the old or the new
	// store may be current.
	SetCurrent(name string) error
	// Path returns the path of a file or store, for messages.
	Path(name string) string
	// Free returns the free space on the disk in bytes, if that is known.
	Free() (bytes int64, known bool)
}

// Files is the goleveldb storage of one state store.
type Files interface {
	storage.Storage
	// SyncDirEntries fsyncs the store's directory, so that the directory entries of new files
	// survive a crash.
	SyncDirEntries() error
}

// CurrentFile is the file in a [Root] that contains the name of the current store.
const CurrentFile = "CURRENT"

// statePrefix starts the name of every state store, see [NewStateName].
const statePrefix = "state-"

// IsStateName reports whether name is a valid name for a state store. A corrupt CURRENT file may
// not even contain a valid path.
func IsStateName(name string) bool {
	invalid := func(r rune) bool {
		return !strings.ContainsRune("0123456789abcdefghijklmnopqrstuvwxyz-", r)
	}
	return strings.HasPrefix(name, statePrefix) && !strings.ContainsFunc(name, invalid)
}

// dirRoot is a [Root] on the file system, with one subdirectory per store.
type dirRoot string

// NewDirRoot returns the [Root] at path, and creates the directory if necessary.
func NewDirRoot(path string) (Root, error) {
	return dirRoot(path), os.MkdirAll(path, 0o700)
}

func (r dirRoot) Path(name string) string { return filepath.Join(string(r), name) }

func (r dirRoot) Free() (int64, bool) { return datadir.FreeSpace(string(r)) }

func (r dirRoot) List() ([]string, error) {
	entries, err := os.ReadDir(string(r))
	if err != nil {
		return nil, err
	}

	var states []string
	for _, e := range entries {
		if IsStateName(e.Name()) {
			states = append(states, e.Name())
		}
	}
	return states, nil
}

func (r dirRoot) Open(name string) (Files, error) {
	defer datadir.InheritOwner(r.Path(name)) // the process may drop root while it uses the store
	return openDirFiles(r.Path(name))
}

// Remove waits if no file descriptor is free, or the store would take space until the next start.
func (r dirRoot) Remove(name string) error {
	return descriptors.AwaitDone(func() error { return os.RemoveAll(r.Path(name)) })
}

func (r dirRoot) Current() (string, error) {
	name, err := os.ReadFile(r.Path(CurrentFile))
	return strings.TrimSpace(string(name)), err
}

func (r dirRoot) SetCurrent(name string) error {
	// The store's directory entry must be durable before CURRENT refers to it.
	if err := datadir.SyncDir(string(r)); err != nil {
		return err
	}
	return datadir.WriteFileAtomic(r.Path(CurrentFile), []byte(name))
}

// dirFiles implements [Files] for a directory.
type dirFiles struct {
	storage.Storage
	path    string
	remover *tableRemover
}

func openDirFiles(path string) (Files, error) {
	stor, err := storage.OpenFile(path, false)
	f := dirFiles{Storage: stor, path: path}
	f.remover = newTableRemover(f.unlinkTable, dirRoot(path).Free)
	return f, err
}

// Remove implements storage.Storage. It may return before a table is deleted, see [tableRemover].
func (f dirFiles) Remove(fd storage.FileDesc) error {
	// goleveldb removes a new manifest if SetMeta fails (session_util.go, newManifest). But if only
	// the final sync has failed, CURRENT names that manifest, and the store would never open again.
	if fd.Type == storage.TypeManifest && f.mayBeCurrent(fd) {
		return nil
	}

	if fd.Type != storage.TypeTable {
		return f.Storage.Remove(fd)
	}
	return f.remover.remove(fd.Num, func() error { return f.Storage.Remove(fd) })
}

// mayBeCurrent reports whether CURRENT names a manifest, or cannot be read.
func (f dirFiles) mayBeCurrent(manifest storage.FileDesc) bool {
	current, err := readCurrent(f.path)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	return current == manifest
}

// unlinkTable deletes a table without the lock that goleveldb's own Remove holds. goleveldb needs
// that lock to create and open files, and to log each deletion.
func (f dirFiles) unlinkTable(number int64) {
	fd := storage.FileDesc{Type: storage.TypeTable, Num: number}
	if err := os.Remove(filepath.Join(f.path, fd.String())); err != nil {
		f.Log(err.Error())
	}
}

// Close implements storage.Storage. No file is deleted after it has returned.
func (f dirFiles) Close() error {
	f.remover.close()
	return f.Storage.Close()
}

// Create implements storage.Storage. It waits if no file descriptor is free. Journals and tables
// are written back to the disk as they grow, so that their final sync is short. Tables are also
// buffered.
func (f dirFiles) Create(fd storage.FileDesc) (storage.Writer, error) {
	if fd.Type == storage.TypeManifest {
		return createManifest(filepath.Join(f.path, fd.String()))
	}

	if fd.Type == storage.TypeTable {
		f.remover.cancel(fd.Num)
	}

	w, err := descriptors.Await(func() (storage.Writer, error) { return f.Storage.Create(fd) })
	if err != nil {
		return nil, err
	}

	w = writeBack(goleveldb.WithDurableSync(w), fd)
	if fd.Type == storage.TypeTable {
		w = newTableWriter(w)
	}
	return w, nil
}

// manifestFile replaces goleveldb's own. That one logs a failed sync of the directory without holding
// the log's lock, which is a data race (file_storage.go, fileWrap.Sync).
type manifestFile struct{ *os.File }

func createManifest(path string) (storage.Writer, error) {
	const mode = 0o644 // as goleveldb's other files; the data directory restricts access
	file, err := descriptors.Await(func() (*os.File, error) {
		return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	})
	if err != nil {
		return nil, err
	}
	return manifestFile{file}, nil
}

// Sync also syncs the directory, because the manifest may name new tables. It waits if no file
// descriptor is free.
func (m manifestFile) Sync() error {
	if err := fsync.File(m.File); err != nil {
		return err
	}
	return datadir.SyncDir(filepath.Dir(m.Name()))
}

// Open implements storage.Storage. It waits if no file descriptor is free.
func (f dirFiles) Open(fd storage.FileDesc) (storage.Reader, error) {
	return descriptors.Await(func() (storage.Reader, error) { return f.Storage.Open(fd) })
}

// SetMeta implements storage.Storage. It always syncs the directory: a failed attempt may already
// have changed CURRENT, and then goleveldb's retry skips the sync.
func (f dirFiles) SetMeta(fd storage.FileDesc) error {
	if err := descriptors.AwaitDone(func() error { return f.Storage.SetMeta(fd) }); err != nil {
		return err
	}
	datadir.InheritOwner(filepath.Join(f.path, CurrentFile+".bak")) // the next call overwrites it, perhaps without root
	return f.SyncDirEntries()
}

// GetMeta implements storage.Storage. It returns an error for a corrupt CURRENT file, where
// goleveldb would fall back to an older manifest.
func (f dirFiles) GetMeta() (storage.FileDesc, error) {
	if _, err := readCurrent(f.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return storage.FileDesc{}, err
	}

	// An interrupted creation can leave an empty CURRENT.0, which goleveldb reports as corruption.
	if interrupted, err := readOnlyFiles(f.path).creationInterrupted(); interrupted && err == nil {
		return storage.FileDesc{}, fs.ErrNotExist
	}
	return f.Storage.GetMeta()
}

// readCurrent returns the manifest that CURRENT names, and verifies that it exists. It returns
// fs.ErrNotExist if there is no CURRENT.
func readCurrent(dir string) (fd storage.FileDesc, err error) {
	file := filepath.Join(dir, CurrentFile)
	data, err := os.ReadFile(file)
	if err != nil {
		return fd, err
	}

	fd.Type = storage.TypeManifest
	_, err = fmt.Sscanf(string(data), "MANIFEST-%d\n", &fd.Num)
	if err != nil || string(data) != fd.String()+"\n" {
		return fd, &DamageError{file, fmt.Errorf("it names %q", data)}
	}

	if _, err := os.Stat(filepath.Join(dir, fd.String())); errors.Is(err, fs.ErrNotExist) {
		return fd, &DamageError{file, fmt.Errorf("it names %s, which is not there%s", fd, previousManifestAdvice(dir))}
	}
	return fd, nil
}

// previousManifestAdvice tells how to open a store whose new manifest was removed after a failed
// SetMeta. It returns "" if the previous manifest is missing too. Only the operator knows whether
// the open has failed; otherwise the previous manifest may lack writes.
func previousManifestAdvice(dir string) string {
	previous, _ := os.ReadFile(filepath.Join(dir, CurrentFile+".bak"))
	if info, err := os.Stat(filepath.Join(dir, strings.TrimSpace(string(previous)))); err != nil || info.IsDir() {
		return ""
	}
	return `. If the previous open failed with "newManifest error", no data is lost: ` +
		"save a copy of the directory, and copy CURRENT.bak over CURRENT"
}

func (f dirFiles) SyncDirEntries() error { return datadir.SyncDir(f.path) }

// memoryRoot is an in-memory [Root]. Its stores exist only while they are open.
type memoryRoot struct {
	mu      sync.Mutex
	current string
}

// NewMemoryRoot returns an empty root in memory.
func NewMemoryRoot() Root { return &memoryRoot{} }

func (*memoryRoot) Path(name string) string { return name }
func (*memoryRoot) Free() (int64, bool)     { return 0, false }

func (*memoryRoot) List() ([]string, error)    { return nil, nil }
func (*memoryRoot) Open(string) (Files, error) { return newMemoryFiles(), nil }
func (*memoryRoot) Remove(string) error        { return nil }

func (r *memoryRoot) Current() (string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == "" {
		return "", fs.ErrNotExist
	}
	return r.current, nil
}

func (r *memoryRoot) SetCurrent(name string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.current = name
	return nil
}

// memoryFiles implements [Files] in memory.
type memoryFiles struct {
	storage.Storage
	opening sync.Mutex
}

func newMemoryFiles() Files { return &memoryFiles{Storage: storage.NewMemStorage()} }

func (*memoryFiles) SyncDirEntries() error { return nil }

// Open implements storage.Storage, for any number of readers per file. goleveldb's memory storage
// allows only one, but a reader keeps working after it is closed.
func (f *memoryFiles) Open(fd storage.FileDesc) (storage.Reader, error) {
	f.opening.Lock()
	defer f.opening.Unlock()
	r, err := f.Storage.Open(fd)
	if err != nil {
		return nil, err
	}
	return closedReader{r}, r.Close()
}

// closedReader is a file in memory that needs no further Close.
type closedReader struct{ storage.Reader }

func (closedReader) Close() error { return nil }
