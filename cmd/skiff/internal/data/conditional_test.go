package data_test

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// versionOf returns the version of a key.
func versionOf(t *testing.T, c *clitest.CLI, key string) string {
	t.Helper()
	version, _, found := strings.Cut(c.OK(t, "get", key, "--versions"), "\t")
	if !found {
		t.Fatalf("%s: no version", key)
	}
	return version
}

func TestGetVersions(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	version := strings.TrimSpace(c.OK(t, "cas", "k", "a\tb", "--version", "0"))
	for format, want := range map[string]string{
		"raw":   version + "\ta\tb",
		"hex":   version + "\t610962\n",
		"json":  `{"key":"k","value":"a\tb","version":` + version + "}\n",
		"jsonl": `{"key":"k","value":"a\tb","version":` + version + "}\n",
	} {
		got := c.OK(t, "get", "k", "--versions", "-o", format)
		if before, rest, found := strings.Cut(got, `,"written":"`); found {
			written, end, _ := strings.Cut(rest, `"`)
			if when, err := time.Parse(time.RFC3339, written); err != nil || time.Since(when).Abs() > time.Hour {
				t.Errorf("%s: written at %s, %v; want a time within an hour of now", format, written, err)
			}
			got = before + end
		}
		if got != want {
			t.Errorf("%s: %q, want %q", format, got, want)
		}
	}
	if got := c.OK(t, "get", "k", "--versions", "--consistency", "stale"); got != version+"\ta\tb" {
		t.Errorf("stale read: got %q, want %q", got, version+"\ta\tb")
	}
}

// TestGetVersionOfAbsentKey checks that a missing key has the version that "cas" expects for a new
// key.
func TestGetVersionOfAbsentKey(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for format, want := range map[string]string{
		"raw":   "0\t",
		"hex":   "0\t\n",
		"json":  `{"key":"k","value":"","version":0}` + "\n",
		"jsonl": `{"key":"k","value":"","version":0}` + "\n",
	} {
		if r := c.Run(t, "get", "k", "--versions", "-o", format); r.Code != 3 || r.Stdout != want ||
			!strings.Contains(r.Stderr, "not found") {
			t.Errorf("%s: got %+v, want exit code 3, %q in stdout and 'not found' in stderr", format, r, want)
		}
	}

	version, _, _ := strings.Cut(c.Run(t, "get", "k", "--versions").Stdout, "\t")
	c.OK(t, "cas", "k", "new", "--version", version)
	if got := c.OK(t, "get", "k"); got != "new" {
		t.Errorf("after the cas: got %q, want %q", got, "new")
	}

	if r := c.Run(t, "get", "nosuch"); r != (clitest.Result{
		Stderr: "skiff: not found: key \"nosuch\" does not exist.\nskiff: \"nosuch\": leveldb: not found\n",
		Code:   3,
	}) {
		t.Errorf("without --versions: got %+v, want exit code 3 and only the error that the key is not found", r)
	}
}

// TestConditionalWrites checks that a write whose condition fails changes nothing, and exits with
// 4.
func TestConditionalWrites(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "old")
	version := versionOf(t, c, "k")

	for _, test := range []struct {
		args  []string
		stdin string
		code  int
		want  string // value of k afterwards
	}{
		{args: []string{"put", "k", "new", "--if-absent"}, code: 4, want: "old"},
		{args: []string{"cas", "k", "other", "new"}, code: 4, want: "old"},
		{args: []string{"cas", "k", "", "new"}, code: 4, want: "old"},
		{args: []string{"cas", "nosuch", "", "new"}, code: 4, want: "old"},
		{args: []string{"cas", "k", "new", "--version", "0"}, code: 4, want: "old"},
		{args: []string{"cas", "k", "new", "--version", version + "0"}, code: 4, want: "old"},
		{args: []string{"txn", "put k new", "if k absent"}, code: 4, want: "old"},
		{args: []string{"txn", "put k new", "if nosuch present"}, code: 4, want: "old"},
		{args: []string{"txn", "put k new", "if k present", "if k value other"}, code: 4, want: "old"},
		{args: []string{"txn", "put k new", "if k version 0"}, code: 4, want: "old"},
		{args: []string{"txn"}, stdin: "put k new\ndel k\nif k value new\n", code: 4, want: "old"},

		{args: []string{"cas", "k", "old", "1"}, want: "1"},
		{args: []string{"cas", "k", "old", "2"}, code: 4, want: "1"},
		{args: []string{"cas", "--hex-keys", "6b", "1", "2"}, want: "2"},
		{args: []string{"cas", "k", "2", "-"}, stdin: "3", want: "3"},
		{args: []string{"cas", "k", "3", ""}, want: ""},
		{args: []string{"cas", "k", "", "5"}, want: "5"},
		{args: []string{"cas", "k", "5", "--version", version}, code: 4, want: "5"},
		{args: []string{"txn", "if k value 5", "put k 6"}, want: "6"},
		{args: []string{"txn"}, stdin: "put k 7 # anywhere\n\nif k present\nif nosuch absent\n", want: "7"},
		{args: []string{"txn"}, stdin: `{"key":"k","value":"8"}` + "\n" + `{"if":"value","key_b64":"aw==","value_b64":"Nw=="}`, want: "8"},
		{
			args: []string{
				"txn", `{"if":"absent","key":"nosuch"}`, `{"if":"present","key":"k"}`,
				`{"if":"version","key":"nosuch","version":0}`, "put k 9",
			},
			want: "9",
		},
		{args: []string{"txn", "if k value 9"}, want: "9"},
		{args: []string{"put", "written once", "-", "--if-absent"}, stdin: "x", want: "9"},
		{args: []string{"put", "written once", "-", "--if-absent"}, stdin: "x", code: 4, want: "9"},
	} {
		r := c.With(test.stdin).Run(t, test.args...)
		if r.Code != test.code || (test.code == 4 && (r.Stdout != "" || !strings.Contains(r.Stderr, "conflict"))) {
			t.Errorf("skiff %q: %+v, want exit code %d", test.args, r, test.code)
		}
		if got := c.OK(t, "get", "k"); got != test.want {
			t.Errorf("after skiff %q: %q, want %q", test.args, got, test.want)
		}
	}

	if r := c.Run(t, "cas", "k", "other", "new"); !strings.Contains(r.Stderr, "\n"+`skiff: "k": `) {
		t.Errorf("the key is not named: %q", r.Stderr)
	}
}

// TestVersionsChain uses the version that each write prints as the condition of the next write.
func TestVersionsChain(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	line := func(s string) string { return strings.TrimSuffix(s, "\n") }
	inJSON := func(s string) string {
		var got struct{ Version json.Number }
		require.NoError(t, json.Unmarshal([]byte(s), &got))
		return got.Version.String()
	}

	version := line(c.OK(t, "cas", "k", "a", "--version", "0"))
	version = inJSON(c.OK(t, "cas", "k", "b", "--version", version, "-o", "json"))
	version = line(c.OK(t, "cas", "k", "c", "--version", version, "-o", "raw"))
	version = line(c.OK(t, "txn", "if k version "+version, "put k d"))
	version = inJSON(c.OK(t, "txn", `{"if":"version","key":"k","version":`+version+`}`, "put k e", "put l e", "-o", "jsonl"))
	if got, want := c.OK(t, "get", "k", "--versions"), version+"\te"; got != want {
		t.Errorf("%q, want %q", got, want)
	}

	c.OK(t, "del", "k")
	if r := c.Run(t, "cas", "k", "f", "--version", version); r.Code != 4 {
		t.Errorf("cas of a deleted key: got %+v, want exit code 4", r)
	}
}

func TestMistakesInTransactions(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")
	for line, want := range map[string]string{
		"if":                                    "want 'if KEY absent'",
		"if k":                                  "want 'if KEY absent'",
		"if k gone":                             "want 'if KEY absent'",
		"if k absent now":                       "want 'if KEY absent'",
		"if k value":                            "want 'if KEY absent'",
		"if k version":                          "want 'if KEY absent'",
		"if k version -1":                       `version "-1" is not a whole number`,
		"if k version 18446744073709551616":     "not a whole number",
		"if \xff absent":                        "not valid UTF-8",
		"else":                                  "want 'put KEY VALUE'",
		`{"if":"gone","key":"k"}`:               `"if" is "gone"`,
		`{"if":true,"key":"k"}`:                 `"if" is not a string`,
		`{"if":"absent"}`:                       `no "key"`,
		`{"if":"absent","key":"k","op":"del"}`:  `unknown field "op"`,
		`{"if":"absent","key":"k","value":"v"}`: `unknown field "value"`,
		`{"if":"value","key":"k"}`:              `no "value"`,
		`{"if":"version","key":"k"}`:            `no "version"`,
		`{"if":"version","key":"k","version":"1"}`:  `"version" is not a whole number`,
		`{"if":"version","key":"k","version":1.5}`:  `"version" is not a whole number`,
		`{"if":"version","key":"k","version":null}`: `"version" is not a whole number`,
		`{"op":1,"key":"k"}`:                        `"op" is not a string`,
	} {
		r := c.With("del k\n"+line+"\n").Run(t, "txn")
		if r.Code != 1 || r.Stdout != "" {
			t.Errorf("%q: got %+v, want exit code 1 and an empty stdout", line, r)
		}
		if !strings.Contains(r.Stderr, "standard input:2: ") || !strings.Contains(r.Stderr, want) {
			t.Errorf("%q: stderr is %q, want an error at line 2 with %q", line, r.Stderr, want)
		}
	}

	for _, line := range []string{"if k present", `{"if":"present","key":"k"}`} {
		if r := c.With("del k\n"+line).Run(t, "batch"); r.Code != 1 ||
			!strings.Contains(r.Stderr, `standard input:2: a batch has no conditions: use "skiff txn"`) {
			t.Errorf("batch with %q: got %+v, want exit code 1 with 'a batch has no conditions' for line 2", line, r)
		}
	}
	c.OK(t, "has", "k") // a transaction with an error has no effect
}

// TestMistakesInArguments checks that errors in arguments are usage errors, unlike errors in input.
// An empty transaction is a usage error too, even if it comes from a file.
func TestMistakesInArguments(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for _, test := range []struct {
		args  []string
		stdin string
		code  int
		want  string
	}{
		{args: []string{"txn", "del k", "if k gone"}, code: 2, want: "arguments:2: want 'if KEY absent'"},
		{args: []string{"txn", "del k", `{"op":"del"}`}, code: 2, want: `arguments:2: no "key"`},
		{args: []string{"batch", "del k", "del"}, code: 2, want: "arguments:2: want 'put KEY VALUE'"},
		{args: []string{"batch", "if k absent"}, code: 2, want: "a batch has no conditions"},
		{args: []string{"txn"}, stdin: "if k gone", code: 1, want: "standard input:1: want 'if KEY absent'"},
		{args: []string{"txn", "--file", os.DevNull}, code: 2, want: "no operations"},
		{args: []string{"txn"}, code: 2, want: "no operations"},
		{args: []string{"txn"}, stdin: "\n# nothing\n", code: 2, want: "no operations"},
		{args: []string{"txn", ""}, code: 2, want: "no operations"},
		{args: []string{"txn"}, stdin: "if k absent"},
		{args: []string{"batch"}},
	} {
		r := c.With(test.stdin).Run(t, test.args...)
		if r.Code != test.code || !strings.Contains(r.Stderr, test.want) {
			t.Errorf("skiff %q with %q: %+v, want exit code %d and %q", test.args, test.stdin, r, test.code, test.want)
		}
	}
}
