package root

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// maxScriptLine is the maximum size of a line of a script in bytes.
const maxScriptLine = 1 << 20

// demoOptions controls where the demo reads its commands, and how it runs them.
type demoOptions struct {
	script    string // a file, "-", or empty for standard input or the prompt
	keepGoing bool   // continue after a failed command
	tour      bool   // run a scripted walk-through if the input has no command
}

func newDemoCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Try a three-node cluster in one process",
		Long: `Start a three-node cluster in this process, print the address of its web UI, and
prompt for commands. Besides those of skiff, there are commands that kill and
restart nodes, and partition and heal the network; 'help' lists them. Ctrl-C
cancels a command, not the demo.

In the web UI you can stop and start nodes, partition the network, and watch a
write replicate. It listens on the loopback interface, unless SKIFF_DEMO_HTTP
has another host:port.

The nodes use free ports from 12000 to 32767. Give other clusters on this
machine ports outside that range, such as 9490: the demo cannot know the port of
a node that is down.

With --script, or if standard input is not a terminal, the demo reads one
command per line, quoted as in a shell; # starts a comment. If a command fails,
the demo prints its line number and exits with its code. Scripts can assert
results:

  expect 'v' on 2 get k     the output; \n and \t are newline and tab
  fails 3 get nosuch        the exit code

If standard input has no command, and there is no --script or --dir, the demo
runs a short tour: write, kill the leader, read, restart, compare checksums.`,
		Example: `  skiff demo
  skiff demo < /dev/null
  skiff demo --script tour.skiff
  printf 'put k v\nkill leader\nexpect v get k\n' | skiff demo`,
		Args: cobra.NoArgs,
	}

	var o demoOptions
	dir := cmd.Flags().String("dir", "", "keep the data in this `directory` (default: a temporary one)")
	cmd.Flags().StringVar(&o.script, "script", "", "read commands from `file`")
	var tls skiff.TLS
	cli.AddTLSFlags(cmd.Flags(), &tls)
	cmd.Flags().BoolVar(&o.keepGoing, "keep-going", false, "continue after a failed command in a script")

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		tlsOptions, err := cli.TLSOptions(&tls, "")
		if err != nil {
			return err
		}
		o.tour = o.script == "" && *dir == ""
		return withDemoDir(*dir, func(dir string) error {
			return demo(cmd.Context(), e, dir, tlsOptions, o)
		})
	}
	return cmd
}

// withDemoDir calls do with dir. If dir is "", it uses a temporary directory, and deletes it
// afterwards.
func withDemoDir(dir string, do func(dir string) error) (err error) {
	if dir != "" {
		return do(dir)
	}
	dir, err = os.MkdirTemp("", "skiff-demo-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	return do(dir)
}

// demo starts a cluster in dir, and runs commands on it, from a prompt or from a script. If the
// input has no command, it may run the tour, a built-in walk-through.
func demo(ctx context.Context, e *cli.Env, dir string, tls *skiff.TLS, o demoOptions) (err error) {
	script := cmp.Or(o.script, "-")
	interactive := o.script == "" && cli.IsTerminal(e.Stdin) && cli.IsTerminal(e.Stdout)
	var in io.ReadCloser
	if !interactive {
		if in, err = cli.OpenInput(ctx, e, script); err != nil {
			return err
		}
		defer func() { _ = in.Close() }()
	}

	cluster, err := StartDemoCluster(ctx, dir, tls)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Stop()) }()

	s := newShell(e, cluster)
	if interactive {
		return s.runInteractive(ctx)
	}

	buffered := bufio.NewReader(in)
	if script == "-" {
		stopWebUI := s.awaitInput(buffered, o.tour)
		defer func() { err = errors.Join(err, stopWebUI()) }()
	}

	err = runScript(ctx, e, s, cli.NewLines(cli.InputName(script), buffered, maxScriptLine), o.keepGoing)
	if err != nil || s.ranCommand || !o.tour {
		return err
	}
	return s.runTour(ctx)
}

// runScript runs the commands of a script, and prints each failure with its line number. It stops
// at the first failure unless keepGoing is set, and returns the first error.
func runScript(ctx context.Context, e *cli.Env, r runner, in *cli.Lines, keepGoing bool) error {
	var firstErr error
	for firstErr == nil || keepGoing {
		line, err := in.Next()
		switch {
		case errors.Is(err, io.EOF):
			return firstErr
		case err != nil:
			return err
		}

		err = r.run(ctx, string(line))
		switch {
		case errors.Is(err, errQuit):
			return firstErr
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			fmt.Fprintf(e.Stderr, "skiff: %s:%d: %s\n", in.Name, in.Number, strings.Join(cli.Messages(err), "; "))
			if firstErr == nil {
				firstErr = cli.AlreadyReported(err)
			}
		}
	}
	return firstErr
}
