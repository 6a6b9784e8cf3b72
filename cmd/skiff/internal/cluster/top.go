package cluster

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// topOptions are the flags of top.
type topOptions struct {
	interval time.Duration
	count    int
	format   string
}

func NewTopCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show a live view of members and their health",
		Long: `Show the members as 'skiff peers' does, refreshed every --interval. The view
adds writes and reads per second, latencies of the last minute, the latest slow
request, and snapshot transfers. It exits on q or Ctrl-C, or after --count
updates.

On a terminal, the view is updated in place, in colour. A narrow terminal shows
only the most important columns. Without a terminal, or if NO_COLOR is set, top
prints successive tables, separated by an empty line, and does not read keys.`,
		Example: `  skiff top
  skiff top --interval 5s --count 3
  skiff top -o jsonl | jq -c '[.time, .address, .writes_per_second]'`,
		Args: cobra.NoArgs,
	}

	var o topOptions
	cmd.Flags().DurationVar(&o.interval, "interval", time.Second, "refresh interval")
	cmd.Flags().IntVar(&o.count, "count", 0, "exit after this `number` of updates (default: never)")
	c := cli.NewClient(e, cmd, cli.RequestTimeout)

	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, _ []string, format string) error {
		o.format = format
		switch {
		case o.interval <= 0:
			return cli.Usagef("--interval %v is not positive", o.interval)
		case o.count < 0:
			return cli.Usagef("--count %d is negative", o.count)
		}

		return c.Session(cmd.Context(), func(db *skiff.DB) error { return top(cmd.Context(), c, e, db, o) })
	})
	return cmd
}

// top shows the members at each interval until ctx is done or --count is reached. It keeps running
// after errors. With --count, the last request determines the exit code.
func top(ctx context.Context, c *cli.Client, e *cli.Env, db *skiff.DB, o topOptions) error {
	s := newScreen(e, o.format)
	ctx, restore, err := s.cancelOnQuitKey(ctx)
	if err != nil {
		return err
	}
	defer restore()

	ticker := time.NewTicker(o.interval)
	defer ticker.Stop()
	var before []skiff.MemberStatus // the last successful sample, for the rates
	for n := 1; ; n++ {
		peers, err := fetchPeers(ctx, c, db)
		if ctx.Err() != nil {
			return nil
		}

		rows := topRows(before, peers)
		if err == nil {
			before = peers
		}
		if err := s.show(rows, err); err != nil {
			return err
		}

		switch {
		case n == o.count && err != nil:
			return cli.AlreadyReported(err)
		case n == o.count:
			return nil
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return nil
		}
	}
}

func fetchPeers(ctx context.Context, c *cli.Client, db *skiff.DB) ([]skiff.MemberStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	return db.Cluster().Peers(ctx)
}

// TopRow is the row of one member.
type TopRow struct {
	Time time.Time `json:"time"`
	skiff.MemberStatus
	// The rates cover the time since the previous update. They are -1 if unknown.
	WritesPerSecond float64 `json:"writes_per_second"`
	ReadsPerSecond  float64 `json:"reads_per_second"`
}

// topRows returns the rows for peers. It computes the rates since the previous sample.
func topRows(previous, peers []skiff.MemberStatus) []TopRow {
	earlier := map[string]*skiff.Stats{}
	for _, p := range previous {
		earlier[p.Address] = p.Stats
	}

	now := time.Now()
	rows := make([]TopRow, len(peers))
	for i, p := range peers {
		rows[i] = TopRow{Time: now, MemberStatus: p, WritesPerSecond: -1, ReadsPerSecond: -1}
		if b := earlier[p.Address]; b != nil && p.Stats != nil &&
			p.Stats.Uptime > b.Uptime { // otherwise the node was restarted
			seconds := (p.Stats.Uptime - b.Uptime).Seconds()
			rows[i].WritesPerSecond = float64(p.Stats.Writes.OK-b.Writes.OK) / seconds
			rows[i].ReadsPerSecond = float64(p.Stats.Reads.Total().OK-b.Reads.Total().OK) / seconds
		}
	}
	return rows
}
