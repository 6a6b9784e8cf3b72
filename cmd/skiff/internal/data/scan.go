package data

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"github.com/syndtr/goleveldb/leveldb/iterator"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

func NewScanCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "scan",
		Short: "Print keys and values in key order",
		Long: `Print keys and values in key order, from one snapshot. The default output is TSV
with escapes, and has no TTLs. -o raw does not escape. JSON also has "expires"
for a key with a TTL or a lease; see 'skiff get'. To copy keys with their
deadlines, pass the output of -o jsonl to 'skiff load'.

Keys can contain any bytes. To pass them to another command, use --keys-only -0
with 'xargs -0', as in the examples.

To paginate, pass the last key of a page as --after, or as --to with --reverse.

--count prints the number of keys instead, at most --limit. It reads each key of
the range, but no values.`,
		Example: `  skiff scan --prefix user/
  skiff scan --from a --to n --limit 10
  skiff scan --reverse --limit 1
  skiff scan --after user/17 --limit 100
  skiff scan --prefix user/ --count
  skiff scan --keys-only -o hex
  skiff scan --prefix user/ --keys-only -0 | xargs -0 -r skiff del --if-present --
  skiff scan --prefix user/ -o jsonl >users.jsonl && skiff load users.jsonl --node OTHER`,
		Args: cobra.NoArgs,
	}

	keys := cli.NewKeyRange(cmd)
	var o scanOptions
	cmd.Flags().IntVar(&o.limit, "limit", 0, "at most `n` keys (0: all)")
	cmd.Flags().BoolVar(&o.reverse, "reverse", false, "scan in descending key order")
	cmd.Flags().BoolVar(&o.keysOnly, "keys-only", false, "print keys without values")
	cmd.Flags().BoolVarP(&o.null, "null", "0", false, "with --keys-only: print keys unescaped and NUL-terminated")
	cmd.Flags().BoolVar(&o.count, "count", false, "print only the number of keys")
	c := cli.NewReader(e, cmd)

	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		format, err := o.outputFormat(cmd)
		if err != nil {
			return err
		}
		if o.limit < 0 {
			return cli.Usagef("--limit %d is negative", o.limit)
		}
		slice, err := keys.Parse()
		if err != nil {
			return err
		}

		return c.Session(cmd.Context(), func(db *skiff.DB) error {
			iterate := db.NewIterator
			if o.keysOnly || o.count {
				iterate = db.NewKeyIterator
			}
			open := func() iterator.Iterator { return iterate(slice, nil) }

			if o.count {
				return reopen.Do(func() error { return o.printCount(cmd.Context(), e.Stdout, format, open) })
			}
			return o.printRecords(cmd.Context(), e, format, open)
		})
	}
	return cmd
}

// scanOptions holds the flags of "scan", except for the key range.
type scanOptions struct {
	limit                          int // 0 means all
	reverse, keysOnly, null, count bool
}

// outputFormat returns the format that the flags select, or an error if they contradict each other.
func (o scanOptions) outputFormat(cmd *cobra.Command) (string, error) {
	if o.count {
		if o.null {
			return "", cli.Usagef("--count prints no keys, so it cannot be used with --null")
		}
		return cli.OutputFormat(cmd, "table", "raw", "json", "jsonl")
	}
	format, err := cli.OutputFormat(cmd, "table", "raw", "hex", "json", "jsonl")
	if err != nil || !o.null {
		return format, err
	}
	if !o.keysOnly || format != "raw" && cmd.Flag("output").Changed {
		return "", cli.Usagef("--null needs --keys-only, and has a format of its own")
	}
	return "raw", nil
}

func (o scanOptions) printRecords(
	ctx context.Context, e *cli.Env, format string, open func() iterator.Iterator,
) error {
	first, next := iterator.Iterator.First, iterator.Iterator.Next
	if o.reverse {
		first, next = iterator.Iterator.Last, iterator.Iterator.Prev
	}

	it := reopen.Iterator(open, first)
	defer it.Release()
	out := cli.NewRecordWriter(e.Stdout, format)
	if o.null {
		out.End = 0
	}
	if err := writeRecords(ctx, out, it, next, o.limit, o.keysOnly); err != nil {
		return err
	}
	if err := out.Close(); err != nil {
		return err
	}

	mayBeLoaded := format == "table" && !o.keysOnly && !cli.IsTerminal(e.Stdout)
	if mayBeLoaded && out.Expiring > 0 {
		fmt.Fprintf(e.Stderr, "warning: TSV has no TTLs, so a load would make %d of these keys permanent; "+
			"-o jsonl keeps their deadlines\n", out.Expiring)
	}
	return nil
}

// printCount prints the number of keys. It prints nothing if the scan fails, since a partial count
// looks like a result.
func (o scanOptions) printCount(ctx context.Context, w io.Writer, format string, open func() iterator.Iterator) error {
	it := open()
	defer it.Release()

	var count int64
	for (o.limit == 0 || count < int64(o.limit)) && it.Next() {
		if err := ctx.Err(); err != nil {
			return err
		}
		count++
	}
	if err := it.Error(); err != nil {
		return err
	}

	if format == "json" || format == "jsonl" {
		return cli.PrintJSON(w, map[string]int64{"count": count})
	}
	_, err := fmt.Fprintln(w, count)
	return err
}

// writeRecords writes at most limit records, from an iterator's position on. A limit of 0 means all.
func writeRecords(
	ctx context.Context, out *cli.RecordWriter, it iterator.Iterator, next func(iterator.Iterator) bool,
	limit int, keysOnly bool,
) error {
	for ok := it.Valid(); ok; ok = next(it) {
		if err := ctx.Err(); err != nil {
			return err
		}
		r := records.Record{Key: it.Key(), Value: it.Value(), KeyOnly: keysOnly, Expiry: records.ExpiryAt(it)}
		if err := out.Write(r); err != nil {
			return err
		}
		if out.Written == limit {
			break
		}
	}
	return it.Error()
}
