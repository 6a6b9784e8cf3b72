package data

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func NewKeepPreviousCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "keep-previous [PREFIX]...",
		Short: "Choose the keys whose previous values watches can return",
		Long: `From now on, keep the previous values of keys with these prefixes, for
'skiff watch --previous'. A different list replaces the earlier one, and discards
all values kept so far. Without a PREFIX, no previous values are kept.`,
		Example: `  skiff keep-previous order/ price/`,
	}
	c := cli.NewClient(e, cmd, cli.RequestTimeout)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		prefixes := make([][]byte, len(args))
		for i, a := range args {
			prefixes[i] = []byte(a)
		}
		return c.Cluster(cmd.Context(), func(ctx context.Context, cluster skiff.Cluster) error {
			err := cluster.KeepPrevious(ctx, prefixes...)
			if err == nil && len(prefixes) == 0 {
				fmt.Fprintln(e.Stderr, "warning: no PREFIX is named, so the cluster keeps no previous values now")
			}
			return err
		})
	}
	return cmd
}
