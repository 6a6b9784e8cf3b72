package importleveldb

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// extension is the name of the extension key space that holds the records of incomplete loads.
const extension = "load"

// record manages the state of a load in the cluster, which consists of two keys. runKey holds the
// fingerprint of the files that the current run reads. checkpointKey holds the progress, and is
// updated together with the batches.
//
// Several batches are in flight at once, and each is conditional on the version of runKey. So a
// delayed batch has no effect after the load has completed, or after another run has taken over.
type record struct {
	db      *skiff.DB
	timeout time.Duration
	name    string
	files   string

	runKey, checkpointKey []byte
	version               uint64 // version of runKey, unique to this run
}

// run is stored as JSON when a load starts or resumes. New fields can be added.
type run struct {
	Files string // see files.fingerprint
}

// checkpoint is the stored progress of a load: all keys up to and including After are written. New
// fields can be added.
type checkpoint struct {
	After       []byte
	Keys, Bytes int64
}

// position is the in-memory progress of a load.
type position struct {
	Progress
	after []byte // last key written; nil before the first batch
}

func newRecord(db *skiff.DB, o Options, files string) *record {
	return &record{
		db:      db.WithConsistency(skiff.LinearizableReads).WithCommit(skiff.CommitQuorum),
		timeout: o.Timeout, name: o.Name, files: files,
		runKey: []byte("run/" + o.Name), checkpointKey: []byte("place/" + o.Name),
	}
}

func (r *record) own() *skiff.DB { return r.db.Extension(extension) }

// begin takes over from any earlier run, and returns the position from which to resume.
func (r *record) begin(ctx context.Context) (position, error) {
	changed := false
	for {
		last, version, err := r.lastRun(ctx)
		if err == nil {
			changed = changed || version != 0 && last.Files != r.files
			err = r.takeOver(ctx, last, version)
		}
		if errors.Is(err, skiff.ErrConflict) { // another run has started concurrently
			continue
		}
		if errors.Is(err, skiff.ErrDenied) {
			err = fmt.Errorf("storing the load's progress in the cluster requires the admin permission: %w", err)
		}
		if err != nil {
			return position{}, err
		}
		w, err := r.readCheckpoint(ctx)
		w.Changed = changed
		return w, err
	}
}

// lastRun returns the previous run. version is 0 if there is no previous run.
func (r *record) lastRun(ctx context.Context) (last run, version uint64, err error) {
	stored, version, err := r.own().GetVersioned(ctx, r.runKey)
	if errors.Is(err, leveldb.ErrNotFound) {
		return last, 0, nil
	}
	if err == nil {
		err = json.Unmarshal(stored, &last)
	}
	return last, version, err
}

func (r *record) takeOver(ctx context.Context, last run, version uint64) error {
	encoded, err := json.Marshal(&run{r.files})
	if err != nil {
		return err
	}
	own := new(leveldb.Batch)
	own.Put(r.runKey, encoded)
	if last.Files != r.files {
		own.Delete(r.checkpointKey)
	}
	r.version, err = r.write(ctx, nil, own, version)
	return err
}

// readCheckpoint returns the progress of earlier runs.
func (r *record) readCheckpoint(ctx context.Context) (w position, err error) {
	stored, _, err := r.own().GetVersioned(ctx, r.checkpointKey)
	if errors.Is(err, leveldb.ErrNotFound) {
		return w, nil
	}
	var at checkpoint
	if err == nil {
		err = json.Unmarshal(stored, &at)
	}
	w.Resumed, w.Keys, w.Bytes, w.after = true, at.Keys, at.Bytes, append([]byte{}, at.After...)
	return w, err
}

// add writes a batch of the source's keys. w is the position up to which all batches have
// completed. It is stored as the checkpoint in the same write, if it fits within maxSize.
func (r *record) add(ctx context.Context, b *batch, w position, maxSize int) error {
	own := new(leveldb.Batch)
	if w.after != nil {
		encoded, err := json.Marshal(&checkpoint{w.after, w.Keys, w.Bytes})
		if err != nil {
			return err
		}
		if b.size+2*r.keySize()+len(encoded) <= maxSize {
			own.Put(r.checkpointKey, encoded)
		}
	}
	_, err := r.write(ctx, &b.Batch, own, r.version)
	if errors.Is(err, skiff.ErrConflict) {
		err = fmt.Errorf("another load with the name %q has started: %w", r.name, err)
	}
	return err
}

// keySize returns an upper bound for the bytes that one key of the record adds to a batch.
func (r *record) keySize() int { return len(r.checkpointKey) + len(extension) + 3*pairOverhead }

// remove deletes the record of a completed load.
func (r *record) remove(ctx context.Context) error {
	own := new(leveldb.Batch)
	own.Delete(r.runKey)
	own.Delete(r.checkpointKey)
	_, err := r.write(ctx, nil, own, r.version)
	if errors.Is(err, skiff.ErrConflict) {
		if _, _, gone := r.own().GetVersioned(ctx, r.runKey); errors.Is(gone, leveldb.ErrNotFound) { // deleted by an earlier attempt
			return nil
		}
	}
	return err
}

// withTimeout derives a context that expires after Options.Timeout, if that is set.
func (r *record) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if r.timeout > 0 {
		return context.WithTimeout(ctx, r.timeout)
	}
	return context.WithCancel(ctx)
}

// write atomically writes the user keys in data and the record's keys in own, if runKey has the
// given version. It returns the version of the write. It retries after ErrUnknownOutcome, unless
// the timeout has expired. A version condition is cheap, whereas a value condition would make every
// node index all keys of the batch.
func (r *record) write(ctx context.Context, data, own *leveldb.Batch, version uint64) (uint64, error) {
	for {
		limited, cancel := r.withTimeout(ctx)
		next, err := r.db.WriteIf(limited, data, r.own().Also(own, skiff.IfVersion(r.runKey, version)))
		ended := limited.Err() != nil
		cancel()
		if ended || !errors.Is(err, skiff.ErrUnknownOutcome) {
			return next, err
		}
	}
}
