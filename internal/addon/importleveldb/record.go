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
	db          *skiff.DB
	timeout     time.Duration
	name        string // Options.Name
	fingerprint string // of the source's files

	runKey, checkpointKey []byte
	version               uint64 // version of runKey, unique to this run
}

// run describes one attempt of a load. It is stored as JSON when a load starts or resumes. New
// fields can be added.
type run struct {
	Files string // fingerprint of the source's files; differs if a file has changed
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

func newRecord(db *skiff.DB, o Options, fingerprint string) *record {
	return &record{
		db:            db.WithConsistency(skiff.LinearizableReads).WithCommit(skiff.CommitQuorum),
		timeout:       o.Timeout,
		name:          o.Name,
		fingerprint:   fingerprint,
		runKey:        []byte("run/" + o.Name),
		checkpointKey: []byte("place/" + o.Name),
	}
}

// metadata returns a handle for the key space that holds the load's state, apart from the user
// keys.
func (r *record) metadata() *skiff.DB { return r.db.Extension(extension) }

// begin registers this run of the load in the cluster, which fences off any earlier run of the same
// name. It returns the progress from which to resume.
func (r *record) begin(ctx context.Context) (position, error) {
	changed := false // whether the source's files differ from an earlier run's; kept across retries
	for {
		last, version, err := r.lastRun(ctx)
		if err == nil {
			filesDiffer := version != 0 && last.Files != r.fingerprint
			changed = changed || filesDiffer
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

		written, err := r.readCheckpoint(ctx)
		written.Changed = changed
		return written, err
	}
}

// lastRun returns the stored description of the previous attempt of this load, and the version of
// its key. version is 0 if there is no such attempt.
func (r *record) lastRun(ctx context.Context) (last run, version uint64, err error) {
	stored, version, err := r.metadata().GetVersioned(ctx, r.runKey)
	if errors.Is(err, leveldb.ErrNotFound) {
		return last, 0, nil
	}
	if err == nil {
		err = json.Unmarshal(stored, &last)
	}
	return last, version, err
}

// takeOver makes this attempt of the load the current one, if runKey still has the given version.
// Writes of earlier attempts fail from then on. It discards the checkpoint if the source's files
// differ from those of the last attempt.
func (r *record) takeOver(ctx context.Context, last run, version uint64) error {
	encoded, err := json.Marshal(&run{r.fingerprint})
	if err != nil {
		return err
	}

	metadata := new(leveldb.Batch)
	metadata.Put(r.runKey, encoded)
	if last.Files != r.fingerprint {
		metadata.Delete(r.checkpointKey)
	}
	r.version, err = r.write(ctx, nil /* data */, metadata, version)
	return err
}

// readCheckpoint returns the progress of earlier runs.
func (r *record) readCheckpoint(ctx context.Context) (written position, err error) {
	stored, _, err := r.metadata().GetVersioned(ctx, r.checkpointKey)
	if errors.Is(err, leveldb.ErrNotFound) {
		return written, nil
	}

	var saved checkpoint
	if err == nil {
		err = json.Unmarshal(stored, &saved)
	}

	written.Resumed = true
	written.Keys = saved.Keys
	written.Bytes = saved.Bytes
	written.after = append([]byte{}, saved.After...) // not nil, even for the empty key
	return written, err
}

// writeBatch writes a batch of the source's keys. written is the position up to which all batches
// have completed. It is stored as the checkpoint in the same write, if it fits within maxSize.
func (r *record) writeBatch(ctx context.Context, b *batch, written position, maxSize int) error {
	metadata := new(leveldb.Batch)
	if written.after != nil {
		encoded, err := json.Marshal(&checkpoint{written.after, written.Keys, written.Bytes})
		if err != nil {
			return err
		}
		metadataSize := 2*r.keySize() + len(encoded) // the condition on runKey, and the checkpoint
		if b.size+metadataSize <= maxSize {
			metadata.Put(r.checkpointKey, encoded)
		}
	}

	_, err := r.write(ctx, &b.Batch, metadata, r.version)
	if errors.Is(err, skiff.ErrConflict) {
		err = fmt.Errorf("another load with the name %q has started: %w", r.name, err)
	}
	return err
}

// keySize returns an upper bound for the bytes that runKey or checkpointKey adds to a batch.
func (r *record) keySize() int { return len(r.checkpointKey) + len(extension) + 3*pairOverhead }

// remove deletes the state of a completed load from the cluster.
func (r *record) remove(ctx context.Context) error {
	metadata := new(leveldb.Batch)
	metadata.Delete(r.runKey)
	metadata.Delete(r.checkpointKey)

	_, err := r.write(ctx, nil /* data */, metadata, r.version)
	if errors.Is(err, skiff.ErrConflict) {
		// An earlier attempt of this write may have deleted the state already.
		if _, _, readErr := r.metadata().GetVersioned(ctx, r.runKey); errors.Is(readErr, leveldb.ErrNotFound) {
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

// write atomically writes the user keys in data and the record's keys in metadata, if runKey has
// the given version. It returns the version of the write. It retries after ErrUnknownOutcome,
// unless the timeout has expired. A version condition is cheap, whereas a value condition would
// make every node index all keys of the batch.
func (r *record) write(ctx context.Context, data, metadata *leveldb.Batch, version uint64) (uint64, error) {
	for {
		timeoutCtx, cancel := r.withTimeout(ctx)
		next, err := r.db.WriteIf(timeoutCtx, data, r.metadata().Also(metadata, skiff.IfVersion(r.runKey, version)))
		ctxDone := timeoutCtx.Err() != nil
		cancel()
		if ctxDone || !errors.Is(err, skiff.ErrUnknownOutcome) {
			return next, err
		}
	}
}
