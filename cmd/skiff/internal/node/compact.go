package node

import (
	"errors"
	"fmt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/spf13/cobra"
	"github.com/syndtr/goleveldb/leveldb/util"
)

func NewCompactCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "compact",
		Short: "Reclaim the disk space of deleted data on all members",
		Long: `Compact each member in turn, to reclaim the disk space of deleted and
overwritten values. Compaction rewrites all data, and takes minutes for many
gigabytes. Members keep serving requests, but on a slow disk a writer can fall
minutes behind. Run it in quiet hours.`,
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
				return db.WithContext(cmd.Context()).CompactRange(util.Range{})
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
