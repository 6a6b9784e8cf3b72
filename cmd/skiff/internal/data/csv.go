package data

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/skiffdb/skiff/internal/addon/records"
)

// errNoRecord means that a row is empty, and should be skipped.
var errNoRecord = errors.New("empty line")

// csvTable decodes the rows of a CSV file (RFC 4180). Unlike encoding/csv, it preserves the line
// endings within a cell.
type csvTable struct {
	delimiter  byte
	columns    int // number of cells in the header
	key, value int // column indexes
}

// newCSVTable parses the header row. It detects the delimiter (comma, semicolon or tab) by finding
// the one that yields the columns "key" and "value".
func newCSVTable(header []byte) (*csvTable, error) {
	for _, delimiter := range []byte(",;\t") {
		t := &csvTable{delimiter: delimiter}
		names, err := t.split(header)
		if err != nil {
			continue
		}
		spaceAfterDelimiter := len(names) > 1 && strings.HasPrefix(names[1], " ")
		for i, name := range names {
			names[i] = strings.ToLower(strings.TrimSpace(name))
		}
		t.columns = len(names)
		t.key = slices.Index(names, "key")
		t.value = slices.Index(names, "value")
		if t.key < 0 || t.value < 0 {
			continue
		}
		if spaceAfterDelimiter { // the rows probably have that space too, and it would become part of the data
			return nil, fmt.Errorf("%q has a space after the delimiter: remove it, there and in the rows", header)
		}
		for i, name := range names {
			if name != "" && i != t.key && i != t.value {
				return nil, fmt.Errorf("column %d is %q: a record has a key and a value only, once", i+1, name)
			}
		}
		return t, nil
	}
	return nil, fmt.Errorf(`%.100q is not a header: the first line has to be key,value`, header)
}

// decode returns the record in a row. It returns errNoRecord if all cells are empty, as in the
// blank rows that follow a table in a spreadsheet.
func (t *csvTable) decode(row []byte) (records.Record, error) {
	if !utf8.Valid(row) {
		return records.Record{}, errors.New(`not valid UTF-8: save the file as "CSV UTF-8"`)
	}
	cells, err := t.split(row)
	switch {
	case err != nil:
		return records.Record{}, err
	case !slices.ContainsFunc(cells, func(c string) bool { return c != "" }):
		return records.Record{}, errNoRecord
	case len(cells) != t.columns:
		return records.Record{}, fmt.Errorf("%d cells, and the header has %d", len(cells), t.columns)
	case cells[t.key] == "":
		return records.Record{}, errors.New("no key")
	}
	for i, c := range cells {
		if c != "" && i != t.key && i != t.value {
			return records.Record{}, fmt.Errorf("%.100q is in column %d, which has no name", c, i+1)
		}
	}
	return records.Record{Key: []byte(cells[t.key]), Value: []byte(cells[t.value])}, nil
}

// split returns the cells of a row without their quotes.
func (t *csvTable) split(row []byte) ([]string, error) {
	var cells []string
	for {
		cell, rest, more := bytes.Cut(row, []byte{t.delimiter})
		if bytes.HasPrefix(row, []byte{'"'}) {
			var err error
			if cell, rest, more, err = t.cutQuotedCell(row[1:]); err != nil {
				return nil, err
			}
		} else if bytes.IndexByte(cell, '"') >= 0 {
			return nil, fmt.Errorf("%.100q has a quote, but does not begin with one", cell)
		}
		cells = append(cells, string(cell))
		if !more {
			return cells, nil
		}
		row = rest
	}
}

// cutQuotedCell parses a quoted cell. row starts after the opening quote. The results are like
// those of [bytes.Cut] at the delimiter that follows the cell.
func (t *csvTable) cutQuotedCell(row []byte) (cell, rest []byte, more bool, err error) {
	for {
		part, after, closed := bytes.Cut(row, []byte{'"'})
		cell = append(cell, part...)
		switch {
		case !closed:
			return nil, nil, false, errors.New("a quote is not closed")
		case len(after) == 0:
			return cell, nil, false, nil
		case after[0] == t.delimiter:
			return cell, after[1:], true, nil
		case after[0] != '"':
			return nil, nil, false, fmt.Errorf("more follows the closing quote of %.100q", cell)
		}
		cell = append(cell, '"') // "" is an escaped quote
		row = after[1:]
	}
}

// splitRows returns a [bufio.SplitFunc] like [bufio.ScanLines], but for the rows of a CSV file: a
// quoted cell can span several lines.
func splitRows() bufio.SplitFunc {
	seen := 0       // bytes of the current row that are already scanned, also by earlier calls
	quoted := false // inside a quoted cell
	return func(data []byte, atEOF bool) (int, []byte, error) {
		for ; seen < len(data); seen++ {
			switch c := data[seen]; {
			// A quote closes a quoted cell, or opens one at the start of a cell.
			case c == '"' && (quoted || seen == 0 || strings.IndexByte(",;\t", data[seen-1]) >= 0):
				quoted = !quoted
			case c == '"' && data[seen-1] == '"': // "" is an escaped quote: reopen the cell
				quoted = true
			case c == '\n' && !quoted:
				row := data[:seen]
				seen = 0
				return len(row) + 1, bytes.TrimSuffix(row, []byte{'\r'}), nil
			}
		}
		if !atEOF || len(data) == 0 {
			return 0, nil, nil
		}
		return len(data), bytes.TrimSuffix(data, []byte{'\r'}), nil
	}
}
