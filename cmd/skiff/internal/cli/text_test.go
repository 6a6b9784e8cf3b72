package cli

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"unicode/utf16"
	"unicode/utf8"
)

// validPrefix returns the text before the first fault of UTF-16 data, and whether there is none.
func validPrefix(data []byte, order binary.ByteOrder) (text string, valid bool) {
	var b strings.Builder
	for len(data) >= 2 {
		r, size := rune(order.Uint16(data)), 2
		if utf16.IsSurrogate(r) {
			if len(data) < 4 {
				break
			}
			if r, size = utf16.DecodeRune(r, rune(order.Uint16(data[2:]))), 4; r == utf8.RuneError {
				break
			}
		}
		b.WriteRune(r)
		data = data[size:]
	}
	return b.String(), len(data) == 0
}

// UTF-16 is read exactly up to its first fault, which is an error, however the reads divide it.
func FuzzUTF16(f *testing.F) {
	for _, data := range []string{
		"", "a", "a\x00\xfd", "\xfd\xff\xff\xfd", "\xfd\xff\x3d\xd8", "\x3d\xd8\x00\xde", "\xd8\x3d\xde\x00",
		"\x3d\xd8a\x00b\x00", "\x00\xde\x00\xde", "\x3d\xd8\x00", strings.Repeat("\xfd\xff", 3000) + "\x00\xdea\x00",
	} {
		f.Add([]byte(data))
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		for bom, order := range map[string]binary.ByteOrder{"\xff\xfe": binary.LittleEndian, "\xfe\xff": binary.BigEndian} {
			want, valid := validPrefix(data, order)
			file := append([]byte(bom), data...)

			for _, in := range []io.Reader{bytes.NewReader(file), iotest.OneByteReader(bytes.NewReader(file))} {
				got, err := io.ReadAll(NewTextReader(in))
				if string(got) != want || valid && err != nil || !valid && !errors.Is(err, errInvalidUTF16) {
					t.Errorf("%.40x: got %.40q, %v; want %.40q, and an error: %t", file, got, err, want, !valid)
				}
			}
		}
	})
}
