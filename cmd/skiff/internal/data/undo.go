package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

const undoHelp = `Revert a wrong delete or a bad deploy, while the cluster keeps serving. BACKUP
must be from before the mistake, and the cluster's history must reach back to
it; see 'skiff serve --trailing-time'.

Without --from, list the commits since BACKUP. With it, each key that the
versions --from to --to changed gets its earlier value again, or is deleted.
That includes other writers' changes in those versions. --dry-run and JSON
print the action for each key. Otherwise only the keys that stay are printed:

  restore   gets its earlier value, and its earlier deadline if it had a TTL
  delete    did not exist before
  done      has its earlier value already
  newer     stays, because it was written after --to
  expired   stays, because its earlier deadline has passed
  leased    stays, because it had a lease or an unknown deadline; see --revive
  linked    stays, because a link has brought it; see --delete-linked
  owned     stays, because only its owner, such as a mirror, may write it

A key that stays can split a transaction. A link carries the undo to its
partner. The command warns of both, except with JSON output and --yes or
--dry-run. Without the admin permission, an undo that would delete keys needs
--delete-linked. See "Undo a mistake" in docs/backup.md.

--since and --until take an age such as 15m, a local time such as 14:05 or
'2027-01-01 14:05', or a time that the list or 'skiff backup --verify' prints.

The undo is not atomic. Before the first write, it saves its plan with all
values in a private file. After an interruption, the same command resumes from
that file. It is removed at the end.`

// undoScope says what an undo reverts. A saved plan is valid only for the same scope.
type undoScope struct {
	Cluster  string
	Prefixes []string // sorted; none means all keys
	From, To uint64
	Revive   bool

	DeleteLinked bool
}

// undo is one run of "skiff undo".
type undo struct {
	undoScope
	backupPath, planPath string
	filter               commitFilter
	dryRun, yes          bool

	e       *cli.Env
	db      *skiff.DB
	format  string
	timeout time.Duration // of each request
}

func NewUndoCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "undo BACKUP",
		Short: "Revert recent changes, from a backup and the history since",
		Long:  undoHelp,
		Example: `  skiff undo cluster.skiff --prefix user/ --since 15m
  skiff undo cluster.skiff --prefix user/ --from 5120 --to 5127`,
		Args: cobra.ExactArgs(1),
	}

	u, flags := &undo{e: e}, cmd.Flags()
	flags.StringArrayVar(&u.Prefixes, "prefix", nil, "only keys with this `prefix`; may be repeated")
	flags.Var(&u.filter.since, "since",
		"list only commits from this time on: an age such as 15m, or a time such as 14:05")
	flags.Var(&u.filter.until, "until", "list only commits up to this time")
	flags.IntVar(&u.filter.minKeys, "min-keys", 1, "list only commits with at least `n` changes")
	flags.Uint64Var(&u.From, "from", 0, "first `version` to revert")
	flags.Uint64Var(&u.To, "to", 0, "last `version` to revert (default: --from)")
	flags.BoolVar(&u.Revive, "revive", false,
		"also restore keys that had a lease or an unknown deadline; they then never expire")
	flags.BoolVar(&u.DeleteLinked, "delete-linked", false,
		"also delete keys that a link has brought; a link then deletes them in the partner too")
	flags.StringVar(&u.planPath, "plan", "", "`file` for the plan (default: BACKUP.undo)")
	flags.BoolVar(&u.dryRun, "dry-run", false, "print the keys, and change nothing")
	flags.BoolVar(&u.yes, "yes", false, "do not ask for confirmation")
	keys, c := cli.NewKeyParser(cmd), cli.NewClient(e, cmd, 30*time.Second)

	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, args []string, format string) error {
		u.backupPath, u.planPath, u.format, u.timeout = args[0], cmp.Or(u.planPath, args[0]+".undo"), format, c.Timeout
		if err := u.parseScope(cmd, keys); err != nil {
			return err
		}

		return c.Session(cmd.Context(), func(db *skiff.DB) error {
			u.db = db
			if u.From == 0 {
				return printable(u.list(cmd.Context()))
			}
			return printable(u.revert(cmd.Context()))
		})
	})
	return cmd
}

// parseScope validates the flags, and completes u.undoScope except for the cluster.
func (u *undo) parseScope(cmd *cobra.Command, keys *cli.KeyParser) error {
	anyGiven := func(names ...string) bool { return slices.ContainsFunc(names, cmd.Flags().Changed) }
	switch u.To = cmp.Or(u.To, u.From); {
	case u.From == 0 && anyGiven("from", "to", "yes", "dry-run", "revive", "delete-linked", "plan"):
		return cli.Usagef("name the first version to revert with --from; 'skiff undo BACKUP' lists the versions")
	case u.From != 0 && anyGiven("since", "until", "min-keys"):
		return cli.Usagef("--since, --until and --min-keys narrow only the list, and not what --from reverts")
	case u.To < u.From:
		return cli.Usagef("--to %d is before --from %d", u.To, u.From)
	}

	for i, text := range u.Prefixes {
		prefix, err := keys.ParsePrefix("--prefix", text)
		if err != nil {
			return err
		}
		u.Prefixes[i] = string(prefix)
	}
	slices.Sort(u.Prefixes)
	return nil
}

// latest returns the version of the cluster's latest write, and sets u.Cluster. Unlike
// latestVersion, it works for a role that may read only some keys.
func (u *undo) latest(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, u.timeout)
	defer cancel()

	snapshot, err := u.db.WithContext(ctx).GetSnapshot()
	if err != nil {
		return 0, err
	}
	defer snapshot.Release()

	stats, err := u.db.NodeStats(ctx)
	if err != nil {
		return 0, err
	}
	u.Cluster = stats.ClusterID
	return snapshot.Version()
}

// revert makes a plan, or resumes a saved one, and applies it.
func (u *undo) revert(ctx context.Context) error {
	now, err := u.latest(ctx)
	if err != nil {
		return err
	}

	p, err := loadUndoPlan(u.planPath, u.undoScope)
	if errors.Is(err, fs.ErrNotExist) {
		p, err = u.startPlan(ctx, now)
	} else if err == nil {
		err = u.resumePlan(ctx, p)
	}
	if err != nil {
		return err
	}

	if !u.dryRun {
		if err := u.apply(ctx, p); err != nil {
			return fmt.Errorf("%w\nthe undo is incomplete; whatever became of that write, the same command resumes it from %s",
				err, u.planPath)
		}
		// A concurrent run of the same undo may have removed the file.
		if err := os.Remove(u.planPath); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}

	if len(p.Keys) == 0 {
		u.notef("there is nothing to undo; check --from, --to and --prefix against 'skiff undo BACKUP'\n")
	} else if !u.dryRun {
		u.notef("the undo is complete: %s\n", p.summary())
		u.warnOfNewerKeys(p) // there may be more than before the question
	}
	return u.printKeys(p)
}

// resumePlan checks a saved plan, and has it confirmed.
func (u *undo) resumePlan(ctx context.Context, p *undoPlan) error {
	err := u.checkPlanRollback(ctx, p)
	if errors.Is(err, errWrongBackup) {
		return fmt.Errorf("the plan in %s: %w\nnothing was written. Remove that file, and find the mistake again",
			u.planPath, err)
	}
	if err != nil {
		return err
	}

	u.notef("resuming the plan in %s\n", u.planPath)
	return u.review(ctx, p)
}

// review brings a plan up to date, describes it, and asks for confirmation.
func (u *undo) review(ctx context.Context, p *undoPlan) error {
	if err := u.refresh(ctx, p); err != nil {
		return err
	}

	u.notef("versions %d to %d changed %s\n", u.From, u.To, p.summary())
	u.noteBackupTime(p.Backup)
	if !slices.ContainsFunc(p.Keys, (*undoKey).needsWrite) {
		return nil
	}

	if p.BlindHistory {
		u.notef("Restored keys have no TTL, even if they got one after the backup: not all members record TTLs yet.\n")
	}
	u.warnOfNewerKeys(p)
	u.warnOfOmittedKeys(p)
	u.warnOfLinks(ctx)

	if u.dryRun || u.yes {
		return nil
	}
	return cli.Confirm(ctx, u.e)
}

// notef prints to standard error, unless a script expects only JSON there.
func (u *undo) notef(format string, args ...any) {
	if asks := !u.yes && !u.dryRun; asks || u.format == "table" {
		fmt.Fprint(u.e.Stderr, escapeControls(fmt.Sprintf(format, args...)))
	}
}
