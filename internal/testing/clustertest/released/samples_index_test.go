package released_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/table"
)

// Stored indexes answer reads, refuse duplicates, and follow later writes.
func checkIndexes(t *testing.T, s *sample) {
	ctx, db := t.Context(), s.start(t, "node").DB()
	rows := table.New[string, string](db, "user/")
	name := func(_, value string) []string { return strings.Fields(value)[:1] }
	tags := func(_, value string) []string { return strings.Fields(value)[1:] }

	// This handle could not build an index, so it must find the stored one.
	unwritable := rows.WithDB(db.While(skiff.IfPresent([]byte("absent"))))
	byName, err := table.OpenUnique(ctx, unwritable, "name", name)
	require.NoError(t, err)
	byTag, err := table.OpenIndex(ctx, unwritable, "tag", tags)
	require.NoError(t, err)

	wantTagged := func(tag, want string) {
		t.Helper()
		var keys []string
		for hit, err := range byTag.Scan(ctx, table.Equal(tag)) {
			require.NoError(t, err)
			keys = append(keys, hit.Key)
		}
		wantEqual(t, "rows with tag "+tag, strings.Join(keys, " "), want)
	}
	wantTagged("red", "built expiring marked put rewritten")
	wantTagged("\x00\x01", "put")

	for taken, holder := range map[string]string{"ada": "built", "bob": "put", "eve": "marked"} {
		row, err := byName.Get(ctx, taken)
		require.NoError(t, err)
		wantEqual(t, "row of "+taken, row.Key, holder)
		wantError(t, "take "+taken, rows.Put(ctx, "new", taken), skiff.ErrConflict)
	}

	_, err = rows.Update(ctx, "put", func(string, bool) (string, error) { return "di", nil })
	require.NoError(t, err)
	time.Sleep(afterExpiry)
	wantTagged("red", "built marked rewritten")
}
