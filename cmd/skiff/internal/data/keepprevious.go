package data

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

func NewKeepPreviousCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "keep-previous PREFIX... | keep-previous --all-keys | keep-previous --none",
		Short: "Choose the keys whose previous values watches can return",
		Long: `From now on, keep the previous values of keys with these prefixes, for
'skiff watch --previous'. A different list replaces the earlier one, and discards
all values kept so far.`,
		Example: `  skiff keep-previous order/ price/
  skiff keep-previous --none`,
	}

	allKeys := cmd.Flags().Bool("all-keys", false, "keep the previous values of all keys")
	none := cmd.Flags().Bool("none", false, "keep no previous values, and discard those kept so far")
	cmd.MarkFlagsMutuallyExclusive("all-keys", "none")
	keys := cli.NewKeyParser(cmd)
	c := cli.NewClient(e, cmd, cli.RequestTimeout)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		prefixes, err := keys.ParsePrefixes("PREFIX", args)
		switch {
		case err != nil:
			return err
		case (len(prefixes) > 0) == (*allKeys || *none): // both or neither
			return cli.Usagef("name prefixes, or use one of --all-keys and --none")
		case *allKeys:
			prefixes = [][]byte{{}}
		}

		return c.Cluster(cmd.Context(), func(ctx context.Context, cluster skiff.Cluster) error {
			return cluster.KeepPrevious(ctx, prefixes...)
		})
	}
	return cmd
}
