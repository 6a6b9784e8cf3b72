package data

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/skiffdb/skiff/internal/addon/records"
)

// errNoRecord means that a row is empty, and should be skipped.
var errNoRecord = errors.New("empty line")

var errNotUTF8 = errors.New(`not valid UTF-8: save the file as "CSV UTF-8"`)

// csvDelimiters are the delimiters that a header can have.
const csvDelimiters = ",;\t"

// csvTable decodes the rows of a CSV file (RFC 4180). It replaces encoding/csv, which changes a
// CRLF inside a quoted cell to LF, and so would store another value.
type csvTable struct {
	delimiter  byte
	columns    int  // number of cells in the header
	key, value int  // column indexes
	literal    bool // quotes are data
}

// newCSVTable parses the header row. It detects the delimiter (comma, semicolon or tab) by finding
// the one that yields the columns "key" and "value".
func newCSVTable(header []byte) (*csvTable, error) {
	for _, delimiter := range []byte(csvDelimiters) {
		t := &csvTable{delimiter: delimiter, key: -1, value: -1}
		err := t.parseHeader(header)
		if !errors.Is(err, errNoHeader) {
			return t, err
		}
	}

	if bytes.Count(header, []byte("\t")) == 1 {
		return nil, fmt.Errorf("%.100q is not a header: the first row has to be key and value; "+
			"the output of 'skiff scan' has no header, and needs --format tsv", header)
	}
	return nil, fmt.Errorf(`%.100q is not a header: the first line has to be key,value`, header)
}

// errNoHeader means that a delimiter does not yield the columns "key" and "value".
var errNoHeader = errors.New("not a header")

// parseHeader finds the columns of t.
func (t *csvTable) parseHeader(header []byte) (err error) {
	var mistake error // the first one; it counts only if the delimiter is right
	t.columns, err = t.eachCell(header, func(column int, cell []byte, _ bool) {
		if column == 1 && bytes.HasPrefix(cell, []byte(" ")) {
			// The rows probably have that space too, and it would become part of the data.
			mistake = fmt.Errorf("%.100q has a space after the delimiter: remove it, there and in the rows", header)
		}
		name := strings.ToLower(strings.TrimSpace(string(cell)))
		switch {
		case name == "key" && t.key < 0:
			t.key = column
		case name == "value" && t.value < 0:
			t.value = column
		case name != "" && mistake == nil:
			mistake = fmt.Errorf("column %d is %.100q: a record has a key and a value only, once", column+1, name)
		}
	})
	if err != nil || t.key < 0 || t.value < 0 {
		return errNoHeader
	}
	return mistake
}

// decode returns the record in a row. It returns errNoRecord if all cells are empty, as in the
// blank rows that follow a table in a spreadsheet.
func (t *csvTable) decode(row []byte) (records.Record, error) {
	if !utf8.Valid(row) {
		return records.Record{}, errNotUTF8
	}
	var r records.Record
	var strayCell error
	cells, err := t.eachCell(row, func(column int, cell []byte, _ bool) {
		switch {
		case column == t.key:
			r.Key = append([]byte{}, cell...)
		case column == t.value:
			r.Value = append([]byte{}, cell...)
		case len(cell) > 0 && strayCell == nil:
			strayCell = fmt.Errorf("%.100q is in column %d, which has no name", cell, column+1)
		}
	})
	switch {
	case err != nil:
		return records.Record{}, err
	case len(r.Key) == 0 && len(r.Value) == 0 && strayCell == nil:
		return records.Record{}, errNoRecord
	case cells != t.columns:
		return records.Record{}, fmt.Errorf("%d cells, and the header has %d", cells, t.columns)
	case len(r.Key) == 0:
		return records.Record{}, errors.New("no key")
	}
	return r, strayCell
}

// eachCell visits the cells of a row, without their quotes, and returns their number. It keeps no
// list, which would take 16 bytes for each delimiter. A cell may alias row.
func (t *csvTable) eachCell(row []byte, visit func(column int, cell []byte, quoted bool)) (int, error) {
	for column := 0; ; column++ {
		cell, rest, more := bytes.Cut(row, []byte{t.delimiter})
		quoted := !t.literal && bytes.HasPrefix(row, []byte{'"'})
		if quoted {
			var err error
			if cell, rest, more, err = t.cutQuotedCell(row[1:]); err != nil {
				return 0, err
			}
		} else if !t.literal && bytes.IndexByte(cell, '"') >= 0 {
			return 0, fmt.Errorf("%.100q has a quote, but does not begin with one", cell)
		}

		visit(column, cell, quoted)
		if !more {
			return column + 1, nil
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
