package root_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
)

// A terminal shows an error once, unless the full error adds to the summary. A pipe gets both.
func TestErrorsOnATerminal(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")

	command := func(args ...string) func(io.Writer) {
		return func(stderr io.Writer) {
			getenv := func(name string) string { return c.Getenv[name] }
			root.Run(t.Context(), &cli.Env{Stdout: io.Discard, Stderr: stderr, Getenv: getenv, Open: cli.Dial}, args)
		}
	}
	report := func(err error) func(io.Writer) {
		return func(stderr io.Writer) { cli.Report(stderr, err, false) }
	}

	for name, test := range map[string]struct {
		fail  func(stderr io.Writer)
		lines int // on a terminal
	}{
		"a missing key":      {command("get", "nosuch"), 1},
		"a conflict":         {command("put", "k", "w", "--if-absent"), 1},
		"a key is too large": {command("put", strings.Repeat("k", 65<<10), "v"), 2}, // the second line names the setting
		"with a line number": {report(fmt.Errorf("line 3: %w", &skiff.Error{Op: "write", Kind: skiff.ErrConflict})), 2},
		"with a cause":       {report(&skiff.Error{Op: "put", Kind: skiff.ErrNoLeader, Err: errors.New("timeout")}), 2},
	} {
		t.Run(name, func(t *testing.T) {
			var pipe strings.Builder
			user, program := clitest.OpenTerminal(t)
			test.fail(&pipe)
			test.fail(program)
			_, _ = program.WriteString("\x00")

			screen, _ := bufio.NewReader(user).ReadString(0)
			screen = clitest.WithoutWaitNotices(strings.NewReplacer("\r", "", "\x00", "").Replace(screen))
			piped := clitest.WithoutWaitNotices(pipe.String())
			if got := strings.Count(piped, "\n"); got != 2 {
				t.Errorf("got %d lines in a pipe, want 2 (the summary and the full error):\n%s", got, piped)
			}
			if got := strings.Count(screen, "\n"); got != test.lines {
				t.Errorf("got %d lines on a terminal, want %d:\n%s", got, test.lines, screen)
			}
			if !strings.HasPrefix(piped, screen) {
				t.Errorf("got %q on a terminal, want a prefix of the pipe's %q", screen, piped)
			}
		})
	}
}
