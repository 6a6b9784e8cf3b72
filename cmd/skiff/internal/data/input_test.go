package data_test

import (
	"encoding/binary"
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/base/textfile"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// inUTF16 encodes text as Windows programs save it.
func inUTF16(text string, order binary.AppendByteOrder) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

// TestWindowsEncodings checks that each kind of input is accepted with a byte-order mark, also in
// UTF-16.
func TestWindowsEncodings(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	file := filepath.Join(t.TempDir(), "file")
	settings := `{"nodes": ["` + c.Getenv["SKIFF_NODES"] + `"]}`

	for _, test := range []struct {
		text string
		args []string
	}{
		{text: "k\tv\n", args: []string{"load", file, "--format", "tsv"}},
		{text: "key,value\nk,v\n", args: []string{"load", file, "--format", "csv"}},
		{text: `{"key":"k","value":"v"}` + "\n", args: []string{"load", file}},
		{text: "put k v\n", args: []string{"batch", "--file", file}},
		{text: "put k v\n", args: []string{"txn", "--file", file}},
		{text: settings, args: []string{"put", "k", "v", "--config", file}},
	} {
		marked := textfile.ByteOrderMark + test.text
		for _, text := range []string{marked, inUTF16(marked, binary.LittleEndian), inUTF16(marked, binary.BigEndian)} {
			clitest.Write(t, file, text)
			c.OK(t, test.args...)
			if got := c.OK(t, "scan"); got != "k\tv\n" {
				t.Errorf("%s of %q: scan prints %q, want %q", test.args, text, got, "k\tv\n")
			}
			deleteAll(t, c)
		}

		clitest.Write(t, file, inUTF16(test.text, binary.LittleEndian))
		if r := c.Run(t, test.args...); r.Code == 0 || !strings.Contains(r.Stderr, "UTF-16") {
			t.Errorf("%s without a mark: got %+v, want a failure with 'UTF-16'", test.args, r)
		}
	}

	if got := c.OK(t, "scan"); got != "" {
		t.Errorf("after the refused files, scan prints %q, want nothing", got)
	}

	c.With(textfile.ByteOrderMark+"a\t1\n"+textfile.ByteOrderMark+"b\t2\n").OK(t, "load", "-", "--format", "tsv") // two concatenated files
	clitest.Write(t, file, textfile.ByteOrderMark+"value")
	c.OK(t, "put", "c", "--file", file) // a value is stored verbatim
	if got := c.OK(t, "scan"); got != "a\t1\nb\t2\nc\t\\xef\\xbb\\xbfvalue\n" {
		t.Errorf("scan prints %q, want a, b and c, with a byte-order mark only in the value of c", got)
	}
}

func TestInvalidUTF16IsRefused(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	file := filepath.Join(t.TempDir(), "file")
	encode := func(text string) string { return inUTF16(text, binary.LittleEndian) }

	for _, test := range []struct {
		before, after, where string // the text around the fault
		args                 []string
	}{
		{before: "a\t1\nk\tv", where: "file:2: ", args: []string{"load", file, "--format", "tsv"}},
		{before: "key\tvalue\nk\tv", where: "file:2: ", args: []string{"load", file, "--format", "csv"}},
		{before: `{"key":"k","value":"`, after: `"}`, where: "file:1: ", args: []string{"load", file}},
		{before: "k\tv", where: "input:1: ", args: []string{"load", "-", "--format", "tsv"}},
		{before: "put a 1\nput k v", where: "file:2: ", args: []string{"batch", "--file", file}},
		{before: "put k v", where: "input:1: ", args: []string{"txn"}},
		{before: "put k v", where: "input:1: ", args: []string{"shell"}},
		{before: "v", where: "input:1: ", args: []string{"outbox", "put", "--lines", "--dir", t.TempDir()}},
		{before: "{} //", after: "\n", where: "file: ", args: []string{"put", "k", "v", "--config", file}},
		{before: "token", where: "file: ", args: []string{"put", "k", "v", "--token-file", file}},
	} {
		for _, fault := range []string{"x", "\x3d\xd8", "\x00\xde"} { // half a unit, and each half of a pair
			content := encode(textfile.ByteOrderMark+test.before) + fault + encode(test.after)
			clitest.Write(t, file, content)
			r := c.With(content).Run(t, test.args...)
			if want := test.where + "not valid UTF-16"; r.Code == 0 || !strings.Contains(r.Stderr, want) {
				t.Errorf("%s with %q: got %+v, want a failure with %q", test.args, fault, r, want)
			}
		}
	}
	if got := c.OK(t, "scan"); got != "" {
		t.Errorf("after the refused files, scan prints %q, want nothing", got)
	}

	const valid = "\ufffd😀"
	c.With(encode(textfile.ByteOrderMark+"put k "+valid)).OK(t, "batch")
	if got := c.OK(t, "get", "k"); got != valid {
		t.Errorf("got %q, want %q", got, valid)
	}
}

func TestValuesInJSON(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	c := clitest.Single(t)
	for _, command := range []string{"load -", "batch", "txn"} {
		for value, want := range map[string]string{
			`{ "z": "a <b>", "id": 9007199254740993 }`: `{"z":"a <b>","id":9007199254740993}`,
			`[1.0, null]`: `[1.0,null]`,
			`7`:           `7`,
			`false`:       `false`,
			`"text"`:      `text`,
		} {
			c.With(`{"key": "k", "value": `+value+"}\n").OK(t, strings.Fields(command)...)
			if got := c.OK(t, "get", "k"); got != want {
				t.Errorf("%s stores %s as %s, want %s", command, value, got, want)
			}
			c.OK(t, "txn", `{"if": "value", "key": "k", "value": `+value+"}")
		}
		for fields, want := range map[string]string{`"value": null`: `write ""`, `"value": {}, "value_b64": ""`: "both"} {
			if r := c.With(`{"key": "k", `+fields+"}\n").Run(t, strings.Fields(command)...); r.Code == 0 ||
				!strings.Contains(r.Stderr, want) {
				t.Errorf("%s of %s: got %+v, want a failure with %q", command, fields, r, want)
			}
		}
	}
}

func TestDurationsInDays(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.Getenv["SKIFF_TIMEOUT"] = "1d"
	c.OK(t, "put", "k", "v", "--ttl", "7d")
	var lease struct{ TTL time.Duration }
	if err := json.Unmarshal([]byte(c.OK(t, "lease", "list", "-o", "jsonl")), &lease); err != nil || lease.TTL/(24*time.Hour) != 7 {
		t.Errorf("the lease lasts %v, %v; want 7 days", lease.TTL, err)
	}

	c.With("put k v --ttl 1d12h\n").OK(t, "shell")
	if help := c.OK(t, "lock", "--once", "1d", "--help"); strings.Contains(help, "(default 0") {
		t.Errorf("the help shows a default of zero:\n%s", help)
	}
}
