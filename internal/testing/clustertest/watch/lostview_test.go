package watch_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The client buffers a change, and then loses its view before it has delivered any chunk.
func TestResyncLosesItsViewBeforeTheFirstChunk(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		var hasFailed atomic.Bool
		ctx := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				if method != protocol.MethodScan || hasFailed.Swap(true) {
					return serve(ctx, method, payload)
				}
				time.Sleep(time.Second)
				return nil, protocol.EncodeError(skiff.ErrNotRunning)
			}
		})
		n, network := clustertest.StartSingleNode(t, ctx, nil)

		db, err := skiff.Dial(t.Context(), []string{n.Address()}, skiff.DialOptions{Transport: network.Host("client")})
		require.NoError(t, err)
		defer db.Close()

		written := make(chan error, 1)
		time.AfterFunc(time.Second/2, func() { written <- db.Put([]byte("k"), []byte("v"), nil) }) // during the scan

		for commit, err := range db.Watch(clustertest.Context(t), nil, skiff.WithResync()) {
			require.NoError(t, err)
			if commit.Covers == nil || len(commit.Changes) != 1 {
				t.Errorf("the first commit is %+v, want a chunk with the new key", commit)
			}
			break
		}
		require.NoError(t, <-written)
	})
}
