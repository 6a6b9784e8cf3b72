package data_test

import (
	"bufio"
	"io"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
)

// Commands with large output show a progress bar on the terminal if the output is redirected, but
// never within the output.
func TestProgressOnATerminal(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", strings.Repeat("v", 1<<10))

	for name, test := range map[string]struct {
		args     []string
		toScreen bool
		want     bool
	}{
		"a dump to a pipe":       {args: []string{"dump"}, want: true},
		"a dump to a file":       {args: []string{"dump", t.TempDir() + "/dump"}, want: true},
		"a dump to the screen":   {args: []string{"dump"}, toScreen: true},
		"a dump to the terminal": {args: []string{"dump", "/dev/tty"}, toScreen: true},
		"a backup to a pipe":     {args: []string{"backup", "-"}, want: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			user, program := clitest.OpenTerminal(t)
			e := &cli.Env{
				Stdin:  strings.NewReader(""),
				Stdout: io.Discard,
				Stderr: program,
				Getenv: func(name string) string { return c.Getenv[name] },
				Open:   cli.Dial,
			}
			if test.toScreen {
				e.Stdout = program
			}
			if last := len(test.args) - 1; test.args[last] == "/dev/tty" {
				test.args[last] = program.Name()
			}

			shown := make(chan string)
			go func() {
				screen, _ := bufio.NewReader(user).ReadString('!')
				shown <- screen
			}()

			if code := root.Run(t.Context(), e, test.args); code != 0 {
				t.Errorf("got exit code %d, want 0", code)
			}
			_, _ = program.WriteString("!")

			screen := <-shown
			if got := strings.Contains(strings.ReplaceAll(screen, "\r\n", ""), "\r"); got != test.want {
				t.Errorf("progress: %v, want %v\n%q", got, test.want, screen)
			}
		})
	}
}
