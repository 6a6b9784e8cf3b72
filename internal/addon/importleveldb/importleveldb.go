// Package importleveldb imports a plain goleveldb into a cluster.
package importleveldb

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// ErrNotPlain means that a directory is not an application's own goleveldb with the default
// bytewise key order. The error text describes the actual contents.
var ErrNotPlain = errors.New("not a plain goleveldb")

// Options of [Load]. The zero value is usable.
type Options struct {
	// Name identifies the load in the cluster. An interrupted load resumes if it is run again with
	// the same name and unchanged files. Concurrent loads need different names. The default is the
	// absolute path of the directory.
	Name string
	// Timeout limits the setup and each batch. 0 means no limit: if the cluster has no leader, Load
	// then waits until its context is done.
	Timeout time.Duration
	// Progress is called at the start, about once a second while keys are written, and at the end.
	// It may be nil. Load blocks while it runs.
	Progress func(Progress)
}

// Progress reports how far a [Load] has got. It includes the keys that were written before an
// interruption.
type Progress struct {
	Keys, Bytes int64 // written so far; Bytes counts keys and values
	Total       int64 // final value of Bytes, estimated from file sizes and refined over time

	Resumed bool // the load has resumed after an interruption
	// Changed means that the files have changed since an interrupted load of the same name, so this
	// load started over. The keys from the interrupted load remain in the cluster, even if they are
	// no longer in the directory.
	Changed bool
}

// Load copies all keys of the goleveldb in dir into db, and leaves other keys in db untouched. When
// it returns nil, every key has been written. It opens the directory read-only, except that it
// creates a missing LOCK file.
//
// Load can be interrupted at any time, even by a crash. When it is run again, it resumes from its
// last checkpoint, or starts over if the files have changed. It stores the checkpoint in an
// extension key space of the cluster until it completes, so it requires the admin permission.
//
// Load needs memory for a few copies of the largest value, for 4 MiB of batches, and for the
// source's journal, which is about as large as the source's write buffer.
//
// To load at low priority, pass the handle from [skiff.DB.InBackground].
//
// Besides the errors of writes, errors.Is finds:
//   - [skiff.ErrInUse]: a program has the directory open. Stop it first.
//   - [skiff.ErrCorrupt]: a file is damaged. The text names it.
//   - [skiff.ErrTooLarge]: a pair exceeds a limit of the cluster. The text names the key and the
//     limit.
//   - [skiff.ErrConflict]: another load with the same name has started.
//   - [ErrNotPlain]: the directory contains something else, such as the data of a node.
//   - fs.ErrNotExist: the directory does not exist.
func Load(ctx context.Context, db *skiff.DB, dir string, o Options) (Progress, error) {
	path, err := datadir.Abs(dir)
	if err != nil {
		return Progress{}, err
	}

	if o.Name == "" {
		o.Name = path
	}
	if o.Progress == nil {
		o.Progress = func(Progress) {}
	}

	p, err := load(ctx, db, path, o)
	if err != nil {
		return p, fmt.Errorf("load %s: %w", path, err)
	}
	return p, nil
}

// load implements [Load], with the defaults of o already applied.
func load(ctx context.Context, db *skiff.DB, dir string, o Options) (p Progress, err error) {
	source, err := openSource(ctx, dir)
	if err != nil {
		return p, err
	}
	defer source.close()

	record := newRecord(db, o, source.files.fingerprint) // the load's state in the cluster
	l := &loader{source: source, record: record, progress: o.Progress}

	setupCtx, cancel := record.withTimeout(ctx)
	defer cancel()
	if l.limits, err = db.Cluster().Limits(setupCtx); err != nil {
		return p, err
	}
	if l.written, err = record.begin(setupCtx); err != nil { // resumes from the checkpoint, if any
		return p, err
	}

	err = l.copyAll(ctx)
	if err == nil {
		err = source.checkUnchanged()
	}
	if err == nil {
		err = record.remove(ctx)
	}
	if err == nil {
		l.written.Total = l.written.Bytes
		o.Progress(l.written.Progress)
	}
	return l.written.Progress, err
}
