package importleveldb

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/skiffdb/skiff/internal/kv/session"
)

// These are variables so that tests can change them.
var (
	// batchSize limits the bytes of a batch. A single pair may exceed it.
	batchSize = 256 << 10
	// maxPending limits the bytes of the batches in flight. A single batch may exceed it. Each key
	// occurs once, so the order of the batches does not matter.
	maxPending = 4 << 20
)

const (
	// pairOverhead is the number of bytes that each pair adds to a batch's size, besides its key
	// and value, see skiff.Limits.
	pairOverhead = 16

	reportInterval = time.Second
)

// loader copies the pairs of a source. Only the goroutine that calls copyAll uses it.
type loader struct {
	source   *source
	record   *record // the load's state in the cluster; writes the batches
	limits   skiff.Limits
	progress func(Progress)

	pending     []*batch // batches in flight, in key order
	pendingSize int      // total size of those batches
	written     position // covers everything before the first pending batch
	reportedAt  time.Time
}

// batch is a batch that is being written.
type batch struct {
	leveldb.Batch
	size  int    // bytes, as the cluster's limit counts them
	bytes int64  // bytes of keys and values
	last  []byte // last key

	done chan struct{} // closed when the batch is written, or has failed with err
	err  error
}

// newBatch returns an empty batch, whose buffer has 25% more capacity than batchSize.
func newBatch() *batch {
	return &batch{Batch: *leveldb.MakeBatch(batchSize + batchSize/4), done: make(chan struct{})}
}

// add appends a pair. size is the size of the pair as the cluster's batch limit counts it.
func (b *batch) add(key, value []byte, size int) {
	b.Put(key, value)
	b.size += size
	b.bytes += int64(len(key) + len(value))
	b.last = append(b.last[:0], key...)
}

// copyAll writes the source's pairs to the cluster in batches, starting after the last key that is
// already written. When it returns, no write is in flight.
func (l *loader) copyAll(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		for _, b := range l.pending {
			<-b.done // ignore b.err; the first error is already being returned
		}
	}()

	l.reportProgress()
	it := l.source.db.NewIterator(nil, nil)
	defer it.Release()
	more := it.First()
	if l.written.after != nil {
		more = it.Seek(l.written.after)
		if more && bytes.Equal(it.Key(), l.written.after) {
			more = it.Next()
		}
	}

	next := newBatch()
	for ; more; more = it.Next() {
		size := len(it.Key()) + len(it.Value()) + pairOverhead
		if err := l.checkSize(it.Key(), it.Value(), size); err != nil {
			return err
		}
		if next.Len() > 0 && next.size+size > min(batchSize, l.capacity()) {
			if err := l.startWrite(ctx, next); err != nil {
				return err
			}
			next = newBatch()
		}
		next.add(it.Key(), it.Value(), size)
	}
	if err := it.Error(); err != nil {
		return l.source.explain(err)
	}

	if next.Len() > 0 {
		if err := l.startWrite(ctx, next); err != nil {
			return err
		}
	}
	for len(l.pending) > 0 {
		if err := l.awaitOldest(); err != nil {
			return err
		}
	}
	return nil
}

// capacity returns the maximum total size of the pairs in one batch. It leaves space for the
// version condition that each write carries.
func (l *loader) capacity() int { return l.limits.MaxBatchSize - l.record.keySize() }

// checkSize returns an error if a pair does not fit into a batch of its own. The error names each
// limit that the pair exceeds. size is the size of the pair as the cluster's batch limit counts it.
func (l *loader) checkSize(key, value []byte, size int) error {
	var exceeded error
	for _, limit := range []struct {
		what  string // the subject of the error message
		size  int
		name  string // the name of the limit
		limit int
	}{
		{"it", len(key), problem.MaxKeySize, l.limits.MaxKeySize},
		{"its value", len(value), problem.MaxValueSize, l.limits.MaxValueSize},
		{"its batch", size + l.record.keySize(), problem.MaxBatchSize, l.limits.MaxBatchSize},
	} {
		if limit.size > limit.limit {
			exceeded = session.AddExcess(exceeded, limit.name,
				"%s has %d bytes, and the cluster's limit is %d", limit.what, limit.size, limit.limit)
		}
	}

	if exceeded == nil {
		return nil
	}
	return fmt.Errorf("%w: key %.100q: %w", skiff.ErrTooLarge, key, exceeded)
}

// startWrite waits until the batch fits within maxPending, and then writes it asynchronously.
func (l *loader) startWrite(ctx context.Context, b *batch) error {
	for len(l.pending) > 0 && l.pendingSize+b.size > maxPending {
		if err := l.awaitOldest(); err != nil {
			return err
		}
	}

	written := l.written // the progress before all pending batches; becomes the checkpoint
	go func() {
		defer close(b.done)
		b.err = l.record.writeBatch(ctx, b, written, l.limits.MaxBatchSize)
	}()
	l.pending = append(l.pending, b)
	l.pendingSize += b.size
	return nil
}

// awaitOldest waits until the oldest pending batch is written, and advances l.written past it.
func (l *loader) awaitOldest() error {
	b := l.pending[0]
	l.pending = l.pending[1:]
	l.pendingSize -= b.size
	<-b.done
	if b.err != nil {
		return fmt.Errorf("write up to key %.100q: %w", b.last, b.err)
	}

	l.written.Keys += int64(b.Len())
	l.written.Bytes += b.bytes
	l.written.after = b.last
	if time.Since(l.reportedAt) >= reportInterval {
		l.reportProgress()
	}
	return nil
}

func (l *loader) reportProgress() {
	l.written.Total = l.source.estimateTotal(l.written.Bytes, l.written.after)
	l.reportedAt = time.Now()
	l.progress(l.written.Progress)
}
