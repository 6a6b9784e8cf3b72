package cli

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"unicode"
	"unicode/utf8"

	"github.com/skiffdb/skiff/internal/addon/records"
)

// AppendTSV appends key, tab and value as printable text. Backslash, tab, newline and carriage
// return become \\, \t, \n and \r, other unprintable bytes \xHH.
func AppendTSV(dst []byte, r records.Record) []byte {
	dst = appendEscaped(dst, r.Key)
	if !r.KeyOnly {
		dst = appendEscaped(append(dst, '\t'), r.Value)
	}
	return dst
}

// appendEscaped appends content with backslash escapes for all that is not printable UTF-8.
func appendEscaped(dst, content []byte) []byte {
	for len(content) > 0 {
		c, size := utf8.DecodeRune(content)
		switch {
		case c == '\\':
			dst = append(dst, `\\`...)
		case c == '\t':
			dst = append(dst, `\t`...)
		case c == '\n':
			dst = append(dst, `\n`...)
		case c == '\r':
			dst = append(dst, `\r`...)
		case (c == utf8.RuneError && size == 1) || !unicode.IsPrint(c):
			for _, b := range content[:size] {
				dst = fmt.Appendf(dst, `\x%02x`, b)
			}
		default:
			dst = append(dst, content[:size]...)
		}
		content = content[size:]
	}
	return dst
}

// DecodeTSV is the inverse of AppendTSV. It also accepts unescaped bytes where no escape is needed.
func DecodeTSV(line []byte) (records.Record, error) {
	key, value, found := bytes.Cut(line, []byte{'\t'})
	switch {
	case !found:
		return records.Record{}, errors.New("no tab between key and value")
	case bytes.IndexByte(value, '\t') >= 0:
		return records.Record{}, errors.New(`more than one tab: write a tab in a key or value as \t`)
	}
	key, err := Unescape(key)
	if err != nil {
		return records.Record{}, fmt.Errorf("key: %w", err)
	}
	value, err = Unescape(value)
	if err != nil {
		return records.Record{}, fmt.Errorf("value: %w", err)
	}
	return records.Record{Key: key, Value: value}, nil
}

// Unescape decodes the backslash escapes that AppendTSV writes.
func Unescape(text []byte) ([]byte, error) {
	content := make([]byte, 0, len(text))
	for {
		plain, rest, found := bytes.Cut(text, []byte{'\\'})
		content = append(content, plain...)
		if !found {
			return content, nil
		}
		b, size, err := unescapeOne(rest)
		if err != nil {
			return nil, err
		}
		content = append(content, b)
		text = rest[size:]
	}
}

// unescapeOne decodes the escape at the start of rest, the text after a backslash. It returns the
// decoded byte, and how many bytes of rest the escape takes.
func unescapeOne(rest []byte) (b byte, size int, err error) {
	if len(rest) == 0 {
		return 0, 0, errors.New(`a backslash at the end: write it as \\`)
	}
	switch rest[0] {
	case '\\':
		return '\\', 1, nil
	case 't':
		return '\t', 1, nil
	case 'n':
		return '\n', 1, nil
	case 'r':
		return '\r', 1, nil
	case 'x':
		var one [1]byte
		if len(rest) >= 3 {
			if _, err := hex.Decode(one[:], rest[1:3]); err == nil {
				return one[0], 3, nil
			}
		}
		return 0, 0, errors.New(`\x needs two hexadecimal digits`)
	}
	return 0, 0, fmt.Errorf(`unknown escape \%c: write a backslash as \\`, rest[0])
}
