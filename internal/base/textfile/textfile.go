// Package textfile reads small text files, and handles byte order marks, UTF-16 and line endings.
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

// ErrUTF16 means that a text is encoded in UTF-16 instead of UTF-8.
var ErrUTF16 = errors.New(`encoded in UTF-16, as Windows PowerShell writes it for ">": save it as UTF-8`)

// IsUTF16 reports whether a file with this first line is encoded in UTF-16, with or without a
// byte-order mark.
func IsUTF16(line []byte) bool {
	if bytes.HasPrefix(line, []byte("\xff\xfe")) || bytes.HasPrefix(line, []byte("\xfe\xff")) {
		return bytes.IndexByte(line, 0) >= 0 // without a NUL byte, it is binary data such as a key
	}
	// Without a byte-order mark, look for two ASCII characters that are each padded with a NUL.
	ascii := func(c byte) bool { return c == '\t' || ' ' <= c && c <= '~' }
	littleEndian := len(line) >= 4 && ascii(line[0]) && line[1] == 0 && ascii(line[2]) && line[3] == 0
	bigEndian := len(line) >= 4 && line[0] == 0 && ascii(line[1]) && line[2] == 0 && ascii(line[3])
	return littleEndian || bigEndian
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

// Read reads a small file, without its byte-order mark.
func Read(name string) ([]byte, error) {
	content, err := ReadRaw(name)
	if err == nil && IsUTF16(content) {
		return nil, fmt.Errorf("%s: %w", name, ErrUTF16)
	}
	return bytes.TrimPrefix(content, []byte(ByteOrderMark)), err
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
