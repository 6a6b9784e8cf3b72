package cluster

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func NewPeersCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "peers",
		Short: "List members and their health",
		Long: `List the members of the cluster. The connected node queries all of them, so the list shows what
that node can reach. An unreachable member is listed, and is not an error.

CONTACT is the time since the last contact between the leader and the member. LAG and LAG BYTES are
the number and size of the log entries that the member is behind the leader. LATENCY is the member's
response time. TLS is "required", "optional" or "none". "-" means unknown. A narrow terminal omits
the less important columns. A standby is a nonvoter that the placement policy may promote. With more
than ten members, the table has the reachable nonvoters first, then the unreachable, then the voters.

Before the table, standard error warns of split brain. After the table, it has the members' other
problems, such as errors, stalls, and damaged or full disks. Its last line is the fault tolerance:
how many more voters can fail before writes fail. It is a warning if none can.

--verdict prints only these notes, and the members that are safe to stop. Scripts should add -o json, which
has a code for each problem. With --verdict, the exit code is 5 if writes cannot succeed, or if the node
cannot tell. It is 0 while writes commit, also with warnings.`,
		Example: `  skiff peers
  skiff peers -o jsonl | jq -r .address
  skiff peers --verdict -o json | jq .tolerance`,
		Args: cobra.NoArgs,
	}

	onlyVerdict := cmd.Flags().Bool("verdict", false, "print the cluster's health instead of its members")
	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
		var peers []skiff.MemberStatus
		err := c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) (err error) {
			peers, err = db.Cluster().Peers(ctx)
			return err
		})
		if err != nil {
			return err
		}

		if *onlyVerdict {
			return reportVerdict(e.Stdout, format, skiff.Diagnose(peers))
		}
		if format == "table" { // split brain comes first, since the table may be that of the wrong cluster
			isOther := func(p skiff.HealthProblem) bool { return p.Code != skiff.ProblemSplitBrain }
			printLines(e.Stderr, maxLine, problemLines(slices.DeleteFunc(skiff.Diagnose(peers).Problems, isOther)))
		}

		if format == "table" && len(peers) > manyMembers {
			slices.SortStableFunc(peers, func(a, b skiff.MemberStatus) int { return displayRank(a) - displayRank(b) })
		}
		header, cells := fitColumns(peerColumns, peers, terminalWidth(e.Stdout))
		if err := cli.PrintRows(e.Stdout, format, peers, header, cells); err != nil || format != "table" {
			return err
		}

		printPeerNotes(e.Stderr, peers)
		return nil
	})
	return cmd
}

// manyMembers is the number of members above which "skiff peers" sorts and summarizes them.
const manyMembers = 10

// displayRank orders the rows of a long table. The voters come last, where the terminal still shows
// them.
func displayRank(p skiff.MemberStatus) int {
	switch {
	case p.Voter:
		return 2
	case !p.Connected:
		return 1
	}
	return 0
}

// printPeerNotes prints the members' problems, and the cluster's fault tolerance. Among many members,
// one line counts the unreachable nonvoters.
func printPeerNotes(w io.Writer, peers []skiff.MemberStatus) {
	verdict := skiff.Diagnose(peers)
	counted := map[string]bool{}
	for _, p := range peers {
		if !p.Voter && !p.Connected && len(peers) > manyMembers {
			counted[p.Address] = true
		}
	}

	isElsewhere := func(p skiff.HealthProblem) bool { return counted[p.Member] || p.Code == skiff.ProblemSplitBrain }
	printLines(w, maxLine, problemLines(slices.DeleteFunc(verdict.Problems, isElsewhere)))
	if len(counted) > 0 {
		fmt.Fprintf(w, "warning: %d of %d nonvoters are unreachable; -o json has the errors, "+
			"and the leader removes such members if the placement policy has --remove-after\n",
			len(counted), len(peers)-verdict.Voters)
	}
	fmt.Fprintln(w, toleranceLine(verdict))
}

// peerColumns are the columns of "skiff peers" from left to right. The number is the rank: a narrow
// terminal omits high ranks first, and always shows rank 0.
var peerColumns = []column[skiff.MemberStatus]{
	{"ADDRESS", 0, func(p skiff.MemberStatus) string { return p.Address }},
	{"ROLE", 0, roleCell},
	{"SUFFRAGE", 0, suffrageCell},
	{"ZONE", 2, zoneCell},
	{"CONTACT", 1, func(p skiff.MemberStatus) string { return cli.TimeCell(p.LastContact) }},
	{"LAG", 1, func(p skiff.MemberStatus) string { return cli.NumberCell(p.Lag) }},
	{"LAG BYTES", 5, func(p skiff.MemberStatus) string { return cli.SizeCell(p.LagBytes) }},
	{"LATENCY", 4, peerLatencyCell},
	{"TLS", 2, tlsCell},
	{"VERSION", 3, func(p skiff.MemberStatus) string { return cmp.Or(p.Version, "-") }},
}

func peerLatencyCell(p skiff.MemberStatus) string {
	if !p.Connected {
		return "-"
	}
	return cli.TimeCell(p.Latency)
}

// tlsCell returns a member's TLS mode, or "-" if it is unknown.
func tlsCell(p skiff.MemberStatus) string {
	if p.Stats == nil || p.Stats.TLS == "" {
		return "-"
	}
	return string(p.Stats.TLS)
}

// roleCell returns the role of a member, or the reason why it is unknown.
func roleCell(p skiff.MemberStatus) string {
	switch {
	case p.Role != "":
		return string(p.Role)
	case p.Connected:
		return "error"
	}
	return "unreachable"
}

// suffrageCell returns whether a member votes. A standby is a nonvoter that the placement policy
// may promote.
func suffrageCell(p skiff.MemberStatus) string {
	switch {
	case p.Voter:
		return "voter"
	case p.Standby:
		return "standby"
	}
	return "nonvoter"
}

// zoneCell returns "region/zone", only the part that is set, or "-".
func zoneCell(p skiff.MemberStatus) string {
	return cmp.Or(strings.Trim(p.Region+"/"+p.Zone, "/"), "-")
}

func NewLeaderCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "leader",
		Short: "Print the address of the leader",
		Long:  `Print the leader's address. The exit code is 5 if there is no leader.`,
		Example: `  skiff leader
  skiff stats --node $(skiff leader)`,
		Args: cobra.NoArgs,
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = cli.Formats{"table", "raw", "json", "jsonl"}.Run(func(
		cmd *cobra.Command, _ []string, format string,
	) error {
		stats, err := leaderStats(cmd.Context(), c)
		if err != nil {
			return err
		}

		if format == "json" || format == "jsonl" {
			return cli.PrintJSON(e.Stdout, struct {
				Leader string `json:"leader"`
				Term   uint64 `json:"term"`
			}{stats.Leader, stats.Term})
		}
		_, err = fmt.Fprintln(e.Stdout, stats.Leader)
		return err
	})
	return cmd
}

// leaderStats returns the statistics of the node that c connects to. It returns ErrNoLeader if that
// node knows no leader.
func leaderStats(ctx context.Context, c *cli.Client) (skiff.Stats, error) {
	stats, err := c.AnyNodeStats(ctx)
	if err == nil && stats.Leader == "" {
		err = fmt.Errorf("%w is known to %s", skiff.ErrNoLeader, stats.Address)
	}
	return stats, err
}
