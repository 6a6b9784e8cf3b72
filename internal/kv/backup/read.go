package backup

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
)

// ErrNotBackup means that a file is not a backup.
var ErrNotBackup = errors.New("this is no backup of 'skiff backup'")

// Reader reads a backup.
type Reader struct {
	Manifest Manifest

	in     *bufio.Reader
	sum    hash.Hash             // SHA-256 of the manifest and of the stream so far
	stream *storage.StreamReader // decodes the state, which it reads through Reader.Read
}

// NewReader reads the manifest. The error is ErrNotBackup for another kind of file, errs.ErrCorrupt
// for a damaged backup, and errs.ErrOutdated for a backup that needs a newer version of Skiff.
func NewReader(r io.Reader) (*Reader, error) {
	b := &Reader{in: bufio.NewReaderSize(r, 64<<10), sum: sha256.New()}
	b.stream = storage.NewStreamReader(b)

	line, err := b.in.ReadSlice('\n')
	switch {
	case len(line) == 0 && errors.Is(err, io.EOF):
		return nil, fmt.Errorf("%w: it is empty: the command that wrote the backup probably failed", errs.ErrCorrupt)
	case bytes.HasPrefix(line, []byte("\xff\xfe")): // the byte-order mark of UTF-16
		return nil, fmt.Errorf("%w: a shell has changed it, as Windows PowerShell does for \">\"; name a file instead",
			errs.ErrCorrupt)
	case err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, bufio.ErrBufferFull):
		return nil, err
	case !Is(line): // the magic prefix is missing
		return nil, ErrNotBackup
	case err != nil: // the first line has no end
		return nil, explain(unexpectedEOF(err))
	}

	b.sum.Write(line)
	if b.Manifest, err = decodeManifest(line); err != nil {
		return nil, err
	}
	return b, b.Manifest.check()
}

// check returns errs.ErrOutdated if this program does not support the backup's feature level or
// format.
func (m *Manifest) check() error {
	latest := command.SupportedLevels.Latest().Number
	switch {
	case m.Level > latest:
		return fmt.Errorf("%w: the backup is of a cluster at feature level %d, which needs Skiff %s or later; this program supports level %d",
			errs.ErrOutdated, m.Level, m.Needs, latest)
	case m.Format != format:
		return fmt.Errorf("%w: the backup has format %d, and this program reads format %d",
			errs.ErrOutdated, m.Format, format)
	}
	return nil
}

// Read reads the snapshot stream in the backup, for storage.Import. Call [Reader.End] afterwards to
// verify the backup.
func (b *Reader) Read(p []byte) (int, error) {
	n, err := b.in.Read(p)
	b.sum.Write(p[:n])
	return n, err
}

// Next calls fn for the next batch of key-value pairs, in their stored form. After the last batch,
// it verifies the backup, and returns io.EOF if the backup is intact.
func (b *Reader) Next(fn func(key, value []byte) error) error {
	err := b.stream.Next(fn)
	if !errors.Is(err, io.EOF) {
		return explain(err)
	}
	if err := b.End(); err != nil {
		return err
	}
	return io.EOF
}

// End verifies the checksum after the stream, and that nothing follows.
func (b *Reader) End() error {
	want := make([]byte, sha256.Size)
	if _, err := io.ReadFull(b.in, want); err != nil {
		return explain(unexpectedEOF(err))
	}
	if !bytes.Equal(want, b.sum.Sum(nil)) {
		return fmt.Errorf("%w: the backup was changed since it was made: it has another checksum", errs.ErrCorrupt)
	}

	switch _, err := b.in.ReadByte(); {
	case err == nil:
		return fmt.Errorf("%w: more follows after the end of the backup", errs.ErrCorrupt)
	case !errors.Is(err, io.EOF):
		return explain(err) // a gzipped backup may be cut off here
	}
	return nil
}

// Explain translates an error of storage.Import into an error that describes the damage to the
// backup.
func Explain(err error) error { return explain(err) }

func explain(err error) error {
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%w: the backup was cut off before its end", errs.ErrCorrupt)
	case errors.Is(err, storage.ErrCorrupt):
		return fmt.Errorf("%w: the backup was changed since it was made: %w", errs.ErrCorrupt, err)
	}
	return err
}

// unexpectedEOF converts io.EOF to io.ErrUnexpectedEOF, for reads that need more input.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
