package data

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/kv/backup"
)

// source has the records of a text or of a backup. Test for its end with == io.EOF: an error of the
// cluster can wrap the io.EOF of a closed connection.
type source interface {
	// next returns the next record, which is valid until the next call.
	next() (records.Record, error)
	// skip passes over one line that is already loaded.
	skip() error
	// verify reads the rest, and returns the first fault.
	verify() error
	position() position
}

// position identifies the part of an input that has been read, for --resume.
type position struct {
	line int64
	crc  uint32
}

// zipMagic begins a ZIP archive, and so the workbooks of Excel, LibreOffice and Numbers.
const zipMagic = "PK\x03\x04"

// openSource returns the records of an input, which may be gzipped.
func (o *loadOptions) openSource(
	ctx context.Context, db *skiff.DB, name string, in io.Reader, warnings io.Writer,
) (source, error) {
	plain, err := cli.Gunzip(in)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}

	versions := &versionCheck{ctx: ctx, db: db, timeout: o.timeout, disabled: o.newVersions}
	checkOrigin := func(from dumpOrigin) error {
		o.isDump, o.expiries.unmarked = true, !from.Expiries
		return versions.checkOrigin(name, from)
	}

	buffered := bufio.NewReader(plain)
	switch start, _ := buffered.Peek(backup.MagicLen); { // the next read repeats any error
	case backup.Is(start):
		return o.openBackup(ctx, db, name, buffered, checkOrigin)
	case bytes.HasPrefix(start, []byte(zipMagic)):
		return nil, fmt.Errorf(`%s is a ZIP archive, such as an .xlsx or .ods workbook: `+
			`save the sheet as "CSV UTF-8", with the header key,value`, name)
	}

	lines := newDumpLines(cli.NewLines(name, buffered, o.maxLine), checkOrigin)
	return newTextSource(lines, o, versions, warnings)
}

// verifyFile reads a regular file to its end and rewinds it, so that a fault is refused before the
// first write. It skips other inputs, which can be read only once.
func (o *loadOptions) verifyFile(ctx context.Context, db *skiff.DB, name string, in io.Reader) error {
	f, regular, err := regularFile(in)
	if err != nil || !regular {
		return err
	}

	s, err := o.openSource(ctx, db, name, cancelableReader{ctx, f}, io.Discard)
	if err != nil {
		return err
	}
	if err := s.verify(); err != nil {
		return err
	}

	_, err = f.Seek(0, io.SeekStart)
	return err
}

// cancelableReader lets Ctrl-C end the verification of a large file.
type cancelableReader struct {
	ctx context.Context
	in  io.Reader
}

func (r cancelableReader) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}
	return r.in.Read(p)
}
