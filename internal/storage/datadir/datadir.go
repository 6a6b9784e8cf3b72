// Package datadir manages the lock and the identity of a node's data directory.
//
//	LOCK        locked while the directory is open; names the process
//	skiff.json  the identity, see [Identity]
//	raft/       the raft log, term and vote
//	state/      the database
//
// Of these, this package reads and writes only LOCK and skiff.json. [Dir.Path] returns the paths of
// the others. The package also has helpers for durable writes, file ownership and free space.
package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"

	"github.com/gofrs/flock"

	"github.com/skiffdb/skiff/internal/base/errs"
)

const (
	lockName     = "LOCK"
	identityName = "skiff.json"
	raftName     = "raft"
)

// Dir is an open data directory. All methods may be called concurrently.
type Dir struct {
	path string // absolute
	lock *flock.Flock

	mu       sync.Mutex // guards the fields below and writes of skiff.json
	identity Identity
	closed   bool

	// identityMu is held, in addition to mu, to change identity. Readers take only identityMu, so
	// that they never wait for a hung disk.
	identityMu sync.Mutex
}

// Open locks a data directory for this process. It checks that the directory belongs to address
// and, unless logStore is "", that it uses that log store. It creates the directory if it is
// missing, and the identity if the directory is empty.
//
// The error is an [*InUseError], [*MismatchError], [*CorruptError], [ErrForeign], [ErrRecovering],
// [ErrRelocating] or a file system error.
func Open(path, address, logStore string) (*Dir, error) {
	if runtime.GOARCH == "wasm" { // first, since a browser does not even have a working directory
		return nil, errWasm
	}
	path, err := Abs(path)
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if address == "" {
		return nil, fmt.Errorf("data directory %s: the address is empty", path)
	}

	if err := MakeDir(path); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	if err := refuseForeign(path); err != nil {
		return nil, err
	}

	lock, err := lockDir(path, address)
	if err != nil {
		return nil, err
	}

	d := &Dir{path: path, lock: lock}
	if err := d.load(address, logStore); err != nil {
		_ = lock.Close() // err is the more useful error
		return nil, err
	}
	return d, nil
}

// Identity returns the content of skiff.json.
func (d *Dir) Identity() Identity {
	d.identityMu.Lock()
	defer d.identityMu.Unlock()
	return d.identity
}

// SetClusterID records the cluster that the directory belongs to, permanently. It is durable when
// SetClusterID returns nil.
func (d *Dir) SetClusterID(id string) error {
	return d.change("cluster id", func(next *Identity) error { return next.SetClusterID(d.path, id) })
}

// Update changes the identity. It is durable when Update returns nil.
func (d *Dir) Update(change func(*Identity)) error {
	return d.change("identity", func(next *Identity) error { change(next); return nil })
}

// change calls edit with a copy of the identity. If the copy differs afterwards, change writes it
// to skiff.json and adopts it. what names the change in errors.
func (d *Dir) change(what string, edit func(*Identity) error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return fmt.Errorf("data directory %s: record %s: %w", d.path, what, fs.ErrClosed)
	}

	next := d.identity
	if err := edit(&next); err != nil || next == d.identity {
		return err
	}

	// A skiff.json on a bare mount point would make that look like this directory without its data.
	if err := d.checkPresent(); err != nil {
		return err
	}
	if err := d.write(next); err != nil {
		return err
	}

	d.identityMu.Lock()
	defer d.identityMu.Unlock()
	d.identity = next
	return nil
}

// CheckPresent returns an [ErrGone] if the directory was deleted, moved, unmounted or replaced by
// another node's, or has lost its raft/. Writes to its open files would still succeed, but the next
// start would not find them. Call it only after the Raft log has been opened.
func (d *Dir) CheckPresent() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.checkPresent(); err != nil {
		return err
	}
	return CheckRaftPresent(d.path)
}

// CheckRaftPresent returns an [ErrGone] if a data directory has no raft/. Each directory has that
// once its node has started. A failed stat proves nothing.
func CheckRaftPresent(dir string) error {
	path := filepath.Join(dir, raftName)
	if exists, err := isDir(path); !exists && err == nil {
		return goneError(path)
	}
	return nil
}

// checkPresent is CheckPresent for skiff.json only. It compares contents, since some file systems
// have no stable inode numbers. A failed read proves nothing. The caller holds mu.
func (d *Dir) checkPresent() error {
	stored, err := ReadIdentity(d.path)
	if errors.Is(err, ErrNone) || err == nil && stored.StartNonce != d.identity.StartNonce {
		return goneError(d.path)
	}
	return nil
}

func goneError(path string) error {
	return fmt.Errorf("%w: %s was deleted, moved or unmounted while in use; bring it back before the node restarts",
		ErrGone, path)
}

// Move changes the node address that a directory belongs to. It does nothing if the directory
// already has the new address. It returns the same errors as Open, or fs.ErrNotExist.
func Move(path, from, to string) error {
	path, err := Abs(path)
	if err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	if _, err := os.Stat(filepath.Join(path, identityName)); err != nil {
		return fmt.Errorf("data directory: %w", err)
	}

	lock, err := lockDir(path, to)
	if err != nil {
		return err
	}
	d := &Dir{path: path, lock: lock}
	defer func() { _ = d.Close() }() // all writes are already synced

	if d.identity, err = ReadIdentity(path); err != nil {
		return err
	}
	return d.change("address", func(next *Identity) error { return next.Move(path, from, to) })
}

// Path joins elem to the directory's absolute path.
func (d *Dir) Path(elem ...string) string {
	return filepath.Join(append([]string{d.path}, elem...)...)
}

// Close calls [KeepOwner] and releases the lock. All files in the directory must be closed first.
// Close is idempotent.
func (d *Dir) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil
	}

	d.closed = true
	KeepOwner(d.path)
	if err := d.lock.Close(); err != nil {
		return fmt.Errorf("unlock data directory %s: %w", d.path, err)
	}
	return nil
}

// load reads skiff.json, and checks that it matches the node's address and log store. If the file
// is missing, load creates it. The caller has locked the directory.
func (d *Dir) load(address, logStore string) error {
	file := d.Path(identityName)
	if err := os.Remove(file + tempSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove temporary file: %w", err)
	}

	stored, err := ReadIdentity(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return d.create(address, logStore)
	}
	if err != nil {
		return err
	}
	if err := stored.Check(d.path, address, logStore); err != nil {
		return err
	}
	d.identity = stored
	return nil
}

// create writes skiff.json for a new directory.
func (d *Dir) create(address, logStore string) error {
	id := NewIdentity(address, logStore)
	if err := d.write(id); err != nil {
		return err
	}
	d.identity = id
	return nil
}

// write replaces skiff.json atomically and durably.
func (d *Dir) write(id Identity) error {
	data, err := encode(id)
	if err != nil {
		return fmt.Errorf("encode identity: %w", err)
	}
	defer InheritOwner(d.Path(identityName)) // checkPresent must read it after the process has dropped root
	return WriteFileAtomic(d.Path(identityName), data)
}

// GOOS is runtime.GOOS, unless a test has changed it.
var GOOS = runtime.GOOS

// lockDir locks the directory, and writes this process's pid and address into LOCK. The file is
// never removed: another process could be about to lock the removed file.
func lockDir(dir, address string) (*flock.Flock, error) {
	if GOOS == "windows" { // every writer of a data directory takes this lock
		return nil, errWindows
	}

	file := filepath.Join(dir, lockName)
	lock := flock.New(file)
	locked, err := lock.TryLock()
	if err != nil {
		return nil, fmt.Errorf("lock data directory: %w", err)
	}
	if !locked {
		return nil, &InUseError{Dir: dir, Holder: readHolder(file)}
	}

	// Not synced: after a power loss, no process holds the lock.
	if err := os.WriteFile(file, fmt.Appendf(nil, "pid %d, %s\n", os.Getpid(), address), 0o600); err != nil {
		_ = lock.Close()
		return nil, fmt.Errorf("lock data directory: %w", err)
	}
	return lock, nil
}

// readHolder describes the process that holds the lock, from the content of LOCK.
func readHolder(file string) string {
	data, _ := os.ReadFile(file)
	if holder := strings.TrimSpace(string(data)); holder != "" {
		return holder
	}
	return "another process"
}

// isFileSystemEntry reports whether name is an entry that a file system, or a tool that manages it,
// creates at the root of a volume. A directory with only such entries counts as empty.
func isFileSystemEntry(name string) bool {
	switch name {
	case "lost+found",
		".snapshot", ".snapshots", ".zfs", // file system snapshots
		".Trashes", ".DS_Store", ".Spotlight-V100", ".fseventsd", ".TemporaryItems",
		"System Volume Information", "$RECYCLE.BIN":
		return true
	}
	return name == ".Trash" || strings.HasPrefix(name, ".Trash-") // followed by a user id
}

// isEmptyFile reports whether an entry is an empty regular file, such as a .keep placeholder in a
// volume or a repository.
func isEmptyFile(e fs.DirEntry) bool {
	info, err := e.Info()
	return err == nil && info.Mode().IsRegular() && info.Size() == 0
}

// refuseForeign returns an [ErrForeign] if dir is neither empty nor a data directory. Empty files
// and file system entries do not count as content. It needs no lock, since skiff.json is never
// removed.
func refuseForeign(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("data directory: %w", err)
	}

	var foreign string // name of an entry that counts as content
	for _, e := range entries {
		switch name := e.Name(); {
		case name == lockName, name == identityName+tempSuffix: // left by a killed first start
		case isFileSystemEntry(name), isEmptyFile(e):
		case strings.HasPrefix(name, "._"): // AppleDouble: macOS keeps another file's attributes in it
		default:
			foreign = name
		}
	}
	if foreign == "" {
		return nil
	}

	child := filepath.Join(dir, foreign)
	_, errChild := os.Lstat(filepath.Join(child, identityName))
	childIsDataDir := errChild == nil

	// Checked last, since another process may be creating the directory.
	switch _, err := os.Lstat(filepath.Join(dir, identityName)); {
	case errors.Is(err, fs.ErrNotExist) && childIsDataDir:
		return fmt.Errorf("data directory %s: %w: it is a folder with data directories of nodes, such as %s; name one of them, or serve the groups that they belong to (skiff serve --group)",
			dir, ErrForeign, child)
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("data directory %s: %w: it holds %q but no %s; name an empty or a new directory, such as %s (if it was skiff's, that file is lost: %s)",
			dir, ErrForeign, foreign, identityName, filepath.Join(dir, "skiff"), errs.RepairAdvice)
	case err != nil:
		return fmt.Errorf("data directory: %w", err)
	}
	return nil
}
