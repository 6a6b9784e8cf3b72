package node

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/base/shell"
)

func NewRestoreCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restore FILE ADDRESS",
		Short: "Create a new cluster from a backup",
		Long: `Create a node's data directory from a backup made by 'skiff backup'. "-" is
standard input. The node is the only member of a new cluster. The command prints
how to start it and how to join other nodes.

To replace a lost cluster, restore at the address of one of its voters. Lost
machines that return then stop serving as soon as they reach the new cluster.
For a trial, use an address that is not a member.

Keys keep their versions. New versions are greater than any that the old cluster
has assigned. The old cluster can keep running: the new one's links and mirrors
are paused until 'skiff link resume' and 'skiff mirror resume'.

A truncated or modified backup is refused. The directory must be missing or
empty, and stays so until the restore is complete. If the command is
interrupted, run it again.

To revert a mistake in a running cluster, use 'skiff undo'.`,
		Example: `  skiff restore cluster.skiff 10.0.0.1:9490 --dir data/restored`,
		Args:    cobra.ExactArgs(2),
	}

	dir := cmd.Flags().String("dir", "", "data `directory` to create")
	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, args []string, format string) error {
		if *dir == "" {
			return cli.Usagef("name the data directory to create with --dir")
		}

		in, err := openBackup(cmd.Context(), e, args[0])
		if err != nil {
			return err
		}
		defer func() { _ = in.Close() }() // nothing was written
		report, err := backup.Restore(cmd.Context(), in, args[1], *dir)
		if err != nil {
			return err
		}

		fmt.Fprintln(e.Stderr, afterRestore(args[1], report))
		if format == "table" {
			return nil
		}
		return cli.PrintJSON(e.Stdout, report)
	})
	return cmd
}

// afterRestore returns instructions for the next steps.
func afterRestore(address string, r backup.RestoreReport) string {
	text := fmt.Sprintf(`Restored version %d. Start the node, and then each of the others with an empty directory, all with the TLS flags that the old
nodes had:

  skiff serve %s --dir %s
  skiff serve OTHER --dir DIR --join %s`, r.Version, shell.Quote(address), shell.Quote(r.Dir), shell.Quote(address))
	return text + pausedNote("link", r.Links) + pausedNote("mirror", r.Mirrors)
}

// pausedNote returns a paragraph that lists the paused links or mirrors, or "" if there are none.
func pausedNote(command string, names []string) string {
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("\n\nThese %ss are paused until 'skiff %s resume': %s",
		command, command, strings.Join(names, ", "))
}
