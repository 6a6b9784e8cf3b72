package data

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// sizeTableRows is the number of prefixes in the table. JSON output lists all measured prefixes.
const sizeTableRows = 20

func NewSizesCmd(e *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "sizes [PREFIX]",
		Short: "Estimate disk usage by key prefix",
		Long: `Estimate the disk usage of keys on one node, like du. Keys are grouped by their prefix up to the
first --separator after PREFIX. A key without the separator has a row of its own.

The table has the 20 largest prefixes, the rest, and the total. JSON has up to 1,000 prefixes, the
largest first. The command bisects the key space by size, so it is fast with any number of keys and
finds a large prefix wherever it sorts. It measures at most 1,000 prefixes, and says so if it may
have missed one that belongs in the table.

Sizes are rounded to whole blocks, 16 KiB by default. Recent writes count as 0 until they are flushed
to a table file. Deleted data counts until it is compacted, see "skiff compact".

For an admin, the secondary indexes of the tables within PREFIX follow, each with its size and its
number of unindexed rows. The total does not include them. In JSON they have "table" and "index"
instead of "prefix".`,
		Example: `  skiff sizes
  skiff sizes user/
  skiff sizes --separator :
  skiff sizes -o jsonl`,
		Args: cobra.MaximumNArgs(1),
	}

	keys := cli.NewKeyParser(cmd)
	keys.AllKeysAdvice = "to measure all keys, leave it out"
	separator := cmd.Flags().String("separator", "/",
		"`text` that ends a prefix, such as : for keys like user:1; hexadecimal with --hex-keys")
	c := cli.NewReader(e, cmd)

	cmd.RunE = cli.TableOrJSON.Run(func(cmd *cobra.Command, args []string, format string) (err error) {
		query := sizeQuery{separator: []byte(*separator), top: maxPrefixes}
		if format == "table" {
			query.top = sizeTableRows
		}

		if len(args) > 0 {
			if query.prefix, err = keys.ParsePrefix("PREFIX", args[0]); err != nil {
				return err
			}
		}
		if cmd.Flags().Changed("separator") {
			if query.separator, err = keys.Parse(*separator); err != nil {
				return fmt.Errorf("--separator: %w", err)
			}
		}

		var usage diskUsage
		var indexes []indexRow
		err = c.Session(cmd.Context(), func(db *skiff.DB) (err error) {
			usage, err = reopen.Value(func() (diskUsage, error) { return query.run(cmd.Context(), db) })
			if err != nil {
				return err
			}

			ctx, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
			defer cancel()
			indexes, err = listIndexes(ctx, db, query.prefix)
			return err
		})
		if err != nil {
			return err
		}

		if format != "table" {
			return printSizesAsJSON(e, format, usage.rows, indexes)
		}
		if err := printSizeTable(e, usage, query.separator); err != nil {
			return err
		}
		return printIndexTable(e, indexes)
	})
	return cmd
}

func printSizesAsJSON(e *cli.Env, format string, prefixes []sizeRow, indexes []indexRow) error {
	rows := []json.Marshaler{}
	for _, r := range prefixes {
		rows = append(rows, r)
	}
	for _, r := range indexes {
		rows = append(rows, r)
	}
	return cli.PrintRows(e.Stdout, format, rows, "", nil)
}

// printSizeTable prints the largest prefixes, the rest and the total. Notes on the accuracy go to
// standard error.
func printSizeTable(e *cli.Env, usage diskUsage, separator []byte) error {
	top := usage.rows[:min(len(usage.rows), sizeTableRows)]
	complete := usage.complete && len(top) == len(usage.rows) // the table has every prefix
	if !complete {
		top = slices.DeleteFunc(slices.Clone(top), func(r sizeRow) bool { return r.bytes == 0 })
	}

	var lines []string
	rest := usage.total
	for _, r := range top {
		lines = append(lines,
			cli.SizeCell(r.bytes)+"\t"+string(cli.AppendTSV(nil, records.Record{Key: r.prefix, KeyOnly: true})))
		rest -= r.bytes
	}
	if !complete || rest > 0 {
		lines = append(lines, cli.SizeCell(max(rest, 0))+"\t(rest)") // a concurrent compaction can make rest negative
	}
	lines = append(lines, cli.SizeCell(usage.total)+"\t(total)")

	if err := cli.PrintRows(e.Stdout, "table", lines, "SIZE\tKEYS", func(line string) string {
		return line
	}); err != nil {
		return err
	}

	switch {
	case usage.total == 0 && len(usage.rows) > 0:
		fmt.Fprintln(e.Stderr, `these keys are too recent or too small to measure; "skiff compact" flushes recent writes`)
	case usage.missed > 0: // the search gave up; missed bounds each unmeasured prefix
		fmt.Fprintf(e.Stderr, "stopped after %d prefixes; each of the others is at most %s\n",
			maxPrefixes, cli.SizeCell(usage.missed))
	}
	isKey := func(r sizeRow) bool { return !bytes.HasSuffix(r.prefix, separator) }
	if !complete && slices.ContainsFunc(top, isKey) {
		fmt.Fprintf(e.Stderr, "keys without %q have rows of their own, rounded to whole blocks; group them with --separator\n",
			separator)
	}
	return nil
}

// sizeRow is the estimated size of the keys that begin with a prefix.
type sizeRow struct {
	prefix []byte
	bytes  int64
}

// MarshalJSON encodes the row by hand, because a prefix that is not UTF-8 becomes "prefix_b64".
func (r sizeRow) MarshalJSON() ([]byte, error) {
	row := append(records.AppendField([]byte{'{'}, "prefix", r.prefix), `,"bytes":`...)
	return append(strconv.AppendInt(row, r.bytes, 10), '}'), nil
}
