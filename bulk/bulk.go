// Package bulk makes a loop of writes fast. [skiff.DB.Put] waits for its commit, so one goroutine
// gets one write per round trip and fsync. A [Writer] queues each write and returns, and commits the
// queue in batches while the loop continues:
//
//	err := bulk.Run(ctx, db, func(ctx context.Context, w *bulk.Writer) error {
//		for key, value := range rows {
//			if err := w.Put(key, value); err != nil {
//				return err
//			}
//		}
//		return nil
//	})
//
// Writes are applied in order and at most once, also across failovers. They are not atomic together:
// readers see a growing prefix of them, and an error or a crash leaves a prefix. Package link does
// not keep that order in the other cluster.
//
// The last batch of a crashed process can still arrive after its successor has read a checkpoint and
// resumed. To prevent that, hold a lock, and pass a handle with its condition ([skiff.DB.While]), as
// the example of [Run] does.
//
// Writes are unconditional. A migration that scans rows and writes them back overwrites concurrent
// changes, and restores deleted rows. Stop the other writers, or use [skiff.DB.Update]. An append-only
// role ([skiff.Rights.Create]) is not enough.
//
// There is nothing to tune. An idle Writer starts a commit at once, and the writes that arrive during
// that commit form the next batch. When that batch is full, at about 700 small rows or 256 KiB,
// further writes block. So between distant members, a loop writes that much per commit.
//
// A loop at full speed slows other callers' writes, unless it uses [skiff.DB.InBackground]. On a link
// below about 512 kbit/s, a full batch can make the client's other calls time out, and its locks
// expire. A [Writer.Flush] after every few kilobytes keeps the batches small.
package bulk

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
)

// Run calls fn once, and then waits until all of its writes are committed, even if fn has returned
// an error: nothing is rolled back. It returns the error of fn.
//
// The first write that fails stops the Writer, and cancels the context of fn. No later write is
// applied. Run and all further calls of the Writer return an [*Error]. Run's error also wraps that of
// fn, unless fn only reports the cancellation. So classify [Error.Err], and not Run's error.
//
// While the cluster has no quorum, writes wait until ctx is done. Canceling ctx drops the queued
// writes, and so does a panic in fn. If ctx is done before fn returns, Run returns an [*Error], even
// if no write was queued. To stop gracefully, keep ctx alive and return from fn; see the example.
//
// The options of db apply, such as [skiff.DB.WithTTL] and [skiff.DB.While]. A TTL starts at the
// commit. A condition is checked once per batch, so it must not depend on the run's own writes. To
// let other writers go first, use [skiff.DB.InBackground].
func Run(ctx context.Context, db *skiff.DB, fn func(ctx context.Context, w *Writer) error) error {
	ctx, cancel := context.WithCancel(ctx)
	q := newQueue(db)
	var committer sync.WaitGroup
	committer.Go(func() {
		q.commitUntilClosed(ctx)
		cancel()
	})
	defer func() { // has an effect only if fn panics or exits its goroutine
		cancel()
		q.close()
		committer.Wait()
	}()

	err := fn(ctx, &Writer{queue: q, db: db})
	interrupted := ctx.Err() != nil // fn may have taken that for the end of its input
	q.close()
	committer.Wait()

	if interrupted && q.err == nil {
		q.record(0, errs.MatchContext(ctx, errs.ContextError(ctx)))
	}
	switch {
	case q.err == nil, errors.Is(err, q.err):
		return err
	case err == nil, errors.Is(err, ctx.Err()), errors.Is(err, context.Cause(ctx)):
		return q.err // a refused write must not match context.Canceled, which callers ignore
	}
	return fmt.Errorf("%w; %w", q.err, err)
}

// Writer queues the writes of a [Run]. It copies keys and values, so the caller can reuse them. It is
// safe for concurrent use. After the function of Run has returned, writes fail with leveldb.ErrClosed.
//
// A nil error from Put, Delete or Write means only that the write is queued in memory. Reads may not
// see it, and a crash of the process loses it, until [Writer.Flush] or Run has returned nil. A loop
// that reads its own writes needs [skiff.DB.Update] instead. An error from these methods belongs to
// an earlier write; [Error.Committed] says which.
//
// The writes of a batch share one version, and a watch gets them as one commit. With [Writer.WithDB],
// that commit can have only the last write of each key, in key order.
type Writer struct {
	queue *queue
	db    *skiff.DB
}

// WithDB returns a Writer for the same queue, whose writes have the options of db, such as its TTL or
// its key space. They keep the conditions of the handle of [Run], but not its TTL. The rules are those
// of [skiff.Tx.WithDB], and a handle that breaks them fails at the commit.
func (w *Writer) WithDB(db *skiff.DB) *Writer { return &Writer{queue: w.queue, db: db} }

// Put queues a write that sets the value of key.
func (w *Writer) Put(key, value []byte) error {
	single := write{db: w.db}
	single.Put(key, value)
	return w.queue.add(single)
}

// Delete queues a write that removes key.
func (w *Writer) Delete(key []byte) error {
	single := write{db: w.db}
	single.Delete(key)
	return w.queue.add(single)
}

// Write queues a batch as one write, which is applied atomically. An empty batch counts too.
func (w *Writer) Write(batch *leveldb.Batch) error {
	whole := write{db: w.db}
	if batch != nil {
		_ = batch.Replay(&whole) // never fails
	}
	return w.queue.add(whole)
}

// Flush waits until the writes that were queued before the call are committed. It does not delay
// later writes, so a second goroutine can flush and acknowledge messages while the loop continues.
func (w *Writer) Flush() error { return w.queue.flush() }

// Error says which writes of a failed [Run] are committed. Each call of Put, Delete or Write counts
// as one write.
type Error struct {
	// Committed is the number of writes, counted from the first, that are committed. It includes
	// those that have failed with [skiff.ErrNotEverywhere]. If Err is [skiff.ErrTooLarge],
	// [skiff.ErrDenied] or [skiff.ErrReadOnly], the cause is the very next write. Other refusals,
	// such as [skiff.ErrConditionEnded], concern the handle, so skipping a write does not help.
	Committed int64
	// Unknown is 0, unless Err is [skiff.ErrUnknownOutcome]. Then it is the number of following writes
	// that may be applied too, all or none. [skiff.DB.Resolve] tells which, from the token of the
	// [*skiff.Error] in Err. Call it before you resume, or these writes can still arrive after the new
	// ones.
	Unknown int64
	// Err is the error of the last batch, or that of the context. It does not describe the whole run:
	// earlier writes are committed despite [skiff.ErrNotApplied], and later writes are dropped despite
	// [skiff.ErrNotEverywhere]. To learn whether a lock was lost, check the lock's context.
	Err error
}

func (e *Error) Error() string {
	if e.Unknown > 0 {
		return fmt.Sprintf("bulk: %d writes committed, and possibly the next %d: %v", e.Committed, e.Unknown, e.Err)
	}
	return fmt.Sprintf("bulk: %d writes committed: %v", e.Committed, e.Err)
}

// Unwrap returns Err.
func (e *Error) Unwrap() error { return e.Err }

// write is one call of a Writer, which is never split. It implements leveldb.BatchReplay.
type write struct {
	db   *skiff.DB
	ops  []op
	size int    // in bytes, with opOverhead, and with also
	also *write // a part with another handle, or nil; see putDeclared
}

type op struct {
	key, value []byte
	isDelete   bool
}

func (w *write) Put(key, value []byte) {
	w.ops = append(w.ops, op{key: bytes.Clone(key), value: bytes.Clone(value)})
	w.size += len(key) + len(value) + opOverhead
}

func (w *write) Delete(key []byte) {
	w.ops = append(w.ops, op{key: bytes.Clone(key), isDelete: true})
	w.size += len(key) + opOverhead
}

func (w *write) appendTo(batch *leveldb.Batch) {
	for _, op := range w.ops {
		if op.isDelete {
			batch.Delete(op.key)
		} else {
			batch.Put(op.key, op.value)
		}
	}
}

func (w *write) applyTo(tx *skiff.Tx) error {
	tx, err := tx.WithDB(w.db)
	if err != nil {
		return err
	}

	for _, op := range w.ops {
		if op.isDelete {
			err = tx.Delete(op.key)
		} else {
			err = tx.Put(op.key, op.value)
		}
		if err != nil {
			return err
		}
	}

	if w.also != nil {
		return w.also.applyTo(tx)
	}
	return nil
}
