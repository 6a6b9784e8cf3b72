package importleveldb

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"github.com/syndtr/goleveldb/leveldb"
	ldbstorage "github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/mirror"
)

// source is a plain goleveldb that is open for reading.
type source struct {
	dir   string
	lock  ldbstorage.Storage // the storage, which holds the directory lock
	db    *leveldb.DB
	files files // state of the files when the source was opened
}

// openSource locks the goleveldb in dir and opens it read-only. It fails with ErrNotPlain if the
// directory holds anything but an application's own goleveldb.
func openSource(ctx context.Context, dir string) (*source, error) {
	if err := checkDir(dir); err != nil {
		return nil, err
	}
	lock, err := ldbstorage.OpenFile(dir, true /* readOnly */)
	if err != nil {
		return nil, explainLock(dir, err)
	}
	s := &source{dir: dir, lock: lock}
	if s.files, err = listFiles(dir); err == nil {
		s.db, err = storage.OpenPlain(lock, dir)
	}
	if err != nil {
		return nil, errors.Join(explain(err), lock.Close())
	}
	if err := s.checkPlain(ctx); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// checkDir returns an error unless dir appears to contain a goleveldb. It runs before the lock file
// is touched.
func checkDir(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, syscall.ENOTDIR) {
		return fmt.Errorf("%w: it is a file, and not a directory", ErrNotPlain)
	}
	if err != nil {
		return err
	}

	var isDB, hasOptions, hasSST bool
	for _, e := range entries {
		if e.Name() == "skiff.json" { // marks the data directory of a node
			return nodeDataError()
		}
		isDB = isDB || strings.HasPrefix(e.Name(), "CURRENT") || strings.HasPrefix(e.Name(), "MANIFEST-")
		hasOptions = hasOptions || strings.HasPrefix(e.Name(), "OPTIONS-")
		hasSST = hasSST || filepath.Ext(e.Name()) == ".sst"
	}

	// goleveldb misreads the manifests of RocksDB and Pebble: it reports damage, or allocates
	// gigabytes. An old LevelDB has .sst files too, but no OPTIONS file.
	if hasOptions && hasSST {
		return fmt.Errorf("%w: it is a database of RocksDB or Pebble; "+
			"export its keys and values with that engine, in a format that 'skiff help load' lists", ErrNotPlain)
	}
	if !isDB {
		return fmt.Errorf("%w: it has no file CURRENT", ErrNotPlain)
	}
	return nil
}

func nodeDataError() error {
	return fmt.Errorf("%w: it has the data of a Skiff node; "+
		"start the node, take a backup with 'skiff backup', and load that with 'skiff load'", ErrNotPlain)
}

// explainLock explains why a directory cannot be locked.
func explainLock(dir string, err error) error {
	if errors.Is(err, syscall.EAGAIN) {
		return fmt.Errorf("%w: a program has the goleveldb open; stop it first", skiff.ErrInUse)
	}
	if _, statErr := os.Stat(filepath.Join(dir, "LOCK")); errors.Is(statErr, fs.ErrNotExist) {
		return fmt.Errorf("%w; the directory has no file LOCK, and none can be created there: load a copy of the directory", err)
	}
	return err
}

// explain adds advice to the errors for a damaged database and for a non-default comparer.
func explain(err error) error {
	var manifest *leveldb.ErrManifestCorrupted
	var damage *storage.DamageError
	switch {
	case errors.As(err, &manifest) && manifest.Field == "comparer" && strings.HasPrefix(manifest.Reason, "mismatch"):
		return fmt.Errorf("%w: its keys are not in the order of their bytes, as Skiff has them (comparer: %s)", ErrNotPlain, manifest.Reason)
	case errors.Is(err, storage.ErrNoJournal):
		return fmt.Errorf("%w: %w", skiff.ErrCorrupt, err)
	case errors.As(err, &damage):
		return fmt.Errorf("%w: %w; leveldb.RecoverFile can repair a copy of the directory, without what is lost", skiff.ErrCorrupt, damage)
	}
	return err
}

// checkPlain returns ErrNotPlain if the database is the state store of a Skiff node, an outbox, or
// the target of a mirror.
func (s *source) checkPlain(ctx context.Context) error {
	if isState, err := storage.IsState(s.db); err != nil || isState {
		if isState {
			err = nodeDataError()
		}
		return s.explain(err)
	}

	if isOutbox, err := s.isOutbox(); err != nil || isOutbox {
		if isOutbox {
			err = fmt.Errorf("%w: it is an outbox; deliver its events with 'skiff outbox flush', "+
				"or print them for 'skiff load' with: skiff outbox dump --dir %s", ErrNotPlain, shell.Quote(s.dir))
		}
		return s.explain(err)
	}

	mirrors, err := mirror.Statuses(ctx, mirror.LevelDB(s.db))
	if err != nil {
		return s.explain(err)
	}
	if len(mirrors) > 0 {
		return fmt.Errorf("%w: it is the target of a mirror; promote it first with: skiff mirror promote --to-dir %s", ErrNotPlain, shell.Quote(s.dir))
	}
	return nil
}

// outboxPart matches the value of a key that starts with "n", which every outbox has. See "Outboxes"
// in docs/internals/formats.md.
var outboxPart = regexp.MustCompile(`[a-z2-7]{13}$`)

// isOutbox reports whether the database is that of package outbox. It stops at the first other key.
func (s *source) isOutbox() (found bool, err error) {
	it := s.db.NewIterator(nil, nil)
	defer it.Release()

	for it.Next() {
		switch key := string(it.Key()); {
		case key == "cluster", key == "delivered", key == "idle", key == "put":
		case len(key) == 9 && strings.HasPrefix(key, "e\x00"):
		case len(key) == 9 && strings.HasPrefix(key, "n\x00") && outboxPart.Match(it.Value()):
			found = true
		default:
			return false, nil
		}
	}
	return found, it.Error()
}

// explain is like the function explain, but also names the damaged file in a read error.
func (s *source) explain(err error) error { return explain(storage.Damaged(s.dir, err)) }

// checkUnchanged returns an error if the files have changed since the source was opened.
func (s *source) checkUnchanged() error {
	current, err := listFiles(s.dir)
	if err == nil && current.fingerprint != s.files.fingerprint {
		err = fmt.Errorf("%w: its files changed during the load; stop the program that writes there, and load it again", skiff.ErrInUse)
	}
	return err
}

// estimateTotal extrapolates the total bytes of all keys and values. loadedBytes is the size of the
// pairs up to lastKey.
func (s *source) estimateTotal(loadedBytes int64, lastKey []byte) int64 {
	loadedOnDisk, err := s.db.SizeOf([]util.Range{{Limit: lastKey}})
	if err != nil || loadedOnDisk.Sum() == 0 {
		return max(loadedBytes, s.files.tableBytes+s.files.journalBytes)
	}
	extrapolated := float64(loadedBytes) * float64(s.files.tableBytes) / float64(loadedOnDisk.Sum())
	return max(loadedBytes, int64(extrapolated))
}

func (s *source) close() {
	_ = s.db.Close() // nothing was written
	_ = s.lock.Close()
}

// files describes the files of a goleveldb.
type files struct {
	fingerprint              string // hash that differs if a file has changed
	tableBytes, journalBytes int64  // total sizes of the table files, and of the journal files
}

// listFiles fingerprints the files by name, size and modification time. The time is needed although
// tables are immutable, because another database can have tables with the same names and sizes.
func listFiles(dir string) (f files, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return f, err
	}
	hash := sha256.New()
	for _, e := range entries {
		info, err := e.Info()
		if err != nil {
			return f, err
		}
		switch filepath.Ext(e.Name()) {
		case ".ldb", ".sst":
			f.tableBytes += info.Size()
		case ".log":
			f.journalBytes += info.Size()
		default:
			if !strings.HasPrefix(e.Name(), "CURRENT") && !strings.HasPrefix(e.Name(), "MANIFEST-") {
				continue // LOCK, and goleveldb's diagnostic LOG
			}
		}
		fmt.Fprintf(hash, "%q %d %d\n", e.Name(), info.Size(), info.ModTime().UnixNano())
	}
	f.fingerprint = hex.EncodeToString(hash.Sum(nil))
	return f, nil
}
