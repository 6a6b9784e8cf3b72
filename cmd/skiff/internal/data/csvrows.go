package data

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/skiffdb/skiff/internal/base/textfile"
)

// rowSplitter splits a CSV file into rows, in which a quoted cell can span several lines.
type rowSplitter struct {
	delimiters string // all candidates, until the header is parsed
	literal    bool   // quotes are data, so each line is a row
	maxRow     int    // --max-line

	seen     int  // bytes of the current row that are already scanned, also by earlier calls
	quoted   bool // inside a quoted cell
	closedAt int  // offset after the quote that last closed a cell of the current row, or 0
}

func newRowSplitter(maxRow int) *rowSplitter {
	return &rowSplitter{delimiters: csvDelimiters, maxRow: maxRow}
}

// split is a [bufio.SplitFunc] like [bufio.ScanLines].
func (s *rowSplitter) split(data []byte, atEOF bool) (int, []byte, error) {
	for ; s.seen < len(data); s.seen++ {
		switch c := data[s.seen]; {
		case c == '"' && s.quoted:
			s.quoted, s.closedAt = false, s.seen+1
		case c == '"':
			s.quoted = s.opensCell(data[:s.seen])
		case c == '\n' && !s.quoted:
			row := data[:s.seen]
			s.seen, s.closedAt = 0, 0
			return len(row) + 1, bytes.TrimSuffix(row, []byte{'\r'}), nil
		}
	}

	switch {
	case s.quoted && len(data) >= s.maxRow:
		return 0, nil, s.unclosedQuoteError()
	case !atEOF || len(data) == 0:
		return 0, nil, nil
	}
	return len(data), bytes.TrimSuffix(data, []byte{'\r'}), nil
}

// opensCell reports whether a quote opens a cell. before is the part of the row that precedes it.
func (s *rowSplitter) opensCell(before []byte) bool {
	switch {
	case s.literal:
		return false
	case len(before) == 0, string(before) == textfile.ByteOrderMark: // cli.Lines drops the mark
		return true
	case len(before) == s.closedAt: // "" is an escaped quote, so the cell continues
		return true
	}
	return strings.IndexByte(s.delimiters, before[len(before)-1]) >= 0
}

func (s *rowSplitter) unclosedQuoteError() error {
	err := fmt.Errorf("a quote is not closed within %d bytes, the limit of --max-line", s.maxRow)
	if s.delimiters == "\t" {
		return &quotingError{err, adviceForInvalidQuotes}
	}
	return err
}
