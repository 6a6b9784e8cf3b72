package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/table"
	"golang.org/x/time/rate"

	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// scrubRate is how fast [Store.Scrub] reads, in bytes per second.
const scrubRate = 8 << 20

// VerifyTables reads every block of every live table from the disk. It calls report with an error
// for each table that is corrupt or unreadable.
func (s *Store) VerifyTables(ctx context.Context, report func(error)) error {
	for _, t := range s.Tables() {
		err := s.verifyLive(ctx, t, rate.Inf)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			report(err)
		}
	}
	return nil
}

// Scrub verifies every block of a table on the disk, reading at a limited rate.
func (s *Store) Scrub(ctx context.Context, t Table) error { return s.verifyLive(ctx, t, scrubRate) }

// verifyLive verifies a table, and reports corruption to [Store.OnDamage]. It returns nil if a
// compaction has removed the table in the meantime.
func (s *Store) verifyLive(ctx context.Context, t Table, bytesPerSecond rate.Limit) error {
	fd := storage.FileDesc{Type: storage.TypeTable, Num: t.Number}
	err := s.verifyTable(ctx, fd, t, bytesPerSecond)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case err == nil || s.Closed() || !s.tables.contains(t):
		return nil
	}
	return s.checkDamage(asReadDamage(s.path, fd, err))
}

// verifyTable checks the size and all blocks of a table file. It bypasses the block cache and the
// page cache. Either may hold a good copy of a sector that is bad on the disk.
func (s *Store) verifyTable(ctx context.Context, fd storage.FileDesc, t Table, bytesPerSecond rate.Limit) error {
	file := filePath(s.path, fd)
	datadir.DropCache(file)
	f, err := s.files.Open(fd)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // nothing was written
	switch size, err := f.Seek(0, io.SeekEnd); {
	case err != nil:
		return err
	case size != t.Size:
		return &DamageError{file, fmt.Errorf("the file has %d bytes, but %d were written", size, t.Size)}
	}
	// The limiter's burst is an eighth of a second at scrubRate.
	r := &scrubReader{ctx: ctx, r: f, limiter: rate.NewLimiter(bytesPerSecond, scrubRate/8)}
	err = verifyBlocks(r, fd, t.Size)
	return cmp.Or(r.err, asDamageError(s.path, err)) // a failed read explains any error of verifyBlocks
}

// verifyBlocks verifies the checksums of a table's blocks: first the filters, then the index and
// the data, by iterating over all keys.
func verifyBlocks(f io.ReaderAt, fd storage.FileDesc, size int64) error {
	if err := verifyFilters(f, fd, size); err != nil {
		return err
	}
	r, err := table.NewReader(f, size, fd, nil, nil, &opt.Options{Strict: opt.StrictAll})
	if err != nil {
		return err
	}
	defer r.Release()
	it := r.NewIterator(nil, nil)
	defer it.Release()
	for it.Next() { // reading a block verifies its checksum
	}
	return it.Error()
}

// scrubReader rate-limits reads, and remembers the first read error. The table checks would
// otherwise report any read error as corruption, even a canceled context.
type scrubReader struct {
	ctx     context.Context
	r       io.ReaderAt
	limiter *rate.Limiter
	err     error
}

// ReadAt implements io.ReaderAt. It waits for the rate limiter, and keeps the first error other
// than io.EOF in w.err.
func (w *scrubReader) ReadAt(b []byte, at int64) (n int, err error) {
	if err = w.limiter.WaitN(w.ctx, min(len(b), w.limiter.Burst())); err == nil {
		n, err = w.r.ReadAt(b, at)
	}
	if err != nil && !errors.Is(err, io.EOF) {
		w.err = cmp.Or(w.err, err)
	}
	return n, err
}
