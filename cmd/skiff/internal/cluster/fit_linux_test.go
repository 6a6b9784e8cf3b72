package cluster_test

import (
	"bufio"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// The member tables fit on an 80-column terminal.
func TestTablesOnATerminal(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	node := clitest.StartNodes(t, 3)[0].Address()
	for _, command := range []string{"peers", "checksum"} {
		user, program := clitest.OpenTerminal(t)
		e := &cli.Env{Stdin: program, Stdout: program, Stderr: program, Getenv: func(string) string { return "" }, Open: cli.Dial}
		if code := root.Run(t.Context(), e, []string{command, "--node", node, "--timeout", clitest.Timeout.String()}); code != 0 {
			t.Errorf("%s: got exit code %d, want 0", command, code)
		}
		screen := bufio.NewReader(user)
		for range 4 {
			line, err := screen.ReadString('\n')
			require.NoError(t, err)
			if line = strings.TrimRight(line, "\r\n"); utf8.RuneCountInString(line) > 80 {
				t.Errorf("%s: got %d columns, want at most 80: %q", command, utf8.RuneCountInString(line), line)
			}
		}
	}
}
