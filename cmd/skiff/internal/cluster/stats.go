package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/sources"
)

func NewStatsCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "stats",
		Short: "Print the statistics of each node in --node",
		Long: `Print the statistics of each node in --node, one column per node. Writes and
reads count the requests that the node has served since it started. Latencies
cover the last minute. Views are open snapshots, iterators and transactions;
each keeps data on disk that was overwritten after it was opened. STATE SIZE
counts only SSTables, and not the latest writes, which are still in memory.`,
		Example: `  skiff stats
  skiff stats --node 10.0.0.1:9490,10.0.0.2:9490 -o json
  skiff stats --node $(skiff peers -o jsonl | jq -r .address | paste -sd,)`,
		Args: cobra.NoArgs,
	}

	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
		if err := c.Check(); err != nil {
			return err
		}
		if err := cli.CheckMDNS(e, cmd, c.Nodes); err != nil {
			return err
		}
		nodes, err := sources.Resolve(cmd.Context(), c.Nodes)
		if err != nil {
			return err
		}
		if len(nodes) == 0 {
			return fmt.Errorf("%w: no address was discovered in %s", skiff.ErrUnreachable, strings.Join(c.Nodes, ", "))
		}

		answers := cli.AskAll(nodes, func(node string) (skiff.Stats, error) {
			return c.NodeStats(cmd.Context(), node)
		})
		if err := printStats(e, format, answers); err != nil {
			return err
		}
		return cli.Failures(answers)
	})
	return cmd
}

// StatsRow holds the statistics of one node, or the error from requesting them.
type StatsRow struct {
	skiff.Stats
	Error string `json:"error,omitempty"`
}

// printStats prints the statistics. The table has one column per node, and disk problems follow on
// standard error.
func printStats(e *cli.Env, format string, answers []cli.Answer[skiff.Stats]) error {
	rows := make([]StatsRow, len(answers))
	for i, a := range answers {
		rows[i] = StatsRow{Stats: a.Value}
		if a.Err != nil {
			rows[i] = StatsRow{
				skiff.Stats{Address: a.Address, State: skiff.State(cli.FailedState(a.Err))},
				a.Err.Error(),
			}
		}
	}
	if format != "table" {
		return cli.PrintRows(e.Stdout, format, rows, "", nil)
	}

	t := tabwriter.NewWriter(e.Stdout, 0, 0, 2, ' ', 0)
	for _, stat := range statsLines {
		fmt.Fprint(t, stat.name)
		for _, r := range rows {
			cell := "-"
			if r.Error == "" || stat.always {
				cell = stat.cell(r.Stats)
			}
			fmt.Fprintf(t, "\t%s", cell)
		}
		fmt.Fprintln(t)
	}
	err := t.Flush()

	if slices.ContainsFunc(rows, func(r StatsRow) bool { return r.Error == "" && r.StateSize == 0 }) {
		fmt.Fprintln(e.Stderr, "STATE SIZE counts only SSTables, and not the latest writes, which are still in memory")
	}
	for _, r := range rows {
		printLines(e.Stderr, maxLine, problemLines(r.Problems))
	}
	return err
}

// statsLines defines the lines of the "skiff stats" table, which has one column per node.
var statsLines = []struct {
	name   string
	cell   func(skiff.Stats) string
	always bool // also shown for a node whose request failed
}{
	{"ADDRESS", func(s skiff.Stats) string { return s.Address }, true},
	{"STATE", func(s skiff.Stats) string { return string(s.State) }, true},
	{name: "READY", cell: readyCell},
	{name: "TERM", cell: func(s skiff.Stats) string { return fmt.Sprint(s.Term) }},
	{name: "LEADER", cell: func(s skiff.Stats) string { return cmp.Or(s.Leader, "-") }},
	{name: "CLUSTER", cell: func(s skiff.Stats) string { return cmp.Or(s.ClusterID, "-") }},
	{name: "MEMBERS", cell: func(s skiff.Stats) string { return fmt.Sprint(len(s.Peers)) }},
	{name: "LAST", cell: func(s skiff.Stats) string { return fmt.Sprint(s.LastIndex) }},
	{name: "COMMIT", cell: func(s skiff.Stats) string { return fmt.Sprint(s.CommitIndex) }},
	{name: "APPLIED", cell: func(s skiff.Stats) string { return fmt.Sprint(s.AppliedIndex) }},
	{name: "SNAPSHOT", cell: snapshotCell},
	{name: "LOG STORE", cell: func(s skiff.Stats) string { return string(s.LogStore) }},
	{name: "LOG SIZE", cell: func(s skiff.Stats) string { return cli.SizeCell(s.LogSize) }},
	{name: "STATE SIZE", cell: func(s skiff.Stats) string { return cli.SizeCell(s.StateSize) }},
	{name: "WRITES", cell: func(s skiff.Stats) string { return writesCell(s.Writes) }},
	{name: "WRITE LATENCY", cell: func(s skiff.Stats) string { return latencyCell(s.Writes.Latency) }},
	{name: "READS", cell: func(s skiff.Stats) string { return readsCell(s.Reads) }},
	{name: "READ LATENCY", cell: func(s skiff.Stats) string { return latencyCell(s.Reads.Latency) }},
	{name: "OWN VIEWS", cell: func(s skiff.Stats) string { return viewsCell(s.Views.Process) }},
	{name: "CLIENTS' VIEWS", cell: func(s skiff.Stats) string { return viewsCell(s.Views.Clients) }},
	{name: "WATCHES", cell: func(s skiff.Stats) string { return fmt.Sprint(s.Watches) }},
	{name: "CONNECTIONS", cell: func(s skiff.Stats) string { return fmt.Sprint(s.Connections) }},
	{name: "CLIENTS", cell: func(s skiff.Stats) string { return clientsCell(s.Clients) }},
	{name: "TRANSFERS", cell: func(s skiff.Stats) string { return transfersCell(s.SnapshotTransfers) }},
	{name: "UPTIME", cell: func(s skiff.Stats) string { return s.Uptime.Round(time.Second).String() }},
	{name: "VERSION", cell: func(s skiff.Stats) string { return s.Version }},
	{name: "FEATURE LEVEL", cell: levelCell},
}

// levelCell returns the cluster's feature level, which gates new features during a rolling upgrade.
// It adds the highest level that this node supports, if that differs.
func levelCell(s skiff.Stats) string {
	if s.FeatureLevel == s.SupportedLevel {
		return fmt.Sprint(s.FeatureLevel)
	}
	return fmt.Sprintf("%d, supports %d", s.FeatureLevel, s.SupportedLevel)
}

func snapshotCell(s skiff.Stats) string {
	if s.SnapshotIndex == 0 {
		return "-"
	}
	return fmt.Sprintf("%d of term %d", s.SnapshotIndex, s.SnapshotTerm)
}

func writesCell(w skiff.WriteStats) string {
	return fmt.Sprintf("%d ok, %d conflicts, %d not applied, %d unknown", w.OK, w.Conflict, w.NotApplied, w.Unknown)
}

func readsCell(r skiff.ReadStats) string {
	total := r.Total()
	return fmt.Sprintf("%d ok, %d failed", total.OK, total.Failed)
}

func latencyCell(l skiff.Latency) string {
	return fmt.Sprintf("p50 %s, p99 %s", cli.TimeCell(l.P50), cli.TimeCell(l.P99))
}

// viewsCell returns the number of open views (snapshots, iterators and transactions), and the age
// of the oldest.
func viewsCell(v skiff.OpenViews) string {
	if v.Open == 0 {
		return "0"
	}
	return fmt.Sprintf("%d, oldest %v", v.Open, v.Oldest.Round(time.Second))
}

func clientsCell(c skiff.ClientStats) string {
	return fmt.Sprintf("%d connections, %d refused, %d requests denied, %s in memory",
		c.Connections, c.Refused, c.Denied, cli.SizeCell(c.Memory))
}

// transfersCell lists the Raft snapshots that a node is sending or receiving, with their progress.
func transfersCell(transfers []skiff.SnapshotTransfer) string {
	if len(transfers) == 0 {
		return "-"
	}
	cells := make([]string, len(transfers))
	for i, t := range transfers {
		direction := "to"
		if t.Receiving {
			direction = "from"
		}
		cells[i] = fmt.Sprintf("%s %s: %s of %s", direction, t.Peer, cli.SizeCell(t.Bytes), cli.SizeCell(t.Total))
	}
	return strings.Join(cells, ", ")
}

// readyCell returns whether a node is ready and, if not, what it is waiting for.
func readyCell(s skiff.Stats) string {
	if s.WaitingFor != "" {
		return "false: " + s.WaitingFor
	}
	return fmt.Sprint(s.Ready)
}
