package flowcontrol

import (
	"bytes"
	"io"
	"net"
	"testing"
	"testing/iotest"
)

type readOnly struct {
	net.Conn
	r io.Reader
}

func (c readOnly) Read(b []byte) (int, error) { return c.r.Read(b) }

func TestShortReadsAnswersInAnyParts(t *testing.T) {
	frames := []byte{0, 2, 'a', 'b', 0x80, 1, 0, 0, 0, 1, 'c'}
	for _, r := range []io.Reader{bytes.NewReader(frames), iotest.OneByteReader(bytes.NewReader(frames))} {
		if got, err := io.ReadAll(&Short{Conn: readOnly{r: r}}); err != nil || string(got) != "abc" {
			t.Errorf("read %q, %v; want abc", got, err)
		}
	}
}
