package data

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
)

func NewAppendCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "append PREFIX VALUE | append PREFIX - | append PREFIX --file FILE",
		Short: "Store a value under a new sequential key",
		Long: `Store a value under a new sequential key, and print the key: PREFIX followed by
20 characters. Each new key sorts after all earlier ones, from any client, so
'skiff scan --prefix PREFIX' lists the values in append order. The value "-"
reads standard input, byte for byte.`,
		Example: `  skiff append event/ started
  skiff get "$(skiff append event/ stopped)"
  skiff scan --prefix event/`,
		Args: cobra.RangeArgs(1, 2),
	}

	file := cmd.Flags().String("file", "", "read the value from `file`")
	keys := cli.NewKeyParser(cmd)
	c := cli.NewWriter(e, cmd)

	cmd.RunE = cli.Formats{"raw", "table", "hex", "json", "jsonl"}.Run(func(
		cmd *cobra.Command, args []string, format string,
	) error {
		prefix, err := keys.ParseLiteral("PREFIX", args[0])
		if err != nil {
			return err
		}
		if err := c.Check(); err != nil {
			return err
		}
		value, err := cli.ReadValue(cmd.Context(), e, args[1:], *file, cmd.Flags().Changed("file"))
		if err != nil {
			return err
		}

		return c.Request(cmd.Context(), func(ctx context.Context, db *skiff.DB) error {
			key, err := db.Append(ctx, prefix, value)
			if err != nil {
				return err
			}

			if format == "json" {
				format = "jsonl" // one object, not an array
			}
			out := cli.NewRecordWriter(e.Stdout, format)
			if err := out.Write(records.Record{Key: key, KeyOnly: true}); err != nil {
				return err
			}
			return out.Close()
		})
	})
	return cmd
}
