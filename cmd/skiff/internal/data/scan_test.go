package data_test

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

func TestScanCount(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.With("put a 1\nput b/1 2\nput b/2 3\nput c 4\n").OK(t, "batch")
	for _, test := range []struct {
		args, want string
		code       int
	}{
		{"", "4\n", 0},
		{"--prefix b/", "2\n", 0},
		{"--prefix none", "0\n", 0},
		{"--after a --reverse --keys-only", "3\n", 0},
		{"--limit 3", "3\n", 0},
		{"--limit 5 -o raw", "4\n", 0},
		{"-o json", `{"count":4}` + "\n", 0},
		{"-o jsonl", `{"count":4}` + "\n", 0},
		{"-o hex", "", 2},
		{"--keys-only -0", "", 2},
		{"--limit -1", "", 2},
	} {
		r := c.Run(t, strings.Fields("scan --count "+test.args)...)
		if r.Code != test.code || r.Stdout != test.want {
			t.Errorf("scan --count %s: got %+v, want %q and exit code %d", test.args, r, test.want, test.code)
		}
	}
}

func TestScanWarnsThatTSVHasNoTTLs(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "user/1", "Ada")
	c.OK(t, "txn", "put session/1 a", "put session/2 b", "--ttl", "1d")
	for args, warnings := range map[string]int{
		"":               1,
		"--prefix user/": 0,
		"--keys-only":    0,
		"--count":        0,
		"-o jsonl":       0,
	} {
		r := c.Run(t, strings.Fields("scan "+args)...)
		if r.Code != 0 || strings.Count(r.Stderr, "\n") != warnings || strings.Count(r.Stderr, "-o jsonl") != warnings {
			t.Errorf("scan %s: got %+v, want %d warnings that advise -o jsonl", args, r, warnings)
		}
	}

	lines := c.OK(t, "scan", "-o", "jsonl")
	other := clitest.Single(t)
	other.With(lines).OK(t, "load", "-")
	if got := other.OK(t, "scan", "-o", "jsonl"); got != lines {
		t.Errorf("got the copy %s, want %s", got, lines)
	}
}
