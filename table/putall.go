package table

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"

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
// It stops at the first error. written is the number of rows, counted from the first, that were
// written; the error's text includes it. After [skiff.ErrUnknownOutcome], the next batch may have
// been written too. PutAll checks ctx at each row, but cannot interrupt an iterator that blocks.
func (t *Table[K, V]) PutAll(ctx context.Context, rows iter.Seq2[K, V]) (written int64, err error) {
	w := batchWriter{db: t.db.WithContext(ctx)}
	for key, value := range rows {
		if ctx.Err() != nil {
			w.pending = nil
			err = &skiff.Error{Op: "write", Kind: skiff.ErrNotApplied, Err: contextCause(ctx)}
			break
		}
		var k, v []byte
		if k, v, err = t.encodeRow(key, value); err == nil {
			err = w.add(k, v)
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
	db      *skiff.DB
	pending []Row[[]byte, []byte]
	size    int // of pending, in bytes
	written int64
}

func (w *batchWriter) add(k, v []byte) error {
	// Raw returns the caller's own slice, which an iterator may reuse for the next row.
	w.pending = append(w.pending, Row[[]byte, []byte]{Key: k, Value: bytes.Clone(v)})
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
func (w *batchWriter) write(rows []Row[[]byte, []byte]) error {
	var batch leveldb.Batch
	for _, row := range rows {
		batch.Put(row.Key, row.Value)
	}
	err := w.db.Write(&batch, nil)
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
