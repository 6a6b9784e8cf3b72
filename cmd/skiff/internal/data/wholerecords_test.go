package data_test

import (
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// rowsAsTSV returns n rows in key order, each with a key of 107 bytes and a value of 100 bytes.
func rowsAsTSV(n int) string {
	var rows strings.Builder
	for i := range n {
		fmt.Fprintf(&rows, "key/%0103d\t%0100d\n", i, i*i)
	}
	return rows.String()
}

// interruptingWriter collects a command's output, and interrupts the command once it has printed
// more than the header of a dump.
type interruptingWriter struct {
	output    []byte
	interrupt func()
}

func (w *interruptingWriter) Write(p []byte) (int, error) {
	w.output = append(w.output, p...)
	if len(w.output) > 1000 {
		w.interrupt()
	}
	return len(p), nil
}

// A pipeline acts on the output of a failed command too. With half a key, xargs would delete
// another key.
func TestPartialOutputEndsWithAWholeRecord(t *testing.T) {
	t.Parallel()
	const rows = 3000 // several times the output buffer, and a chunk of a watch's snapshot
	c := clitest.Single(t)
	c.With(rowsAsTSV(rows)).OK(t, "load", "-", "--format", "tsv")
	for _, test := range []struct{ args, terminator string }{
		{args: "scan", terminator: "\n"},
		{args: "scan --keys-only -0", terminator: "\x00"},
		{args: "scan -o jsonl", terminator: "\n"},
		{args: "del --prefix key/ --dry-run", terminator: "\n"},
		{args: "dump", terminator: "\n"},
		{args: "dump --format tsv", terminator: "\n"},
		{args: "watch --with-state", terminator: "\n"},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		stdout := &interruptingWriter{interrupt: cancel}
		e := &cli.Env{Stdout: stdout, Stderr: io.Discard, Getenv: func(name string) string { return c.Getenv[name] }, Open: cli.Dial}
		root.Run(ctx, e, strings.Fields(test.args))
		cancel()
		output := string(stdout.output)
		if n := strings.Count(output, test.terminator); n == 0 || n >= rows {
			t.Fatalf("%s printed %d records, want a part of the %d", test.args, n, rows)
		}
		if !strings.HasSuffix(output, test.terminator) {
			t.Errorf("the output of %s ends with %q, want a whole record", test.args, output[len(output)-20:])
		}
	}
}

// A download breaks off, and the load is repeated with --resume. The resumed load skips the lines
// that were stored, so half a value would stay.
func TestCutInputStoresNoHalfLine(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	rows := rowsAsTSV(500)
	source := clitest.Single(t)
	source.With(rows).OK(t, "load", "-", "--format", "tsv")
	dump := source.OK(t, "dump", "--format", "tsv")
	const lastByteOfRow200 = 200*len("key/\t\n") + 200*(103+100) - 2
	inValue := strings.Index(dump, "key/") + lastByteOfRow200
	gzippedCSV := storedInGzip(t, "key,value\n"+strings.ReplaceAll(rows, "\t", ","))
	gzippedTSV := storedInGzip(t, rows)

	for name, test := range map[string]struct{ format, whole, cut string }{
		"a TSV dump":  {format: "tsv", whole: dump, cut: dump[:inValue]},
		"gzipped CSV": {format: "csv", whole: gzippedCSV, cut: gzippedCSV[:strings.Index(gzippedCSV, "key/")+lastByteOfRow200]},
		"gzipped TSV": {format: "tsv", whole: gzippedTSV, cut: gzippedTSV[:strings.Index(gzippedTSV, "key/")+lastByteOfRow200]},
	} {
		t.Run(name, func(t *testing.T) {
			c := clitest.Single(t)
			load := []string{"load", "-", "--format", test.format, "--new-versions", "--resume", filepath.Join(t.TempDir(), "state")}
			if r := c.With(test.cut).Run(t, load...); r.Code != 1 {
				t.Fatalf("the load of the cut input: got %+v, want exit code 1", r)
			}
			if got := c.OK(t, "scan"); got != rowsAsTSV(199) {
				t.Errorf("the cut input left %d rows, want the 199 whole ones", strings.Count(got, "\n"))
			}
			c.With(test.whole).OK(t, load...)
			if c.OK(t, "scan") != rows {
				t.Error("the data differs from the input after the resumed load")
			}
		})
	}
}

// storedInGzip returns a gzip file without compression, so that a test can cut it at a known row.
func storedInGzip(t *testing.T, text string) string {
	t.Helper()
	var file strings.Builder
	z, err := gzip.NewWriterLevel(&file, gzip.NoCompression)
	require.NoError(t, err)
	_, err = io.WriteString(z, text)
	require.NoError(t, err)
	require.NoError(t, z.Close())
	return file.String()
}

func TestLastLineNeedsNoNewline(t *testing.T) {
	t.Parallel()
	const text = "a\t1\nb\t2"
	for name, input := range map[string]string{"plain": text, "gzipped": compressed(t, text)} {
		c := clitest.Single(t)
		c.With(input).OK(t, "load", "-", "--format", "tsv")
		if got := c.OK(t, "scan"); got != text+"\n" {
			t.Errorf("%s: got %q, want both rows", name, got)
		}
	}
}
