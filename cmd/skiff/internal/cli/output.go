package cli

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/records"
)

// Formats lists the output formats of a command, with the default first.
type Formats []string

// TableOrJSON has the formats of most commands.
var TableOrJSON = Formats{"table", "json", "jsonl"}

// Run returns a RunE that calls run with the chosen format; see [OutputFormat].
func (f Formats) Run(
	run func(cmd *cobra.Command, args []string, format string) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		format, err := OutputFormat(cmd, f...)
		if err != nil {
			return err
		}
		return run(cmd, args, format)
	}
}

// OutputFormat returns the output format of cmd. supported lists the formats of cmd, with the
// default first. An unsupported format is an error if it comes from --output. It is ignored if it
// comes from SKIFF_OUTPUT or the config file, which apply to all commands.
func OutputFormat(cmd *cobra.Command, supported ...string) (string, error) {
	format := cmd.Flag("output").Value.String()
	isSupported := slices.Contains(supported, format)
	switch {
	case format == "", !isSupported && !cmd.Flag("output").Changed:
		return supported[0], nil
	case !isSupported:
		return "", Usagef("%s has no output format %s, only %s", cmd.Name(), format, strings.Join(supported, ", "))
	}
	return format, nil
}

// PrintJSON prints v on one line.
func PrintJSON(w io.Writer, v any) error {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	if err := e.Encode(v); err != nil {
		return err
	}

	_, err := w.Write(records.AppendWithoutC1(nil, text.Bytes()))
	return err
}

// PrintRows prints rows as a table, a JSON array or JSON lines. In header and in the result of
// cells, tabs separate the columns.
func PrintRows[T any](w io.Writer, format string, rows []T, header string, cells func(T) string) error {
	switch format {
	case "json":
		return PrintJSON(w, rows)
	case "jsonl":
		for _, row := range rows {
			if err := PrintJSON(w, row); err != nil {
				return err
			}
		}
		return nil
	}

	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, header)
	escape := func(c string) string { return strings.Trim(strconv.Quote(c), `"`) }
	for _, row := range rows {
		fmt.Fprintln(t, controlChars.ReplaceAllStringFunc(cells(row), escape))
	}
	return t.Flush()
}

// controlChars matches characters that would break a table row, such as a newline in a name. U+FFFD
// also matches invalid UTF-8, including 0xff, which is tabwriter.Escape.
var controlChars = regexp.MustCompile(`[\x00-\x08\x0a-\x1f\x7f-\x9f\x{fffd}]`)

// RecordWriter writes records one by one in an output format.
type RecordWriter struct {
	w       *bufio.Writer
	encode  func([]byte, records.Record) []byte
	array   bool // the records are the elements of a JSON array
	End     byte // record terminator, unless array is set
	Written int  // number of records so far
	buf     []byte

	Expiring int // how many of the records have a TTL or a lease
}

// NewRecordWriter returns a buffered writer for one of the formats table, tsv, raw, hex, json and
// jsonl. The caller must call Close.
func NewRecordWriter(w io.Writer, format string) *RecordWriter {
	encode := map[string]func([]byte, records.Record) []byte{
		"table": AppendTSV,
		"tsv":   AppendTSV,
		"raw":   appendRaw,
		"hex":   appendHex,
		"json":  records.AppendJSON,
		"jsonl": records.AppendJSON,
	}[format]
	return &RecordWriter{w: bufio.NewWriterSize(w, 64<<10), encode: encode, array: format == "json", End: '\n'}
}

// Write buffers one record. In a JSON array, "[" or a comma precedes it. Otherwise w.End follows
// it.
func (w *RecordWriter) Write(r records.Record) error {
	w.buf = w.buf[:0]
	switch {
	case w.array && w.Written == 0:
		w.buf = append(w.buf, '[')
	case w.array:
		w.buf = append(w.buf, ",\n "...)
	}

	w.buf = w.encode(w.buf, r)
	if !w.array {
		w.buf = append(w.buf, w.End)
	}
	w.Written++
	if r.Expiry != skiff.ExpiryNone {
		w.Expiring++
	}
	return WriteWhole(w.w, w.buf)
}

// WriteWhole writes a record to w, which then passes on either all of it or none. So if a command
// fails before its last Flush, the output ends with a whole record. Half a key is another key.
func WriteWhole(w *bufio.Writer, record []byte) error {
	if len(record) > w.Available() {
		_ = w.Flush() // Write repeats the error
	}
	_, err := w.Write(record) // an empty buffer passes a longer record on in one piece
	return err
}

func (w *RecordWriter) Flush() error { return w.w.Flush() }

// Close completes and flushes the output. It does not close the underlying writer.
func (w *RecordWriter) Close() error {
	switch {
	case w.array && w.Written == 0:
		_, _ = w.w.WriteString("[]\n")
	case w.array:
		_, _ = w.w.WriteString("]\n")
	}
	return w.w.Flush() // reports earlier errors too
}

// WantsJSON reports whether cmd prints its output, and therefore its errors, as JSON.
func WantsJSON(cmd *cobra.Command) bool {
	return strings.HasPrefix(cmd.Flag("output").Value.String(), "json")
}
