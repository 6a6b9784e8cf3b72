package data

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/internal/addon/records"
	"github.com/skiffdb/skiff/table"
)

// indexRow is a secondary index in the output of "skiff sizes".
type indexRow table.IndexInfo

// listIndexes returns the indexes of the tables within a prefix. A role that may not list indexes gets
// none, because it may still measure its keys.
func listIndexes(ctx context.Context, db *skiff.DB, prefix []byte) (rows []indexRow, _ error) {
	indexes, err := table.ListIndexes(ctx, db)
	if errors.Is(err, skiff.ErrDenied) {
		return nil, nil
	}

	for _, x := range indexes {
		if strings.HasPrefix(x.Prefix, string(prefix)) {
			rows = append(rows, indexRow(x))
		}
	}
	return rows, err
}

// printIndexTable prints a second table, unless there are no indexes.
func printIndexTable(e *cli.Env, indexes []indexRow) error {
	if len(indexes) == 0 {
		return nil
	}

	cell := func(text string) []byte { return cli.AppendTSV(nil, records.Record{Key: []byte(text), KeyOnly: true}) }
	fmt.Fprintln(e.Stdout)
	return cli.PrintRows(e.Stdout, "table", indexes, "SIZE\tTABLE\tINDEX\tUNINDEXED ROWS", func(x indexRow) string {
		name := string(cell(x.Name))
		if !x.Ready {
			name += " (not ready)"
		}
		return fmt.Sprintf("%s\t%s\t%s\t%d", cli.SizeCell(x.Size), cell(x.Prefix), name, x.Unindexed)
	})
}

// MarshalJSON encodes the row by hand, because a prefix that is not UTF-8 becomes "table_b64".
func (x indexRow) MarshalJSON() ([]byte, error) {
	row := records.AppendField([]byte{'{'}, "table", []byte(x.Prefix))
	row = records.AppendField(append(row, ','), "index", []byte(x.Name))
	return fmt.Appendf(row, `,"bytes":%d,"unindexed":%d,"ready":%t}`, x.Size, x.Unindexed, x.Ready), nil
}
