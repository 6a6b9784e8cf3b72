package root

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cluster"
	"github.com/skiffdb/skiff/cmd/skiff/internal/data"
	"github.com/skiffdb/skiff/cmd/skiff/internal/node"
	"github.com/skiffdb/skiff/cmd/skiff/internal/sites"
)

// Main executes the command line of this process, and exits. linked is the commit set by the
// linker, if any.
func Main(linked string) {
	linkedCommit = linked
	ctx, stop := signal.NotifyContext(context.Background(), cli.ShutdownSignals()...)
	context.AfterFunc(ctx, stop) // a second signal kills the process immediately
	os.Exit(Run(ctx, cli.ProcessEnv(), os.Args[1:]))
}

// Run executes one command line and returns its exit code.
func Run(ctx context.Context, e *cli.Env, args []string) int {
	cmd, err := execute(ctx, e, newRootCmd(e), args)
	asJSON := cli.WantsJSON(cmd)
	defer e.FlushLogs()
	cli.Report(e.Stderr, err, asJSON)
	o := cli.OutcomeOf(err)
	if o.Kind == "usage" && !asJSON {
		fmt.Fprintf(e.Stderr, "Run '%s --help' for usage.\n", cmd.CommandPath())
	}
	return o.Code
}

// execute runs the command in args. Errors before the command itself runs are usage errors.
func execute(ctx context.Context, e *cli.Env, root *cobra.Command, args []string) (*cobra.Command, error) {
	ranCommand := false
	beforeRunE(root, func(cmd *cobra.Command) error {
		ranCommand = true
		return cli.CheckFlags(cmd, args)
	})

	root.SetIn(e.Stdin)
	root.SetOut(e.Stdout)
	root.SetErr(e.Stderr)
	root.SetArgs(append([]string{}, args...)) // for nil, Cobra v1.10 would read os.Args (command.go)

	rejectUnknownHelpTopics(root)
	cli.AcceptDays(root)
	cli.AcceptUnits(root)
	if slices.Contains(args, cobra.ShellCompRequestCmd) || slices.Contains(args, cobra.ShellCompNoDescRequestCmd) {
		cli.CompleteChoices(root)
	}

	cmd, err := root.ExecuteContextC(ctx)
	e.Unmute()

	var invalid *skiff.OptionError
	switch {
	case err != nil && !ranCommand:
		e.StartLog(cmd)
		err = cli.Usagef("%w", explainUsage(cmd, err))
	case errors.As(err, &invalid): // name the flag instead of the library's option
		err = cli.Usagef("%w", errors.New(strings.Replace(err.Error(), invalid.Error(),
			optionErrorText(cmd, invalid), 1)))
	}
	return cmd, err
}

// beforeRunE makes cmd and all its subcommands call before, once their arguments are parsed.
func beforeRunE(cmd *cobra.Command, before func(*cobra.Command) error) {
	for _, c := range cmd.Commands() {
		beforeRunE(c, before)
	}
	if runE := cmd.RunE; runE != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			if err := before(cmd); err != nil {
				return err
			}
			return runE(cmd, args)
		}
	}
}

// newRootCmd returns the complete command tree of skiff.
func newRootCmd(e *cli.Env) *cobra.Command {
	root := newBaseCmd(e)
	root.Use = "skiff"
	root.Short = "A replicated key-value store"
	root.Version = skiff.Version
	root.SetVersionTemplate("skiff {{.Version}}\n")

	// These commands are not in newBaseCmd, which the demo shares: the demo buffers a command's
	// output until the command exits. GroupID is the heading in the help.
	top := cluster.NewTopCmd(e)
	top.GroupID = "Cluster:"
	watch := data.NewWatchCmd(e)
	watch.GroupID = "Data:"
	mirror := sites.NewMirrorCmd(e)
	mirror.GroupID = "Cluster:"
	link := sites.NewLinkCmd(e)
	link.GroupID = "Cluster:"
	outbox := sites.NewOutboxCmd(e)
	outbox.GroupID = "Data:"
	lock := data.NewLockCmd(e)
	lock.GroupID = "Data:"
	undo := data.NewUndoCmd(e)
	undo.GroupID = "Data:"
	root.AddCommand(top, watch, mirror, link, outbox, lock, undo)

	demo, serve := newDemoCmd(e), node.NewServeCmd(e)
	disableOnWindows(runtime.GOOS, demo, serve)
	addGroup(root, "Nodes:", demo, serve, node.NewSecretCmd(e), node.NewCertCmd(e),
		node.NewCheckCmd(e), node.NewCompactCmd(e),
		node.NewBackupCmd(e), node.NewRestoreCmd(e), node.NewRecoverCmd(e), node.NewRelocateCmd(e))

	shell := newShellCmd(e)
	shell.GroupID = "Cluster:"
	root.AddCommand(shell)

	longRunning := []string{"serve", "mirror", "watch", "top", "load", "dump", "backup", "bench", "lock"}
	for _, cmd := range root.Commands() {
		if slices.Contains(longRunning, cmd.Name()) {
			cli.UseAsyncLog(e, cmd)
		}
	}
	for _, cmd := range []*cobra.Command{serve, mirror, watch, lock} {
		cli.AddLogFormat(cmd)
	}

	addHelp(root)
	suggestCommands(root)
	return root
}

// newBaseCmd returns a root command with the global flags, and the commands that the demo's shell
// also offers.
func newBaseCmd(e *cli.Env) *cobra.Command {
	base := &cobra.Command{SilenceUsage: true, SilenceErrors: true}

	flags := base.PersistentFlags()
	flags.String("config", "", "JSON configuration `file`")
	flags.VarP(&cli.Choice{Words: []string{"table", "json", "jsonl", "raw", "hex"}},
		"output", "o", "output format (the default depends on the command)")

	base.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		e.StartLog(cmd)
		if err := cli.CheckTilde(e, cmd); err != nil {
			return err
		}
		return cli.ApplySettings(cmd, e.Getenv)
	}

	addGroup(base, "Data:",
		data.NewPutCmd(e), data.NewGetCmd(e), data.NewHasCmd(e), data.NewDelCmd(e),
		data.NewScanCmd(e), data.NewSizesCmd(e),
		data.NewAppendCmd(e), data.NewCasCmd(e), data.NewBatchCmd(e), data.NewTxnCmd(e), data.NewResolveCmd(e),
		data.NewLeaseCmd(e), data.NewLoadCmd(e), data.NewDumpCmd(e))
	addGroup(base, "Cluster:", cluster.NewPeersCmd(e), cluster.NewStatsCmd(e), cluster.NewLeaderCmd(e),
		cluster.NewChecksumCmd(e), data.NewKeepPreviousCmd(e), cluster.NewBenchCmd(e))
	addGroup(base, "Membership:", cluster.NewJoinCmd(e), cluster.NewLeaveCmd(e), cluster.NewTransferCmd(e),
		cluster.NewWeakenCmd(e), cluster.NewWaitCmd(e), cluster.NewPlacementCmd(e), cluster.NewAccessCmd(e))

	base.AddCommand(newVersionCmd(e))
	return base
}

// addGroup adds commands to a group of the help.
func addGroup(parent *cobra.Command, title string, commands ...*cobra.Command) {
	parent.AddGroup(&cobra.Group{ID: title, Title: title})
	for _, c := range commands {
		c.GroupID = title
	}
	parent.AddCommand(commands...)
}
