package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
	"time"

	"github.com/spf13/cobra"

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
kills it. Signals go to the command's whole process group, unless standard input is a terminal,
where Ctrl-C does that already. A command that runs as another user cannot be signalled: run skiff
under sudo, not sudo under skiff.

The lock is released when the command exits, even if its background processes still run. If this
process is killed, Linux kills the command too, but not its children. On other systems the command
continues without the lock.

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
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if f.options.Places < 1 || f.wait < 0 {
			return cli.Usagef("--places has to be positive, and --wait must not be negative")
		}
		if err := checkOnce(cmd, f.once, f.options.Places); err != nil {
			return err
		}
		f.options.TTL, f.options.Value, f.timeout = cmp.Or(f.options.TTL, defaultLockTTL), []byte(f.value), c.Timeout
		if f.holders {
			return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error { return printHolders(ctx, e, db, args[0]) })
		}
		if _, err := exec.LookPath(args[1]); err != nil { // fail now, not after a long wait for the lock
			return cli.Usagef("%w", err)
		}
		ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGQUIT) // by default, SIGQUIT would exit without releasing the lock
		defer stop()
		return c.Session(ctx, func(db *skiff.DB) error { return f.run(ctx, e, db, args[0], args[1:]) })
	}
	return cmd
}

func checkLockArgs(cmd *cobra.Command, args []string) error {
	listHolders, _ := cmd.Flags().GetBool("holders")
	switch {
	case len(args) > 0 && args[0] == "":
		return cli.Usagef("the name of a lock is not empty")
	case listHolders && len(args) != 1:
		return cli.Usagef("--holders runs no command: name one lock")
	case !listHolders && (cmd.ArgsLenAtDash() != 1 || len(args) < 2):
		return cli.Usagef("name one lock, and the command after --")
	}
	return nil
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
	return f
}

// run acquires the lock, runs the command, and releases the lock.
func (f *lockFlags) run(ctx context.Context, e *cli.Env, db *skiff.DB, name string, command []string) error {
	record := newOnceRecord(db, name)
	held, err := f.acquire(ctx, db, name)
	if err != nil {
		return fmt.Errorf("lock %q: %w", name, err)
	}
	// The lock's context is canceled a tenth of the TTL before the lock can expire. A grace period
	// of half that time leaves the other half for SIGKILL.
	run := func() error { return runLocked(ctx, e, held, f.options.TTL/20, command) }
	if f.once > 0 {
		err = record.runOnce(ctx, e, held, f.once, f.timeout, run)
	} else {
		err = run()
	}
	releaseTimeout := f.timeout
	if held.Context().Err() != nil { // the lock is lost, and the cluster may be unreachable
		releaseTimeout = time.Second
	}
	releaseCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	if closeErr := held.Close(releaseCtx); closeErr != nil && err == nil {
		err = fmt.Errorf("the lock stays held for up to %v: %w", f.options.TTL, closeErr)
	}
	return err
}

// errLockLost means that the command may have run briefly without holding the lock.
var errLockLost = errors.New("the lock was lost before the command exited")

// runLocked runs a command, and waits for it to exit. If the lock is lost, the command gets
// SIGTERM, and SIGKILL after grace.
//
// A shutdown signal to this process is passed on as SIGTERM, and a second SIGINT as SIGKILL. If the
// command shares the terminal's process group, only SIGTERM is passed on, because the terminal
// sends the other signals to the command itself.
func runLocked(ctx context.Context, e *cli.Env, held *lock.Lock, grace time.Duration, args []string) error {
	cmd := exec.Command(args[0], args[1:]...) //nolint:noctx // it is ended below
	cmd.Stdin = e.ChildStdin()
	cmd.Stdout = e.Stdout
	cmd.Stderr = e.ChildStderr()
	cmd.Env = append(cmd.Environ(), fmt.Sprintf("SKIFF_LOCK_TOKEN=%d", held.Token()))
	ownGroup := setProcessGroup(e, cmd)
	signals := make(chan os.Signal, 10)
	signal.Notify(signals, append(cli.ShutdownSignals(), syscall.SIGQUIT)...)
	defer signal.Stop(signals)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	runtime.LockOSThread() // Pdeathsig fires when the starting thread exits
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		return cli.Usagef("%w", err)
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	lost := held.Context().Done()
	var killTimer <-chan time.Time // starts when the lock is lost
	interrupted := false           // a SIGINT has arrived
	sendSignal := func(s syscall.Signal) {
		if err := signalGroup(cmd, s); err != nil { // for example, a command run with sudo
			fmt.Fprintf(e.Stderr, "skiff: the command could not be killed, and is still running: %v\n", err)
		}
	}
	for {
		select {
		case err := <-exited:
			if code := exitCode(cmd.ProcessState); code != 0 {
				return cli.ExitWith(code)
			}
			if lost == nil { // set to nil below when the lock is lost
				return errLockLost
			}
			return err
		case s := <-signals:
			switch {
			case !ownGroup && s != syscall.SIGTERM: // the terminal signals the command too, which may choose to continue
			case interrupted && s == os.Interrupt:
				sendSignal(syscall.SIGKILL)
			default:
				sendSignal(syscall.SIGTERM)
			}
			interrupted = interrupted || s == os.Interrupt
		case <-lost:
			lost = nil // handle the loss only once
			killTimer = time.After(grace)
			fmt.Fprintln(e.Stderr, "skiff: the lock is lost; terminating the command")
			sendSignal(syscall.SIGTERM)
		case <-killTimer:
			sendSignal(syscall.SIGKILL)
		}
	}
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
			if len(h.Value) == 0 && cli.IsTerminal(e.Stdout) { // scripts get an empty line
				fmt.Fprintln(e.Stdout, "(no value)")
				continue
			}
			fmt.Fprintln(e.Stdout, cli.ForTerminal(e.Stdout, string(h.Value)))
		}
		break // the later results would report changes
	}
	return nil
}
