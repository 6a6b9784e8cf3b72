package table

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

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

		var r encodedRow
		if r, err = t.encodeRow(key, value); err == nil {
			err = w.add(r)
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

// batchWriter collects encoded rows, and writes them in batches.
type batchWriter struct {
	ctx     context.Context
	db      *skiff.DB
	pending []encodedRow
	size    int // of pending, in bytes
	written int64
}

func (w *batchWriter) add(r encodedRow) error {
	// Raw returns the caller's own slice, which an iterator may reuse for the next row.
	r.value = bytes.Clone(r.value)
	w.pending = append(w.pending, r)

	w.size += len(r.key) + len(r.value)
	for _, d := range r.declared {
		for _, key := range d.keys {
			w.size += len(key) + len(r.key)
		}
	}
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
// itself. A duplicate in a unique index is isolated likewise, so that the rows before it are written.
func (w *batchWriter) write(rows []encodedRow) error {
	err := w.commit(rows)
	if isCommitted(err) {
		w.written += int64(len(rows))
	}

	splits := errors.Is(err, skiff.ErrTooLarge) || errors.As(err, new(*DuplicateError))
	if !splits || len(rows) == 1 {
		return err
	}
	if err := w.write(rows[:len(rows)/2]); err != nil {
		return err
	}
	return w.write(rows[len(rows)/2:])
}

// commit writes rows atomically. Only a transaction can give each row its own TTL, or check its keys.
func (w *batchWriter) commit(rows []encodedRow) error {
	switch {
	case slices.ContainsFunc(rows, encodedRow.hasClaims):
		return w.commitInTx(w.db.WithConsistency(skiff.LinearizableReads), rows) // no commit validates a refusal
	case slices.ContainsFunc(rows, func(r encodedRow) bool { return needsTTL(r.deadline) }):
		return w.commitInTx(w.db, rows)
	case slices.ContainsFunc(rows, func(r encodedRow) bool { return r.declared != nil }):
		_, err := writeRows(w.ctx, w.db, rows)
		return err
	}

	var batch leveldb.Batch
	for _, row := range rows {
		batch.Put(row.key, row.value)
	}
	return w.db.WithContext(w.ctx).Write(&batch, nil)
}

func (w *batchWriter) commitInTx(db *skiff.DB, rows []encodedRow) error {
	return db.Update(w.ctx, func(tx *skiff.Tx) error {
		if err := lookUpClaims(tx, rows); err != nil {
			return err
		}
		for _, row := range rows {
			if err := putRow(tx, db, row); err != nil {
				return err
			}
		}
		return nil
	})
}
