package cli

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/textfile"
)

// OpenInput opens a file, or standard input for "-". Reads of standard input fail when ctx is done,
// so they do not block on a terminal.
func OpenInput(ctx context.Context, e *Env, name string) (io.ReadCloser, error) {
	if name == "-" {
		return io.NopCloser(openStdin(ctx, e.Stdin)), nil
	}
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	return f, nil
}

// backgroundReader makes the reads of any reader fail once ctx is done. The read that is pending
// then cannot be canceled: its goroutine ends with further input, or with the process.
type backgroundReader struct {
	ctx context.Context
	in  io.Reader
}

func (r backgroundReader) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}

	var n int
	done := make(chan error, 1)
	buffer := make([]byte, min(len(p), readSize)) // an abandoned read must not write to p
	go func() {
		var err error
		n, err = r.in.Read(buffer)
		done <- err
	}()

	select {
	case err := <-done:
		return copy(p, buffer[:n]), err
	case <-r.ctx.Done():
		return 0, context.Cause(r.ctx)
	}
}

// InputName returns the name of an input for messages.
func InputName(name string) string {
	if name == "-" {
		return "standard input"
	}
	return name
}

// Gunzip decompresses r if it starts with the gzip magic number. Otherwise it passes r through.
func Gunzip(r io.Reader) (io.Reader, error) {
	b := bufio.NewReaderSize(r, 64<<10)
	magic, err := b.Peek(2)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if string(magic) != "\x1f\x8b" {
		return b, nil
	}
	return gzip.NewReader(b)
}

// Lines reads text line by line, and tracks the line number. It holds one line of at most max bytes
// in memory. It drops a carriage return before the newline. It also drops a byte-order mark at the
// start of any line, because concatenated files contain several. The last line needs no newline,
// unless a read error follows it.
type Lines struct {
	Name       string // name of the input in messages
	Number     int64  // line on which the current item starts; a CSV row can span several lines
	Terminated bool   // a newline follows the current item
	lineBreaks int64  // line breaks inside the current item
	max        int
	warned     int // warnings so far, see Warn
	scanner    *bufio.Scanner
	current    []byte // the current item, or the start of a line that is too long
}

// NewLines returns a reader for the lines of r. max is the size limit of a line in bytes.
func NewLines(name string, r io.Reader, max int) *Lines {
	s := bufio.NewScanner(NewTextReader(r))
	s.Buffer(make([]byte, min(readSize, max)), max)
	l := &Lines{Name: name, max: max, scanner: s}
	l.Split(splitLines())
	return l
}

// readSize is how many bytes of lines are read at a time. "outbox put --lines" syncs the disk once
// for each read.
const readSize = 256 << 10

// splitLines returns a function like [bufio.ScanLines] that searches each byte only once. The scanner
// passes the whole unfinished line after each read, and a pipe or gzip yields at most 64 KiB.
func splitLines() bufio.SplitFunc {
	searched := 0
	return func(data []byte, atEOF bool) (int, []byte, error) {
		if !atEOF && bytes.IndexByte(data[searched:], '\n') < 0 {
			searched = len(data)
			return 0, nil, nil
		}

		searched = 0
		return bufio.ScanLines(data, atEOF)
	}
}

// Split sets the function that splits the input, so that Next can return items other than lines.
func (l *Lines) Split(f bufio.SplitFunc) {
	l.scanner.Split(func(data []byte, atEOF bool) (int, []byte, error) {
		l.current = data // for the hint in Next, if the item turns out to be too long
		// The scanner also sets atEOF after a read error, when data ends with half a line.
		advance, item, err := f(data, atEOF && l.scanner.Err() == nil)
		l.Terminated = advance > 0 && data[advance-1] == '\n'
		return advance, item, err
	})
}

// Next returns the next line, or io.EOF. The slice is valid until the next call.
func (l *Lines) Next() ([]byte, error) {
	if !l.scanner.Scan() {
		err := l.scanner.Err()
		switch {
		case err == nil:
			return nil, io.EOF
		case errors.Is(err, bufio.ErrTooLong):
			err = l.addBareCRHint(fmt.Errorf("line is longer than %d bytes", l.max))
		}
		return nil, &lineError{l.Name, l.Number + l.lineBreaks + 1, err}
	}
	line := l.scanner.Bytes()
	l.current = line
	// Advance past the previous item, which may have spanned several lines, as a CSV row can.
	l.Number += l.lineBreaks + 1
	l.lineBreaks = int64(bytes.Count(line, []byte{'\n'}))
	if l.Number == 1 && bytes.IndexByte(line, 0) >= 0 { // a later NUL may belong to a value
		return nil, &lineError{l.Name, l.Number, textfile.ErrNUL}
	}
	return bytes.TrimPrefix(line, []byte(textfile.ByteOrderMark)), nil
}

// Fail wraps err with the name of the input and the current line number.
func (l *Lines) Fail(err error) error {
	if errors.Is(err, io.EOF) { // from a decoder, not the end of the input
		err = errors.New(err.Error())
	}
	return &lineError{l.Name, l.Number, l.addBareCRHint(err)}
}

// addBareCRHint adds a hint to err if the current line contains a bare CR, which is then the likely
// cause. A bare CR is not an error by itself, since a value may contain a CR.
func (l *Lines) addBareCRHint(err error) error {
	if !textfile.HasBareCR(l.current) || errors.Is(err, textfile.ErrBareCR) {
		return err
	}
	return fmt.Errorf("%w; %w", err, textfile.ErrBareCR)
}

// maxWarnings bounds the warnings about one input, in which every line may have the same mistake.
const maxWarnings = 10

// Warn prints a warning about the current line, unless the warning is empty.
func (l *Lines) Warn(w io.Writer, warning string) {
	if warning == "" {
		return
	}
	l.warned++
	switch {
	case l.warned <= maxWarnings:
		fmt.Fprintf(w, "warning: %s:%d: %s\n", l.Name, l.Number, warning)
	case l.warned == maxWarnings+1:
		fmt.Fprintf(w, "warning: %s:%d: further warnings are omitted\n", l.Name, l.Number)
	}
}

// lineError is an error at a line of an input.
type lineError struct {
	name string
	line int64
	err  error
}

// AtLine returns an error at a line of an input.
func AtLine(name string, line int64, err error) error { return &lineError{name, line, err} }

func (e *lineError) Error() string { return fmt.Sprintf("%s:%d: %v", e.name, e.line, e.err) }
func (e *lineError) Unwrap() error { return e.err }

// ReadValue returns the value that a command is to store. If fromFile is set (by --file), it reads
// file, and args must be empty. Otherwise args must have one element: the value itself, or "-" for
// standard input.
func ReadValue(ctx context.Context, e *Env, args []string, file string, fromFile bool) ([]byte, error) {
	switch {
	case fromFile == (len(args) == 1): // both or neither
		return nil, Usagef("give the value as an argument, as - for standard input, or with --file")
	case !fromFile && args[0] != "-":
		return []byte(args[0]), nil
	case !fromFile:
		file = "-"
	}
	in, err := OpenInput(ctx, e, file)
	if err != nil {
		return nil, err
	}
	defer func() { _ = in.Close() }()
	value, err := io.ReadAll(io.LimitReader(in, highestLimit+1))
	if err != nil {
		return nil, err
	}
	return value, CheckWriteSize(InputName(file), len(value))
}

// CheckWriteSize returns an error if no cluster accepts a write of size bytes, so that a command can
// stop reading its input. what names the input.
func CheckWriteSize(what string, size int) error {
	if size <= highestLimit {
		return nil
	}
	cause := fmt.Errorf("%s exceeds %d MiB, the highest limit that a cluster can have", what, highestLimit>>20)
	return &notAppliedError{&skiff.Error{Op: "write", Kind: skiff.ErrTooLarge, Err: cause}}
}
