package cluster

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func NewPeersCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "peers",
		Short: "List members and their health",
		Long: `List the members of the cluster. The connected node asks all of them, so the list shows what
this node can reach. A member that does not answer is listed, and is not an error.

CONTACT is the time since the last contact between the leader and the member. LAG and LAG BYTES are
the log entries that the member is behind the leader, and their size. LATENCY is the time that the
member took to answer. TLS is "required", "optional" or "none". "-" means unknown. On a narrow
terminal, the less important columns are missing.

A standby has no vote until the placement policy gives it one. If a node has joined on startup and
waits for its vote, a line on standard error says what to do.`,
		Example: `  skiff peers
  skiff peers -o jsonl | jq -r .address`,
		Args: cobra.NoArgs,
	}
	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		format, err := cli.OutputFormat(cmd, "table", "json", "jsonl")
		if err != nil {
			return err
		}
		var peers []skiff.MemberStatus
		err = c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) (err error) {
			peers, err = db.Cluster().Peers(ctx)
			return err
		})
		if err != nil {
			return err
		}
		defer func() {
			for _, p := range peers {
				for _, problem := range []string{p.Error, p.VotePending} {
					if problem != "" && format == "table" {
						fmt.Fprintf(e.Stderr, "%s: %s\n", p.Address, problem)
					}
				}
			}
		}()
		header, cells := fit(peerColumns, peers, terminalWidth(e.Stdout))
		return cli.PrintRows(e.Stdout, format, peers, header, cells)
	}
	return cmd
}

// peerColumns are the columns of peers from left to right.
var peerColumns = []column[skiff.MemberStatus]{
	{"ADDRESS", 0, func(p skiff.MemberStatus) string { return p.Address }},
	{"ROLE", 0, role},
	{"SUFFRAGE", 0, suffrage},
	{"ZONE", 2, zoneCell},
	{"CONTACT", 1, func(p skiff.MemberStatus) string { return cli.TimeCell(p.LastContact) }},
	{"LAG", 1, func(p skiff.MemberStatus) string { return cli.NumberCell(p.Lag) }},
	{"LAG BYTES", 5, func(p skiff.MemberStatus) string { return cli.SizeCell(p.LagBytes) }},
	{"LATENCY", 4, latencyOf},
	{"TLS", 2, tlsCell},
	{"VERSION", 3, func(p skiff.MemberStatus) string { return cmp.Or(p.Version, "-") }},
}

func latencyOf(p skiff.MemberStatus) string {
	if !p.Connected {
		return "-"
	}
	return cli.TimeCell(p.Latency)
}

func tlsCell(p skiff.MemberStatus) string {
	if p.Stats == nil || p.Stats.TLS == "" {
		return "-"
	}
	return string(p.Stats.TLS)
}

// role returns the role of a member, or the reason why it is unknown.
func role(p skiff.MemberStatus) string {
	switch {
	case p.Role != "":
		return string(p.Role)
	case p.Connected:
		return "error"
	}
	return "unreachable"
}

func suffrage(p skiff.MemberStatus) string {
	switch {
	case p.Voter:
		return "voter"
	case p.Standby:
		return "standby"
	}
	return "nonvoter"
}

func zoneCell(p skiff.MemberStatus) string {
	return cmp.Or(strings.Trim(p.Region+"/"+p.Zone, "/"), "-")
}

func NewLeaderCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "leader",
		Short: "Print the address of the leader",
		Long:  "Print the address of the leader. The exit code is 5 if there is none.",
		Example: `  skiff leader
  skiff stats --node $(skiff leader)`,
		Args: cobra.NoArgs,
	}
	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		format, err := cli.OutputFormat(cmd, "table", "raw", "json", "jsonl")
		if err != nil {
			return err
		}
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
	}
	return cmd
}

// leaderStats returns the statistics of a node that knows the leader.
func leaderStats(ctx context.Context, c *cli.Client) (skiff.Stats, error) {
	stats, err := c.ClusterStats(ctx)
	if err == nil && stats.Leader == "" {
		err = fmt.Errorf("%w is known to %s", skiff.ErrNoLeader, stats.Address)
	}
	return stats, err
}
