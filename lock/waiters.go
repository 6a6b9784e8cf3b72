package lock

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// RemoveWaiters removes the waiters with this [Options.Value] from a lock's queue. It never removes
// a holder.
//
// The entry of a process that died while it waited stays until its TTL expires, and blocks the lock
// if it reaches the head. A restarted process with a unique value, such as its address, can call
// RemoveWaiters before [Take] to avoid that. A removed waiter that is alive queues again.
func RemoveWaiters(ctx context.Context, db *skiff.DB, name string, value []byte) error {
	queue := queueOf(db)
	entries, err := readQueue(ctx, queue, prefixOf(name))
	if err != nil {
		return err
	}

	for i, e := range slices.Backward(entries) { // backwards, as conditions refer to earlier entries
		blockers := blockersOf(entries[:i], e.permits)
		isHolder := len(blockers) == 0
		if isHolder || !bytes.Equal(e.value, value) {
			continue
		}

		var batch leveldb.Batch
		batch.Delete(e.key)
		_, err := queue.WriteIf(ctx, &batch, blockers...)
		if errors.Is(err, skiff.ErrConflict) { // the queue has moved, and e may be a holder now
			return RemoveWaiters(ctx, db, name, value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// queueEntry is an entry with its key.
type queueEntry struct {
	entry
	key []byte
}

func readQueue(ctx context.Context, queue *skiff.DB, prefix []byte) (entries []queueEntry, err error) {
	err = iterateWithRetry(ctx, queue, util.BytesPrefix(prefix), func(it iterator.Iterator) error {
		entries = nil // this may be a retry
		for it.Next() {
			if !belongsTo(it.Key(), prefix) {
				continue
			}
			e, err := decodeEntry(it.Value())
			if err != nil {
				return err
			}
			entries = append(entries, queueEntry{entry: e, key: bytes.Clone(it.Key())})
		}
		return it.Error()
	})
	return entries, err
}

// blockersOf takes the entries ahead of a queue entry, and that entry's number of permits. It
// returns nil if the entry is a holder. Otherwise it returns write conditions that hold while
// enough of those entries exist to use up the permits, so that the entry is certain to be a waiter.
// As in [window.blocks], the smallest number of permits among them and the entry applies.
func blockersOf(ahead []queueEntry, permits int) (blockers []skiff.Condition) {
	for _, e := range slices.Backward(ahead) {
		blockers = append(blockers, skiff.IfPresent(e.key))
		permits = min(permits, e.permits)
		if len(blockers) >= permits {
			return blockers
		}
	}
	return nil
}
