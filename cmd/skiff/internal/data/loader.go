package data

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// retryWait is the wait before a failed batch is retried.
const retryWait = 100 * time.Millisecond

// loader writes records in concurrent batches. It tracks the line up to which all records are
// acknowledged, so that a load can be resumed.
type loader struct {
	db      *skiff.DB
	o       *loadOptions
	input   string        // its name, for errors
	cancel  func()        // cancels the context of load on the first failure
	slots   chan struct{} // semaphore: holds one element per batch in inFlight
	writers sync.WaitGroup

	mu             sync.Mutex
	inFlight       []*loadBatch // in line order, starting at the first unacknowledged batch
	resume         *resumeFile  // holds the line up to which all records are acknowledged
	records, bytes int64        // acknowledged, up to the line in resume
	existed        int64        // how many of those records --if-absent skipped
	err            error        // the first failure
}

func newLoader(db *skiff.DB, o *loadOptions, input string, resume *resumeFile, cancel func()) *loader {
	return &loader{
		db:     db,
		o:      o,
		input:  input,
		cancel: cancel,
		slots:  make(chan struct{}, o.parallel),
		resume: resume,
	}
}

// load writes all records that an earlier attempt (--resume) has not loaded. If a line of a pipe is
// invalid, the records before it are still written.
func (l *loader) load(ctx context.Context, in source) error {
	err := l.skipLoaded(in)
	if err == nil {
		err = l.submitAll(ctx, in)
	}

	l.writers.Wait()
	if l.err != nil {
		err = l.err // the root cause; submitAll only saw the cancellation
	}
	return errors.Join(err, l.resume.save())
}

// skipLoaded skips the lines that are already acknowledged. It fails if they are not the lines that
// were loaded, since the name and size of an input do not identify it.
func (l *loader) skipLoaded(in source) error {
	done := l.resume.state.Line
	for in.position().line < done {
		err := in.skip()
		if err == io.EOF {
			return fmt.Errorf("%s has only %d lines, but %s says that %d are loaded",
				l.input, in.position().line, l.resume.path, done)
		}
		if err != nil {
			return err
		}
	}

	if loaded := l.resume.checksum.CRC; loaded != 0 && loaded != in.position().crc {
		return cli.Usagef("%s belongs to another load: the first %d lines of %s have changed; remove it to start over",
			l.resume.path, done, l.input)
	}
	return nil
}

// submitAll splits the input into batches and submits them.
func (l *loader) submitAll(ctx context.Context, in source) error {
	batch := newLoadBatch(l.input)
	for {
		r, err := l.nextAdmitted(ctx, in)
		switch {
		case err == io.EOF:
			return l.submit(ctx, batch)
		case err != nil:
			return errors.Join(l.submit(ctx, batch), err)
		case batch.full(r, l.o):
			if err := l.submit(ctx, batch); err != nil {
				return err
			}
			batch = newLoadBatch(l.input)
		}
		batch.add(r, in.position())
	}
}

// nextAdmitted returns the next record. It skips the records that have expired, or had a lease.
func (l *loader) nextAdmitted(ctx context.Context, in source) (records.Record, error) {
	for {
		r, err := in.next()
		if err != nil {
			return r, err
		}

		var admitted bool
		if r.Expiry, admitted, err = l.admit(ctx, r.Expiry); err != nil {
			return r, cli.AtLine(l.input, in.position().line, err)
		}
		if admitted {
			return r, nil
		}
	}
}

// submit starts writing a batch in the background. It first waits for a free slot, and for all
// in-flight batches that share a key with b, because the later value of a key must win.
func (l *loader) submit(ctx context.Context, b *loadBatch) error {
	if b.Len() == 0 {
		return nil
	}

	for _, earlier := range l.overlapping(b) {
		select {
		case <-earlier.done:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}

	select {
	case l.slots <- struct{}{}:
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	l.mu.Lock()
	l.inFlight = append(l.inFlight, b)
	l.mu.Unlock()
	l.writers.Go(func() { l.finish(b, l.writeWithRetry(ctx, b)) })
	return nil
}

// overlapping returns the in-flight batches that share a key with b.
func (l *loader) overlapping(b *loadBatch) []*loadBatch {
	l.mu.Lock()
	defer l.mu.Unlock()
	var found []*loadBatch
	for _, earlier := range l.inFlight {
		if earlier.overlaps(b) {
			found = append(found, earlier)
		}
	}
	return found
}

// writeWithRetry retries a batch until it is acknowledged, fails permanently, or times out. Writing
// the same values twice is harmless.
func (l *loader) writeWithRetry(ctx context.Context, b *loadBatch) error {
	ctx, cancel := context.WithTimeout(ctx, l.o.timeout)
	defer cancel()
	db := l.db.WithContext(ctx)

	for {
		err := l.writeOnce(ctx, db, b)
		if err == nil || !isRetryable(err) {
			return err
		}
		if !syncutil.Sleep(ctx, retryWait) {
			return err
		}
	}
}

// writeOnce makes one attempt to write a batch.
func (l *loader) writeOnce(ctx context.Context, db *skiff.DB, b *loadBatch) (err error) {
	if l.o.ifAbsent {
		b.existed, err = writeAbsent(ctx, db, &b.Batch, b.setExpiries()...)
		return err
	}
	if len(b.expiries) > 0 {
		_, err = db.WriteIf(ctx, &b.Batch, b.setExpiries()...)
		return err
	}
	return db.Write(&b.Batch, nil)
}

// isRetryable reports whether a retry of a failed write may succeed.
func isRetryable(err error) bool {
	for _, kind := range []error{
		skiff.ErrUnknownOutcome, skiff.ErrNoLeader, skiff.ErrUnreachable, skiff.ErrNotRunning,
	} {
		if errors.Is(err, kind) {
			return true
		}
	}
	return false
}

// finish records the result of a batch. A failure cancels the whole load.
func (l *loader) finish(b *loadBatch, err error) {
	defer close(b.done)
	l.mu.Lock()
	defer l.mu.Unlock()

	if err == nil {
		b.acked = true
		err = l.advance()
	} else {
		err = b.withLineNumbers(err)
	}
	if err != nil {
		l.cancel()
		if l.err == nil {
			l.err = err
		}
	}
}

// advance removes the acknowledged batches at the front of inFlight, and moves the resume point
// (the line up to which all records are loaded) past them. The caller must hold l.mu.
func (l *loader) advance() error {
	line, crc := l.resume.state.Line, l.resume.checksum.CRC
	for len(l.inFlight) > 0 && l.inFlight[0].acked {
		b := l.inFlight[0]
		l.inFlight = l.inFlight[1:]
		<-l.slots // lets submit start another batch
		l.records += int64(b.Len())
		l.bytes += int64(b.bytes)
		l.existed += int64(b.existed)
		line, crc = b.last, b.crc
	}
	return l.resume.advance(line, crc)
}
