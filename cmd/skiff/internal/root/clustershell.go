package root

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/peterh/liner"
	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func newShellCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "shell",
		Short: "Open an interactive shell on a running cluster",
		Long: `Open an interactive shell on a running cluster. Type the commands of skiff
without the leading 'skiff'. TAB completes, and Ctrl-C cancels a command. The
shell's flags apply to every command. The history is kept in memory only,
because it contains values.

A line is one command, quoted as for 'skiff batch'. It has no pipes or
redirections. As in any shell, put -- before keys and values that may begin with
a dash.

If standard input is not a terminal, the shell reads one command per line, and
exits at the first failure. A program that 'lock' runs then gets an empty
standard input.`,
		Example: `  skiff shell --node 10.0.0.1:9490
  printf 'put k v\nget k\n' | skiff shell`,
		Args: cobra.NoArgs,
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		s := &clusterShell{outer: e, shellCmd: cmd, client: c}
		// Fail now if no node is reachable. Each command makes its own connection.
		if err := c.Session(cmd.Context(), func(*skiff.DB) error { return nil }); err != nil {
			return err
		}

		if !cli.IsTerminal(e.Stdin) || !cli.IsTerminal(e.Stdout) {
			s.stdin = cli.NoInput{}
			return runScript(cmd.Context(), e, s,
				cli.NewLines("standard input", io.NopCloser(e.Stdin), maxScriptLine), false)
		}
		return s.runInteractive(cmd.Context())
	}
	return cmd
}

// clusterShell runs command lines on a running cluster.
type clusterShell struct {
	outer        *cli.Env       // the environment of the shell itself
	shellCmd     *cobra.Command // the shell command, whose flags apply to all commands
	client       *cli.Client
	stdin        io.Reader         // standard input for commands
	terminalMode liner.ModeApplier // terminal mode to restore for commands; nil for a script
}

// runInteractive prompts for commands until the user quits.
func (s *clusterShell) runInteractive(ctx context.Context) error {
	var err error
	if s.terminalMode, err = liner.TerminalMode(); err != nil {
		return err
	}
	s.stdin = s.outer.Stdin
	fmt.Fprintln(s.outer.Stdout, "'help' lists the commands, TAB completes, 'quit' or Ctrl-D exits.")
	return runInteractive(ctx, s.outer, s)
}

func (s *clusterShell) prompt() string { return "skiff> " }

// run splits a line into words, and executes it as a skiff command. At a prompt, the terminal
// leaves the line editor's raw mode while the command runs.
func (s *clusterShell) run(ctx context.Context, line string) error {
	words, err := cli.SplitWords(line)
	if err != nil {
		return cli.Usagef("%w", err)
	}
	if len(words) > 0 && words[0] == "skiff" {
		words = words[1:] // allow pasting examples from the help
	}
	if len(words) == 0 {
		return nil
	}

	if s.terminalMode != nil {
		promptMode, err := liner.TerminalMode()
		if err != nil {
			return err
		}
		defer func() { _ = promptMode.ApplyMode() }() // the next prompt reports any error
		if err := s.terminalMode.ApplyMode(); err != nil {
			return err
		}
	}

	out := &lineTerminator{to: s.outer.Stdout}
	e := s.newEnv(out)
	if s.terminalMode != nil {
		e.Stdout = s.outer.Stdout // on a terminal, commands print the final newline themselves
	}
	_, err = execute(ctx, e, s.commandTree(e), words)
	e.FlushLogs()
	return errors.Join(err, out.terminateLine())
}

// newRootCmd returns a command tree for TAB completion. Its commands print nothing.
func (s *clusterShell) newRootCmd() *cobra.Command { return s.commandTree(s.newEnv(io.Discard)) }

// commandTree returns the command tree of the shell: all commands except demo, serve and shell,
// plus quit.
func (s *clusterShell) commandTree(e *cli.Env) *cobra.Command {
	root := newRootCmd(e)
	for _, cmd := range root.Commands() {
		if slices.Contains([]string{"demo", "serve", "shell"}, cmd.Name()) {
			root.RemoveCommand(cmd)
		}
	}

	quit := newQuitCmd()
	quit.Short = "Exit the shell"
	root.AddCommand(quit)
	return root
}

// newEnv returns the environment for one command.
func (s *clusterShell) newEnv(stdout io.Writer) *cli.Env {
	return &cli.Env{Stdin: s.stdin, Stdout: stdout, Stderr: s.outer.Stderr, Getenv: s.getenv, Open: s.outer.Open}
}

// getenv exposes the shell's flags to its commands as SKIFF_* environment variables, such as
// --tls-ca as SKIFF_TLS_CA. All other variables come from the shell's own environment.
func (s *clusterShell) getenv(name string) string {
	setting, isSetting := strings.CutPrefix(name, "SKIFF_")
	if name == "SKIFF_TOKEN" && s.client.TokenFile != "" {
		token, _ := s.client.AccessToken() // it was readable when the shell started
		return token
	}

	flag := strings.ToLower(strings.ReplaceAll(setting, "_", "-"))
	if name == "SKIFF_NODES" {
		flag = "node"
	}
	if f := s.shellCmd.Flag(flag); isSetting && f != nil && f.Changed {
		return f.Value.String()
	}
	return s.outer.Getenv(name)
}

// lineTerminator adds a missing newline after the output of a command in a script, so that the next
// command's output starts on a new line. Values need not end with a newline.
type lineTerminator struct {
	to      io.Writer
	midLine bool // the output so far does not end with a newline
}

func (l *lineTerminator) Write(b []byte) (int, error) {
	if len(b) > 0 {
		l.midLine = !bytes.HasSuffix(b, []byte("\n"))
	}
	return l.to.Write(b)
}

// terminateLine writes a newline if the output so far does not end with one.
func (l *lineTerminator) terminateLine() error {
	if !l.midLine {
		return nil
	}
	_, err := l.to.Write([]byte("\n"))
	return err
}
