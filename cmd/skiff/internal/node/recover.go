package node

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func NewRecoverCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "recover DIR",
		Short: "Make a cluster of one after permanent loss of quorum",
		Long: `Make a new cluster from the data directory of a stopped node, with that node as its only
member. Use this only if a majority of the nodes is lost permanently, since it can lose writes. If
enough nodes can be repaired, restart those instead.

` + recoverWarning + `

If several directories are left, recover the one with the highest last term, and among those the one
with the highest last index. 'skiff check' prints them. If a log is empty, its last applied entry
counts.

The command verifies the directory before it changes anything. It refuses a directory that is
damaged, in use, or never belonged to a member. If it is interrupted, run it again before you start
a node in the directory. Then start the node as before. Others can join it afterwards.`,
		Example: `  cp -a data/n2 data/n2.copy
  skiff recover data/n2 --as-single
  skiff recover data/n2 --as-single --yes -o json`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: completeDir,
	}
	asSingle := cmd.Flags().Bool("as-single", false, "make this node the only member")
	yes := cmd.Flags().Bool("yes", false, "do not ask for confirmation")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		format, err := cli.OutputFormat(cmd, "table", "json", "jsonl")
		if err != nil {
			return err
		}
		if !*asSingle {
			return cli.Usagef("recover needs --as-single: it makes a cluster of one node")
		}
		if !*yes {
			fmt.Fprintf(e.Stderr, "This makes a new cluster with %s as its only member. It cannot be undone.\n\n%s\n\n", args[0], recoverWarning)
			if err := cli.Confirm(cmd.Context(), e); err != nil {
				return err
			}
		}
		report, err := skiff.Recover(cmd.Context(), args[0])
		switch {
		case errors.Is(err, skiff.ErrMismatch):
			return cli.Usagef("%w", err)
		case err != nil:
			return err
		}
		fmt.Fprintln(e.Stderr, afterRecovery(report))
		if format != "table" {
			return cli.PrintJSON(e.Stdout, report)
		}
		return printRecoverTable(e.Stdout, report)
	}
	return cmd
}

// recoverWarning lists what Recover can lose.
const recoverWarning = `  WRITES ARE LOST if other nodes had acknowledged them and this directory does not have them.

  UNACKNOWLEDGED WRITES CAN APPEAR. The whole log in this directory counts as committed, with
  writes that had failed. It is no longer known which writes these are.

  NEVER RESTART ANOTHER NODE OF THE OLD CLUSTER with its old directory. It cannot connect to the
  new cluster, but several of them could continue the old one, with other data. To add such a node
  to the new cluster, move its directory away and start it with --join. Do not start two of them
  with each other as --peer: they would form a third cluster.

  RECOVER ONLY ONE DIRECTORY. Nodes of several recovered ones do not become ready beside each other.

  MAKE A COPY of the directory first, while the node is down.`

// afterRecovery returns what to do next, with this node and the others.
func afterRecovery(r skiff.RecoverReport) string {
	others := slices.DeleteFunc(slices.Clone(r.OldMembers), func(a string) bool { return a == r.Address })
	if len(others) == 0 {
		return "Now start the node as before."
	}
	return fmt.Sprintf("Now start the node as before. Move the data directories of %s away, and start them with --join %s. "+
		"Keep these directories until you have checked the data: they may have writes that this one lacks. "+
		"Do not recover them too: each would be a cluster of its own, and none would take writes beside another.", strings.Join(others, ", "), r.Address)
}

func printRecoverTable(w io.Writer, r skiff.RecoverReport) error {
	old := r.OldClusterID
	if old == "" {
		old = "-"
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, row := range []struct {
		name  string
		value any
	}{
		{"DIRECTORY", r.Dir}, {"ADDRESS", r.Address},
		{"OLD MEMBERS", strings.Join(r.OldMembers, " ")}, {"OLD CLUSTER", old}, {"CLUSTER", r.ClusterID},
		{"LAST ENTRY", r.LastIndex}, {"LAST TERM", r.LastTerm},
		{"APPLIED BEFORE", r.AppliedIndex}, {"PERHAPS UNACKNOWLEDGED", r.Unapplied},
	} {
		fmt.Fprintf(t, "%s\t%v\n", row.name, row.value)
	}
	return t.Flush()
}
