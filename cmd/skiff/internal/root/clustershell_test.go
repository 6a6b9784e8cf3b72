package root_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// TestShellOfARunningCluster checks that the shell's flags apply to the commands that it runs, also
// from a script.
func TestShellOfARunningCluster(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	nodes := c.Getenv["SKIFF_NODES"]
	file := filepath.Join(t.TempDir(), "nodes")
	require.NoError(t, os.WriteFile(file, []byte(nodes+"\n"), 0o600))
	script := "put greeting 'hello world'\n# a comment\n\nskiff get greeting\nscan --prefix gr\nquit\nput never v\n"
	nobody := clitest.On("/ip4/127.0.0.1/tcp/1")
	for name, got := range map[string]string{
		"nodes of the environment": c.With(script).OK(t, "shell"),
		"--node and --output":      nobody.With(script).OK(t, "shell", "--node", "file:"+file),
	} {
		if got != "hello world\ngreeting\thello world\n" {
			t.Errorf(`%s: got %q, want "hello world\ngreeting\thello world\n"`, name, got)
		}
	}
	if got := c.With("scan\n").OK(t, "shell", "-o", "jsonl"); got != `{"key":"greeting","value":"hello world"}`+"\n" {
		t.Errorf("shell -o jsonl: got %q, want the greeting as a JSON line", got)
	}
	wrong := clitest.On(nodes)
	wrong.Getenv["SKIFF_TIMEOUT"] = "soon"
	if got := wrong.With("get greeting\n").OK(t, "shell", "--timeout", cli.RequestTimeout.String()); got != "hello world\n" {
		t.Errorf(`--timeout with its default value: got %q, want "hello world\n"`, got)
	}
}

// TestShellScriptStopsAtFailure checks that a script stops at the first failed command, with that command's
// exit code.
func TestShellScriptStopsAtFailure(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	for script, want := range map[string]struct {
		code int
		text string
	}{
		"get nosuch\nput never v\n": {3, "standard input:1: "},
		"put k v\nput k -\n":        {1, "standard input is in use for the shell's script"},
		"frobnicate\n":              {2, "unknown command"},
		"serve 127.0.0.1:1\n":       {2, "unknown command"},
		"put 'k v\n":                {2, "standard input:1: "},
	} {
		if r := c.With(script).Run(t, "shell"); r.Code != want.code || !strings.Contains(r.Stderr, want.text) {
			t.Errorf("%q: got %+v, want exit code %d and %q in stderr", script, r, want.code, want.text)
		}
	}
	if r := c.Run(t, "has", "never"); r.Code != 3 {
		t.Errorf("the key of a command after a failed one: got %+v, want exit code 3", r)
	}
	if r := clitest.On("127.0.0.1:1").Run(t, "shell", "--timeout", "100ms"); r.Code != 6 {
		t.Errorf("without a cluster: got %+v, want exit code 6", r)
	}
}

// A child process neither fails on its standard input, nor consumes the script.
func TestLockInShellScript(t *testing.T) {
	t.Parallel()
	const script = "lock job --once 1h -- echo hi\nlock job --once 1h -- echo again\nlock other -- cat\nlock other -- echo end\n"
	if got := clitest.Single(t).With(script).OK(t, "shell"); got != "hi\nend\n" {
		t.Errorf(`got %q, want "hi\nend\n"`, got)
	}
}
