package data

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
)

const watchHelp = `Stream changes to the keys with these prefixes, or to all keys, until
interrupted. Each change is delivered exactly once, also when nodes fail.

A commit is the set of changes in one log entry. -o jsonl prints one per line:

  {"version":7,"cursor":"…","time":"…","changes":[{"key":"a","value":"1"},{"key":"b","deleted":true}]}

A put of an expiring key has "expires", as in 'skiff get'; "kept" means as
before. A deletion has "expired" if the key's TTL or lease has ended.

Pass "cursor" as --after to resume after that commit. This fails if the cluster
was rolled back to an older copy of its data since. A line without changes is a
progress notification: nothing changed up to its version. "stale" is set if the
node has no leader and may be missing changes. --with-state starts with an
initial snapshot of the keys; its lines have "copy" set.

--exec runs COMMAND in a shell for each commit that has changes, with the line
on standard input and the cursor in SKIFF_CURSOR. If COMMAND fails, the watch
exits. If the watch is interrupted, COMMAND has 10s to finish. After that, it
and its child processes get SIGTERM, and the exit code is 1.

--resync sends a snapshot first if there is no cursor, if the prefixes have
changed, or if the changes after the cursor are no longer available. The
snapshot comes in parts, one per line. Each part has all keys in the range from
"start" up to, but excluding, "limit":

  {"version":9,"cursor":"…","copy":true,"covers":{"start":"a","limit":"b"},"changes":[{"key":"a","value":"1","version":7}]}

If a line has "covers", COMMAND must delete its own keys in that range before it
applies the changes. COMMAND also runs for empty parts.`

func NewWatchCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "watch [PREFIX]...",
		Short: "Stream changes to keys",
		Long:  watchHelp,
		Example: `  skiff watch order/ --limit 1
  skiff watch order/ price/ --with-state -o jsonl
  skiff watch order/ --after "$(cat cursor)" --exec 'cat >>orders.jsonl && echo "$SKIFF_CURSOR" >new && mv new cursor'
  skiff watch flags/ --resync --after "$(cat cursor)" --exec './apply && echo "$SKIFF_CURSOR" >new && mv new cursor'`,
	}

	f := addWatchFlags(cmd.Flags())
	keys := cli.NewKeyParser(cmd)
	keys.AllKeysAdvice = "to watch all keys, leave out PREFIX"
	c := cli.NewClient(e, cmd, cli.RequestTimeout)

	cmd.RunE = cli.Formats{"table", "jsonl"}.Run(func(cmd *cobra.Command, args []string, format string) error {
		prefixes, err := keys.ParsePrefixes("PREFIX", args)
		if err != nil {
			return err
		}
		if f.resync && f.command == "" && format != "jsonl" {
			return cli.Usagef("--resync needs --exec or -o jsonl: a table cannot say which keys are gone")
		}
		if cmd.Flag("after").Changed && f.after == "" && !f.resync {
			fmt.Fprintln(e.Stderr, "the cursor is empty: only changes from now on")
		}

		p := commitPrinter{e: e, jsonl: format == "jsonl", command: f.command, gracePeriod: commandGracePeriod}
		return c.Session(cmd.Context(), func(db *skiff.DB) error {
			return p.printAll(cmd.Context(), f.watch(cmd.Context(), db, prefixes), f.limit)
		})
	})
	return cmd
}

type watchFlags struct {
	after, command              string
	withState, resync, previous bool
	limit                       int
}

func addWatchFlags(flags *pflag.FlagSet) *watchFlags {
	f := new(watchFlags)
	flags.StringVar(&f.after, "after", "", "resume after this `cursor`")
	flags.BoolVar(&f.withState, "with-state", false,
		"start with an initial snapshot of the keys; ignored with a cursor")
	flags.BoolVar(&f.resync, "resync", false,
		"send a snapshot when changes are no longer available; needs --exec or -o jsonl")
	flags.StringVar(&f.command, "exec", "", "run `command` for each commit")
	flags.BoolVar(&f.previous, "previous", false, "include previous values, see 'skiff keep-previous'")
	flags.IntVar(&f.limit, "limit", 0, "exit after `n` commits with changes (0: never)")
	cli.AllowEmpty(flags, "after")
	return f
}

// watch returns the commits to keys with these prefixes, or to all keys if there are none.
func (f *watchFlags) watch(ctx context.Context, db *skiff.DB, prefixes [][]byte) iter.Seq2[skiff.Commit, error] {
	options := []skiff.WatchOption{skiff.After(skiff.Cursor(f.after))}
	if f.withState {
		options = append(options, skiff.WithState())
	}
	if f.resync {
		options = append(options, skiff.WithResync())
	}
	if f.previous {
		options = append(options, skiff.WithPrevious())
	}

	if len(prefixes) == 0 {
		prefixes = [][]byte{{}}
	}
	for _, prefix := range prefixes[1:] {
		options = append(options, skiff.AndRange(util.BytesPrefix(prefix)))
	}
	return db.Watch(ctx, util.BytesPrefix(prefixes[0]), options...)
}

// printAll prints commits until ctx is done, or until limit commits had changes. Snapshots do not
// count, and 0 means no limit.
func (p commitPrinter) printAll(ctx context.Context, commits iter.Seq2[skiff.Commit, error], limit int) error {
	printed := 0
	for commit, err := range commits {
		if err == nil {
			if err := p.print(ctx, commit); err != nil {
				return err
			}
		}

		switch {
		case ctx.Err() != nil: // an interrupt is no error
			return nil //nolint:nilerr
		case err != nil:
			return err
		case len(commit.Changes) > 0 && !commit.Copy:
			if printed++; printed == limit {
				return nil
			}
		}
	}
	return nil
}

// commandGracePeriod is how long the --exec command may keep running after an interrupt.
const commandGracePeriod = 10 * time.Second

// commitPrinter prints the commits of a watch, or passes them to a command. A commit is the set of
// changes in one log entry.
type commitPrinter struct {
	e       *cli.Env
	jsonl   bool
	command string // --exec; if set, nothing is printed
	// gracePeriod is the time from an interrupt to SIGTERM, and from SIGTERM to SIGKILL.
	gracePeriod time.Duration
	buf         []byte
}

// print prints one commit, or runs the --exec command for it. The command does not run for a
// progress notification, which has no changes and is not part of a snapshot.
func (p *commitPrinter) print(ctx context.Context, c skiff.Commit) error {
	p.buf = p.buf[:0]
	switch {
	case p.command != "":
		if len(c.Changes) == 0 && c.Covers == nil { // Covers: the key range of a snapshot part
			return nil
		}
		return p.runCommand(ctx, c)
	case p.jsonl:
		p.buf = records.AppendCommit(p.buf, c)
	case c.Stale: // the node has no leader
		_, err := fmt.Fprintf(p.e.Stderr, "no leader: changes after version %d may be missing until there is one\n",
			c.Version)
		return err
	default:
		for _, ch := range c.Changes {
			what := "put"
			if ch.Deleted {
				what = "delete"
			}
			p.buf = append(strconv.AppendUint(p.buf, ch.Version, 10), "\t"+what+"\t"...)
			record := records.Record{Key: ch.Key, Value: ch.Value, KeyOnly: ch.Deleted}
			p.buf = append(cli.AppendTSV(p.buf, record), '\n')
		}
	}
	_, err := p.e.Stdout.Write(p.buf)
	return err
}

// runCommand runs the --exec command for a commit. If the command is interrupted, a restarted watch
// delivers the same commit again. Processes of this run must not still be working on it then, so
// awaitExit terminates them too.
func (p *commitPrinter) runCommand(ctx context.Context, c skiff.Commit) error {
	cmd := exec.Command("sh", "-c", p.command) //nolint:noctx // it is ended below
	cmd.Stdin = bytes.NewReader(records.AppendCommit(p.buf, c))
	cmd.Stdout = p.e.Stdout
	cmd.Stderr = p.e.ChildStderr()
	cmd.Env = append(os.Environ(), "SKIFF_CURSOR="+string(c.Cursor))
	cmd.WaitDelay = time.Second

	runtime.LockOSThread() // Pdeathsig fires when the starting thread exits
	defer runtime.UnlockOSThread()
	tree, err := startTree(p.e, cmd, false /* adopt */) // earlier commands may have left processes
	if err == nil {
		defer tree.close()
		err = p.awaitExit(ctx, tree)
	}
	if err != nil {
		return fmt.Errorf("--exec for version %d: %w", c.Version, err)
	}
	return nil
}

// awaitExit waits for a command to exit. Once ctx is done, it has the grace period to finish. Then
// all its processes get SIGTERM, and SIGKILL after another grace period.
func (p *commitPrinter) awaitExit(ctx context.Context, tree *processTree) (err error) {
	exited := make(chan error, 1)
	go func() { exited <- tree.cmd.Wait() }()
	select {
	case err := <-exited:
		return err
	case <-ctx.Done():
	}

	select {
	case err := <-exited:
		return err
	case <-time.After(p.gracePeriod):
	}

	_ = tree.signal(syscall.SIGTERM)
	killTimer := time.After(p.gracePeriod)
	for running := true; running || tree.isRunning(); {
		select {
		case err = <-exited:
			running = false
		case <-time.After(groupPollInterval):
		case <-killTimer:
			if err := tree.signal(syscall.SIGKILL); err != nil { // for example, a command run with sudo
				return fmt.Errorf("the command could not be killed, and is still running: %w", err)
			}
			if running {
				err = <-exited
			}
			return err
		}
	}
	return err
}
