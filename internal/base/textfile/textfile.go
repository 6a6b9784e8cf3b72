// Package textfile reads the small text files that users write.
package textfile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
)

// ByteOrderMark is the prefix that Windows programs write at the start of a UTF-8 text file.
const ByteOrderMark = "\ufeff"

// ErrNUL means that an input is not text. UTF-16 has a NUL byte in each ASCII character.
var ErrNUL = errors.New("a NUL byte: this is binary data or UTF-16; save it as UTF-8")

// Check returns [ErrNUL] if the content of the named file is not text.
func Check(name string, content []byte) error {
	if bytes.IndexByte(content, 0) >= 0 {
		return fmt.Errorf("%s: %w", name, ErrNUL)
	}
	return nil
}

// ErrBareCR means that a text has the line ends of classic Mac OS, as Excel's "CSV (Macintosh)"
// does.
var ErrBareCR = errors.New(`a carriage return (CR) alone does not end a line: convert the line ends to LF, as with tr '\r' '\n'`)

// HasBareCR reports whether a line contains a carriage return without a following line feed, other
// than at its end.
func HasBareCR(line []byte) bool {
	line = bytes.TrimRight(line, "\r")
	return bytes.Count(line, []byte("\r")) > bytes.Count(line, []byte("\r\n"))
}

// Absolute returns a name for the same file that a later Chdir does not affect. Unlike filepath.Abs,
// it keeps "", and the meaning of ".." after a symbolic link. It returns name if the working
// directory cannot be reached from the root.
func Absolute(name string) string {
	if name == "" || filepath.IsAbs(name) {
		return name
	}
	if runtime.GOOS == "windows" { // it resolves ".." lexically, and has a working directory per drive
		path, _ := filepath.Abs(name) //nolint:forbidigo // see above
		return cmp.Or(path, name)
	}
	dir, err := os.Getwd()
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return name
	}
	return strings.TrimSuffix(dir, "/") + "/" + name
}

// Read reads a small file in UTF-8, without its byte-order mark.
func Read(name string) ([]byte, error) {
	content, err := ReadRaw(name)
	if err != nil {
		return nil, err
	}
	if err := Check(name, content); err != nil {
		return nil, err
	}
	return bytes.TrimPrefix(content, []byte(ByteOrderMark)), nil
}

// maxSize is far above any configuration, token or certificate. It keeps a wrong file name from
// exhausting the memory.
const maxSize = 32 << 20

// ReadRaw is like os.ReadFile, but refuses a file that is too large.
func ReadRaw(name string) ([]byte, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // nothing was written
	content, err := io.ReadAll(io.LimitReader(f, maxSize+1))
	if len(content) > maxSize {
		return nil, fmt.Errorf("%s exceeds the limit of %d MiB: check the file name", name, maxSize>>20)
	}
	return content, err
}
