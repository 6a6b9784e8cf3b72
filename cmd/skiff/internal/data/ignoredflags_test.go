package data_test

import (
	"path/filepath"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestFileCountsBesideArguments(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	file := filepath.Join(t.TempDir(), "operations")
	clitest.Write(t, file, "put k file\n")
	for name, test := range map[string]struct {
		args []string
		code int
		want string // the value of k, which was "old"
	}{
		"the condition holds":     {args: []string{"txn", "if k value old", "--file", file}, want: "file"},
		"the condition fails":     {args: []string{"txn", "if k absent", "--file", file}, code: 4, want: "old"},
		"the file comes last":     {args: []string{"batch", "put k argument", "--file", file}, want: "file"},
		"the file is missing":     {args: []string{"batch", "put k argument", "--file", file + ".missing"}, code: 1, want: "old"},
		"standard input is named": {args: []string{"batch", "put k argument", "--file", "-"}, want: "input"},
		"no file is named":        {args: []string{"batch", "put k argument"}, want: "argument"},
	} {
		t.Run(name, func(t *testing.T) {
			c := clitest.Single(t)
			c.OK(t, "put", "k", "old")
			r := c.With("put k input\n").Run(t, test.args...)
			if got := c.OK(t, "get", "k"); r.Code != test.code || got != test.want {
				t.Errorf("got %+v and the value %q, want exit code %d and %q", r, got, test.code, test.want)
			}
		})
	}
}

func TestIgnoredFlagsAreRefused(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	node := c.Getenv["SKIFF_NODES"]
	backup := filepath.Join(t.TempDir(), "backup")
	outbox := filepath.Join(t.TempDir(), "outbox")
	c.OK(t, "backup", backup)
	c.OK(t, "outbox", "put", "--dir", outbox, "--prefix", "events/", "event")
	for _, test := range []struct {
		args, ignored []string
	}{
		{args: []string{"lock", "job", "--holders"}, ignored: []string{"--wait", "1s"}},
		{args: []string{"backup", "--verify", backup}, ignored: []string{"--rate", "1M"}},
		{args: []string{"undo", backup}, ignored: []string{"--plan", "plan"}},
		{args: []string{"outbox", "status", "--dir", outbox}, ignored: []string{"--prefix", "other/"}},
		{args: []string{"mirror", "pause", "unknown", "--to", node}, ignored: []string{"--node", node}},
		{args: []string{"mirror", "status", "--to", node}, ignored: []string{"--node", node}},
	} {
		without := c.Run(t, test.args...)
		with := c.Run(t, append(test.args, test.ignored...)...)
		if without.Code == 2 || with.Code != 2 || with.Stdout != "" {
			t.Errorf("%q: got %+v, and with %q %+v; want a usage error only then",
				test.args, without, test.ignored, with)
		}
	}
}
