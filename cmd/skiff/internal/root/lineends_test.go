package root_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestCRLineEnds(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for _, test := range []struct {
		command, in string
		code        int
	}{
		{"batch", "# stock\rput a 1\r", 1},
		{"batch", "put a 1 # one\rput b 2\r\n", 1},
		{"txn", "put a 1\rput b 2\r", 1},
		{"txn", "{\"key\":\"a\",\"value\":\"1\"}\r{\"key\":\"b\",\"value\":\"2\"}\r", 1},
		{"shell", "# stock\rput a 1\r", 2},
		{"shell", "del a\rdel b\r", 2},
		{"load -", "{\"key\":\"a\",\"value\":\"1\"}\r{\"key\":\"b\",\"value\":\"2\"}\r", 1},
		{"load - --format tsv", "a\t1\rb\t2\r", 1},
		{"load - --format tsv --max-line 16", strings.Repeat("a\t1\r", 10), 1},
		{"load - --format csv", "key,value\ra,1\r", 1},
		{"outbox put --lines --dir DIR", "a\rb\r", 0},
	} {
		args := strings.Fields(test.command)
		if args[len(args)-1] == "DIR" {
			args[len(args)-1] = t.TempDir()
		}
		r := c.With(test.in).Run(t, args...)
		if r.Code != test.code || !strings.Contains(r.Stderr, "standard input:1: ") || strings.Count(r.Stderr, "carriage return") != 1 {
			t.Errorf("%s of %q: got %+v, want exit code %d, and one mention of a carriage return in line 1",
				test.command, test.in, r, test.code)
		}
	}
	c.With("put a 'x\ry'\r\r\n").OK(t, "batch")
	c.With("b\tx\ry").OK(t, "load", "-", "--format", "tsv")
	if got := c.OK(t, "get", "a") + c.OK(t, "get", "b"); got != "x\ryx\ry" {
		t.Errorf(`a CR within a value: got %q, want "x\ryx\ry"`, got)
	}
}

func TestNodeFileWithSpacesAndCRLineEnds(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "My Files")
	require.NoError(t, os.Mkdir(dir, 0o700))
	file := filepath.Join(dir, "all nodes.txt")
	clitest.Write(t, file, "# Paris\r"+clitest.Single(t).Getenv["SKIFF_NODES"]+"\r")
	clitest.On().OK(t, "put", "k", "v", "--node", "file:"+file)
	clitest.On("file:"+file).OK(t, "get", "k")
	clitest.On().With("get k\n").OK(t, "shell", "--node", "file:"+file)
}

// On Windows, Python's csv.writer ends each row with CR CR LF unless its file has newline="".
func TestDoubledCRLineEnds(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ name, format, in string }{
		{name: "the value is last", format: "csv", in: "key,value\r\r\na,1\r\r\n"},
		{name: "the key is last", format: "csv", in: "value,key\r\r\n1,a\r\r\n"},
		{name: "quoted cells", format: "csv", in: "\"key\",\"value\"\r\r\n\"a\",\"1\"\r\r\n"},
		{name: "tabs", format: "tsv", in: "a\t1\r\r\n"},
	} {
		c := clitest.Single(t)
		c.With(test.in).OK(t, "load", "-", "--format", test.format)
		if got, want := c.OK(t, "scan"), "a\t1\n"; got != want {
			t.Errorf("%s: scan prints %q, want %q", test.name, got, want)
		}
	}
}

// A CR that is quoted or escaped is part of the value, also at the end of a line.
func TestValueThatEndsInCR(t *testing.T) {
	t.Parallel()
	for format, in := range map[string]string{"csv": "key,value\r\r\na,\"1\r\"\r\r\n", "tsv": "a\t1\\r\r\r\n"} {
		c := clitest.Single(t)
		c.With(in).OK(t, "load", "-", "--format", format)
		if got, want := c.OK(t, "get", "a", "-o", "raw"), "1\r"; got != want {
			t.Errorf("%s: the value is %q, want %q", format, got, want)
		}
	}
}
