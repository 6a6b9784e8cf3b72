package data_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

func TestLoadCSV(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	const want = "a\t1,5\nb\tsays \"hi\"\nc\t\nd\ttwo\\r\\nlines\n"
	for name, text := range map[string]string{
		"commas":                     "key,value\r\na,\"1,5\"\r\nb,\"says \"\"hi\"\"\"\r\nc,\r\nd,\"two\r\nlines\"\r\n",
		"semicolons":                 "\ufeffKey;Value\na;1,5\nb;\"says \"\"hi\"\"\"\nc;\"\"\nd;\"two\r\nlines\"",
		"tabs":                       "key\tvalue\na\t1,5\nb\t\"says \"\"hi\"\"\"\nc\t\nd\t\"two\r\nlines\"\n",
		"other order, empty columns": "value,key ,,\n\"1,5\",a,,\n\"says \"\"hi\"\"\",b,,\n,c,,\n,,,\n\"two\r\nlines\",d,,\n\n",
	} {
		c.With(text).OK(t, "load", "-", "--format", "csv", "--batch", "2")
		if got := c.OK(t, "scan"); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
		deleteAll(t, c)
	}
}

func TestLoadCSVRefuses(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for text, want := range map[string]string{
		"a,1\nb,2\n":                     ":1: \"a,1\" is not a header",
		"Stock\nkey,value\n":             ":1: \"Stock\" is not a header",
		"key, value\na, 1\n":             ":1: \"key, value\" has a space after the delimiter",
		"key,value,price\na,1,2\n":       `:1: column 3 is "price"`,
		"key,value,key\na,1,2\n":         `:1: column 3 is "key"`,
		"key,value\na,1,5\n":             ":2: 3 cells, and the header has 2",
		"key,value,\na,1,5\n":            `:2: "5" is in column 3, which has no name`,
		"key,value\n,1\n":                ":2: no key",
		"key,value\na,\"1\n2\"\nb,5\" x": ":4: \"5\\\" x\" has a quote",
		"key,value\na,\"1\"2\n":          ":2: more follows",
		"key,value\na,\"1\n\n":           ":2: a quote is not closed",
		"key,value\na,caf\xe9\n":         ":2: not valid UTF-8",
	} {
		r := c.With(text).Run(t, "load", "-", "--format", "csv")
		if r.Code != 1 || !strings.Contains(r.Stderr, "standard input"+want) {
			t.Errorf("%q: %+v, want %q", text, r, want)
		}
	}
}

// TestResumedCSV resumes a load after a multi-line row. The header precedes the resume point.
func TestResumedCSV(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	load := []string{"load", "-", "--format", "csv", "--resume", filepath.Join(t.TempDir(), "state"), "--batch", "1"}
	r := c.With("key;value\na;\"1\n2\"\nb;\"3\"4\"\n").Run(t, load...)
	if r.Code != 1 || !strings.Contains(r.Stderr, ":4: more follows") {
		t.Fatalf("got %+v, want exit code 1 and %q in stderr", r, ":4: more follows")
	}

	r = c.With("key;value\na;\"1\n2\"\nb;\"3 4\"\n").Run(t, load...)
	if r.Code != 0 || !strings.HasPrefix(r.Stderr, "loaded 1 records") {
		t.Errorf("got %+v, want exit code 0 and stderr starting with %q", r, "loaded 1 records")
	}
	if got := c.OK(t, "scan"); got != "a\t1\\n2\nb\t3 4\n" {
		t.Errorf("scan prints %q, want %q", got, "a\t1\\n2\nb\t3 4\n")
	}
}
