package cli

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/skiffdb/skiff/internal/base/textfile"
)

// NewTextReader returns the text of r without its byte-order mark. If that mark says UTF-16, the text
// is converted to UTF-8, and invalid text is an error. It is not in package textfile, because the
// library must not link x/text.
func NewTextReader(r io.Reader) io.Reader {
	return &textReader{source: bufio.NewReader(r)}
}

type textReader struct {
	source *bufio.Reader
	text   io.Reader // nil before the first byte
}

func (r *textReader) Read(p []byte) (n int, err error) {
	if r.text == nil {
		if r.text, err = decodeByBOM(r.source); err != nil {
			return 0, err
		}
	}
	return r.text.Read(p)
}

// utf16BOMs are the byte-order marks (BOMs) of UTF-16.
var utf16BOMs = map[string]unicode.Endianness{"\xff\xfe": unicode.LittleEndian, "\xfe\xff": unicode.BigEndian}

// decodeByBOM returns the text of source. It bypasses the decoders unless the first byte can begin a
// mark. A decoder waits for three bytes, which would delay a short first line in a pipe, and it reads
// only 4 KiB at a time.
func decodeByBOM(source *bufio.Reader) (io.Reader, error) {
	first, err := source.Peek(1)
	if err != nil {
		return nil, err
	}
	if first[0] < textfile.ByteOrderMark[0] { // the marks of UTF-16 begin with higher bytes
		return source, nil
	}

	bom, err := source.Peek(2)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	order, isUTF16 := utf16BOMs[string(bom)]
	if !isUTF16 {
		return transform.NewReader(source, unicode.BOMOverride(transform.Nop)), nil
	}

	_, _ = source.Discard(len(bom)) // it is buffered
	return transform.NewReader(source, strictUTF16{codec: unicode.UTF16(order, unicode.IgnoreBOM)}), nil
}

// readText reads a small file with [NewTextReader].
func readText(name string) ([]byte, error) {
	raw, err := textfile.ReadRaw(name)
	if err != nil {
		return nil, err
	}

	text, err := io.ReadAll(NewTextReader(bytes.NewReader(raw)))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return text, textfile.Check(name, text)
}
