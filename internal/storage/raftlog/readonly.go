//go:build !wasm

package raftlog

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
	"go.etcd.io/bbolt"
)

// OpenReadOnly opens the log of a stopped node without modifying anything on disk; DeleteRange has
// no effect. It does not open the stable store, see [ReadTerm]. report is called for each problem
// that bbolt's consistency check finds in a file that could be opened.
func OpenReadOnly(ctx context.Context, dir string, kind Kind, report func(file string, err error)) (*Log, error) {
	path := LogPath(dir, kind)
	empty, err := isEmpty(path)
	if err != nil {
		return nil, err
	}
	empty = empty || kind == Bolt && isUnfinished(path)

	return Open(func() (*Stores, error) {
		if empty {
			return &Stores{Log: raft.NewInmemStore(), InMemory: true, Close: func() error { return nil }}, nil
		}

		log, closeLog, err := openLogStore(ctx, path, kind, true /* readOnly */)
		if err != nil {
			return nil, err
		}

		file := path
		if kind == WAL {
			file = filepath.Join(path, metadb.FileName)
		}
		checkBolt(file, report)

		return &Stores{
			Log:     frozenLog{log},
			LogPath: path,
			Size:    func() int64 { return sizeOf(path) },
			Close:   closeLog,
		}, nil
	}, Config{})
}

// frozenLog is the log store of a read-only log. It ignores DeleteRange, so that code that would
// trim the log runs without changing it.
type frozenLog struct{ raft.LogStore }

func (frozenLog) DeleteRange(uint64, uint64) error { return nil }

// ReadTerm verifies the stable store of a stopped node, and returns the term. For report, see
// [OpenReadOnly].
func ReadTerm(ctx context.Context, dir string, report func(file string, err error)) (uint64, error) {
	path := StablePath(dir)
	if isUnfinished(path) {
		return 0, nil
	}

	if err := verifyStable(ctx, path); err != nil {
		return 0, err
	}
	checkBolt(path, report)

	stable, err := openVerified(path, true /* readOnly */)
	if stable == nil { // an error, or the file is empty or missing
		return 0, err
	}
	defer func() { _ = stable.Close() }() // nothing was written
	return storedTerm(checkedStable{stable, path})
}

// checkBolt runs bbolt's consistency check. The file must already have been verified, or bbolt
// could panic.
func checkBolt(path string, report func(file string, err error)) {
	if empty, err := isEmpty(path); empty || err != nil {
		return
	}

	db, err := bbolt.Open(path, 0o600, boltReadOnly())
	if err == nil {
		err = errors.Join(db.View(func(tx *bbolt.Tx) error {
			for problem := range tx.Check() {
				report(path, problem)
			}
			return nil
		}), db.Close())
	}
	if err != nil {
		report(path, err)
	}
}
