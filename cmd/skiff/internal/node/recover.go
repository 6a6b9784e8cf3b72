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
	"github.com/skiffdb/skiff/internal/base/shell"
)

func NewRecoverCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "recover DIR",
		Short: "Force a new single-node cluster after permanent quorum loss",
		Long: `Disaster recovery: turn the data directory of a stopped node into a new cluster,
with that node as its only member. This can lose writes. Use it only if a
majority of the nodes is permanently lost. If enough nodes can be repaired,
restart those instead. Also use it if all members must start from older copies of
their disks: recover the newest copy, and start the others empty.

` + recoverWarning + `

If several directories survive, recover the one with the highest last term; on a
tie, the one with the highest last index. 'skiff check' prints both. For an
empty log, use the last applied entry.

The command verifies the directory before it changes anything. It refuses a
directory that is damaged, in use, or never belonged to a member. If it is
interrupted, run it again before you start the node. Then start the node as
before; other nodes can join it. Its links are paused until 'skiff link resume'.`,
		Example: `  cp -a data/n2 data/n2.copy
  skiff recover data/n2 --as-single
  skiff recover data/n2 --as-single --yes -o json`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: completeDir,
	}
	asSingle := cmd.Flags().Bool("as-single", false, "make this node the only member")
	yes := cmd.Flags().Bool("yes", false, "do not ask for confirmation")
	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, args []string, format string) error {
		if !*asSingle {
			return cli.Usagef("recover needs --as-single: it makes a cluster of one node")
		}
		dir := args[0]
		if !*yes {
			fmt.Fprintf(e.Stderr, "This makes a new cluster with %s as its only member. It cannot be undone.\n\n%s\n\n", dir, recoverWarning)
			if err := cli.Confirm(cmd.Context(), e); err != nil {
				return err
			}
		}
		report, err := skiff.Recover(cmd.Context(), dir)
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
	})
	return cmd
}

// recoverWarning lists what Recover can lose.
const recoverWarning = `  THE OLD CLUSTER STOPS as soon as it reaches the recovered node, once that has
  served. Until then, a majority behind a network partition still accepts
  writes. To add an old node to the new cluster, move its directory away and
  start it with --join.

  WRITES ARE LOST if other nodes acknowledged them and this directory does not
  have them.

  UNACKNOWLEDGED WRITES CAN APPEAR. The whole log in this directory counts as
  committed, including writes that failed. They cannot be told apart later.

  RECOVER ONLY ONE DIRECTORY. If several are recovered, their nodes do not
  become ready alongside each other.

  MAKE A COPY of the directory first, while the node is down.`

// afterRecovery returns instructions for the next steps on this node and the other old members.
func afterRecovery(r skiff.RecoverReport) string {
	others := slices.DeleteFunc(slices.Clone(r.OldMembers), func(a string) bool { return a == r.Address })
	if len(others) == 0 {
		return "Now start the node as before."
	}
	return fmt.Sprintf("Now start the node as before. Move the data directories of %s away, and start them with --join %s. "+
		"Keep these directories until you have checked the data: they may have writes that this one lacks. "+
		"Do not recover them too: each would become a separate cluster, and they would refuse writes to prevent split brain.",
		strings.Join(others, ", "), shell.Quote(r.Address))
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
