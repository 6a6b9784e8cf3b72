package data

import (
	"context"

	"github.com/spf13/cobra"
	"github.com/syndtr/goleveldb/leveldb/iterator"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
)

func NewScanCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "scan",
		Short: "Print keys and values in key order",
		Long: `Print keys and values in key order, from one snapshot. The default output is TSV
with escapes, which 'skiff load --format tsv' reads. -o raw does not escape.

Keys can contain any bytes. To pass them to another command, use --keys-only -0
with 'xargs -0', as in the examples.

To paginate, pass the last key of a page as --after, or as --to with --reverse.`,
		Example: `  skiff scan --prefix user/
  skiff scan --from a --to n --limit 10
  skiff scan --reverse --limit 1
  skiff scan --after user/17 --limit 100
  skiff scan --keys-only -o hex
  skiff scan --prefix user/ --keys-only -0 | xargs -0 -r skiff del --if-present --
  skiff scan --prefix user/ -o jsonl | skiff load - --node OTHER`,
		Args: cobra.NoArgs,
	}
	keys := cli.NewKeyRange(cmd)
	limit := cmd.Flags().Int("limit", 0, "at most `n` keys (0: all)")
	reverse := cmd.Flags().Bool("reverse", false, "scan in descending key order")
	keysOnly := cmd.Flags().Bool("keys-only", false, "print keys without values")
	null := cmd.Flags().BoolP("null", "0", false, "with --keys-only: print keys unescaped and NUL-terminated")
	c := cli.NewReader(e, cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		format, err := cli.OutputFormat(cmd, "table", "raw", "hex", "json", "jsonl")
		if err != nil {
			return err
		}
		if *null {
			if !*keysOnly || format != "raw" && cmd.Flag("output").Changed {
				return cli.Usagef("--null needs --keys-only, and has a format of its own")
			}
			format = "raw"
		}
		if *limit < 0 {
			return cli.Usagef("--limit %d is negative", *limit)
		}
		slice, err := keys.Parse()
		if err != nil {
			return err
		}
		return c.Session(cmd.Context(), func(db *skiff.DB) error {
			out := cli.NewRecordWriter(e.Stdout, format)
			if *null {
				out.End = 0
			}
			iterate := db.NewIterator
			if *keysOnly {
				iterate = db.NewKeyIterator
			}
			it := iterate(slice, nil)
			defer it.Release()
			if err := writeRecords(cmd.Context(), out, it, newScanDirection(*reverse), *limit, *keysOnly); err != nil {
				return err
			}
			return out.Close()
		})
	}
	return cmd
}

// scanDirection holds the functions that move an iterator to the first record of a scan, and to the
// next record.
type scanDirection struct{ first, next func(iterator.Iterator) bool }

func newScanDirection(reverse bool) scanDirection {
	if reverse {
		return scanDirection{iterator.Iterator.Last, iterator.Iterator.Prev}
	}
	return scanDirection{iterator.Iterator.First, iterator.Iterator.Next}
}

// writeRecords writes at most limit records from an iterator. A limit of 0 means all.
func writeRecords(ctx context.Context, out *cli.RecordWriter, it iterator.Iterator, s scanDirection, limit int, keysOnly bool) error {
	for ok := s.first(it); ok; ok = s.next(it) {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := out.Write(records.Record{Key: it.Key(), Value: it.Value(), KeyOnly: keysOnly}); err != nil {
			return err
		}
		if out.Written == limit {
			break
		}
	}
	return it.Error()
}
