package cli

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/base/textfile"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Lines strips line endings and byte-order marks, from both gzipped and plain input, and stops at a
// line that is too long. A first line with a NUL byte is rejected.
func FuzzLines(f *testing.F) {
	const content = "one\r\n\ntwo\n" + "no end"
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	if _, err := io.WriteString(w, content); err != nil {
		f.Fatal(err)
	}
	require.NoError(f, w.Close())

	f.Add([]byte(content))
	f.Add(packed.Bytes())
	f.Add(packed.Bytes()[:packed.Len()-5])
	f.Add(bytes.Repeat([]byte("x"), 100))
	f.Add([]byte(textfile.ByteOrderMark + "one\n" + textfile.ByteOrderMark + "two"))
	f.Add([]byte("0\x000\x00"))
	f.Add([]byte("\xff\xfea\x00\n\x00b"))

	f.Fuzz(func(t *testing.T, data []byte) {
		const longest = 50
		r, err := Gunzip(bytes.NewReader(data))
		if err != nil {
			return
		}
		content, _ := io.ReadAll(r) // up to the first error
		text, textErr := io.ReadAll(NewTextReader(bytes.NewReader(content)))
		want := strings.Split(string(text), "\n")

		in := NewLines("f", bytes.NewReader(content), longest)
		for i := 0; ; i++ {
			line, err := in.Next()
			var wrong *lineError
			switch {
			case errors.Is(err, io.EOF):
				if i < len(want)-1 {
					t.Errorf("EOF after %d lines, want at least %d", i, len(want)-1)
				}
				return
			case errors.Is(err, textfile.ErrNUL) && strings.Contains(want[i], "\x00"):
				return
			case textErr != nil && errors.Is(err, textErr) && i == len(want)-1:
				return
			case errors.As(err, &wrong):
				if wrong.line != int64(i+1) || len(want[i]) < longest-1 {
					t.Errorf("line %d, %q: got %v, want that error only with this line's number, and for at least %d bytes",
						i+1, want[i], err, longest-1)
				}
				return
			case err != nil:
				t.Fatal(err)
			case string(line) != strings.TrimPrefix(strings.TrimSuffix(want[i], "\r"), textfile.ByteOrderMark) || len(line) > longest:
				t.Errorf("line %d is %q, want %q", i+1, line, want[i])
			}
		}
	})
}

func TestLines(t *testing.T) {
	in := NewLines("f", strings.NewReader("one\r\n\n"+strings.Repeat("x", 100)+"\n"), 50)
	for _, want := range []string{"one", ""} {
		if got, err := in.Next(); err != nil || string(got) != want {
			t.Fatalf("got %q, %v; want %q", got, err, want)
		}
	}
	if _, err := in.Next(); err == nil || err.Error() != "f:3: line is longer than 50 bytes" {
		t.Errorf("long line: got %v, want the error that line 3 is longer than 50 bytes", err)
	}
	if _, err := NewLines("f", strings.NewReader(""), 50).Next(); !errors.Is(err, io.EOF) {
		t.Errorf("empty input: got %v, want io.EOF", err)
	}
}

// The time for a byte must not grow with the length of its line.
func BenchmarkLongLineFromGzip(b *testing.B) {
	for _, mib := range []int{8, 64} {
		b.Run(fmt.Sprintf("%dMiB", mib), func(b *testing.B) {
			var packed bytes.Buffer
			z := gzip.NewWriter(&packed)
			_, err := z.Write(bytes.Repeat([]byte("x"), mib<<20))
			require.NoError(b, errors.Join(err, z.Close()))
			b.SetBytes(int64(mib << 20))

			for b.Loop() {
				text, err := Gunzip(bytes.NewReader(packed.Bytes()))
				require.NoError(b, err)
				_, err = NewLines("f", text, 128<<20).Next()
				require.NoError(b, err)
			}
		})
	}
}
