package test

import (
	"context"
	"fmt"
	"strings"

	"github.com/skiffdb/skiff/bulk"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/table"
)

// importRows runs package bulk at node 0: with plain batches, and then with the transactions that a
// table with its own handle needs. prefix must have no slash, which marks the keys of the clients.
func (m *mixed) importRows(prefix string) {
	m.t.Helper()
	const rows = 4000 // more than one batch
	ctx, db := testmode.Context(m.t), m.DB(0)
	typed := table.New[int, int](db.InBackground(), prefix+"typed ")

	require.NoError(m.t, bulk.Run(ctx, db, func(_ context.Context, w *bulk.Writer) error {
		for i := range rows {
			if err := w.Put([]byte(prefix+"last"), fmt.Append(nil, i, strings.Repeat(" ", 100))); err != nil {
				return err
			}
		}
		for i := range 10 {
			if err := typed.WithWriter(w).Put(i, i); err != nil {
				return err
			}
		}
		return nil
	}))

	last, err := db.Get([]byte(prefix+"last"), nil)
	if got := strings.TrimSpace(string(last)); got != fmt.Sprint(rows-1) {
		m.t.Errorf("the last of the writes to one key is %q (%v), want %d", got, err, rows-1)
	}
	if got, err := typed.Count(ctx, table.Range[int]{}); got != 10 {
		m.t.Errorf("the table has %d rows (%v), want 10", got, err)
	}
}
