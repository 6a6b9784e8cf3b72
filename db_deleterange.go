package skiff

import (
	"bytes"
	"context"
	"errors"
	"time"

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

// Each member deletes the index entries of a batch while other writes wait, at about 20 µs each. A
// range with more than maxAtomicEntries is deleted in batches of deleteBatchEntries.
const (
	maxAtomicEntries   = 250_000
	deleteBatchEntries = 50_000
)

// fullDiskDeleteBatchSize is the fallback batch size after a batch has failed with ErrNoSpace.
const fullDiskDeleteBatchSize = 64 << 10

// reclaimWait is how long DeleteRange waits on full disks for the nodes to compact the keys that it
// has deleted so far. A tombstone takes space too, until a compaction drops it with its key.
const reclaimWait = time.Minute

// truncationWait is how long DeleteRange waits on full disks before its first batch, for the nodes
// to truncate their logs and to finish running compactions.
const truncationWait = 5 * time.Second

// deleteAttempts bounds the conditional writes of DeleteRange, which would starve on a busy range.
const deleteAttempts = 3

// DeleteRange deletes the keys in a range; nil means all keys. That includes every key whose write
// was acknowledged before the call, even on a handle with [StaleReads]. It returns the number
// of deleted keys, even with an error. Repeat the call to delete the rest, also after
// [ErrNotEverywhere].
//
// DeleteRange is not always atomic. If the keys fit into 1 MiB (see [Limits]), it deletes them on the
// condition that the range has not changed since its scan, and tries that up to three times. It falls
// back to plain batches if the range is larger or keeps changing, if the cluster writes over 16,384
// other keys during each attempt, or if the disks are full. It also falls back if a conflict could
// cost it ctx's deadline: with less than 500 ms left, after a fifth of its time, and on a
// [DB.InBackground] handle. Keys that are written concurrently may then remain, and concurrent calls
// can count the same key. If you cannot allow that, delete the keys in [DB.Update].
//
// Readers see all deletions at once if they fit into one batch, and the disks have space for it.
// Rows with over 250,000 entries in the indexes of package table never fit. Otherwise DeleteRange
// writes several low-priority batches ([DB.InBackground]) in key order. Nodes reclaim the disk space
// when they compact; see [DB.CompactRange]. If the disks fill up between two batches, DeleteRange
// waits up to a minute for such a compaction, and then returns [ErrNoSpace].
func (db *DB) DeleteRange(ctx context.Context, keys *util.Range) (deleted int64, err error) {
	return db.deleteMatching(ctx, keys, nil)
}

// keySelection is the keys of a range that match accepts; nil accepts all.
type keySelection struct {
	util.Range
	match func(key []byte) bool

	batchEnd []byte // a key before which the next batch must end, or nil
}

// deleteBatch deletes the first keys of a selection.
type deleteBatch struct {
	ops       []command.Op
	size      int               // in bytes, as [Limits] counts them
	next      []byte            // the first key that did not fit, or nil if all keys did
	unchanged command.Condition // no key in the range was written after the scan
}

// deleteMatching is DeleteRange for the keys that match accepts.
func (db *DB) deleteMatching(
	ctx context.Context, keys *util.Range, match func([]byte) bool,
) (deleted int64, err error) {
	begun := time.Now()
	db = db.WithContext(ctx)
	if db.consistency == StaleReads {
		db = db.WithConsistency(LinearizableReads)
	}

	remaining := keySelection{match: match}
	if keys != nil {
		remaining.Range = *keys
	}

	limits, err := db.limitsFor(&remaining.Range, maxAtomicEntries) // the node's can be lower than the handle's
	if err != nil {
		return 0, err
	}
	if _, isFixed := db.lease.(fixedLease); !isFixed {
		db = db.WithoutTTL() // deletions need no TTL
	}
	maxSize := min(db.limits.Batch, limits.Batch) - db.writeOverhead()

	d := &rangeDeletion{
		db:             db,
		remaining:      remaining,
		maxSize:        maxSize,
		begun:          begun,
		waitUntil:      time.Now().Add(truncationWait),
		hasManyEntries: limits.End != nil,
	}
	err = d.run()

	if d.refused && errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, ErrNoSpace) {
		err = errs.WithCause(err, ErrNoSpace) // the reason for the timeout
	}

	if err == nil && d.deleted == 0 && db.commitGoal != nil {
		_, err = db.WithoutTTL().WriteIf(ctx, nil) // some members may still have keys that were deleted earlier
	}
	return d.deleted, err
}

// hasTimeForConflict reports whether a call can afford a commit that conflicts, another scan, and a
// plain batch. Four fifths of its time suffice if each takes about as long as all steps before. A
// commit can be far slower than a scan, so minTimeLeft also allows for two of 250 ms. A background
// write waits for much longer after the one before.
func (db *DB) hasTimeForConflict(begun time.Time) bool {
	const minTimeLeft = 500 * time.Millisecond
	deadline, hasDeadline := db.ctx.Deadline()
	if !hasDeadline {
		return true
	}
	return !db.background && time.Until(deadline) >= max(minTimeLeft, 4*time.Since(begun))
}

// rangeDeletion is the state of one call of DeleteRange.
type rangeDeletion struct {
	db        *DB
	remaining keySelection
	maxSize   int       // of a batch, in bytes
	begun     time.Time // the start of the call

	hasManyEntries bool // the range exceeds maxAtomicEntries

	deleted   int64
	conflicts int
	refused   bool      // a batch has been refused for lack of space since the last one was applied
	waitUntil time.Time // the end of the wait for space
}

// run scans the range and deletes what it has found, batch by batch.
func (d *rangeDeletion) run() error {
	for {
		if err := d.findBatchEnd(); err != nil {
			return err
		}

		batch, err := d.db.nextDeleteBatch(d.remaining, d.maxSize)
		if err != nil || len(batch.ops) == 0 {
			return err
		}

		if batch.next != nil && (!d.db.background || d.maxSize > deleteBatchSize) {
			d.shrinkBatches(deleteBatchSize)
			continue
		}
		if again, err := d.write(batch); !again {
			return err
		}
	}
}

// findBatchEnd limits the index entries of the next batch, if the range has too many for one.
func (d *rangeDeletion) findBatchEnd() error {
	if !d.hasManyEntries {
		return nil
	}

	limits, err := d.db.limitsFor(&d.remaining.Range, deleteBatchEntries)
	d.remaining.batchEnd = nil
	if d.db.space.Has(limits.End) {
		d.remaining.batchEnd = d.db.space.Key(limits.End)
	}
	return err
}

// shrinkBatches switches to low-priority batches of at most size bytes.
func (d *rangeDeletion) shrinkBatches(size int) {
	d.db = d.db.InBackground()
	d.maxSize = min(d.maxSize, size)
}

// write submits a batch. again means that the remaining range must be scanned once more.
func (d *rangeDeletion) write(batch *deleteBatch) (again bool, err error) {
	w := command.Write{Ops: batch.ops}
	conditional := d.canBeAtomic(batch)
	if conditional {
		w.Conditions = []command.Condition{batch.unchanged}
	}

	err = d.db.write("write", w)
	switch {
	case err == nil, errors.Is(err, ErrNotEverywhere):
		d.deleted += int64(len(batch.ops))
		d.remaining.Start = batch.next
		d.refused = false
		d.waitUntil = time.Now().Add(reclaimWait)
		return err == nil && batch.next != nil, err
	case conditional && (errors.Is(err, ErrConflict) || errors.Is(err, ErrTooLarge)): // the condition has a size too
		d.conflicts++
		return true, nil
	case errors.Is(err, ErrTooLarge) && len(batch.ops) > 1: // the rows have too many index entries
		d.shrinkBatches(batch.size / 2)
		return true, nil
	case errors.Is(err, ErrNoSpace) && errors.Is(err, ErrNotApplied):
		return d.awaitSpace(batch, err)
	}
	return false, err
}

// canBeAtomic reports whether a batch has all keys of a small range, and may require that the range
// has not changed since the scan.
func (d *rangeDeletion) canBeAtomic(batch *deleteBatch) bool {
	isSmallRange := d.deleted == 0 && batch.next == nil && batch.size <= deleteBatchSize
	return isSmallRange && !d.refused && d.conflicts < deleteAttempts && d.db.hasTimeForConflict(d.begun)
}

// awaitSpace handles the refusal of a batch on full disks. It first tries smaller batches, and then
// waits for the nodes to free space. Its results are those of write.
func (d *rangeDeletion) awaitSpace(batch *deleteBatch, refusal error) (again bool, err error) {
	d.refused = true
	switch {
	case min(batch.size, d.maxSize) > fullDiskDeleteBatchSize:
		d.shrinkBatches(fullDiskDeleteBatchSize)
	case !time.Now().Before(d.waitUntil):
		return false, refusal
	case !syncutil.Sleep(d.db.ctx, time.Second):
		return false, errs.WithCause(refusal, errs.ContextError(d.db.ctx))
	}
	return true, nil
}

// writeOverhead returns how many bytes the handle's [DB.While] conditions and its lease add to each
// write. They count towards [Limits.MaxBatchSize].
func (db *DB) writeOverhead() int {
	var w command.Write
	w.Conditions, _ = db.fencingConditions() // the write itself reports any error
	if attachesKeys(db.lease) {
		// Measure a leased write of one empty key. readDeleteBatch accounts for the cost per key.
		w.Ops = []command.Op{{Key: db.space.Name(nil)}}
		attached := attachment{provider: db.lease, ops: w.Ops}
		leased := withAttachments(session.NewWrite(w), []attachment{attached}, command.ReadSet{})
		return session.Size(leased.Write)
	}
	return session.Size(w)
}

// nextDeleteBatch returns a batch that deletes the first keys of a range: as many as fit into size
// bytes, but at least one. If a client loses its node, the keys are read again from another node.
func (db *DB) nextDeleteBatch(keys keySelection, size int) (*deleteBatch, error) {
	for {
		batch, err := db.readDeleteBatch(keys, size)
		if !reopen.MayHelp(err) {
			return batch, err
		}
	}
}

// readDeleteBatch is one attempt of nextDeleteBatch.
func (db *DB) readDeleteBatch(keys keySelection, size int) (*deleteBatch, error) {
	v, err := db.beforeScan(&keys.Range, 0 /* rows */, false /* backward */, true /* keysOnly */).openView()
	if err != nil {
		return nil, db.wrap(db.ctx, "iterate", err)
	}
	defer v.Release()

	version, err := v.Version()
	if err != nil {
		return nil, db.wrap(db.ctx, "iterate", err)
	}

	bounds := db.space.Range(&keys.Range)
	it := db.newIterator(db.space, v.Keys(db.callContext, bounds, nil), false /* guarded */)
	defer it.Release()

	perKey := 16 + len(db.space.Name(nil)) // the batch overhead per key (see Limits), and the key space prefix
	if attachesKeys(db.lease) {
		size /= 2 // a leased write also deletes each key's lease attachment record
	}

	batch := &deleteBatch{
		unchanged: command.Condition{Kind: command.CondRange, Key: bounds.Start, Limit: bounds.Limit, Version: version},
	}
	for it.Next() {
		if db.ctx.Err() != nil { // a node's own iterator does not check it
			return nil, db.wrap(db.ctx, "delete range", withCause(ErrNotApplied, contextError(db.ctx)))
		}
		if keys.match != nil && !keys.match(it.Key()) {
			continue
		}

		cost := len(it.Key()) + perKey
		isFull := batch.size+cost > size || keys.batchEnd != nil && bytes.Compare(it.Key(), keys.batchEnd) >= 0
		if isFull && len(batch.ops) > 0 {
			batch.next = append([]byte{}, it.Key()...)
			return batch, nil
		}
		batch.ops = append(batch.ops, command.Op{Kind: command.OpDelete, Key: db.space.Name(it.Key())})
		batch.size += cost
	}
	return batch, it.Error()
}
