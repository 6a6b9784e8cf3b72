package node

import (
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func NewRelocateCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "relocate DIR OLD=NEW...",
		Short: "Change member addresses offline, while all nodes are stopped",
		Long: `Change member addresses in one node's data directory. Stop all nodes first. Run
the command with the same arguments on the directory of EVERY member, then start
the nodes at their new addresses.

Use this when a majority of the nodes changes address at once, as containers
can, so that no leader can be elected. If only one node has moved, start it with
'skiff serve --moved-from' while the others run.

All data is kept. If you skip a directory, the other nodes refuse that node as a
member of another cluster: run the command there too. To undo the command, swap
OLD and NEW. If it is interrupted, run it again before you start the node.

The cluster gets a new ID, so that a relocated copy cannot pass for its original.
That stops the following, until you act:

  its links         are paused; run 'skiff link resume'
  outboxes          keep their events; give them --accept with the new ID
  mirrors of it     stop before they change a key; add --merge or --replace
  watch cursors     fail, and open clients refuse the cluster; open new ones
  'skiff undo'      refuses older backups; make a new one
  the drop-in       refuses its markers; delete them`,
		Example: `  skiff relocate data/n0 10.0.0.1:9490=10.1.0.1:9490 10.0.0.2:9490=10.1.0.2:9490
  skiff relocate data/n1 10.0.0.1:9490=10.1.0.1:9490 10.0.0.2:9490=10.1.0.2:9490`,
		Args:              cobra.MinimumNArgs(2),
		ValidArgsFunction: completeDir,
	}
	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, args []string, format string) error {
		moves := map[string]string{}
		for _, arg := range args[1:] {
			from, to, ok := strings.Cut(arg, "=")
			if _, twice := moves[from]; !ok || twice {
				return cli.Usagef("%q is not OLD=NEW, or names an address again", arg)
			}
			moves[from] = to
		}
		report, err := skiff.Relocate(cmd.Context(), args[0], moves)
		switch {
		case errors.Is(err, skiff.ErrMismatch):
			return cli.Usagef("%w", err)
		case err != nil:
			return err
		case format != "table":
			return cli.PrintJSON(e.Stdout, report)
		}
		fmt.Fprintln(e.Stderr, "Now do the same with the data directory of each other member, and then start the nodes.")
		t := tabwriter.NewWriter(e.Stdout, 0, 0, 2, ' ', 0)
		fmt.Fprintf(t, "DIRECTORY\t%s\nADDRESS\t%s\nMEMBERS\t%s\nCLUSTER\t%s\n",
			report.Dir, report.Address, strings.Join(report.Members, " "), report.ClusterID)
		return t.Flush()
	})
	return cmd
}
