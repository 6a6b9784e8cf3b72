package client_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// TestScanReplyOutsideOfRange makes the node return keys outside the requested range. The client's
// iterator must return an error. It must neither panic nor return those keys as if they were in its
// key space.
func TestScanReplyOutsideOfRange(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		const addr = "/ip4/10.0.0.1/tcp/9490"
		network := memnet.New()
		var key []byte
		changed := clustertest.WithClientHandler(ctx, func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				if method == protocol.MethodScan {
					return msgpack.Marshal(&protocol.ScanReply{Pairs: []protocol.Pair{{Key: key, Version: 1}}})
				}
				return serve(ctx, method, payload)
			}
		})

		clustertest.StartNode(t, changed, addr, skiff.Options{InMemory: true, Transport: network.Host(addr)})
		db, err := skiff.Dial(ctx, []string{addr}, skiff.DialOptions{Transport: network.Host("client")})
		require.NoError(t, err)
		defer db.Close()

		for _, key = range [][]byte{{}, []byte("\x00system"), []byte("\x02extension")} {
			it := db.NewIterator(nil, nil)
			if it.First() || it.Error() == nil {
				t.Errorf("for a reply with %q, the iterator returns %q, %v, want no key and an error", key, it.Key(), it.Error())
			}
			it.Release()
		}
	})
}

// In both directions, a client can tell from a scan's last chunk that the scan is complete, without
// another request.
func TestScanEndsWithItsLastPair(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const addr = "/ip4/10.0.0.1/tcp/9490"
		network := memnet.New()
		var requests, empty atomic.Int64
		counted := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				reply, err := serve(ctx, method, payload)
				if method == protocol.MethodScan {
					requests.Add(1)
					if page, err := protocol.DecodeScan(reply); err == nil && len(page.Pairs) == 0 {
						empty.Add(1)
					}
				}
				return reply, err
			}
		})

		clustertest.StartNode(t, counted, addr, skiff.Options{InMemory: true, Transport: network.Host(addr)})
		db, err := skiff.Dial(t.Context(), []string{addr}, skiff.DialOptions{Transport: network.Host("client")})
		require.NoError(t, err)
		defer db.Close()

		for present := 0; present < 3000; present = 3*present + 1 {
			var batch leveldb.Batch
			for i := range present {
				batch.Put(fmt.Appendf(nil, "%05d", i), make([]byte, 100))
			}
			require.NoError(t, db.Write(&batch, nil))

			for _, name := range []string{"forward", "backward", "keys forward", "keys backward"} {
				requests.Store(0)
				empty.Store(0)
				open := db.NewIterator
				if strings.HasPrefix(name, "keys") {
					open = db.NewKeyIterator
				}
				it := open(nil, nil)
				start, step := it.First, it.Next
				if strings.HasSuffix(name, "backward") {
					start, step = it.Last, it.Prev
				}

				found := 0
				for ok := start(); ok; ok = step() {
					found++
				}

				if found != present || it.Error() != nil {
					t.Errorf("%s: got %d pairs, %v, want %d", name, found, it.Error(), present)
				}
				if present > 0 && empty.Load() > 0 {
					t.Errorf("%s: got %d empty replies for %d pairs, want none", name, empty.Load(), present)
				}
				if present < 100 && requests.Load() != 1 {
					t.Errorf("%s: got %d requests for %d pairs, want 1", name, requests.Load(), present)
				}
				if step() {
					t.Errorf("%s: got one more pair after the last of %d, want none", name, present)
				} else if found > 0 && !start() {
					t.Errorf("%s: after the last of %d pairs, the iterator cannot start again: %v", name, present, it.Error())
				}
				it.Release()
			}
		}
	})
}

// Listing folders by seeking past each one takes no more requests than reading every key.
func TestSkipScan(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		db, batch := clustertest.Dial(c), new(leveldb.Batch)
		for i := range 600 {
			batch.Put(fmt.Appendf(nil, "%03d/%d", i/3, i%3), make([]byte, 2000))
		}
		require.NoError(t, db.Write(batch, nil))

		const roundTrip = 10 * time.Millisecond
		c.Net.SetLinks(memnet.Link{Delay: roundTrip / 2})

		roundTrips := func(want int, step func(iterator.Iterator) bool) int {
			begun, n := time.Now(), 0
			it := db.NewKeyIterator(nil, nil)
			defer it.Release()
			for ok := it.First(); ok; ok = step(it) {
				n++
			}
			if n != want || it.Error() != nil {
				t.Fatalf("got %d keys and %v, want %d", n, it.Error(), want)
			}
			return int(time.Since(begun) / roundTrip)
		}

		all := roundTrips(600, iterator.Iterator.Next)
		if got := roundTrips(200, func(it iterator.Iterator) bool { return it.Seek(util.BytesPrefix(it.Key()[:4]).Limit) }); got > all {
			t.Errorf("got %d round trips, want at most the %d of a full scan", got, all)
		}
	})
}
