package data_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestPutGetHasDel(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)

	file := filepath.Join(t.TempDir(), "value")
	require.NoError(t, os.WriteFile(file, []byte("from\na file\n"), 0o600))
	c.OK(t, "put", "plain", "value")
	c.OK(t, "put", "empty", "")
	c.OK(t, "put", "", "empty key")
	c.OK(t, "put", "file", "--file", file)
	c.With("\xff\x00\n").OK(t, "put", "binary", "-")
	c.OK(t, "put", "--hex-keys", "ff00", "hex key")

	for _, test := range []struct {
		args []string
		want string
	}{
		{[]string{"get", "plain"}, "value"},
		{[]string{"get", "empty"}, ""},
		{[]string{"get", ""}, "empty key"},
		{[]string{"get", "file"}, "from\na file\n"},
		{[]string{"get", "binary"}, "\xff\x00\n"},
		{[]string{"get", "binary", "-o", "hex"}, "ff000a\n"},
		{[]string{"get", "binary", "-o", "json"}, `{"key":"binary","value_b64":"/wAK"}` + "\n"},
		{[]string{"get", "--hex-keys", "ff00", "-o", "json"}, `{"key_b64":"/wA=","value":"hex key"}` + "\n"},
		{[]string{"get", "plain", "--consistency", "lease"}, "value"},
		{[]string{"get", "plain", "--consistency", "stale"}, "value"},
		{[]string{"has", "plain"}, "true\n"},
		{[]string{"has", "plain", "-o", "json"}, `{"key":"plain","found":true}` + "\n"},
	} {
		if got := c.OK(t, test.args...); got != test.want {
			t.Errorf("skiff %q: %q, want %q", test.args, got, test.want)
		}
	}

	c.OK(t, "del", "plain", "empty", "never was")
	if r := c.Run(t, "get", "plain"); r != (clitest.Result{
		Stderr: "skiff: not found: key \"plain\" does not exist.\nskiff: \"plain\": leveldb: not found\n",
		Code:   3,
	}) {
		t.Errorf("get of a deleted key: got %+v, want exit code 3 and only the error that the key is not found", r)
	}
	if r := c.Run(t, "has", "plain"); r != (clitest.Result{Stdout: "false\n", Code: 3}) {
		t.Errorf("has of a deleted key: got %+v, want exit code 3 and only 'false'", r)
	}
	if r := c.Run(t, "has", "plain", "-o", "json"); r != (clitest.Result{Stdout: `{"key":"plain","found":false}` + "\n", Code: 3}) {
		t.Errorf("has of a deleted key in JSON: got %+v, want exit code 3 and only found:false", r)
	}

	if r := c.Run(t, "put", strings.Repeat("k", 1<<20), "v"); r.Code != 1 || !strings.Contains(r.Stderr, "too large") {
		t.Errorf("put of a large key: got %+v, want exit code 1 with 'too large'", r)
	}
}

func TestScan(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	if got := c.OK(t, "scan", "-o", "json"); got != "[]\n" {
		t.Errorf("empty database: got %q, want an empty array", got)
	}
	c.With("put a 1\nput b/1 2\nput b/2 'x\ty'\nput c 4\n").OK(t, "batch")
	for _, test := range []struct {
		args string
		want string
	}{
		{"", "a\t1\nb/1\t2\nb/2\tx\\ty\nc\t4\n"},
		{"--prefix b/", "b/1\t2\nb/2\tx\\ty\n"},
		{"--prefix b/ --from b/2", "b/2\tx\\ty\n"},
		{"--prefix b/ --to b/2", "b/1\t2\n"},
		{"--from b/2", "b/2\tx\\ty\nc\t4\n"},
		{"--to a", ""},
		{"--from 63 --hex-keys", "c\t4\n"},
		{"--limit 1", "a\t1\n"},
		{"--after= --limit 1", "a\t1\n"},
		{"--after a --limit 1", "b/1\t2\n"},
		{"--after 622f31 --hex-keys --prefix 622f", "b/2\tx\\ty\n"},
		{"--keys-only -0 --prefix b/", "b/1\x00b/2\x00"},
		{"--reverse --limit 2", "c\t4\nb/2\tx\\ty\n"},
		{"--keys-only --reverse", "c\nb/2\nb/1\na\n"},
		{"--prefix b/2 -o raw", "b/2\tx\ty\n"},
		{"--prefix b/2 -o hex", "622f32\t780979\n"},
		{"--prefix b/ -o jsonl", `{"key":"b/1","value":"2"}` + "\n" + `{"key":"b/2","value":"x\ty"}` + "\n"},
		{"--prefix b/ -o json --keys-only", `[{"key":"b/1"},` + "\n" + ` {"key":"b/2"}]` + "\n"},
	} {
		if got := c.OK(t, append([]string{"scan"}, strings.Fields(test.args)...)...); got != test.want {
			t.Errorf("scan %s: %q, want %q", test.args, got, test.want)
		}
	}
}

// The pipeline in the help of scan deletes keys with arbitrary bytes, and del --if-present fails
// for a missing key.
func TestDeleteScannedKeys(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for _, key := range []string{`back\slash`, "line\nbreak", "tab\t", "\xff", " -x", "-x", "\\x41"} {
		c.OK(t, "put", "--", key, "v")
	}

	names := strings.Split(strings.TrimSuffix(c.OK(t, "scan", "--keys-only", "--null"), "\x00"), "\x00")
	if r := c.Run(t, append([]string{"del", "--if-present", "--", "no such key"}, names...)...); r.Code != 4 ||
		!strings.Contains(r.Stderr, "no such key") {
		t.Errorf("a missing key: got %+v, want exit code 4 with 'no such key'", r)
	}

	c.OK(t, append([]string{"del", "--if-present", "--"}, names...)...)
	if left := c.OK(t, "scan"); left != "" {
		t.Errorf("after del, scan prints %q, want nothing", left)
	}

	for _, args := range [][]string{{"scan", "-0"}, {"scan", "--keys-only", "-0", "-o", "json"}, {"del", "--if-present", "--prefix", "a"}} {
		if r := c.Run(t, args...); r.Code != 2 {
			t.Errorf("%q: got %+v, want exit code 2", args, r)
		}
	}
}

// A global output format does not break the commands that do not support it.
func TestOutputFormatForAllCommands(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")
	c.Getenv["SKIFF_OUTPUT"] = "table"
	if got := c.OK(t, "get", "k"); got != "v" {
		t.Errorf("get prints %q, want %q", got, "v")
	}
	if r := c.Run(t, "get", "k", "-o", "table"); r.Code != 2 {
		t.Errorf("with -o table on the command line: got %+v, want exit code 2", r)
	}
}

func TestBatch(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "old", "x")
	c.OK(t, "batch", "put a 'one two'", `put "" empty`, "del old")
	c.With("# a comment\n\n put b 2 # another\n"+
		`{"op":"put","key":"c","value_b64":"/w=="}`+"\n"+`{"key":"d","value":""}`+"\n"+`{"op":"del","key":"a"}`).OK(t, "batch")
	if got, want := c.OK(t, "scan"), "\tempty\nb\t2\nc\t\\xff\nd\t\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for name, test := range map[string]struct{ line, want string }{
		"unknown":       {"frob b", "standard input:2: want"},
		"missing value": {"put b", "standard input:2: want"},
		"open quote":    {"put b 'c", "standard input:2: a quote is not closed"},
		"binary":        {"put b \xff", "standard input:2: not valid UTF-8"},
		"bad op":        {`{"op":"incr","key":"b","value":""}`, `"op" is "incr"`},
		"del of value":  {`{"op":"del","key":"b","value":""}`, "unknown field"},
		"del of none":   {`{"op":"del"}`, `no "key"`},
	} {
		t.Run(name, func(t *testing.T) {
			r := c.With("del b\n"+test.line+"\n").Run(t, "batch")
			if r.Code != 1 || !strings.Contains(r.Stderr, test.want) {
				t.Errorf("got %+v, want exit code 1 and %q in stderr", r, test.want)
			}
		})
	}
	c.OK(t, "has", "b") // a batch with an error has no effect
}

func TestDelPrefix(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "batch", "put a/1 x", "put a/2 x", "put b x")
	if got := c.OK(t, "del", "--prefix", "a/"); got != "2\n" {
		t.Errorf("del prints %q, want the count 2", got)
	}
	if got := c.OK(t, "scan"); got != "b\tx\n" {
		t.Errorf("after del, scan prints %q, want only the key b", got)
	}
	c.OK(t, "compact")
	for _, args := range [][]string{{"del"}, {"del", "--prefix", ""}, {"del", "--prefix", "a", "b"}} {
		if r := c.Run(t, args...); r.Code != 2 {
			t.Errorf("%q: got %+v, want exit code 2", args, r)
		}
	}
}

// Without a leader, the command exits after its timeout.
func TestDelPrefixWithoutLeader(t *testing.T) {
	t.Parallel()
	nodes, err := freeport.Addresses(2)
	require.NoError(t, err)
	s := clitest.StartServe(t, nodes[0], "--in-memory", "--peer", nodes[1])
	s.AwaitLine(t, "time=") // discards the rest of the log
	if r := clitest.On(nodes[0]).RunConnected(t, "del", "--prefix", "a", "--timeout", "300ms"); r.Code == 0 || r.Stdout != "0\n" {
		t.Errorf("got %+v, want a failure, and the count 0 in stdout", r)
	}
	s.Stop()
	s.AwaitCode(t)
}
