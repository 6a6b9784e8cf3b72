package data_test

import (
	"bufio"
	"io"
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

// A holder without a value is printed as an empty line for a script, and as "(no value)" on a
// terminal.
func TestHolderWithoutValue(t *testing.T) {
	t.Parallel()
	address := clustertest.FreeAddresses(t, 1)[0]
	node := clitest.StartNode(t, address, skiff.Options{InMemory: true})
	jobLock, err := lock.Take(t.Context(), node.DB(), "job", lock.Options{})
	require.NoError(t, err)
	defer jobLock.Close(t.Context())

	c := clitest.On(address)
	if got := c.OK(t, "lock", "job", "--holders"); got != "\n" {
		t.Errorf("to a pipe: got %q, want an empty line", got)
	}

	user, program := clitest.OpenTerminal(t)
	e := &cli.Env{
		Stdin:  strings.NewReader(""),
		Stdout: program,
		Stderr: io.Discard,
		Getenv: func(name string) string { return c.Getenv[name] },
		Open:   cli.Dial,
	}
	if code := root.Run(t.Context(), e, []string{"lock", "job", "--holders"}); code != 0 {
		t.Fatalf("on a terminal: got exit code %d, want 0", code)
	}
	if got, err := bufio.NewReader(user).ReadString('\n'); got != "(no value)\r\n" {
		t.Errorf("on a terminal: got %q, %v; want the line '(no value)'", got, err)
	}
}
