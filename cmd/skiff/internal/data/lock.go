package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/lock"
)

// defaultLockTTL is how long a lock stays held after its holder dies, unless --ttl is given.
const defaultLockTTL = 15 * time.Second

const lockHelp = `Acquire the lock NAME, run the command, release the lock, and exit with the command's exit code.
Waiters get the lock in FIFO order. SKIFF_LOCK_TOKEN holds the fencing token, which increases with
each holder.

Every waiting machine runs its command in turn. For a job that should run on one machine only, such
as a cron job installed on all of them, use --once. After a command has exited with 0, the other
machines skip theirs and exit with 0. If it fails, the next machine runs its own. Choose a time
shorter than the interval between jobs. A success while this machine was waiting always counts.

With --try, or when --wait expires, the exit code is 4 if the lock is held, and 5 if the cluster has
no quorum.

The lock is lost if the cluster is unreachable for most of --ttl. The command then gets SIGTERM and
soon SIGKILL, before another machine can acquire the lock.

SIGTERM, SIGINT, SIGQUIT or SIGHUP to this process sends SIGTERM to the command; a second SIGINT
kills it. On Linux, signals go to all descendants of the command. After SIGTERM, the lock stays held
until they have exited, for up to a minute longer than the command. A command that exits without
such a signal releases the lock at once, even if its background processes still run. A command that
exits with code 143 is treated as if it had received SIGTERM. On a terminal, the command handles
Ctrl-C itself; if it then fails, its descendants get SIGTERM.

Other systems signal and wait for only the command's process group, or only the command if standard
input is a terminal. Other processes can then run beside the next holder: in a script, use
'timeout --foreground', and on a terminal add </dev/null.

A command that runs as another user cannot be signalled: run skiff under sudo, not sudo under skiff.

If this process is killed, Linux kills the command too, but not its children. On other systems the
command continues without the lock.

--holders prints one line per holder. For a holder without --value, the line is empty, or
"(no value)" on a terminal.`

func NewLockCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "lock NAME -- COMMAND [ARGUMENT...] | lock NAME --holders",
		Short: "Run a command under a distributed lock",
		Long:  lockHelp,
		Example: `  skiff lock nightly --once 12h -- echo 'one machine does this each night'
  skiff lock uploads --places 3 --value "$HOSTNAME" -- sh -c 'echo "token $SKIFF_LOCK_TOKEN"'
  skiff lock nightly --try -- echo 'nobody else was running it'
  skiff lock nightly --holders`,
		Args: checkLockArgs,
	}

	f := addLockFlags(cmd)
	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	refuseHelpAfterCommand(cmd)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if f.options.Places < 1 || f.wait < 0 {
			return cli.Usagef("--places has to be positive, and --wait must not be negative")
		}
		if err := checkOnce(cmd, f.once, f.options.Places); err != nil {
			return err
		}
		f.options.TTL, f.options.Value, f.timeout = cmp.Or(f.options.TTL, defaultLockTTL), []byte(f.value), c.Timeout

		if f.holders {
			if err := cli.RefuseFlags(cmd, "--holders", "ttl", "places", "value", "wait", "try", "once"); err != nil {
				return err
			}
			return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
				return printHolders(ctx, e, db, args[0])
			})
		}

		if _, err := exec.LookPath(args[1]); err != nil { // fail now, not after a long wait for the lock
			return cli.Usagef("%w", err)
		}
		// by default, SIGQUIT would exit without releasing the lock
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGQUIT)
		defer stop()
		return c.Session(ctx, func(db *skiff.DB) error { return f.run(ctx, e, db, args[0], args[1:]) })
	}
	return cmd
}

func checkLockArgs(cmd *cobra.Command, args []string) error {
	listHolders, _ := cmd.Flags().GetBool("holders")
	switch {
	case len(args) > 0 && args[0] == "":
		return cli.Usagef("the name of a lock must not be empty")
	case listHolders && len(args) != 1:
		return cli.Usagef("--holders runs no command: name one lock")
	case !listHolders && (cmd.ArgsLenAtDash() != 1 || len(args) < 2):
		return cli.Usagef("name one lock, and the command after --")
	}
	return nil
}

// errHelpAfterCommand is for "lock NAME pg_dump -h HOST", where -h is meant for the command.
var errHelpAfterCommand = errors.New("-h or --help follows the command; the command and its flags come after --")

// refuseHelpAfterCommand makes a help flag after NAME and COMMAND an error. The help would exit
// with 0, as if the command had succeeded.
func refuseHelpAfterCommand(cmd *cobra.Command) {
	cmd.InitDefaultHelpFlag()
	help := cmd.Flags().Lookup("help")
	help.Value = lockHelpFlag{help.Value, cmd.Flags()}

	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		if errors.Is(err, errHelpAfterCommand) {
			return errHelpAfterCommand // without pflag's words about an invalid value
		}
		return err
	})
}

// lockHelpFlag is the value of the help flag of "skiff lock".
type lockHelpFlag struct {
	pflag.Value
	flags *pflag.FlagSet
}

func (h lockHelpFlag) Set(text string) error {
	if h.flags.NArg() > 1 { // the arguments before the flag
		return errHelpAfterCommand
	}
	return h.Value.Set(text)
}

type lockFlags struct {
	locker
	holders bool
	value   string
	once    time.Duration
}

func addLockFlags(cmd *cobra.Command) *lockFlags {
	f, flags := new(lockFlags), cmd.Flags()
	flags.DurationVar(&f.options.TTL, "ttl", defaultLockTTL, "how long the lock stays held after this process dies")
	flags.IntVar(&f.options.Places, "places", 1, "`number` of semaphore permits; use the same on every machine")
	flags.BoolVar(&f.holders, "holders", false, "print the --value of each holder, and run nothing")
	flags.StringVar(&f.value, "value", "", "`text` that --holders prints for this holder")
	flags.DurationVar(&f.wait, "wait", 0, "how long to wait for the lock, 0 for no limit")
	flags.BoolVar(&f.try, "try", false, "do not wait: exit with 4 if the lock is held")
	flags.DurationVar(&f.once, "once", 0, "skip the command if one has succeeded under this lock within this `time`")
	cmd.MarkFlagsMutuallyExclusive("try", "wait")
	cli.AllowEmpty(flags, "value")
	return f
}

// run acquires the lock, runs the command, and releases the lock.
func (f *lockFlags) run(ctx context.Context, e *cli.Env, db *skiff.DB, name string, command []string) error {
	record := newOnceRecord(db, name)
	jobLock, err := f.acquire(ctx, db, name)
	if err != nil {
		return fmt.Errorf("lock %q: %w", name, err)
	}

	// The lock's context is canceled a tenth of the TTL before the lock can expire. A grace period
	// of half that time leaves the other half for SIGKILL.
	run := func() error { return runLocked(ctx, e, jobLock, f.options.TTL/20, command) }
	if f.once > 0 {
		err = record.runOnce(ctx, e, jobLock, f.once, f.timeout, run)
	} else {
		err = run()
	}

	releaseTimeout := f.timeout
	if jobLock.Context().Err() != nil { // the lock is lost, and the cluster may be unreachable
		releaseTimeout = time.Second
	}
	releaseCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	if closeErr := jobLock.Close(releaseCtx); closeErr != nil && err == nil {
		err = fmt.Errorf("the lock stays held for up to %v: %w", f.options.TTL, closeErr)
	}
	return err
}

// printHolders prints the --value of each current holder of a lock. lock.Holders yields the current
// holders first, and then again after each change.
func printHolders(ctx context.Context, e *cli.Env, db *skiff.DB, name string) error {
	for holders, err := range lock.Holders(ctx, db, name) {
		if err != nil && ctx.Err() != nil { // timed out or interrupted
			return holdersUnknownError(err)
		}
		if err != nil {
			return err
		}

		for _, h := range holders {
			line := cli.ForTerminal(e.Stdout, string(h.Value))
			if line == "" && cli.IsTerminal(e.Stdout) { // scripts get an empty line
				line = "(no value)"
			}
			if _, err := fmt.Fprintln(e.Stdout, line); err != nil {
				return err
			}
		}
		break // the later results would report changes
	}
	return nil
}
