package root_test

import (
	"bufio"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
)

// TestShellAtATerminal checks that the shell prompts, that Ctrl-C cancels a command but not the
// shell, and that the user can answer confirmation prompts.
func TestShellAtATerminal(t *testing.T) {
	c := clitest.Single(t)
	user, program := clitest.OpenTerminal(t)
	cmd := clitest.StartProcess(t, func(cmd *exec.Cmd) {
		cmd.Env = append(cmd.Env, "SKIFF_NODES="+c.Getenv["SKIFF_NODES"], "TERM=xterm")
		cmd.Stdin, cmd.Stdout, cmd.Stderr = program, program, program
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true} // so that Ctrl-C sends a signal
	}, "shell")
	_ = program.Close() // so that the terminal reaches EOF when the process exits
	defer time.AfterFunc(clitest.Timeout, func() { _ = cmd.Process.Kill() }).Stop()

	shown := bufio.NewReader(user)
	await := func(text string) {
		t.Helper()
		var seen strings.Builder
		for !strings.HasSuffix(seen.String(), text) {
			b, err := shown.ReadByte()
			if err != nil {
				t.Fatalf("no %q after %q: %v", text, seen.String(), err)
			}
			seen.WriteByte(b)
		}
	}
	enter := func(text string) {
		t.Helper()
		if _, err := user.WriteString(text); err != nil {
			t.Fatal(err)
		}
	}

	await("skiff> ")
	enter("put k v\r")
	await("skiff> ")

	enter("watch k --with-state\r")
	await("k\tv\r\n") // the command is running
	enter("\x03")
	await("skiff> ")

	enter("get k\r")
	await("v\r\n")
	await("skiff> ")

	// A command that has read the terminal takes no keys from the next line.
	for _, test := range []struct{ line, input, shows, keys string }{
		{line: "top --count 1\r", shows: "ADDRESS"},
		{line: "load - --format tsv\r", input: "first\trecord\nkey\tvalue\n", shows: "a header", keys: "\x03"},
		{line: "leave 127.0.0.1:1 --force\r", shows: "to continue: ", keys: "\x03"},
	} {
		enter(test.line)
		await("\r\n")
		enter(test.input)
		await(test.shows) // the command is running
		enter(test.keys)
		await("skiff> ")

		enter("put top/12345 hello\r")
		await("\r\n")
		await("skiff> ")
		if got := c.OK(t, "get", "top/12345"); got != "hello" {
			t.Errorf("after %q: got %q, want hello", test.line, got)
		}
		c.OK(t, "del", "top/12345")
	}

	enter("quit\r")
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}
