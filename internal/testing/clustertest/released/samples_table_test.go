package released_test

import (
	"net/netip"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/table"
)

// account is the row type of test/keepdata.
type account struct {
	Name    string `json:"name"`
	Balance int64
	Rate    float64
	Active  bool
	Photo   []byte
	Opened  time.Time
	Closed  time.Time
	Tags    []string
	Limits  map[string]int
	Years   map[int]string
	Parent  *account
}

// Rows decode with each value codec.
func checkTables(t *testing.T, s *sample) {
	opened := time.Date(2026, 1, 2, 15, 4, 5, 60, time.UTC)
	ada := account{
		Name:    "Ada",
		Balance: -1 << 60,
		Rate:    0.25,
		Active:  true,
		Photo:   []byte{0, 0xff},
		Opened:  opened,
		Tags:    []string{"a", "é"},
		Limits:  map[string]int{"day": 1, "week": 7, "year": 365},
		Years:   map[int]string{-1: "before", 2026: "now"},
		Parent:  &account{Name: "Anne"},
	}

	db := s.start(t, "node").DB()
	wantRows(t, table.New[int64, account](db, "json/"), []int64{-7, 7}, ada, account{})
	wantRows(t, table.New[string, account](db, "msgpack/").WithValues(table.Msgpack[account]{}),
		[]string{"ada", "zero"}, ada, account{})
	wantRows(t, table.New[time.Time, []byte](db, "raw/").WithValues(table.Raw{}), []time.Time{opened}, []byte{0, 0xff})
}

// Keys of the composite and binary types decode, and find their rows.
func checkTableKeys(t *testing.T, s *sample) {
	type pair = table.Pair[string, int]
	pairs := []pair{{First: "a", Second: -1}, {First: "a #%", Second: 2}}

	db := s.start(t, "node").DB()
	wantRows(t, table.New[pair, string](db, "pair/"), pairs, "plain", "escaped")
	wantRows(t, table.New[[2]byte, string](db, "bytes/"), [][2]byte{{0, 0xff}}, "bytes")
	wantRows(t, table.New[netip.Addr, string](db, "text/"), []netip.Addr{netip.IPv6Loopback()}, "text")
}

// wantRows checks that a scan returns these keys, and that an update of each key finds its value.
func wantRows[K, V any](t *testing.T, rows *table.Table[K, V], keys []K, values ...V) {
	t.Helper()
	ctx := clustertest.Context(t)

	var scanned []K
	for row, err := range rows.Scan(ctx, table.Range[K]{}) {
		require.NoError(t, err)
		scanned = append(scanned, row.Key)
	}
	wantEqual(t, "keys", scanned, keys)

	for i, key := range keys {
		_, err := rows.Update(ctx, key, func(value V, found bool) (V, error) {
			wantEqual(t, "the row exists", found, true)
			wantEqual(t, "value", value, values[i])
			return value, nil
		})
		require.NoError(t, err)
	}
}
