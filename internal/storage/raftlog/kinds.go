package raftlog

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// Kind selects the implementation of the log store.
type Kind string

const (
	Bolt Kind = "bolt" // a single bbolt file, in raft-boltdb's format
	WAL  Kind = "wal"  // segment files, in raft-wal's format
)

// stableFile is the name of the stable store, which holds the term and the vote for every Kind. All
// files are verified before their libraries open them, because the libraries trust the data that
// they read, and ignore missing data.
const stableFile = "stable.db"

// StablePath returns the path of the stable store (term and vote) in a directory.
func StablePath(dir string) string { return filepath.Join(dir, stableFile) }

// LogPath returns the path of the log store in a directory. For WAL, that path is a directory.
func LogPath(dir string, kind Kind) string {
	if kind == WAL {
		return filepath.Join(dir, "wal")
	}
	return filepath.Join(dir, "log.db")
}

// MemoryStores returns empty stores that keep everything in memory.
func MemoryStores() *Stores {
	store := raft.NewInmemStore()
	return &Stores{Log: store, Stable: store, InMemory: true, Close: func() error { return nil }}
}

// undecodable reports whether an error indicates corrupt or missing files that are not yet reported
// as [errs.ErrCorrupt]. The libraries have no common error type for that, so undecodable rules out
// the other causes: cancellation, operating system errors, and misuse of a store.
func undecodable(err error) bool {
	switch {
	case err == nil, errors.Is(err, errs.ErrCorrupt),
		errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return false
	case errors.Is(err, fs.ErrNotExist):
		return true
	case errs.FromOS(err):
		return false
	case errors.Is(err, raft.ErrLogNotFound), errors.Is(err, types.ErrClosed),
		errors.Is(err, bbolterrors.ErrDatabaseNotOpen):
		return false
	}
	return true
}
