package skiff

import (
	"context"
	"errors"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/reopen"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// deleteBatchSize is the batch size in bytes for ranges that need several batches. Smaller batches
// delay other writes less.
const deleteBatchSize = 1 << 20

// fullDiskDeleteBatchSize is the fallback batch size after a batch has failed with ErrNoSpace.
const fullDiskDeleteBatchSize = 64 << 10

// reclaimWait is how long DeleteRange waits on full disks for the nodes to compact the keys that it
// has deleted so far. A tombstone takes space too, until a compaction drops it with its key.
const reclaimWait = time.Minute

// truncationWait is how long DeleteRange waits on full disks before its first batch, for the nodes
// to truncate their logs and to finish running compactions.
const truncationWait = 5 * time.Second

// deleteAttempts bounds the transactions of DeleteRange, which would starve on a busy range.
const deleteAttempts = 3

// DeleteRange deletes the keys in a range; nil means all keys. That includes every key whose write
// was acknowledged before the call, even on a handle with [StaleReads]. It returns the number
// of deleted keys, even with an error. Repeat the call to delete the rest, also after
// [ErrNotEverywhere].
//
// DeleteRange is not always atomic. If the keys fit into 1 MiB (see [Limits]), it tries a
// transaction, up to three times. It falls back to plain batches if the range is larger or keeps
// changing, or if the disks are full. It also falls back if a conflict could cost it ctx's deadline:
// with less than 500 ms left, after a fifth of its time, and on a [DB.InBackground] handle. Keys that
// are written concurrently may then remain, and concurrent calls can count the same key. If you
// cannot allow that, delete the keys in [DB.Update].
//
// Readers see all deletions at once if they fit into one batch, and the disks have space for it.
// Otherwise DeleteRange writes several low-priority batches ([DB.InBackground]) in key order. Nodes
// reclaim the disk space when they compact; see [DB.CompactRange]. If the disks fill up between two
// batches, DeleteRange waits up to a minute for such a compaction, and then returns [ErrNoSpace].
func (db *DB) DeleteRange(ctx context.Context, keys *util.Range) (deleted int64, err error) {
	return db.deleteMatching(ctx, keys, nil)
}

// keySelection is the keys of a range that match accepts; nil accepts all.
type keySelection struct {
	util.Range
	match func(key []byte) bool
}

// deleteBatch deletes the first keys of a selection.
type deleteBatch struct {
	*leveldb.Batch
	size int    // in bytes, as [Limits] counts them
	next []byte // the first key that did not fit, or nil if all keys did
}

// deleteMatching is DeleteRange for the keys that match accepts.
func (db *DB) deleteMatching(ctx context.Context, keys *util.Range, match func([]byte) bool) (deleted int64, err error) {
	begun := time.Now()
	db = db.WithContext(ctx)
	if db.consistency == StaleReads {
		db = db.WithConsistency(LinearizableReads)
	}
	remaining := keySelection{match: match}
	if keys != nil {
		remaining.Range = *keys
	}
	limits, err := db.Cluster().Limits(ctx) // the node's limits can be lower than the handle's
	if err != nil {
		return 0, err
	}
	if _, hasTTL := db.lease.(ttlLease); hasTTL {
		db = db.WithoutTTL() // deletions need no TTL
	}
	maxSize := min(db.limits.Batch, limits.MaxBatchSize) - db.writeOverhead()
	deleted, err = db.deleteWithFallback(remaining, maxSize, begun)
	if err == nil && deleted == 0 && db.commitGoal != nil {
		_, err = db.WithoutTTL().WriteIf(ctx, nil) // some members may still have keys that were deleted earlier
	}
	return deleted, err
}

// deleteWithFallback tries transactions, and then plain batches. begun is the start of the call.
func (db *DB) deleteWithFallback(keys keySelection, maxSize int, begun time.Time) (deleted int64, err error) {
	for attempt := 1; ; attempt++ {
		batch, err := db.deleteInTransaction(keys, maxSize, begun)
		switch {
		case err == nil, errors.Is(err, ErrNotEverywhere):
			return int64(batch.Len()), err
		case errors.Is(err, ErrUnknownOutcome), db.ctx.Err() != nil && errors.Is(err, db.ctx.Err()):
			return 0, err
		}
		retryable := errors.Is(err, ErrConflict) || reopen.MayHelp(err)
		if !retryable || attempt == deleteAttempts || !db.hasTimeForConflict(begun) {
			return db.deleteInBatches(keys, maxSize, batch) // any lasting error recurs there
		}
	}
}

// hasTimeForConflict reports whether a call can afford a commit that conflicts, before its plain
// batch. Four fifths of its time suffice if each takes twice as long as all steps before. A commit
// can be far slower than a scan, so minTimeLeft also allows for two of 250 ms. A background write
// waits for much longer after the one before.
func (db *DB) hasTimeForConflict(begun time.Time) bool {
	const minTimeLeft = 500 * time.Millisecond
	deadline, hasDeadline := db.ctx.Deadline()
	if !hasDeadline {
		return true
	}
	return !db.background && time.Until(deadline) >= max(minTimeLeft, 4*time.Since(begun))
}

var errNoTransaction = errors.New("too many keys or too little time for a transaction")

// deleteInTransaction deletes a small range, unless it changes meanwhile. If its scan has succeeded,
// it returns the batch even with an error, so that the fallback need not scan again.
func (db *DB) deleteInTransaction(keys keySelection, maxSize int, begun time.Time) (*deleteBatch, error) {
	tr, err := db.OpenTransaction()
	if err != nil {
		return nil, err
	}
	defer tr.Discard()
	batch, err := db.readDeleteBatch(tr.NewKeyIterator(&keys.Range, nil), keys, maxSize)
	switch {
	case err != nil:
		return nil, err
	case batch.Len() == 0:
		return batch, nil
	case batch.next != nil || batch.size > deleteBatchSize || !db.hasTimeForConflict(begun):
		return batch, errNoTransaction
	}
	if err := tr.Write(batch.Batch, nil); err != nil {
		return batch, err
	}
	return batch, tr.Commit()
}

// deleteInBatches deletes a range in batches of at most maxSize bytes. batch is the first of them,
// or nil if it has yet to be read.
func (db *DB) deleteInBatches(remaining keySelection, maxSize int, batch *deleteBatch) (deleted int64, err error) {
	if batch == nil {
		batch, err = db.nextDeleteBatch(remaining, maxSize)
	}
	if err == nil && batch.next != nil { // the range needs several batches, so use small, low-priority batches
		db = db.InBackground()
		maxSize = min(deleteBatchSize, maxSize)
		batch, err = db.nextDeleteBatch(remaining, maxSize)
	}
	waitUntil := time.Now().Add(truncationWait)
	refused := false // a batch has been refused for lack of space since the last one was applied
	for ; err == nil && batch.Len() > 0; batch, err = db.nextDeleteBatch(remaining, maxSize) {
		err = db.Write(batch.Batch, nil)
		if err == nil || errors.Is(err, ErrNotEverywhere) {
			deleted += int64(batch.Len())
			if batch.next == nil || err != nil {
				return deleted, err
			}
			remaining.Start, waitUntil, refused = batch.next, time.Now().Add(reclaimWait), false
			continue
		}
		if !errors.Is(err, ErrNoSpace) || !errors.Is(err, ErrNotApplied) {
			break
		}
		refused = true
		if min(len(batch.Dump()), maxSize) > fullDiskDeleteBatchSize { // retry in smaller batches
			db, maxSize = db.InBackground(), fullDiskDeleteBatchSize
			continue
		}
		if !time.Now().Before(waitUntil) {
			break
		}
		if !syncutil.Sleep(db.ctx, time.Second) {
			return deleted, errs.WithCause(err, errs.ContextError(db.ctx))
		}
	}
	if refused && errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, ErrNoSpace) {
		err = errs.WithCause(err, ErrNoSpace) // the reason for the timeout
	}
	return deleted, err
}

// writeOverhead returns how many bytes the handle's [DB.While] conditions and its lease add to each
// write. They count towards [Limits.MaxBatchSize].
func (db *DB) writeOverhead() int {
	var w conditionalWrite
	_ = w.add(db.space, db.whileConditions) // the write itself reports any error
	if db.lease != nil {
		// Measure a leased write of one empty key. readDeleteBatch accounts for the cost per key.
		w.Ops = []command.Op{{Key: db.space.Name(nil)}}
		leased := withAttachments(session.NewWrite(w.Write), []attachment{{ops: w.Ops}})
		return session.Size(leased.Write)
	}
	return session.Size(w.Write)
}

// nextDeleteBatch returns a batch that deletes the first keys of a range: as many as fit into size
// bytes, but at least one. If a client loses its node, the keys are read again from another node.
func (db *DB) nextDeleteBatch(keys keySelection, size int) (*deleteBatch, error) {
	for {
		batch, err := db.readDeleteBatch(db.NewKeyIterator(&keys.Range, nil), keys, size)
		if !reopen.MayHelp(err) {
			return batch, err
		}
	}
}

// readDeleteBatch adds deletions of an iterator's keys to a batch, until size bytes are used up. It
// releases the iterator.
func (db *DB) readDeleteBatch(it iterator.Iterator, keys keySelection, size int) (*deleteBatch, error) {
	defer it.Release()
	perKey := 16 + len(db.space.Name(nil)) // the batch overhead per key (see Limits), and the key space prefix
	if db.lease != nil {
		size /= 2 // a leased write also deletes each key's lease attachment record
	}
	batch := &deleteBatch{Batch: new(leveldb.Batch)}
	for it.Next() {
		if db.ctx.Err() != nil { // a node's own iterator does not check it
			return nil, db.wrap(db.ctx, "delete range", withCause(ErrNotApplied, contextError(db.ctx)))
		}
		if keys.match != nil && !keys.match(it.Key()) {
			continue
		}
		cost := len(it.Key()) + perKey
		if batch.size+cost > size && batch.Len() > 0 {
			batch.next = append([]byte{}, it.Key()...)
			return batch, nil
		}
		batch.Delete(it.Key())
		batch.size += cost
	}
	return batch, it.Error()
}
