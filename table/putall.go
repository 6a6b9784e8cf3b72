package table

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// A batch of PutAll is written when it reaches either limit. Larger batches would delay other
// writers.
const (
	batchRows  = 1000
	batchBytes = 1 << 20
)

// PutAll sets the values of many keys, in batches and in the order of rows. It is not atomic. To let
// other writers go first during a large import, use a handle of [skiff.DB.InBackground].
//
// Rows wait in memory until their batch has 1,000 rows or 1 MiB, or until rows ends. They are not
// written if ctx is done first. For a slow or endless stream, use package bulk; see
// [Table.WithWriter].
//
// It stops at the first error. written is the number of rows, counted from the first, that were
// written; the error's text includes it. After [skiff.ErrUnknownOutcome], the next batch may have
// been written too. PutAll checks ctx at each row, but cannot interrupt an iterator that blocks.
func (t *Table[K, V]) PutAll(ctx context.Context, rows iter.Seq2[K, V]) (written int64, err error) {
	w := batchWriter{ctx: ctx, db: t.db}
	for key, value := range rows {
		if ctx.Err() != nil {
			w.pending = nil
			err = &skiff.Error{Op: "write", Kind: skiff.ErrNotApplied, Err: contextCause(ctx)}
			break
		}

		var k, v []byte
		if k, v, err = t.encodeRow(key, value); err == nil {
			err = w.add(k, v, t.deadlineOf(value))
		}
		if err != nil {
			break
		}
	}

	// Flush even after an encoding error, so that all rows before the invalid one are written.
	if flushErr := w.flush(); flushErr != nil {
		err = flushErr
	}
	if err != nil {
		return w.written, fmt.Errorf("table %q: %d rows written: %w", t.prefix, w.written, err)
	}
	return w.written, nil
}

// encodedRow is a row that waits for its batch.
type encodedRow struct {
	key, value []byte
	deadline   time.Time // zero if the row has none
}

// batchWriter collects encoded rows, and writes them in batches.
type batchWriter struct {
	ctx     context.Context
	db      *skiff.DB
	pending []encodedRow
	size    int // of pending, in bytes
	written int64
}

func (w *batchWriter) add(k, v []byte, deadline time.Time) error {
	// Raw returns the caller's own slice, which an iterator may reuse for the next row.
	w.pending = append(w.pending, encodedRow{k, bytes.Clone(v), deadline})
	w.size += len(k) + len(v)
	if len(w.pending) < batchRows && w.size < batchBytes {
		return nil
	}
	return w.flush()
}

func (w *batchWriter) flush() error {
	rows := w.pending
	w.pending, w.size = nil, 0
	if len(rows) == 0 {
		return nil
	}
	return w.write(rows)
}

// write writes rows as one batch. If the batch is too large, it writes each half in the same way.
// That adapts to the limits of the handle and of the node, and isolates a row that is too large by
// itself.
func (w *batchWriter) write(rows []encodedRow) error {
	err := w.commit(rows)
	if isCommitted(err) {
		w.written += int64(len(rows))
	}

	if !errors.Is(err, skiff.ErrTooLarge) || len(rows) == 1 {
		return err
	}
	if err := w.write(rows[:len(rows)/2]); err != nil {
		return err
	}
	return w.write(rows[len(rows)/2:])
}

// commit writes rows atomically. Only a transaction can give each row its own TTL.
func (w *batchWriter) commit(rows []encodedRow) error {
	if !slices.ContainsFunc(rows, func(r encodedRow) bool { return needsTTL(r.deadline) }) {
		var batch leveldb.Batch
		for _, row := range rows {
			batch.Put(row.key, row.value)
		}
		return w.db.WithContext(w.ctx).Write(&batch, nil)
	}
	return w.db.Update(w.ctx, func(tx *skiff.Tx) error {
		for _, row := range rows {
			if err := putRow(tx, w.db, row.key, row.value, row.deadline); err != nil {
				return err
			}
		}
		return nil
	})
}
