package skiff

import (
	"context"
	"errors"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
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

// DeleteRange deletes the keys in a range; nil means all keys. It returns the number of deleted
// keys, even with an error. Repeat the call to delete the rest.
//
// The deletion is atomic if it fits into one batch (see [Limits]) and the disks have space for that
// batch. Otherwise DeleteRange writes several low-priority batches ([DB.InBackground]) in key
// order, and keys that are written concurrently may or may not be deleted. Nodes reclaim the disk
// space when they compact; see [DB.CompactRange]. If the disks fill up between two batches,
// DeleteRange waits up to a minute for such a compaction, and then returns [ErrNoSpace].
func (db *DB) DeleteRange(ctx context.Context, keys *util.Range) (deleted int64, err error) {
	return db.deleteMatching(ctx, keys, nil)
}

// keySelection is the keys of a range that match accepts; nil accepts all.
type keySelection struct {
	util.Range
	match func(key []byte) bool
}

// deleteMatching is DeleteRange for the keys that match accepts.
func (db *DB) deleteMatching(ctx context.Context, keys *util.Range, match func([]byte) bool) (deleted int64, err error) {
	db = db.WithContext(ctx)
	remaining := keySelection{match: match}
	if keys != nil {
		remaining.Range = *keys
	}
	limits, err := db.Cluster().Limits(ctx) // the node's limits can be lower than the handle's
	if err != nil {
		return 0, err
	}
	if _, hasTTL := db.lease.(ttlLease); hasTTL {
		db.lease = nil // deletions need no TTL
	}
	maxSize := min(db.limits.Batch, limits.MaxBatchSize) - db.writeOverhead()
	return db.deleteInBatches(ctx, remaining, maxSize)
}

// deleteInBatches deletes a range in batches of at most maxSize bytes. ctx is the handle's context.
func (db *DB) deleteInBatches(ctx context.Context, remaining keySelection, maxSize int) (deleted int64, err error) {
	batch, next, err := db.nextDeleteBatch(remaining, maxSize)
	if next != nil { // the range needs several batches, so use small, low-priority batches
		db = db.InBackground()
		maxSize = min(deleteBatchSize, maxSize)
		batch, next, err = db.nextDeleteBatch(remaining, maxSize)
	}
	waitUntil := time.Now().Add(truncationWait)
	refused := false // a batch has been refused for lack of space since the last one was applied
	for ; err == nil && batch.Len() > 0; batch, next, err = db.nextDeleteBatch(remaining, maxSize) {
		if err = db.Write(batch, nil); err == nil {
			deleted += int64(batch.Len())
			if next == nil {
				return deleted, nil
			}
			remaining.Start, waitUntil, refused = next, time.Now().Add(reclaimWait), false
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
		if !syncutil.Sleep(ctx, time.Second) {
			return deleted, errs.WithCause(err, errs.ContextError(ctx))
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
// bytes, but at least one. next is the first key that did not fit, or nil if all keys did. If a
// client loses its node, the keys are read again from another node.
func (db *DB) nextDeleteBatch(keys keySelection, size int) (batch *leveldb.Batch, next []byte, err error) {
	for {
		batch, next, err = db.readDeleteBatch(keys, size)
		if !reopen.MayHelp(err) {
			return batch, next, err
		}
	}
}

// readDeleteBatch is one attempt of nextDeleteBatch: it scans the range, and adds deletions to a
// batch until size bytes are used up. next is the first key that did not fit, or nil.
func (db *DB) readDeleteBatch(keys keySelection, size int) (batch *leveldb.Batch, next []byte, err error) {
	perKey := 16 + len(db.space.Name(nil)) // the batch overhead per key (see Limits), and the key space prefix
	if db.lease != nil {
		size /= 2 // a leased write also deletes each key's lease attachment record
	}
	it := db.NewKeyIterator(&keys.Range, nil)
	defer it.Release()
	batch = new(leveldb.Batch)
	for it.Next() {
		if db.ctx != nil && db.ctx.Err() != nil { // a node's own iterator does not check it
			return nil, nil, db.wrap(db.ctx, "delete range", withCause(ErrNotApplied, contextError(db.ctx)))
		}
		if keys.match != nil && !keys.match(it.Key()) {
			continue
		}
		size -= len(it.Key()) + perKey
		if size < 0 && batch.Len() > 0 {
			return batch, append([]byte{}, it.Key()...), nil
		}
		batch.Delete(it.Key())
	}
	return batch, nil, it.Error()
}
