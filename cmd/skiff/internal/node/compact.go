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
	"github.com/skiffdb/skiff/internal/base/syncutil"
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

// compactWhileAlive compacts the node that db is pinned to. That has no deadline, and a client
// retries without limit. So it gives up once the node has not responded for timeout.
func compactWhileAlive(ctx context.Context, db *skiff.DB, timeout time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	compacted := make(chan error, 1)
	go func() {
		defer cancel()
		compacted <- db.WithContext(ctx).CompactRange(util.Range{})
	}()
	for syncutil.Sleep(ctx, min(timeout, time.Second)) {
		probeCtx, cancelProbe := context.WithTimeout(ctx, timeout)
		_, err := db.Cluster().Limits(probeCtx) // needs neither the disk nor a leader
		timedOut := err != nil && errors.Is(probeCtx.Err(), context.DeadlineExceeded)
		cancelProbe()
		if timedOut {
			cancel()
			if <-compacted == nil {
				return nil
			}
			return fmt.Errorf("%w for %v during a compaction: %w", skiff.ErrUnreachable, timeout, err)
		}
	}
	return <-compacted
}
