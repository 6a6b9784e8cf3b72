package data_test

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/term"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// runWithOutput runs a command line with the given output streams, and returns its exit code.
func runWithOutput(t *testing.T, c *clitest.CLI, stdout, stderr io.Writer, args ...string) int {
	t.Helper()
	e := &cli.Env{
		Stdin:  strings.NewReader(""),
		Stdout: stdout,
		Stderr: stderr,
		Getenv: func(name string) string { return c.Getenv[name] },
		Open:   cli.Dial,
	}
	return root.Run(t.Context(), e, args)
}

// nohup sends standard error to standard output. A message there would make the file unreadable.
func TestOutputHasNoMessages(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")

	for _, command := range []string{"backup", "dump"} {
		file, err := os.Create(filepath.Join(t.TempDir(), command))
		require.NoError(t, err)
		code := runWithOutput(t, c, file, file, command, "-", "--timeout", "9m", "--timeout", "8m") // causes a warning
		require.NoError(t, file.Close())

		if r := c.Run(t, "load", file.Name()); code != 0 || r.Code != 0 {
			t.Errorf("%s exits with %d, and its load gives %+v; want exit code 0 from both", command, code, r)
		}
	}
}

func TestMergedOutputHasTheError(t *testing.T) {
	t.Parallel()
	file, err := os.Create(filepath.Join(t.TempDir(), "output"))
	require.NoError(t, err)
	code := runWithOutput(t, clitest.On(), file, file, "backup", "-")
	require.NoError(t, file.Close())

	const want = "no node is named"
	if output, _ := os.ReadFile(file.Name()); code != 2 || !strings.Contains(string(output), want) {
		t.Errorf("got exit code %d and %q, want 2 and %q", code, output, want)
	}
}

// A terminal, as that of "kubectl exec -t", turns each newline byte into CRLF.
func TestBackupRefusesATerminal(t *testing.T) {
	t.Parallel()
	_, program := clitest.OpenTerminal(t)

	var stderr bytes.Buffer
	code := runWithOutput(t, clitest.Single(t), program, &stderr, "backup", "-")
	if code != 2 || !strings.Contains(stderr.String(), "terminal") {
		t.Errorf("got exit code %d and %q, want 2 and the cause", code, stderr.String())
	}
}

func TestBackupToARawTerminal(t *testing.T) {
	t.Parallel()
	_, program := clitest.OpenTerminal(t) // its buffer holds the backup of an empty cluster
	_, err := term.MakeRaw(int(program.Fd()))
	require.NoError(t, err)

	var stderr bytes.Buffer
	if code := runWithOutput(t, clitest.Single(t), program, &stderr, "backup", "-"); code != 0 {
		t.Errorf("got exit code %d and %q, want 0", code, stderr.String())
	}
}
