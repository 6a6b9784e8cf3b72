package data_test

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"pgregory.net/rapid"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/generate"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestDumpAndLoad(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	nodes := clitest.StartNodes(t, 1)
	from, to := clitest.On(clitest.AddressesOf(nodes)...), clitest.Single(t)

	want := anyContent(t)
	batch := new(leveldb.Batch)
	for key, value := range want {
		batch.Put([]byte(key), []byte(value))
	}
	require.NoError(t, nodes[0].DB().Write(batch, nil))

	original := from.OK(t, "scan", "-o", "hex")
	if got := strings.Count(original, "\n"); got != len(want) {
		t.Fatalf("%d records, want %d", got, len(want))
	}

	file := filepath.Join(t.TempDir(), "dump")
	for _, format := range []string{"jsonl", "tsv"} {
		for _, compress := range []bool{false, true} {
			name := fmt.Sprintf("%s, gzip %v", format, compress)
			dump := []string{"dump", "--format", format, fmt.Sprintf("--gzip=%v", compress)}
			from.OK(t, append(dump, file)...)
			to.OK(t, "load", file, "--format", format, "--batch", "7", "--parallel", "3", "--new-versions")
			if got := to.OK(t, "scan", "-o", "hex"); got != original {
				t.Errorf("%s: the content differs", name)
			}
			deleteAll(t, to)

			to.With(from.OK(t, dump...)).OK(t, "load", "-", "--format", format, "--batch-bytes", "1", "--new-versions")
			if got := to.OK(t, "scan", "-o", "hex"); got != original {
				t.Errorf("%s, through a pipe: the content differs", name)
			}
			deleteAll(t, to)
		}
	}
}

// anyContent returns content with empty and binary keys and values.
func anyContent(t *testing.T) map[string]string {
	content := map[string]string{"": "empty key", "empty value": "", "large": strings.Repeat("\x00\xff\"", 100_000)}
	rapid.Check(t, func(t *rapid.T) {
		content[string(generate.Bytes().Draw(t, "key"))] = string(generate.Bytes().Draw(t, "value"))
	})
	return content
}

func deleteAll(t *testing.T, c *clitest.CLI) {
	t.Helper()
	keys := strings.Split(c.OK(t, "scan", "--keys-only", "-o", "hex"), "\n")
	c.OK(t, append([]string{"del", "--hex-keys"}, keys...)...)
	if got := c.OK(t, "scan", "--keys-only", "-o", "hex"); got != "" {
		t.Fatalf("after deleting all keys, scan prints %q, want nothing", got)
	}
}

func TestLoadOfRepeatedKeys(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	var in strings.Builder
	for i := range 500 {
		fmt.Fprintf(&in, "key%d\t%d\r\n\n", i%3, i)
	}
	r := c.With(in.String()).Run(t, "load", "-", "--format", "tsv", "--batch", "1", "--parallel", "16")
	if r.Code != 0 || !strings.HasPrefix(r.Stderr, "loaded 500 records, ") {
		t.Errorf("got %+v, want exit code 0 and stderr starting with %q", r, "loaded 500 records, ")
	}
	if got, want := c.OK(t, "scan"), "key0\t498\nkey1\t499\nkey2\t497\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// With --if-absent, a load restores deleted keys, and keeps keys that have changed since.
func TestLoadOfAbsentKeys(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	var in strings.Builder
	for i := range 100 {
		fmt.Fprintf(&in, "key-%02d\told\n", i)
	}
	c.With(in.String()).OK(t, "load", "-", "--format", "tsv")
	c.OK(t, "del", "--prefix", "key-3")
	c.OK(t, "put", "key-50", "new")
	r := c.With(in.String()).Run(t, "load", "-", "--format", "tsv", "--batch", "30", "--if-absent")
	if r.Code != 0 || !strings.Contains(r.Stderr, "90 of them were skipped") {
		t.Errorf("got %+v, want exit code 0 and %q in stderr", r, "90 of them were skipped")
	}
	if got, want := c.OK(t, "scan"), strings.Replace(in.String(), "key-50\told", "key-50\tnew", 1); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestResumedLoad(t *testing.T) {
	t.Parallel()
	c := clitest.On(clitest.StartWithLimits(t, skiff.Limits{MaxValueSize: 5}))
	dir := t.TempDir()
	file, state := filepath.Join(dir, "in.jsonl"), filepath.Join(dir, "state")
	var good strings.Builder
	for i := range 100 {
		fmt.Fprintf(&good, `{"key":"%03d","value":"v"}     `+"\n", i)
	}
	bad := strings.Replace(good.String(), `"050","value":"v"}     `, `"050","value":"larger"}`, 1)
	clitest.Write(t, file, bad)
	load := []string{"load", file, "--batch", "1", "--parallel", "1", "--resume", state}

	r := c.Run(t, load...)
	if r.Code != 1 {
		t.Fatalf("with a bad line: got %+v, want exit code 1", r)
	}
	for _, want := range []string{file + ":51: ", "up to line 50 ", "--resume " + shell.Quote(state)} {
		if !strings.Contains(r.Stderr, want) {
			t.Fatalf("with a bad line: stderr is %q, want %q in it", r.Stderr, want)
		}
	}
	if got := strings.Count(c.OK(t, "scan"), "\n"); got != 50 {
		t.Fatalf("%d records before the bad line, want 50", got)
	}

	c.OK(t, "del", "000")
	clitest.Write(t, file, good.String())
	if r := c.Run(t, load...); r.Code != 0 || !strings.HasPrefix(r.Stderr, "loaded 50 records") {
		t.Fatalf("got %+v, want exit code 0 and stderr starting with %q", r, "loaded 50 records")
	}
	if got := strings.Count(c.OK(t, "scan"), "\n"); got != 99 {
		t.Errorf("%d records, want 99: all but the first, which was not loaded again", got)
	}

	if r := c.Run(t, load...); r.Code != 0 || !strings.HasPrefix(r.Stderr, "loaded 0 records") {
		t.Errorf("after a complete load: got %+v, want exit code 0 with 'loaded 0 records'", r)
	}

	clitest.Write(t, file, good.String()+"\n")
	if r := c.Run(t, load...); r.Code != 2 || !strings.Contains(r.Stderr, "another load") {
		t.Errorf("a file of another size: got %+v, want exit code 2 with 'another load'", r)
	}
	clitest.Write(t, file, good.String())
	if r := clitest.Single(t).Run(t, load...); r.Code != 2 || !strings.Contains(r.Stderr, "another load") {
		t.Errorf("into another cluster: got %+v, want exit code 2 with 'another load'", r)
	}
	clitest.Write(t, file, strings.Repeat("\n", 10)+strings.Repeat(" ", good.Len()-11)+"\n")
	if r := c.Run(t, load...); r.Code != 1 || !strings.Contains(r.Stderr, "has only 11 lines") {
		t.Errorf("fewer lines: got %+v, want exit code 1 with 'has only 11 lines'", r)
	}
	clitest.Write(t, state, "{}")
	if r := c.Run(t, load...); r.Code != 2 {
		t.Errorf("empty state: got %+v, want exit code 2", r)
	}
}

// A job loads each day's export with the same state file. Neither its name nor its size tells that
// the input is another one.
func TestResumeRefusesChangedLines(t *testing.T) {
	t.Parallel()
	for name, input := range map[string]string{"a file": filepath.Join(t.TempDir(), "in"), "a pipe": "-"} {
		t.Run(name, func(t *testing.T) {
			c, state := clitest.Single(t), filepath.Join(t.TempDir(), "state")
			load := func(content string) clitest.Result {
				if input != "-" {
					clitest.Write(t, input, content)
				}
				return c.With(content).Run(t, "load", input, "--format", "tsv", "--resume", state)
			}

			if r := load("a\t1\nb\t1\n"); r.Code != 0 {
				t.Fatalf("the first input: got %+v, want exit code 0", r)
			}
			if r := load("a\t2\nb\t1\n"); r.Code != 2 || !strings.Contains(r.Stderr, "another load") {
				t.Errorf("the second input: got %+v, want exit code 2 and %q", r, "another load")
			}
			if r := load("a\t1\nb\t1\n"); r.Code != 0 {
				t.Errorf("the first input again: got %+v, want exit code 0", r)
			}
		})
	}
}

// A state file may lack its second line, the checksum.
func TestResumeWithoutChecksum(t *testing.T) {
	t.Parallel()
	c, state := clitest.Single(t), filepath.Join(t.TempDir(), "state")
	load := []string{"load", "-", "--format", "tsv", "--resume", state}
	c.With("a\t1\n").OK(t, load...)

	content, err := os.ReadFile(state)
	require.NoError(t, err)
	firstLine, _, _ := strings.Cut(string(content), "\n")
	if !regexp.MustCompile(`^{"input":"-","size":-1,"format":"tsv","cluster":"\w+","line":1}$`).MatchString(firstLine) {
		t.Errorf("got the first line %s, want the stored format", firstLine)
	}

	clitest.Write(t, state, firstLine+"\n")
	for _, grown := range []string{"a\t1\nb\t2\n", "a\t1\r\nb\t2\r\nc\t3\r\n"} {
		if r := c.With(grown).Run(t, load...); r.Code != 0 || !strings.HasPrefix(r.Stderr, "loaded 1 records") {
			t.Errorf("%q: got %+v, want exit code 0 and one record", grown, r)
		}
	}
}

func TestLoadFailures(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	dir := t.TempDir()

	var cut bytes.Buffer
	z := gzip.NewWriter(&cut)
	if _, err := z.Write([]byte(`{"key":"k","value":"v"}`)); err != nil {
		t.Fatal(err)
	}
	require.NoError(t, z.Flush())
	large, err := json.Marshal(strings.Repeat("k", 1<<20))
	require.NoError(t, err)

	for name, test := range map[string]struct{ content, want string }{
		"long line":   {`{"key":"` + strings.Repeat("k", 2<<20), ":1: line is longer than 1500000 bytes"},
		"cut gzip":    {cut.String(), "unexpected EOF"},
		"broken":      {"\x1f\x8b\x00\x00\x00\x00\x00\x00\x00\x00", "gzip: invalid header"},
		"half a line": {`{"key":"k"`, ":1: not a JSON object"},
		"no value":    {`{"key":"k","value":`, `:1: "value": `},
		"large key":   {"\n" + `{"key":` + string(large) + `,"value":""}` + "\n", ":2: write"},
		"large keys":  {strings.Repeat(`{"key":`+string(large)+`,"value":""}`+"\n", 2), ": lines 1 to 2: "},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(dir, "in")
			clitest.Write(t, file, test.content)
			r := c.Run(t, "load", file, "--max-line", "1500000", "--batch-bytes", "10000000")
			if r.Code != 1 || !strings.Contains(r.Stderr, test.want) {
				t.Errorf("got %+v, want exit code 1 and %q in stderr", r, test.want)
			}
		})
	}

	if r := c.Run(t, "load", filepath.Join(dir, "nosuch")); r.Code != 1 || !strings.Contains(r.Stderr, "no such file") {
		t.Errorf("a missing file: got %+v, want exit code 1 with 'no such file'", r)
	}
}

// New keys from 'skiff append' would sort before those of a cluster with higher versions.
func TestLoadOfAppendedKeys(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const ahead = "log/000000008000000000vg"
	c := clitest.Single(t)
	own := strings.TrimSpace(c.OK(t, "append", "log/", "v"))
	others := []string{own, "time/00001766260123450000", "hash/d6f0c7c1b0e10031a2f7d9cbb1e9a5d0", "0000-0000-8000-abcdefg"}
	file := filepath.Join(t.TempDir(), "in")

	for _, test := range []struct{ format, header, row string }{
		{format: "jsonl", row: `{"key":%q,"value":"v"}` + "\n"},
		{format: "tsv", row: "%s\tv\n"},
		{format: "csv", header: "key,value\n", row: "%s,v\n"},
	} {
		text := test.header
		for _, key := range others {
			text += fmt.Sprintf(test.row, key)
		}
		c.With(text).OK(t, "load", "-", "--format", test.format)
		deleteAll(t, c)

		text += fmt.Sprintf(test.row, ahead)
		clitest.Write(t, file, text)
		for _, name := range []string{file, "-"} {
			r := c.With(text).Run(t, "load", name, "--format", test.format)
			if r.Code != 2 || !strings.Contains(r.Stderr, ahead) || !strings.Contains(r.Stderr, "--new-versions") {
				t.Errorf("%s from %s: got %+v, want exit code 2, the key and the flag", test.format, name, r)
			}
			if got := c.OK(t, "scan"); strings.Contains(got, ahead) || name == file && got != "" {
				t.Errorf("%s from %s: the refused load has stored %q", test.format, name, got)
			}
		}

		c.OK(t, "load", file, "--format", test.format, "--new-versions")
		c.OK(t, "get", ahead)
		deleteAll(t, c)
	}
}

// Without --format, the file extension selects the format. A JSON dump is recognised whatever its
// extension.
func TestLoadByName(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")
	dir := t.TempDir()
	dump := filepath.Join(dir, "dump.tsv")
	for _, format := range []string{"jsonl", "tsv"} {
		c.OK(t, "dump", dump, "--format", format)
		c.OK(t, "load", dump)
	}
	for name, content := range map[string]string{
		"a.csv":    "key,value\nk,v\n",
		"B.CSV":    "key;value\nk;v\n",
		"c.tsv":    "key\tvalue\nk\tv\n",
		"d":        `{"key":"k","value":"v"}`,
		"e.csv":    `{"key":"k","value":"v"}`,
		"f.tsv.gz": compressed(t, "key\tvalue\nk\tv\n"),
		"g.csv.gz": compressed(t, "key,value\nk,v\n"),
	} {
		deleteAll(t, c)
		file := filepath.Join(dir, name)
		clitest.Write(t, file, content)
		c.OK(t, "load", file)
		if got := c.OK(t, "scan"); got != "k\tv\n" {
			t.Errorf("%s: scan prints %q, want %q", name, got, "k\tv\n")
		}
	}
}

func compressed(t *testing.T, text string) string {
	t.Helper()
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	if _, err := z.Write([]byte(text)); err != nil {
		t.Fatal(err)
	}
	require.NoError(t, z.Close())
	return b.String()
}

// A failed load prints the error first, and then how far it got, if it loaded anything.
func TestAdviceAfterFailedLoad(t *testing.T) {
	const exports = "; exports of Consul and etcd have base64 values, and need the recipes under \"Load other data\" in docs/backup.md\n"
	t.Parallel()
	c := clitest.Single(t)
	for content, want := range map[string]string{
		"k\tv\n":     "skiff: standard input:1: not a JSON object; for other formats there are --format csv and --format tsv\n",
		"{\"key\"\n": "skiff: standard input:1: \"key\": not valid JSON: unexpected EOF\n",
		`{"key":"k","value":"v"}` + "\nk\tv\n": "skiff: standard input:2: not a JSON object\n" +
			"everything up to line 1 of standard input is loaded; loading it again from the start does no harm\n",
		"{\n  \"key\": \"k\"\n}\n": "skiff: standard input:1: a JSON object of several lines: " +
			"load needs each record on a line of its own, as jq -c . writes them" + exports,
		"[\n  {\"key\":\"k\",\"value\":\"v\"}\n]\n": "skiff: standard input:1: a JSON array: " +
			"load needs each record on a line of its own, as jq -c '.[]' writes them" + exports,

		// The output of etcdctl get -w json, and a record that only lacks its key.
		`{"header":{},"kvs":[{"key":"aw==","value":"dg=="}]}`: `skiff: standard input:1: no "key"` + exports,
		`{"value":{"kvs":[]}}`:                                `skiff: standard input:1: no "key"` + "\n",
	} {
		if r := c.With(content).Run(t, "load", "-"); r.Code != 1 || r.Stderr != want {
			t.Errorf("%q: got %+v, want exit code 1 with %q", content, r, want)
		}
	}
}

func TestFailedDumpLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	if r := clitest.On("/ip4/127.0.0.1/tcp/1").Run(t, "dump", "--timeout", "100ms", filepath.Join(dir, "dump")); r.Code != 6 {
		t.Errorf("got %+v, want exit code 6", r)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 0 {
		t.Errorf("the directory has %v, %v; want no files", entries, err)
	}
}
