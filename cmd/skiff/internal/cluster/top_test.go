package cluster_test

import (
	"bufio"
	"context"
	"io"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// top keeps running even if all nodes stop. It exits without an error when it is interrupted.
func TestTopContinuesAfterErrors(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	nodes := clitest.StartNodes(t, 1)
	ctx, interrupt := context.WithCancel(t.Context())
	stdout, out := io.Pipe()
	stderr, errs := io.Pipe()
	e := &cli.Env{Stdin: strings.NewReader(""), Stdout: out, Stderr: errs, Getenv: func(string) string { return "" }, Open: cli.Dial}
	code := make(chan int, 1)
	go func() {
		code <- root.Run(ctx, e, []string{"top", "--node", nodes[0].Address(), "--interval", "1ms", "--timeout", "2s"})
		out.Close()
		errs.Close()
	}()

	looked := bufio.NewScanner(stdout)
	failed := make(chan string, 2) // two errors are enough; one may come before the node stops
	go func() {
		for lines := bufio.NewScanner(stderr); lines.Scan(); {
			if strings.HasPrefix(lines.Text(), "skiff: cannot reach ") { // the summary before the error
				continue
			}
			if strings.Contains(lines.Text(), "its process is out of CPU") { // a warning on a busy machine
				continue
			}
			select {
			case failed <- lines.Text():
			default:
			}
		}
	}()

	for range 7 { // header, member, an empty line, and so on
		if !looked.Scan() {
			t.Fatal("ends early")
		}
	}
	if !strings.HasPrefix(looked.Text(), "ADDRESS") {
		t.Errorf("got %q in line 7, want the header", looked.Text())
	}

	go func() { _, _ = io.Copy(io.Discard, stdout) }()
	require.NoError(t, nodes[0].Stop(testhook.Crash()))
	for range 2 {
		if line := <-failed; !strings.HasPrefix(line, "skiff: list peers on ") {
			t.Fatalf("got %q on standard error, want an error about listing the peers", line)
		}
	}

	interrupt()
	if got := <-code; got != 0 {
		t.Errorf("got exit code %d, want 0", got)
	}
}
