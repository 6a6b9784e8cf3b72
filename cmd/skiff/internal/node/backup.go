package node

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/kv/reopen"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/outfile"
)

func NewBackupCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backup FILE",
		Short: "Back up the whole cluster",
		Long: `Write a consistent, compressed, point-in-time backup of the cluster. Writes can
continue meanwhile. The backup has the keys with their versions, permissions
('skiff access'), the placement policy, links, mirrors, and extension data. "-"
is standard output.

'skiff restore' creates a new cluster from a backup. 'skiff load' copies its
keys into a running cluster.

FILE is created or replaced only when the backup is complete. If the node stops
meanwhile, the command fails: run it again. If FILE is a backup or dump of
another cluster, or has a higher version, that is kept under another name.

--timeout limits the wait for a connection and a leader, not the backup itself.
If the cluster fails during the backup, the command can wait longer.

A terminal would alter the backup, so run ssh, 'kubectl exec' and 'docker exec'
without -t.

--verify checks an existing backup offline, and fails if it is truncated or
modified.`,
		Example: `  skiff backup cluster.skiff
  skiff backup --verify cluster.skiff
  skiff backup - --rate 0 | ssh backups 'cat >new && skiff backup --verify new && mv new cluster.skiff'`,
		Args: cobra.ExactArgs(1),
	}

	verify := cmd.Flags().Bool("verify", false, "verify FILE instead of writing a backup")
	perSecond := cmd.Flags().Int64("rate", outfile.BackupRate, "rate limit in `bytes` per second (0: no limit)")
	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cli.MuteIfMerged(e, cmd)

	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, args []string, format string) error {
		switch {
		case *perSecond < 0:
			return cli.Usagef("--rate %d is negative", *perSecond)
		case *verify:
			e.Unmute() // the argument is an input
			if err := cli.RefuseFlags(cmd, "--verify", "rate"); err != nil {
				return err
			}
			return verifyBackup(cmd.Context(), e, args[0], format)
		case cli.GoesToStdout(args[0]) && cli.TranslatesNewlines(e.Stdout):
			return cli.Usagef("standard output is a terminal, which would alter the backup: " +
				"name a file, or run ssh, 'kubectl exec' or 'docker exec' without -t")
		}

		return c.Session(cmd.Context(), func(db *skiff.DB) error {
			report, err := writeBackup(cmd.Context(), e, db, args[0], *perSecond)
			if err != nil {
				return err
			}

			fmt.Fprintf(e.Stderr, "backed up %d keys at version %d to %s\n",
				report.Keys, report.Version, cli.OutputName(args[0]))
			if format == "table" || cli.GoesToStdout(args[0]) {
				return nil
			}
			return cli.PrintJSON(e.Stdout, report)
		})
	})
	return cmd
}

// writeBackup writes a backup to the named file, or to standard output for "-". If a node stops, or
// its state turns out to be corrupt, it starts over at another node. That is impossible on standard
// output or a pipe, where part of the backup is already written.
func writeBackup(
	ctx context.Context, e *cli.Env, db *skiff.DB, name string, perSecond int64,
) (r skiff.BackupReport, err error) {
	attempt := func() error {
		if err != nil {
			fmt.Fprintf(e.Stderr, "warning: %v; restarting the backup at another node\n", err)
		}
		if err = awaitLeader(db); err != nil {
			return err
		}
		err = cli.WriteOutput(e, name, func(w io.Writer) (err error) {
			r, err = db.Cluster().Backup(ctx, outfile.RateLimited(ctx, w, perSecond))
			if err != nil {
				return err
			}
			return cli.KeepOtherHistory(e, name, cli.Origin{Cluster: r.ClusterID, Version: r.Version})
		})
		return err
	}

	if cli.IsReplaced(name) {
		err = reopen.Do(attempt)
	} else {
		err = attempt()
	}
	if errors.Is(err, skiff.ErrViewLost) {
		err = fmt.Errorf("%w; the backup was not made: run the command again", err)
	}
	return r, err
}

// awaitLeader fails within --timeout if there is no leader. Backup itself has no timeout.
func awaitLeader(db *skiff.DB) error {
	s, err := db.GetSnapshot()
	if err == nil {
		s.Release()
	}
	return err
}

// verifyBackup checks a backup file offline, and prints its report.
func verifyBackup(ctx context.Context, e *cli.Env, name, format string) error {
	datadir.DropCache(name) // verify the disk, not the page cache
	in, err := openBackup(ctx, e, name)
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }() // nothing was written

	report, err := backup.Verify(ctx, in)
	if err != nil {
		return fmt.Errorf("%s: %w", cli.InputName(name), err)
	}

	if format != "table" {
		return cli.PrintJSON(e.Stdout, report)
	}
	_, err = fmt.Fprintf(e.Stdout, "complete: %d keys at version %d of cluster %s, made at %s\n",
		report.Keys, report.Version, report.ClusterID, report.Time.Local().Format("2006-01-02 15:04:05 MST"))
	return err
}

// openBackup opens a backup, and decompresses it if the user has gzipped it.
func openBackup(ctx context.Context, e *cli.Env, name string) (io.ReadCloser, error) {
	in, err := cli.OpenInput(ctx, e, name)
	if err != nil {
		return nil, err
	}
	plain, err := cli.Gunzip(in)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", cli.InputName(name), err), in.Close())
	}
	return struct {
		io.Reader
		io.Closer
	}{plain, in}, nil
}
