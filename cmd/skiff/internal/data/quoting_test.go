package data_test

import (
	"encoding/csv"
	"encoding/json"
	"maps"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

const tabHeader = "key\tvalue\n"

// valuesByKey is the content of a cluster.
type valuesByKey = map[string]string

// takeAll returns the content of a cluster, and empties it.
func takeAll(t *testing.T, c *clitest.CLI) valuesByKey {
	t.Helper()
	stored := valuesByKey{}
	for line := range strings.Lines(c.OK(t, "scan", "-o", "jsonl")) {
		r, err := records.DecodeJSON([]byte(strings.TrimSuffix(line, "\n")))
		require.NoError(t, err)
		stored[string(r.Key)] = string(r.Value)
	}

	deleteAll(t, c)
	return stored
}

// tsvFile returns the name of a new .tsv file.
func tsvFile(t *testing.T, content string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "table.tsv")
	clitest.Write(t, name, content)
	return name
}

func TestTabSeparatedFilesLoadWithoutAFlag(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	for _, test := range []struct {
		name, content string
		want          valuesByKey
	}{
		{
			name:    "no cell begins with a quote",
			content: tabHeader + "a\t{\"name\":\"Ada\"}\nb\t2\" wide\nc\" d\t \"x\"\n",
			want:    valuesByKey{"a": `{"name":"Ada"}`, "b": `2" wide`, `c" d`: ` "x"`},
		},
		{
			name:    "quotes after other delimiters",
			content: tabHeader + "a\t1,\"x\nb\t2;\"y\nc\t3\"\"\nd\tlast\n",
			want:    valuesByKey{"a": `1,"x`, "b": `2;"y`, "c": `3""`, "d": "last"},
		},
		{
			name:    "backslashes",
			content: tabHeader + "a\tC:\\new\\\nb\t\\\"\\N\n",
			want:    valuesByKey{"a": `C:\new\`, "b": `\"\N`},
		},
		{
			name:    "Excel",
			content: "key\tvalue\r\na\t\"Doe, Ada\"\r\nb\t\"1;2\"\r\nc\t\"\"\"Ada\"\"\"\r\nd\t\"x\ny\"\r\ne\t\"\"\r\n\t\r\n",
			want:    valuesByKey{"a": "Doe, Ada", "b": "1;2", "c": `"Ada"`, "d": "x\ny", "e": ""},
		},
		{
			name:    "tabs and line breaks in cells",
			content: tabHeader + "a\t\"x\ty\"\nb\t\"x\ry\"\nc\t\"if\n\tthen\"\nd\t\"x\ny\tz\nend\"\n",
			want:    valuesByKey{"a": "x\ty", "b": "x\ry", "c": "if\n\tthen", "d": "x\ny\tz\nend"},
		},
		{
			name:    "LibreOffice, with all text quoted",
			content: "\"key\"\t\"value\"\n\"a\"\t\"Ada\"\n\"b\"\t\"x\ny\tz\"\n\"c\"\t7\n",
			want:    valuesByKey{"a": "Ada", "b": "x\ny\tz", "c": "7"},
		},
	} {
		c.OK(t, "load", tsvFile(t, test.content))
		if got := takeAll(t, c); !maps.Equal(got, test.want) {
			t.Errorf("%s: the file yields %q, want %q", test.name, got, test.want)
		}

		c.With(test.content).OK(t, "load", "-", "--format", "csv")
		if got := takeAll(t, c); !maps.Equal(got, test.want) {
			t.Errorf("%s: standard input yields %q, want %q", test.name, got, test.want)
		}
	}
}

func TestAmbiguousQuotesNeedAFlag(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	for _, test := range []struct {
		name, content, refusal string
		none, spreadsheet      valuesByKey // by --quoting; nil if the file is refused
	}{
		{
			name:        "each line is a row",
			content:     tabHeader + "q/1\t\"To be\nq/2\tplain\nq/3\t12\"\nq/4\tlast\n",
			refusal:     ":2: a quoted cell spans 3 lines",
			none:        valuesByKey{"q/1": `"To be`, "q/2": "plain", "q/3": `12"`, "q/4": "last"},
			spreadsheet: valuesByKey{"q/1": "To be\nq/2\tplain\nq/3\t12", "q/4": "last"},
		},
		{
			name:        "each line is a row or blank",
			content:     "value\tkey\r\n\"x\ta\r\n\r\n\t\r\n \r\ny\"\tb\r\n",
			refusal:     ":2: a quoted cell spans 5 lines",
			none:        valuesByKey{"a": `"x`, "b": `y"`},
			spreadsheet: valuesByKey{"b": "x\ta\r\n\r\n\t\r\n \r\ny"},
		},
		{
			name:        "needless quotes around a value",
			content:     tabHeader + "a\t1\nb\t\"Ada\"\n",
			refusal:     `:3: the cell "Ada" is in quotes`,
			none:        valuesByKey{"a": "1", "b": `"Ada"`},
			spreadsheet: valuesByKey{"a": "1", "b": "Ada"},
		},
		{
			name:        "needless quotes around a key",
			content:     tabHeader + "\"a b\"\t\"1,5\"\n",
			refusal:     `:2: the cell "a b" is in quotes`,
			none:        valuesByKey{`"a b"`: `"1,5"`},
			spreadsheet: valuesByKey{"a b": "1,5"},
		},
		{
			name:    "a bare quote before a quoted cell",
			content: tabHeader + "a\t2\" wide\nb\t1\nc\t\"1,5\"\n",
			refusal: ":4: line 4 has a cell that begins with a quote, but line 2 has a quote in an unquoted cell",
			none:    valuesByKey{"a": `2" wide`, "b": "1", "c": `"1,5"`},
		},
		{
			name:    "a bare quote after a quoted cell",
			content: tabHeader + "a\t\"1,5\"\nb\t2\" wide\n",
			refusal: ":3: line 2 has a cell that begins with a quote, but line 3 has a quote in an unquoted cell",
			none:    valuesByKey{"a": `"1,5"`, "b": `2" wide`},
		},
		{
			name:    "a bare quote beside a quoted cell",
			content: tabHeader + "2\"\t\"1,5\"\n",
			refusal: `:2: "2\"" has a quote`,
			none:    valuesByKey{`2"`: `"1,5"`},
		},
		{
			name:    "a bare quote under a quoted header",
			content: "\"key\"\t\"value\"\na\t2\" wide\n",
			refusal: ":2: line 1 has a cell that begins with a quote",
			none:    valuesByKey{"a": `2" wide`},
		},
		{
			name:    "text after the closing quote",
			content: tabHeader + "a\t\"Hi\", she said\n",
			refusal: ":2: more follows",
			none:    valuesByKey{"a": `"Hi", she said`},
		},
		{
			name:    "no closing quote",
			content: tabHeader + "a\t\"To be\nb\t1\n",
			refusal: ":2: a quote is not closed",
			none:    valuesByKey{"a": `"To be`, "b": "1"},
		},
		{
			name:    "no closing quote within the limit",
			content: tabHeader + "a\t\"To be\n" + strings.Repeat("b\t1\n", 100),
			refusal: ":2: a quote is not closed within 100 bytes",
			none:    valuesByKey{"a": `"To be`, "b": "1"},
		},
	} {
		load := []string{"load", tsvFile(t, test.content), "--max-line", "100"}
		r := c.Run(t, load...)
		for _, want := range []string{test.refusal, "--quoting none", "--quoting spreadsheet"} {
			if r.Code != 1 || !strings.Contains(r.Stderr, want) {
				t.Errorf("%s: got %+v, want exit code 1 and %q", test.name, r, want)
			}
		}
		if got := takeAll(t, c); len(got) > 0 {
			t.Errorf("%s: the refused file has stored %q, want nothing", test.name, got)
		}

		r = c.With(test.content).Run(t, "load", "-", "--format", "csv", "--max-line", "100")
		if r.Code != 1 || !strings.Contains(r.Stderr, test.refusal) {
			t.Errorf("%s: standard input: got %+v, want exit code 1 and %q", test.name, r, test.refusal)
		}
		deleteAll(t, c)

		for quoting, want := range map[string]valuesByKey{"none": test.none, "spreadsheet": test.spreadsheet} {
			r := c.Run(t, append(load, "--quoting", quoting)...)
			if got := takeAll(t, c); (r.Code == 0) != (want != nil) || !maps.Equal(got, want) {
				t.Errorf("%s: --quoting %s: got %+v and %q, want %q", test.name, quoting, r, got, want)
			}
		}
	}
}

// A pipe is loaded up to the refused row. A second attempt must not skip rows that it would read in
// another way, or forget their quotes.
func TestResumeAfterRefusedQuotes(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	const quoted, bare, needless = "a\t\"1,5\"\n", "b\t2\" wide\n", "c\t\"Ada\"\n"
	for _, test := range []struct {
		rows, quoting, says string
		code                int
	}{
		{rows: quoted + bare, quoting: "auto", code: 1, says: ":3: line 2 has a cell that begins with a quote"},
		{rows: bare + quoted, quoting: "auto", code: 1, says: "but line 2 has a quote in an unquoted cell"},
		{rows: quoted + bare, quoting: "none", code: 2, says: "belongs to another load"},
		{rows: bare + quoted, quoting: "spreadsheet", code: 1, says: `:2: "2\" wide" has a quote`},
		{rows: quoted + needless, quoting: "spreadsheet", code: 0, says: "loaded 1 records"},
	} {
		piped := c.With(tabHeader + test.rows)
		load := []string{"load", "-", "--format", "csv", "--resume", filepath.Join(t.TempDir(), "state")}
		const advice = "delete the keys of such rows, and then load it again from the start"
		if r := piped.Run(t, load...); r.Code != 1 || !strings.Contains(r.Stderr, advice) {
			t.Errorf("%q: got %+v, want exit code 1 and %q", test.rows, r, advice)
		}

		r := piped.Run(t, append(load, "--quoting", test.quoting)...)
		if r.Code != test.code || !strings.Contains(r.Stderr, test.says) {
			t.Errorf("%q with --quoting %s: got %+v, want exit code %d and %q",
				test.rows, test.quoting, r, test.code, test.says)
		}
	}
}

func TestQuotingWithoutEffectIsRefused(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for _, test := range []struct{ args, in, want string }{
		{args: "-", in: tabHeader, want: "pass --format csv"},
		{args: "- --format tsv", in: "k\tv\n", want: "pass --format csv"},
		{args: "- --format csv", in: "key,value\nk,v\n", want: "is for tab-separated files"},
		{args: "--leveldb dir", want: "not for --leveldb"},
	} {
		r := c.With(test.in).Run(t, strings.Fields("load --quoting none "+test.args)...)
		if r.Code != 2 || !strings.Contains(r.Stderr, test.want) {
			t.Errorf("%s: got %+v, want exit code 2 and %q", test.args, r, test.want)
		}
	}
}

// Package csv quotes these cells as pandas does, which uses Python's csv module.
func TestLoadOfMinimalQuoting(t *testing.T) {
	t.Parallel()
	want := valuesByKey{"a": `{"name":"Ada"}`, "b": `"Ada"`, "c": "x\ny", "d\te": `C:\new`, "f": "Doe, Ada", "g": ""}
	var table strings.Builder
	w := csv.NewWriter(&table)
	w.Comma = '\t'
	for key, value := range want {
		require.NoError(t, w.WriteAll([][]string{{key, value}}))
	}

	c := clitest.Single(t)
	c.OK(t, "load", tsvFile(t, tabHeader+table.String()))
	if got := takeAll(t, c); !maps.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLoadOfSQLiteOutput(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("sqlite3"); err != nil {
		t.Skip("sqlite3 is not installed")
	}

	want := valuesByKey{"a": `{"name":"Ada","note":""}`, "b": `2" wide`, "c": `C:\new`, "d": `1,"x`, "e": ""}
	object, err := json.Marshal(want)
	require.NoError(t, err)
	query := "select key, value from json_each('" + string(object) + "')"
	table, err := exec.Command("sqlite3", "-tabs", "-header", ":memory:", query).Output()
	require.NoError(t, err)

	c := clitest.Single(t)
	c.OK(t, "load", tsvFile(t, string(table)))
	if got := takeAll(t, c); !maps.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
