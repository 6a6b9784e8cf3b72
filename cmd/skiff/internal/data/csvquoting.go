package data

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"

	"github.com/skiffdb/skiff/internal/addon/records"
)

// The values of --quoting. Spreadsheets quote the cells of a tab-separated file as in CSV, but most
// programs never quote, and nothing in the file says which kind it is.
const (
	quotingAuto        = "auto"
	quotingNone        = "none"
	quotingSpreadsheet = "spreadsheet"
)

const (
	adviceForAmbiguousQuotes = "if quotes are data, pass --quoting none; if they enclose cells, pass --quoting spreadsheet"
	adviceForInvalidQuotes   = "if quotes are data, pass --quoting none; " +
		"for --quoting spreadsheet, put such a cell into quotes, and double the quotes in it"
)

// quotingError is the refusal of a row that another --quoting may accept.
type quotingError struct {
	cause  error
	advice string
}

func (e *quotingError) Error() string { return fmt.Sprintf("%v; %s", e.cause, e.advice) }
func (e *quotingError) Unwrap() error { return e.cause }

func isQuotingError(err error) bool {
	_, is := errors.AsType[*quotingError](err)
	return is
}

// quotingDetector decodes the rows of a tab-separated file for --quoting auto. The file is literal if
// no cell begins with a quote, and a spreadsheet's otherwise.
//
// One pass is enough, so a pipe needs no buffer. A row without quotes has the same record in both
// readings. The first row with a quote selects one reading, and a row that needs the other is refused.
type quotingDetector struct {
	spreadsheet, literal csvTable
	quotedHeader         bool // the file's writer quotes, also without need

	firstQuoted int64 // first line with a cell that begins with a quote, or 0
	firstBare   int64 // first line with quotes only inside its cells, or 0
}

func newQuotingDetector(table csvTable, header []byte) *quotingDetector {
	d := &quotingDetector{spreadsheet: table, literal: table, quotedHeader: hasQuotedCell(header)}
	d.literal.literal = true
	if d.quotedHeader {
		d.firstQuoted = 1
	}
	return d
}

// hasQuotedCell reports whether a cell of a tab-separated row begins with a quote.
func hasQuotedCell(row []byte) bool {
	return bytes.HasPrefix(row, []byte(`"`)) || bytes.Contains(row, []byte("\t\""))
}

// decode returns the record in the row that starts at line. It must see all rows, in order.
func (d *quotingDetector) decode(row []byte, line int64) (records.Record, error) {
	isQuoted := hasQuotedCell(row)
	if isQuoted {
		d.firstQuoted = cmp.Or(d.firstQuoted, line)
	} else if bytes.IndexByte(row, '"') >= 0 {
		d.firstBare = cmp.Or(d.firstBare, line)
	}

	switch {
	case d.firstQuoted > 0 && d.firstBare > 0:
		err := fmt.Errorf("line %d has a cell that begins with a quote, but line %d has a quote in an unquoted cell",
			d.firstQuoted, d.firstBare)
		return records.Record{}, &quotingError{err, adviceForInvalidQuotes}
	case !isQuoted:
		return d.literal.decode(row)
	}

	r, err := decodeSpreadsheetRow(&d.spreadsheet, row)
	if err != nil || d.quotedHeader {
		return r, err
	}
	if err := cmp.Or(d.checkLines(row), d.checkQuotesAreNeeded(row)); err != nil {
		return records.Record{}, &quotingError{err, adviceForAmbiguousQuotes}
	}
	return r, nil
}

// decodeSpreadsheetRow decodes a tab-separated row. If its quotes may have caused an error, it adds
// advice.
func decodeSpreadsheetRow(table *csvTable, row []byte) (records.Record, error) {
	r, err := table.decode(row)
	if err == nil || errors.Is(err, errNoRecord) || errors.Is(err, errNotUTF8) || bytes.IndexByte(row, '"') < 0 {
		return r, err
	}
	return r, &quotingError{err, adviceForInvalidQuotes}
}

// checkLines returns an error if a row has several lines, and the literal reading accepts each. Two
// unrelated quotes, as in "To be and 12", would otherwise swallow the records between them.
func (d *quotingDetector) checkLines(row []byte) error {
	lines := bytes.Count(row, []byte{'\n'}) + 1
	if lines == 1 {
		return nil
	}

	for line := range bytes.Lines(row) {
		line = bytes.TrimRight(line, "\r\n")
		_, err := d.literal.decode(line)
		if err != nil && !errors.Is(err, errNoRecord) && !isBlank(line) {
			return nil
		}
	}
	return fmt.Errorf("a quoted cell spans %d lines, but each of them is also a valid row", lines)
}

// causesOfQuotes are the characters for which a spreadsheet quotes a cell. Excel also does so for a
// comma or a semicolon, although the delimiter is a tab.
const causesOfQuotes = "\",;\t\r\n"

// checkQuotesAreNeeded returns an error if a row has a quoted cell that a spreadsheet would not have
// quoted, such as "Ada". Those quotes are probably data, as in a JSON string.
func (d *quotingDetector) checkQuotesAreNeeded(row []byte) error {
	var needless error
	_, err := d.spreadsheet.eachCell(row, func(_ int, cell []byte, quoted bool) {
		if quoted && needless == nil && len(cell) > 0 && !bytes.ContainsAny(cell, causesOfQuotes) {
			needless = fmt.Errorf("the cell %.100q is in quotes, which a spreadsheet would not need", cell)
		}
	})
	return cmp.Or(err, needless)
}
