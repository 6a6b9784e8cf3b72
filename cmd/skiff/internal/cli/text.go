package cli

import (
	"bufio"
	"bytes"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/skiffdb/skiff/internal/base/textfile"
)

// NewTextReader returns the text of r without its byte-order mark. If that mark says UTF-16, the text
// is converted to UTF-8. It is not in package textfile, because the library must not link x/text.
func NewTextReader(r io.Reader) io.Reader {
	return &textReader{source: bufio.NewReader(r)}
}

type textReader struct {
	source *bufio.Reader
	text   io.Reader // nil before the first byte
}

// Read bypasses the decoder unless the first byte can begin a mark. The decoder waits for three
// bytes, which would delay a short first line in a pipe, and it reads only 4 KiB at a time.
func (r *textReader) Read(p []byte) (int, error) {
	if r.text == nil {
		first, err := r.source.Peek(1)
		if err != nil {
			return 0, err
		}

		r.text = r.source
		if first[0] >= textfile.ByteOrderMark[0] { // the marks of UTF-16 begin with 0xfe and 0xff
			r.text = transform.NewReader(r.source, unicode.BOMOverride(transform.Nop))
		}
	}
	return r.text.Read(p)
}

// readText reads a small file with [NewTextReader].
func readText(name string) ([]byte, error) {
	raw, err := textfile.ReadRaw(name)
	if err != nil {
		return nil, err
	}

	text, err := io.ReadAll(NewTextReader(bytes.NewReader(raw)))
	if err != nil {
		return nil, err
	}
	return text, textfile.Check(name, text)
}
