package data_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A line is stored as it was meant, or refused.
func TestWordsOfLines(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	for _, command := range []string{"txn", "batch", "shell"} {
		for _, test := range []struct{ word, stored, refusal string }{
			{word: `C:\temp\new`, refusal: `write 'C:\temp\new'`},
			{word: `\\host\Übung`, refusal: `the backslash in \Ü`},
			{word: `5;`, refusal: `write '5;'`},
			{word: `>out`, refusal: `write '>out'`},
			{word: `{"a":1};`, refusal: `write '{"a":1};'`},
			{word: `{"item":"gear",}`, refusal: "not valid JSON"},
			{word: `["a","b"`, refusal: "not valid JSON"},
			{word: `'C:\temp'`, stored: `C:\temp`},
			{word: `"C:\temp"`, stored: `C:\temp`},
			{word: `C:\\temp`, stored: `C:\temp`},
			{word: `it\'s\ \$5`, stored: `it's $5`},
			{word: `{"a":"\n"}`, stored: `{"a":"\n"}`},
			{word: `v # C:\temp`, stored: `v`},
			{word: `'{"item":"gear",}'`, stored: `{"item":"gear",}`},
			{word: `{user}:1`, stored: `{user}:1`},
			{word: `[INFO]`, stored: `[INFO]`},
			{word: `http://x/?a=1&b=2`, stored: `http://x/?a=1&b=2`},
		} {
			c.OK(t, "put", "k", "")
			r := c.With("put first 1\nput k "+test.word+"\n").Run(t, command)
			if refused := r.Code != 0; refused != (test.refusal != "") || !strings.Contains(r.Stderr, test.refusal) {
				t.Errorf("%s of %s: got %+v, want the refusal %q (none if empty)", command, test.word, r, test.refusal)
			}
			if got := c.OK(t, "get", "k"); got != test.stored {
				t.Errorf("%s stores %s as %q, want %q", command, test.word, got, test.stored)
			}
		}
	}
}

func TestRowsThatLookLikeHeaders(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	for _, test := range []struct {
		format, in, says, stored string
		code                     int
	}{
		{format: "csv", in: "key,value\na,1\nkey,value\nb,2\n", says: ":3: a second header", stored: "a\t1\n", code: 1},
		{format: "csv", in: "key;value\n\ufeff\"Key\";\"Value\"\r\n", says: ":2: a second header", code: 1},
		{format: "csv", in: "key,value\nvalue,key\n", says: ":2: a second header", code: 1},
		{format: "csv", in: "key,value\nkey,1\n", stored: "key\t1\n"},
		{format: "tsv", in: "key\tvalue\n", says: ":1: this line looks like a header", stored: "key\tvalue\n"},
		{format: "jsonl", in: `{"key":"key","value":"value"}`, stored: "key\tvalue\n"},
	} {
		r := c.With(test.in).Run(t, "load", "-", "--format", test.format)
		if r.Code != test.code || !strings.Contains(r.Stderr, test.says) {
			t.Errorf("%q: got %+v, want exit code %d and %q", test.in, r, test.code, test.says)
		}
		if got := c.OK(t, "scan"); got != test.stored {
			t.Errorf("%q: stored %q, want %q", test.in, got, test.stored)
		}
		deleteAll(t, c)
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
