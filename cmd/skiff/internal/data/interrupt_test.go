//go:build unix

package data

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// When a watch is interrupted, its --exec command gets time to finish. Processes that take too long
// are killed, so that they do not overlap with the next run.
func TestInterruptedWatch(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, test := range map[string]struct {
		command  string
		patience time.Duration
		want     string // output
		ok       bool
	}{
		"it finishes":       {`echo begun; read line <"$FIFO"; echo "$line"`, time.Hour, "end", true},
		"it fails":          {`echo begun; read line <"$FIFO"; exit 3`, time.Hour, "", false},
		"it takes too long": {`echo begun; sleep 1000`, time.Millisecond, "", false},
		"so does what it starts": {
			`(trap "echo cleaned; exit" TERM; echo begun; while :; do sleep 0.01; done) & wait`,
			2 * time.Second, "cleaned", false,
		},
		"it ignores SIGTERM": {`trap "" TERM; echo begun; sleep 1000`, time.Millisecond, "", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fifo := filepath.Join(t.TempDir(), "fifo")
			require.NoError(t, syscall.Mkfifo(fifo, 0o600))
			out, in, err := os.Pipe()
			require.NoError(t, err)
			defer out.Close()

			ctx, interrupt := context.WithCancel(t.Context())
			p := commitPrinter{
				e:           &cli.Env{Stdin: strings.NewReader(""), Stdout: in, Stderr: io.Discard},
				command:     "FIFO=" + shell.Quote(fifo) + "; " + test.command,
				gracePeriod: test.patience,
			}
			done := make(chan error, 1)
			go func() { done <- p.runCommand(ctx, skiff.Commit{Version: 7}); in.Close() }()
			lines := bufio.NewReader(out)
			if line, err := lines.ReadString('\n'); line != "begun\n" {
				t.Fatalf("the first line is %q, %v; want %q", line, err, "begun\n")
			}

			interrupt()
			if test.patience == time.Hour {
				if err := os.WriteFile(fifo, []byte("end\n"), 0); err != nil {
					t.Error(err)
				}
			}

			rest, err := io.ReadAll(lines) // until all processes have closed the pipe
			if strings.TrimSpace(string(rest)) != test.want || err != nil {
				t.Errorf("after the interrupt, the command prints %q, %v; want %q", rest, err, test.want)
			}
			if err := <-done; (err == nil) != test.ok {
				t.Errorf("runCommand returns %v, want success: %v", err, test.ok)
			}
		})
	}
}

// The error of an interrupted load names the signal.
func TestInterruptedLoad(t *testing.T) {
	ctx, interrupt := context.WithCancelCause(t.Context())
	signal := errors.New("interrupt signal received")
	interrupt(signal)
	l := newLoader(nil, &loadOptions{parallel: 1}, "f", nil, func() {})
	l.slots <- struct{}{} // another batch is in flight
	b := newLoadBatch("file")
	b.add(records.Record{Key: []byte("k")}, position{line: 1})
	if err := l.submit(ctx, b); !errors.Is(err, signal) {
		t.Errorf("%v, want %v", err, signal)
	}
}
