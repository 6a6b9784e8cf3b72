package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func NewCompactCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "compact",
		Short: "Reclaim the disk space of deleted data on all members",
		Long: `Compact each member in turn, to reclaim the disk space of deleted and
overwritten values. Compaction rewrites all data, and takes minutes for many
gigabytes. Members keep serving requests, but on a slow disk a writer can fall
minutes behind. Run it in quiet hours.

A compaction may take longer than --timeout. A member that does not respond for
that long is reported, and the command continues with the next.`,
		Example: `  skiff compact`,
		Args:    cobra.NoArgs,
	}
	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		stats, err := c.MemberStats(cmd.Context())
		if err != nil {
			return err
		}
		var failed []error
		for _, m := range stats.Peers {
			err := c.DialPinned(cmd.Context(), m.Address, func(db *skiff.DB) error {
				return compactWhileAlive(cmd.Context(), db, c.Timeout)
			})
			if err == nil {
				fmt.Fprintf(e.Stderr, "compacted %s\n", m.Address)
			}
			failed = append(failed, err)
		}
		return errors.Join(failed...)
	}
	return cmd
}

// compactWhileAlive compacts the node that db is pinned to. It gives up once the node has not
// responded for timeout.
func compactWhileAlive(ctx context.Context, db *skiff.DB, timeout time.Duration) error {
	compact := func(ctx context.Context) error { return db.WithContext(ctx).CompactRange(util.Range{}) }
	probe := func(ctx context.Context) error {
		_, err := db.Cluster().Limits(ctx) // needs neither the disk nor a leader
		if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
			return fmt.Errorf("%w for %v during a compaction: %w", skiff.ErrUnreachable, timeout, err)
		}
		return nil
	}
	return cli.RunProbed(ctx, timeout, compact, probe)
}
