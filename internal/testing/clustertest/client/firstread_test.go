package client_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/table"
)

// A table's first read travels with the request that opens its view. A node before version 0.14.0
// refuses that, and is asked only once.
func TestFirstRead(t *testing.T) {
	t.Parallel()
	for _, old := range []bool{false, true} {
		clustertest.Bubble(t, func(t *testing.T) {
			const plainOpen, roundTrip = 4 + 8 + 1, 10 * time.Millisecond
			var refused atomic.Int64
			ctx := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
				return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
					if old && method == protocol.MethodOpenView && len(payload) > plainOpen {
						refused.Add(1)
						return nil, protocol.EncodeError(protocol.ErrMalformed)
					}
					return serve(ctx, method, payload)
				}
			})
			n, network := clustertest.StartSingleNode(t, ctx, nil)
			db, err := skiff.Dial(ctx, []string{n.Address()}, skiff.DialOptions{Transport: network.Host("client")})
			require.NoError(t, err)
			defer db.Close()
			rows := table.New[int, string](db.Extension("test"), "row/")
			var keys []int // of more than one page
			for key := range 40 {
				require.NoError(t, rows.Put(ctx, key, strings.Repeat("v", 20<<10)))
				keys = append(keys, key)
			}
			require.NoError(t, db.Put([]byte("k"), nil, nil)) // opens the session for small writes
			network.SetLinks(memnet.Link{Delay: roundTrip / 2})
			check := func(what string, trips int, call func() bool) {
				t.Helper()
				begun := time.Now()
				if !call() {
					t.Errorf("%s: wrong result", what)
				}
				if took := int(time.Since(begun) / roundTrip); !old && trips > 0 && took != trips {
					t.Errorf("%s: %d round trips, want %d", what, took, trips)
				}
			}
			for limit, trips := range map[int]int{0: 0, 1: 1, 20: 1, 30: 0, 40: 0, 50: 0} {
				for _, reverse := range []bool{false, true} {
					r, want := table.Range[int]{Limit: limit, Reverse: reverse}, slices.Clone(keys)
					if reverse {
						slices.Reverse(want)
					}
					if limit > 0 {
						want = want[:min(limit, len(want))]
					}
					check(fmt.Sprint("Scan ", r), trips, func() bool {
						var got []int
						for row, err := range rows.Scan(ctx, r) {
							require.NoError(t, err)
							got = append(got, row.Key)
						}
						return slices.Equal(got, want)
					})
					check(fmt.Sprint("Count ", r), trips, func() bool {
						n, err := rows.Count(ctx, r)
						return err == nil && int(n) == len(want)
					})
				}
			}
			check("GetMany", 1, func() bool {
				got, err := rows.GetMany(ctx, 3, 99, 1)
				return err == nil && len(got) == 2 && got[1].Key == 1
			})
			for key, want := range map[int]string{1: "true", 99: "false"} {
				check("Update", 2, func() bool {
					got, err := rows.Update(ctx, key, func(_ string, found bool) (string, error) { return fmt.Sprint(found), nil })
					return err == nil && got == want
				})
			}
			time.Sleep(roundTrip)
			synctest.Wait()
			if held, open := n.Clients.MemoryHeld(), n.Stats().Views.Clients.Open; held != 0 || open != 0 {
				t.Errorf("the node holds %d bytes and %d views, want none", held, open)
			}
			if old && refused.Load() != 1 {
				t.Errorf("the node has refused %d requests, want 1", refused.Load())
			}
		})
	}
}
