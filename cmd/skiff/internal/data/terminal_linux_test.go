package data_test

import (
	"bufio"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/lock"
)

// onTerminal returns what a command prints on a terminal.
func onTerminal(t *testing.T, c *clitest.CLI, args ...string) string {
	t.Helper()
	user, program := clitest.OpenTerminal(t)
	getenv := func(name string) string { return c.Getenv[name] }
	root.Run(t.Context(), &cli.Env{Stdin: strings.NewReader(""), Stdout: program, Stderr: program, Getenv: getenv, Open: cli.Dial}, args)
	const endOfOutput = 0
	program.Write([]byte{endOfOutput})
	out, err := bufio.NewReader(user).ReadString(endOfOutput)
	require.NoError(t, err)
	return out
}

func TestStoredTextCannotControlTheTerminal(t *testing.T) {
	t.Parallel()
	const text = "\x1b[2J\u009b2J\rtext"
	address := clustertest.FreeAddresses(t, 1)[0]
	db := clitest.StartNode(t, address, skiff.Options{InMemory: true}).DB()
	jobLock, err := lock.Take(t.Context(), db, "job", lock.Options{Value: []byte(text)})
	require.NoError(t, err)
	defer jobLock.Close(t.Context())
	clustertest.MustPut(t, db, text, text)
	c := clitest.On(address)
	c.OK(t, "placement", "set", "--voters", "3", "--prefer", strings.ReplaceAll(text, "\r", ""))

	for _, args := range [][]string{{"lock", "job", "--holders"}, {"get", text}, {"scan"}, {"placement", "show"}, {"load", text}} {
		got := strings.ReplaceAll(onTerminal(t, c, args...), "\r\n", "\n")
		if strings.ContainsAny(got, "\x1b\u009b\r") || !strings.Contains(got, `\x1b[2J`) {
			t.Errorf("%q: got %q, want escaped text", args, got)
		}
	}
	for _, got := range []string{c.OK(t, "lock", "job", "--holders"), c.OK(t, "get", text), onTerminal(t, c, "get", text, "-o", "raw")} {
		if !strings.Contains(got, text) {
			t.Errorf("got %q, want unchanged text in a pipe and with -o raw", got)
		}
	}

	clustertest.MustPut(t, db, "document", "a\tü\\n\r\nb\nc")
	const want = "a\tü\\n\r\r\nb\r\nc" // the terminal adds a CR to each LF
	if got := onTerminal(t, c, "get", "document"); !strings.Contains(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
