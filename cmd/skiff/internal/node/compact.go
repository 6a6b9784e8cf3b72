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
		Short: "Give the space of deleted data back, on all members",
		Long: `Compact the data of all members, one after the other, so that they give the space of deleted and replaced
values back. It rewrites all data, and takes minutes for many gigabytes. Members go on working.`,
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
			err := c.At(cmd.Context(), m.Address, func(db *skiff.DB) error {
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
