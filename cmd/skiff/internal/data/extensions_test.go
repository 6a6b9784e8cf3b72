package data_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A spreadsheet's file is stored as its cells were, or refused before anything is written.
func TestLoadOfSpreadsheets(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	const header = "key\tvalue\r\n"
	for _, test := range []struct{ name, content, value, refusal string }{
		{name: "quote.tsv", content: header + "k\t\"2\"\" pipe\"\r\n", value: `2" pipe`},
		{name: "path.tsv", content: header + `k` + "\t" + `D:\reports\new`, value: `D:\reports\new`},
		{name: "swapped.tsv", content: "value\tkey\nv\tk\n", value: "v"},
		{name: "1252.tsv", content: header + "a\t1\nk\tK\xf6ln\n", refusal: ":3: not valid UTF-8"},
		{name: "names.tsv", content: "name\tvalue\nk\tv\n", refusal: "is not a header"},
		{name: "title.tsv", content: "Stock\t\n" + header + "k\tv\n", refusal: "is not a header"},
		{name: "scan.tsv", content: "k\tv\n", refusal: "needs --format tsv"},
		{name: "joined.csv", content: "key,value\na,1\nkey,value\n", refusal: ":3: a second header"},
		{name: "book.xlsx", content: "PK\x03\x04\x14\x00\x06\x00", refusal: ".xlsx or .ods workbook"},
	} {
		file := filepath.Join(t.TempDir(), test.name)
		clitest.Write(t, file, test.content)
		r := c.Run(t, "load", file)

		if test.refusal == "" {
			if got := c.Run(t, "get", "k"); r.Code != 0 || got.Stdout != test.value {
				t.Errorf("%s: got %+v and the value %q, want %q", test.name, r, got.Stdout, test.value)
			}
		} else if got := c.OK(t, "scan"); r.Code != 1 || !strings.Contains(r.Stderr, test.refusal) || got != "" {
			t.Errorf("%s: got %+v and the keys %q, want %q and no key", test.name, r, got, test.refusal)
		}
		deleteAll(t, c)
	}
}

func TestDumpFollowsExtension(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	const value, asTSV, asJSON = `"a\b"`, "\nk\t\"a\\\\b\"\n", "\n{\"key\":\"k\""
	c.OK(t, "put", "k", value)

	for _, test := range []struct {
		name, flags, want string
		gzipped           bool
	}{
		{name: "x.tsv", want: asTSV},
		{name: "x.TSV.gz", want: asTSV, gzipped: true},
		{name: "x.gz", want: asJSON, gzipped: true},
		{name: "x.tsv", flags: "--format jsonl", want: asJSON},
		{name: "x.csv", flags: "--format tsv", want: asTSV},
		{name: "x.gz", flags: "--gzip=false", want: asJSON},
	} {
		file := filepath.Join(t.TempDir(), test.name)
		c.OK(t, append([]string{"dump", file}, strings.Fields(test.flags)...)...)
		content, err := os.ReadFile(file)
		require.NoError(t, err)
		text := string(content)
		if test.gzipped {
			text = unzip(t, file)
		}
		if !strings.Contains(text, test.want) {
			t.Errorf("%s %s: got %q, want %q in it", test.name, test.flags, text, test.want)
		}

		deleteAll(t, c)
		c.OK(t, "load", file)
		if got := c.OK(t, "get", "k"); got != value {
			t.Errorf("%s %s: loaded %q, want %q", test.name, test.flags, got, value)
		}
	}

	c.OK(t, "put", "session", "1", "--ttl", "1h")
	for name, want := range map[string]string{"x.csv": "cannot write .csv", "x.tsv": "--ttl none"} {
		dir := t.TempDir()
		r := c.Run(t, "dump", filepath.Join(dir, name))
		if files, _ := os.ReadDir(dir); r.Code == 0 || !strings.Contains(r.Stderr, want) || len(files) > 0 {
			t.Errorf("%s: got %+v and the files %v, want %q and no file", name, r, files, want)
		}
	}
}
