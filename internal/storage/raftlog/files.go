//go:build !wasm

package raftlog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/fsync"
	"github.com/skiffdb/skiff/internal/storage/raftlog/boltfile"
	"github.com/skiffdb/skiff/internal/storage/raftlog/walfile"
)

// OpenDir opens the stores in a directory, and creates them if necessary.
func OpenDir(dir string, kind Kind) (*Stores, error) {
	if err := os.MkdirAll(filepath.Join(dir, "wal"), 0o700); err != nil {
		return nil, err
	}

	s := &Stores{LogPath: LogPath(dir, kind), StablePath: StablePath(dir)}
	if err := errors.Join(emptyIfUnfinished(s.StablePath), emptyIfUnfinished(LogPath(dir, Bolt))); err != nil {
		return nil, err
	}

	stable, err := openStable(s.StablePath)
	if err != nil {
		return nil, err
	}

	log, closeLog, err := openLogStore(context.Background(), s.LogPath, kind, false /* readOnly */)
	if err != nil {
		return nil, errors.Join(err, stable.Close())
	}

	s.Log, s.Stable = log, stable
	s.Size = func() int64 { return sizeOf(s.LogPath) }
	s.Close = func() error { return errors.Join(closeLog(), stable.Close()) }
	return s, nil
}

// emptyIfUnfinished lets bbolt create a file again, if an earlier start was interrupted while doing so.
func emptyIfUnfinished(path string) error {
	if !isUnfinished(path) {
		return nil
	}
	return os.Truncate(path, 0)
}

// isUnfinished reports whether the first start was interrupted while it created a bbolt file. Zeros
// count as that only if the directory shows that the start has come no further.
func isUnfinished(path string) bool {
	return boltfile.IsUnfinished(path) || boltfile.IsBlank(path) && isFirstFile(path)
}

// isFirstFile reports whether the directory of a file has nothing else, except for a stable store
// without a term. OpenDir creates the stable store before the log.
func isFirstFile(path string) bool {
	dir := filepath.Dir(path)
	stable := StablePath(dir)
	if path == stable {
		return sizeOf(dir) == sizeOf(path)
	}

	refuseValues := func(string, []byte, []byte) error { return fs.ErrExist }
	return sizeOf(dir) == sizeOf(path)+sizeOf(stable) &&
		boltfile.Verify(context.Background(), stable, []string{bucketLogs, bucketConf}, refuseValues) == nil
}

// sizeOf returns the total size of the files at or below path. It ignores files that are removed
// concurrently.
func sizeOf(path string) (bytes int64) {
	_ = filepath.WalkDir(path, func(_ string, f fs.DirEntry, err error) error {
		if err == nil && !f.IsDir() {
			if info, err := f.Info(); err == nil {
				bytes += info.Size()
			}
		}
		return nil
	})
	return bytes
}

// openLogStore opens the underlying log store. With readOnly it modifies nothing on disk, and may
// return a nil log if the file is missing or empty.
func openLogStore(
	ctx context.Context, path string, kind Kind, readOnly bool,
) (log raft.LogStore, closeLog func() error, err error) {
	open := openBolt
	if kind == WAL {
		open = openWAL
	}

	err = errs.CatchCorruption(func() error {
		log, closeLog, err = open(ctx, path, readOnly)
		return err
	})
	if err != nil {
		return nil, nil, openError(path, err)
	}
	return log, closeLog, nil
}

// openError adds the path to an error. The result matches [errs.ErrCorrupt] if the file's content
// caused the error.
func openError(path string, err error) error {
	err = withErrno(err)
	if undecodable(err) {
		return errs.Corruptf("open %s: %w", path, err)
	}
	return fmt.Errorf("open %s: %w", path, err)
}

// openBolt verifies and opens a log store of kind Bolt, and returns it with its close function.
func openBolt(ctx context.Context, path string, readOnly bool) (raft.LogStore, func() error, error) {
	if err := verifyBoltLog(ctx, path); err != nil {
		return nil, nil, err
	}
	log, err := openVerified(path, readOnly)
	if log == nil { // an error, or no data to open read-only
		return nil, nil, err
	}
	return log, log.Close, nil
}

// openVerified opens a bbolt file that has already been verified. With readOnly it returns nil if
// the file is empty or missing.
func openVerified(path string, readOnly bool) (*boltStore, error) {
	if !readOnly {
		return openBoltStore(path, boltOptions())
	}
	if empty, err := isEmpty(path); empty || err != nil {
		return nil, err
	}
	return openBoltStore(path, boltReadOnly())
}

// boltOptions selects the faster of bbolt's two freelist types. The freelist is still persisted.
// Otherwise bbolt would rebuild it at startup by reading all pages on its own goroutine, where a
// corrupt page causes a panic that cannot be recovered.
func boltOptions() *bbolt.Options {
	return &bbolt.Options{FreelistType: bbolt.FreelistMapType, NoSync: fsync.Skipped(), NoGrowSync: fsync.Skipped()}
}

// boltReadOnly returns the options for reading a stopped node's file.
func boltReadOnly() *bbolt.Options { return &bbolt.Options{ReadOnly: true, Timeout: time.Second} }

// isEmpty reports whether path is missing, or is a file of size 0.
func isEmpty(path string) (bool, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return err == nil && !info.IsDir() && info.Size() == 0, err
}

// verifyBoltLog verifies the structure of a bbolt log file, and that its indexes have no gap.
// checkedLog verifies the content of the entries.
func verifyBoltLog(ctx context.Context, path string) error {
	var last uint64
	return boltfile.Verify(ctx, path, []string{bucketLogs, bucketConf}, func(bucket string, key, _ []byte) error {
		if bucket != bucketLogs || len(key) != 8 {
			return fmt.Errorf("unexpected key %x in bucket %q", key, bucket)
		}

		index := binary.BigEndian.Uint64(key)
		if last != 0 && index != last+1 {
			return fmt.Errorf("entry %d follows entry %d", index, last)
		}
		last = index
		return nil
	})
}

// openStable verifies and opens the stable store.
func openStable(path string) (stable *boltStore, err error) {
	err = errs.CatchCorruption(func() error {
		if err := verifyStable(context.Background(), path); err != nil {
			return err
		}
		stable, err = openVerified(path, false /* readOnly */)
		return err
	})
	if err != nil {
		return nil, openError(path, err)
	}
	return stable, nil
}

// verifyStable verifies the structure of the stable store's file, and the checksum of each value.
func verifyStable(ctx context.Context, path string) error {
	return boltfile.Verify(ctx, path, []string{bucketLogs, bucketConf}, func(bucket string, key, stored []byte) error {
		if bucket != bucketConf {
			return fmt.Errorf("unexpected key %x in bucket %q", key, bucket)
		}
		_, err := stripValueChecksum(path, key, stored)
		return err
	})
}

// openWAL opens a log store of kind WAL, and returns it with its close function. It checks that no
// entries were lost since the last clean close, and makes the tail durable.
func openWAL(_ context.Context, path string, readOnly bool) (raft.LogStore, func() error, error) {
	meta := &walfile.Meta{ReadOnly: readOnly}
	log, err := walfile.OpenLog(path, meta, walfile.NewFiler(path, readOnly), walfile.DefaultSegmentSize)
	if err != nil {
		return nil, nil, errors.Join(err, meta.Close())
	}

	w := &walLog{Log: log, meta: meta}
	last, err := log.LastIndex()
	if err == nil {
		err = meta.VerifyEnd(last) // the log must not be shorter than at its last clean close
	}
	if err == nil {
		err = meta.RewriteTail(last) // after a failed sync, entries may be only in the page cache
	}
	if err != nil {
		return nil, nil, errors.Join(err, log.Close(), meta.Close())
	}
	return w, w.close, nil
}

// walLog is the log store of kind WAL. It tracks write failures, so that close records a clean
// close only if there was none.
type walLog struct {
	*walfile.Log
	meta *walfile.Meta
	// failed is set when a write has failed. After that, the readable entries may differ from the
	// entries on disk.
	failed atomic.Bool
}

// StoreLog implements raft.LogStore.
func (w *walLog) StoreLog(l *raft.Log) error { return w.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (w *walLog) StoreLogs(logs []*raft.Log) error { return w.recordResult(w.Log.StoreLogs(logs)) }

// DeleteRange implements raft.LogStore.
func (w *walLog) DeleteRange(first, last uint64) error {
	return w.recordResult(w.Log.DeleteRange(first, last))
}

// recordResult returns err, the result of a write, and remembers if it is a failure.
func (w *walLog) recordResult(err error) error {
	if err != nil {
		w.failed.Store(true)
	}
	return err
}

// close closes the log and records its last index, so that the next open can detect a lost tail.
// After a failed write it records nothing.
func (w *walLog) close() error {
	last, err := w.LastIndex()
	err = errors.Join(err, w.Close())
	if err == nil && !w.failed.Load() {
		err = w.meta.SetClosed(last)
	}
	return errors.Join(err, w.meta.Close())
}
