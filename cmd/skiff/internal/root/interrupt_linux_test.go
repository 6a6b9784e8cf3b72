package root_test

import (
	"bufio"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Ctrl-C during a command in the demo cancels only that command, and the data is kept.
func TestInterruptInDemo(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	user, program := clitest.OpenTerminal(t)
	demo := clitest.StartProcess(t, func(cmd *exec.Cmd) {
		cmd.Env = append(cmd.Env, "TERM=dumb")
		cmd.Stdin, cmd.Stdout, cmd.Stderr = program, program, program
	}, "demo")
	program.Close() // so that the terminal reaches EOF when the demo exits
	defer time.AfterFunc(clitest.Timeout, func() { _ = demo.Process.Kill() }).Stop()

	screen := bufio.NewReader(user)
	await := func(pattern string) {
		t.Helper()
		var seen strings.Builder
		for wanted := regexp.MustCompile(pattern); !wanted.MatchString(seen.String()); {
			c, err := screen.ReadByte()
			if err != nil {
				t.Fatalf("%v after %q", err, seen.String())
			}
			seen.WriteByte(c)
		}
	}
	enter := func(line string) {
		t.Helper()
		await(`skiff \d> `)
		if _, err := io.WriteString(user, line+"\n"); err != nil {
			t.Fatal(err)
		}
	}

	enter("put greeting hello")
	enter("get greeting") // so that node 1 has it, too
	await("hello")

	enter("kill 2")
	enter("kill 3")
	enter("put k v --timeout 1h") // there is no quorum

	ended := make(chan struct{})
	var interrupting sync.WaitGroup
	interrupting.Go(func() { // repeatedly, since the start of the command is not observable
		for {
			select {
			case <-ended:
				return
			case <-time.After(100 * time.Millisecond):
				_ = demo.Process.Signal(os.Interrupt)
			}
		}
	})
	await("interrupt signal")
	close(ended)
	interrupting.Wait()

	enter("get greeting --consistency stale")
	await("hello")
	enter("quit")
	if err := clitest.SignalAndWait(t, demo); err != nil {
		t.Error(err)
	}
}
