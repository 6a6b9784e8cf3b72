package data

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
)

// textSource is the source for the formats jsonl, tsv and csv.
type textSource struct {
	in       *dumpLines
	format   string
	decode   func([]byte) (records.Record, error)
	versions *versionCheck
	warnings io.Writer
}

// newTextSource returns a source for the lines of in. For CSV it reads the header row.
func newTextSource(in *dumpLines, o *loadOptions, versions *versionCheck, warnings io.Writer) (source, error) {
	t := &textSource{in: in, format: o.format.Value, versions: versions, warnings: warnings}
	switch t.format {
	case "tsv":
		t.decode = cli.DecodeTSV
	case "csv":
		if err := t.readHeader(o.quoting.Value, o.maxLine); err != nil {
			return nil, err
		}
	default:
		t.decode = records.DecodeJSON
	}
	return t, nil
}

// readHeader reads the first row of a CSV file, which decides how the others are split and decoded.
func (t *textSource) readHeader(quoting string, maxRow int) error {
	rows := newRowSplitter(maxRow)
	t.in.Split(rows.split)
	header, err := t.in.Next()
	if err != nil {
		return err
	}

	table, err := newCSVTable(header)
	if err != nil {
		return t.in.Fail(err)
	}
	table.literal = quoting == quotingNone
	rows.delimiters, rows.literal = string(table.delimiter), table.literal

	switch hasTabs := table.delimiter == '\t'; {
	case !hasTabs && quoting == quotingNone:
		return cli.Usagef("--quoting none is for tab-separated files, but %s has the delimiter %q",
			t.in.Name, table.delimiter)
	case !hasTabs, quoting == quotingNone:
		t.decode = table.decode
	case quoting == quotingSpreadsheet:
		t.decode = func(row []byte) (records.Record, error) { return decodeSpreadsheetRow(table, row) }
	default:
		detector := newQuotingDetector(*table, header)
		t.decode = func(row []byte) (records.Record, error) { return detector.decode(row, t.in.Number) }
	}
	return nil
}

func (t *textSource) position() position { return position{t.in.Number, t.in.crc} }

// skip still checks the quotes of a CSV row, because they decide how later rows are read.
func (t *textSource) skip() error {
	line, err := t.in.Next()
	if err != nil || t.format != "csv" {
		return err
	}

	if _, err := t.decode(line); isQuotingError(err) {
		return t.in.Fail(err)
	}
	return nil
}

func (t *textSource) verify() error {
	for !t.in.isDump {
		if _, err := t.next(); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
	}
	return t.in.verifyAll() // a dump's checksum vouches for its records
}

// next skips blank lines.
func (t *textSource) next() (records.Record, error) {
	for {
		line, err := t.in.Next()
		if err != nil {
			return records.Record{}, err
		}
		if isBlank(line) || t.isEmptyRow(line) {
			continue
		}

		r, err := t.decode(line)
		switch {
		case errors.Is(err, errNoRecord):
			continue
		case err != nil && t.in.Number == 1 && t.format == "jsonl":
			err = explainNotJSON(line, err)
		case err == nil && !t.in.isDump:
			err = t.check(r)
		}
		if err != nil {
			return records.Record{}, t.in.Fail(err)
		}
		return r, nil
	}
}

func isBlank(line []byte) bool { return len(bytes.TrimRight(line, " ")) == 0 }

// check looks for mistakes in a record that is not from a dump.
func (t *textSource) check(r records.Record) error {
	switch {
	case t.format == "csv" && isHeader(r):
		return errors.New("a second header, as in joined files: remove it; such a record needs the format jsonl")
	case t.format == "tsv" && isHeader(r): // no error: it is what scan prints after 'skiff put key value'
		t.in.Warn(t.warnings, fmt.Sprintf("this line looks like a header, but --format tsv loads it as a record; "+
			"for a file with a header, delete the key %q, and use --format csv", r.Key))
	}
	return t.versions.checkKey(r.Key)
}

// isHeader reports whether a row consists of the column names "key" and "value", in either order.
func isHeader(r records.Record) bool {
	is := func(cell []byte, name string) bool { return bytes.EqualFold(bytes.TrimSpace(cell), []byte(name)) }
	return is(r.Key, "key") && is(r.Value, "value") || is(r.Key, "value") && is(r.Value, "key")
}

// isEmptyRow reports whether a line is a blank TSV row, as spreadsheets write after a table. A
// record with an empty key and an empty value looks the same, so the first line and the lines of a
// dump never count as blank.
func (t *textSource) isEmptyRow(line []byte) bool {
	return t.format == "tsv" && string(line) == "\t" && t.in.Number > 1 && !t.in.isDump
}

// exportsHint keeps users from loading an export with its values still encoded.
const exportsHint = `; exports of Consul and etcd have base64 values, and need the recipes under "Load other data" in docs/backup.md`

// explainNotJSON adds advice to the decoding error of the first line, if the input appears to be in
// another format.
func explainNotJSON(line []byte, err error) error {
	switch start := bytes.TrimSpace(line); {
	case bytes.HasPrefix(start, []byte("[")):
		return errors.New("a JSON array: load needs each record on a line of its own, as jq -c '.[]' writes them" + exportsHint)
	case bytes.HasPrefix(start, []byte("{")) &&
		(bytes.HasSuffix(start, []byte("{")) || bytes.HasSuffix(start, []byte(","))):
		return errors.New("a JSON object of several lines: load needs each record on a line of its own, as jq -c . writes them" + exportsHint)
	case !bytes.HasPrefix(start, []byte("{")):
		return fmt.Errorf("%w; for other formats there are --format csv and --format tsv", err)
	}

	if fields, _ := records.DecodeFields(line); fields["kvs"] != nil { // etcdctl get -w json
		return fmt.Errorf("%w%s", err, exportsHint)
	}
	return err
}
