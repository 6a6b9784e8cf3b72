package node

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// errDamaged means that a data directory is damaged. Its problems were printed already.
var errDamaged = errors.New("data directory is damaged")

func NewCheckCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check DIR",
		Short: "Verify the data directory of a stopped node",
		Long: `Verify all files in a data directory, read-only. The node cannot start while the
check runs.

The command prints the node's address and cluster, its last log entry, its last
applied entry, and the checksum of the data. The checksum matches that of
'skiff checksum' for a node at the same index.

Problems go to standard error, or to "problems" with -o json, each with its file
and remedy. The exit code is 1 if there are problems, otherwise 0.

An I/O error can be transient: check the disk, and run the command again before
you repair anything. If it may not read a file, it fails without a report.

The next start fixes problems marked "repairable", such as a torn last record
after a power loss. For a damaged state ("in_state"), start the node and run
'skiff checksum': the node finds the damage, and repairs it from another member.

For any other problem: if the other members have a leader, move the directory
away and restart the node, which then copies the data from them. Otherwise keep
the directory, which may be the last copy, and restore a backup.`,
		Example: `  skiff check data/n0
  skiff check data/n0 -o json | jq -r '.problems[].file'`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: completeDir,
	}
	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, args []string, format string) error {
		report, err := skiff.Check(cmd.Context(), args[0])
		switch {
		case errors.Is(err, fs.ErrNotExist), errors.Is(err, skiff.ErrMismatch):
			return cli.Usagef("%w", err)
		case err != nil:
			return err
		}
		if err := printReport(e, format, report); err != nil {
			return err
		}
		if len(report.Problems) > 0 {
			return cli.AlreadyReported(errDamaged)
		}
		return nil
	})
	return cmd
}

// printReport prints the result of "check". In table format, the problems go to standard error.
func printReport(e *cli.Env, format string, r skiff.CheckReport) error {
	if format != "table" {
		return cli.PrintJSON(e.Stdout, r)
	}
	for _, p := range r.Problems {
		fmt.Fprintf(e.Stderr, "skiff: %s\n", p)
	}
	return printReportTable(e.Stdout, r)
}

func printReportTable(w io.Writer, r skiff.CheckReport) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	log := "empty"
	if r.LogLast > 0 {
		log = fmt.Sprintf("%d to %d of term %d", r.LogFirst, r.LogLast, r.LogLastTerm)
	}
	for _, row := range []struct {
		name  string
		value any
	}{
		{"DIRECTORY", r.Dir}, {"FORMAT", r.Format}, {"ADDRESS", r.Address},
		{"CLUSTER", r.ClusterID}, {"INCARNATION", r.Incarnation}, {"LOG STORE", r.LogStore},
		{"TERM", r.Term}, {"APPLIED", r.AppliedIndex}, {"APPLIED TERM", r.AppliedTerm},
		{"SNAPSHOT", r.SnapshotIndex}, {"LOG", log},
		{"KEYS", r.Keys}, {"SHA-256", r.Sum}, {"PROBLEMS", len(r.Problems)},
	} {
		value := fmt.Sprint(row.value)
		if value == "" {
			value = "-"
		}
		fmt.Fprintf(t, "%s\t%s\n", row.name, value)
	}
	return t.Flush()
}

// completeDir completes a first argument that is a data directory.
func completeDir(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return nil, cobra.ShellCompDirectiveFilterDirs
}
