package data_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

func TestBackslashWarning(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for _, command := range []string{"txn", "batch", "shell"} {
		for _, test := range []struct{ word, stored, escape string }{
			{`C:\temp\new`, `C:tempnew`, `\t`},
			{`\\host\Übung`, `\hostÜbung`, `\Ü`},
			{`'C:\temp'`, `C:\temp`, ""},
			{`"C:\temp"`, `C:\temp`, ""},
			{`C:\\temp`, `C:\temp`, ""},
			{`it\'s\ \$5`, `it's $5`, ""},
			{`{"a":"\n"}`, `{"a":"\n"}`, ""},
			{`v # C:\temp`, `v`, ""},
		} {
			r := c.With("put first 1\nput k "+test.word+"\n").Run(t, command)
			warned := strings.HasPrefix(r.Stderr, "warning: standard input:2: the backslash in "+test.escape+" is dropped")
			if r.Code != 0 || test.escape == "" && r.Stderr != "" || test.escape != "" && !warned {
				t.Errorf("%s of %s: got %+v, want exit code 0 and a warning about %q (none if empty)",
					command, test.word, r, test.escape)
			}
			if got := c.OK(t, "get", "k"); got != test.stored {
				t.Errorf("%s stores %s as %s, want %s", command, test.word, got, test.stored)
			}
		}
	}

	if r := c.Run(t, "txn", `if a\b absent`); !strings.Contains(r.Stderr, `arguments:1: the backslash in \b`) {
		t.Errorf("a condition in an argument: got %+v, want a warning about its backslash", r)
	}

	if r := c.With(strings.Repeat("put k a\\b\n", 100)).Run(t, "batch"); strings.Count(r.Stderr, "\n") != 11 {
		t.Errorf("want ten warnings and a note: %s", r.Stderr)
	}
}

func TestRepeatedHeaderWarning(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for _, test := range []struct{ name, format, in, line, stored string }{
		{"joined", "csv", "key,value\na,1\nkey,value\nb,2\n", "3", "a\t1\nb\t2\nkey\tvalue\n"},
		{"other spelling", "csv", "key;value\n\ufeff\"Key\";\"Value\"\r\n", "2", "Key\tValue\n"},
		{"other order", "csv", "key,value\nvalue,key\n", "2", "value\tkey\n"},
		{"TSV has no header", "tsv", "key\tvalue\na\t1\n", "1", "a\t1\nkey\tvalue\n"},
		{"a key named key", "csv", "key,value\nkey,1\n", "", "key\t1\n"},
		{"JSON", "jsonl", `{"key":"key","value":"value"}`, "", "key\tvalue\n"},
	} {
		r := c.With(test.in).Run(t, "load", "-", "--format", test.format)
		warned := strings.HasPrefix(r.Stderr, "warning: standard input:"+test.line+": this line looks like a header")
		if r.Code != 0 || test.line == "" && strings.Contains(r.Stderr, "warning") || test.line != "" && !warned {
			t.Errorf("%s: got %+v, want exit code 0 and a warning about line %q (none if empty)", test.name, r, test.line)
		}
		if got := c.OK(t, "scan"); got != test.stored {
			t.Errorf("%s: stored %q, want %q", test.name, got, test.stored)
		}
		deleteAll(t, c)
	}
}

func TestInvalidJSONWarning(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for _, command := range []string{"txn", "batch", "shell"} {
		for _, test := range []struct {
			word, stored string
			warns        bool
		}{
			{`{"item":"gear",}`, `{item:gear,}`, true},
			{`{'item':1}`, `{item:1}`, true},
			{`["a","b"`, `[a,b`, true},
			{`{"a":1},`, `{a:1},`, true},
			{`{"item": "gear"}`, `{"item": "gear"}`, false},
			{`'{"item":"gear",}'`, `{"item":"gear",}`, false},
			{`{user}:1`, `{user}:1`, false},
			{`[INFO]`, `[INFO]`, false},
		} {
			r := c.With("put first 1\nput k "+test.word+"\n").Run(t, command)
			warned := strings.Contains(r.Stderr, "warning: standard input:2: ") && strings.Contains(r.Stderr, "not valid JSON")
			if r.Code != 0 || warned != test.warns || !test.warns && strings.Contains(r.Stderr, "warning") {
				t.Errorf("%s of %s: got %+v, want exit code 0, and a warning: %v", command, test.word, r, test.warns)
			}
			if got := c.OK(t, "get", "k"); got != test.stored {
				t.Errorf("%s stores %s as %s, want %s", command, test.word, got, test.stored)
			}
		}
	}
}

func TestRefusalNamesInvalidJSON(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	words := []string{`put k {"item": "gear",}`, `put k {item: 1}`, `put k {"item":"gear}`}
	objects := []string{`{"key":"k","value":"v",}`, `{"key":"k","value":{"a":1,}}`, `{"key":"k" "value":"v"}`}
	for command, lines := range map[string][]string{
		"shell":  words,
		"batch":  slices.Concat(words, objects),
		"txn":    slices.Concat(words, objects, []string{`if k value {"a": 1,}`}),
		"load -": objects,
	} {
		for _, line := range lines {
			r := c.With(line+"\n").Run(t, strings.Fields(command)...)
			if r.Code == 0 || !strings.Contains(r.Stderr, "standard input:1: ") || strings.Count(r.Stderr, "not valid JSON") != 1 {
				t.Errorf("%s of %s: got %+v, want a failure at line 1 that says 'not valid JSON' once", command, line, r)
			}
		}
	}
	if got := c.OK(t, "scan"); got != "" {
		t.Errorf("after the refused lines, scan prints %q, want nothing", got)
	}
}
