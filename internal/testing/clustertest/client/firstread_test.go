package client_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/table"
)

// meteredTable is a client's table on a single node, which counts the client's reads.
type meteredTable struct {
	*table.Table[int, string]
	keys []int

	reads, readBytes atomic.Int64
}

// withMeteredTable runs a test on a table of count rows. Afterwards the node must hold nothing for
// the client.
func withMeteredTable(t *testing.T, count, valueSize int, test func(*testing.T, *meteredTable)) {
	clustertest.Bubble(t, func(t *testing.T) {
		m := new(meteredTable)
		n, network := clustertest.StartSingleNode(t, clustertest.WithClientHandler(t.Context(), m.meter), nil)
		client, err := skiff.Dial(t.Context(), []string{n.Address()}, skiff.DialOptions{Transport: network.Host("client")})
		require.NoError(t, err)
		defer client.Close()

		db := client.Extension("test") // a first read must use the handle's key space
		m.Table = table.New[int, string](db, "row/")
		for key := range count {
			m.keys = append(m.keys, key)
		}
		require.NoError(t, db.Update(t.Context(), func(tx *skiff.Tx) error {
			for _, key := range m.keys {
				require.NoError(t, m.WithTx(tx).Put(key, strings.Repeat("v", valueSize)))
			}
			return nil
		}))

		m.reads.Store(0)
		test(t, m)

		synctest.Wait()
		if usage, open := n.Clients.MemoryUsage(), n.Stats().Views.Clients.Open; usage != 0 || open != 0 {
			t.Errorf("the node holds %d bytes and %d views, want none", usage, open)
		}
	})
}

func (m *meteredTable) meter(serve wire.Handler) wire.Handler {
	return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
		reply, err := serve(ctx, method, payload)
		switch method {
		case protocol.MethodOpenView, protocol.MethodViewGet, protocol.MethodViewGetMany, protocol.MethodScan:
			m.reads.Add(1)
			m.readBytes.Add(int64(len(reply)))
		}
		return reply, err
	}
}

// wantOneRead checks the requests since its last call.
func (m *meteredTable) wantOneRead(t *testing.T, what string, maxBytes int) {
	t.Helper()
	reads := m.reads.Swap(0)
	size := m.readBytes.Swap(0)
	if reads != 1 || size > int64(maxBytes) {
		t.Errorf("%s: got %d requests for %d bytes, want 1 for at most %d", what, reads, size, maxBytes)
	}
}

// wantScan checks that a scan returns what r selects from keys by its direction and its limit. It
// returns the number of those rows.
func wantScan(t *testing.T, scan iter.Seq2[table.Row[int, string], error], r table.Range[int], keys []int) int {
	t.Helper()
	want := slices.Clone(keys)
	if r.Reverse {
		slices.Reverse(want)
	}
	if r.Limit > 0 {
		want = want[:min(r.Limit, len(want))]
	}
	var got []int
	for row, err := range scan {
		require.NoError(t, err)
		got = append(got, row.Key)
	}
	if !slices.Equal(got, want) {
		t.Errorf("%+v: got the keys %v, want %v", r, got, want)
	}
	return len(want)
}

func (m *meteredTable) wantCount(t *testing.T, r table.Range[int], want int) {
	t.Helper()
	if got, err := m.Count(t.Context(), r); err != nil || got != int64(want) {
		t.Errorf("%+v: got the count %d, %v, want %d", r, got, err, want)
	}
}

func TestFirstReadFetchesOnlyWhatIsAskedFor(t *testing.T) {
	t.Parallel()
	const valueSize, rowSize = 200, 250
	withMeteredTable(t, 2100, valueSize, func(t *testing.T, m *meteredTable) {
		ctx := t.Context()
		for _, r := range []table.Range[int]{{To: new(0)}, {To: new(10)}, {Limit: 1}, {Limit: 100}, {Limit: 2000}} {
			keys := m.keys
			if r.To != nil {
				keys = keys[:*r.To]
			}
			for reverse, beforeFirst := range map[bool]int{false: -1, true: len(keys)} {
				r.Reverse = reverse
				rows := wantScan(t, m.Scan(ctx, r), r, keys)
				maxBytes := (rows + 1) * rowSize
				m.wantOneRead(t, fmt.Sprintf("Scan %+v", r), maxBytes)
				wantScan(t, m.ScanAfter(ctx, beforeFirst, r), r, keys)
				m.wantOneRead(t, fmt.Sprintf("ScanAfter %+v", r), maxBytes)
				m.wantCount(t, r, rows)
				m.wantOneRead(t, fmt.Sprintf("Count %+v", r), maxBytes-rows*valueSize)
			}
		}

		for _, limit := range []int{0, 2001} {
			for range m.Scan(ctx, table.Range[int]{Limit: limit}) {
				break
			}
			m.wantOneRead(t, fmt.Sprint("a loop that breaks, with the limit ", limit), 17<<10)
		}

		if rows, err := m.GetMany(ctx, m.keys[:1000]...); err != nil || len(rows) != 1000 {
			t.Errorf("GetMany: got %d rows, %v, want 1000", len(rows), err)
		}
		m.wantOneRead(t, "GetMany", 1000*rowSize)

		for key, want := range map[int]string{7: "true", -7: "false"} {
			got, err := m.Update(ctx, key, func(_ string, found bool) (string, error) { return fmt.Sprint(found), nil })
			if err != nil || got != want {
				t.Errorf("Update of %d: found is %s, %v, want %s", key, got, err, want)
			}
			m.wantOneRead(t, "Update", rowSize)
		}
	})
}

// A slow function leaves its group, and continues in a transaction of its own.
func TestFirstReadOfSlowUpdate(t *testing.T) {
	t.Parallel()
	withMeteredTable(t, 1, 1, func(t *testing.T, m *meteredTable) {
		_, err := m.Update(t.Context(), 0, func(string, bool) (string, error) {
			time.Sleep(time.Second)
			return "slow", nil
		})
		if reads := m.reads.Load(); err != nil || reads != 2 {
			t.Errorf("got %d requests, %v, want one for each of two transactions", reads, err)
		}
	})
}

// The rows need several pages.
func TestScansContinueAfterFirstRead(t *testing.T) {
	t.Parallel()
	const rows, valueSize, firstPage = 40, 20 << 10, 26 // rows in 512 KiB
	withMeteredTable(t, rows, valueSize, func(t *testing.T, m *meteredTable) {
		for _, limit := range []int{0, 1, firstPage, firstPage + 1, rows, rows + 1} {
			for _, reverse := range []bool{false, true} {
				r := table.Range[int]{Limit: limit, Reverse: reverse}
				m.wantCount(t, r, wantScan(t, m.Scan(t.Context(), r), r, m.keys))
			}
		}
	})
}

func TestFirstReadNeedsPermission(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, authority := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"reader": {Read: clustertest.Prefixes("open/")}})
		ctx, db := t.Context(), c.As(authority, "reader")

		for prefix, want := range map[string]error{"open/": nil, "secret/": skiff.ErrDenied} {
			clustertest.MustPut(t, c.Node(0).DB(), prefix+"k", "1")
			rows := table.New[string, int](db, prefix)

			got := map[string]error{"Scan": errors.New("no row")}
			for _, err := range rows.Scan(ctx, table.Range[string]{}) {
				got["Scan"] = err
			}
			_, got["Count"] = rows.Count(ctx, table.Range[string]{})
			_, got["GetMany"] = rows.GetMany(ctx, "k")
			_, got["Update"] = rows.Update(ctx, "k", func(int, bool) (int, error) { return 0, table.Keep })

			for call, err := range got {
				if !errors.Is(err, want) {
					t.Errorf("%s of %s: got %v, want %v", call, prefix, err, want)
				}
			}
		}

		synctest.Wait()
		if open := c.Node(0).Stats().Views.Clients.Open; open != 0 {
			t.Errorf("%d views are open, want none", open)
		}
	})
}

func TestWrongFirstReadChangesNoResult(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, authority := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"reader": {Read: clustertest.Prefixes("open/")}})
		clustertest.MustPut(t, c.Node(0).DB(), "open/wanted", "right")
		clustertest.MustPut(t, c.Node(0).DB(), "open/other", "wrong")
		client := c.RawClient(authority, "reader")
		for _, guess := range []string{"open/other", "open/absent", "denied"} {
			first := &protocol.FirstRead{Method: protocol.MethodViewGet, Space: keyspace.Users, Keys: [][]byte{[]byte(guess)}}
			v, err := client.View(t.Context(), protocol.LinearizableReads, first)
			require.NoError(t, err)
			if got, _, err := v.Get(t.Context(), clustertest.Name("open/wanted"), nil); string(got) != "right" {
				t.Errorf("after the guess %s: got %q, %v, want \"right\"", guess, got, err)
			}
			v.Release()
		}
	})
}
