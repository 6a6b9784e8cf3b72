package client_test

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A node responds to a ping no matter how many of the client's reads are pending. Otherwise the
// client would close the connection, and lose all its snapshots and iterators.
func TestPingWhileReadsWait(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		const addr, readers = "/ip4/10.0.0.1/tcp/9490", 2 * rpc.MaxRequests
		network := memnet.New()
		var waiting atomic.Int64
		full := make(chan struct{})
		changed := clustertest.WithClientHandler(ctx, func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				if method == protocol.MethodGet && waiting.Add(1) == rpc.MaxRequests {
					close(full)
				}
				return serve(ctx, method, payload)
			}
		})
		const peer = "/ip4/10.0.0.2/tcp/9490"
		both := []string{addr, peer}
		options := func(addr string) skiff.Options {
			return skiff.Options{InMemory: true, Transport: network.Host(addr), Peers: both}
		}
		node := clustertest.StartNode(t, changed, addr, options(addr))
		other := clustertest.StartNode(t, ctx, peer, options(peer))
		require.NoError(t, node.WaitReady(ctx))
		require.NoError(t, other.Stop(ctx)) // so that reads wait for a leader
		clustertest.Until(t, "there is no leader", func() bool { return node.Leader() == "" })

		conn := rpc.NewConn(clustertest.DialRaw(t, ctx, network, addr), rpc.MaxRequests, errs.ContextError)
		defer conn.Close()
		ask := func(ctx context.Context, method byte, payload []byte) error {
			_, err := conn.Call(ctx, method, protocol.WithDeadline(ctx, payload))
			return protocol.DecodeError(err)
		}
		view := make([]byte, 8)
		require.NoError(t, ask(ctx, protocol.MethodOpenView, append(view, byte(skiff.StaleReads))))

		patient, leave := context.WithCancel(ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer leave()
		for range readers {
			// This get blocks, because there is no leader.
			wg.Go(func() { _ = ask(patient, protocol.MethodGet, []byte{byte(skiff.LinearizableReads), 'k'}) })
		}
		select {
		case <-full:
		case <-time.After(10 * time.Second):
			t.Fatalf("the node serves only %d requests at a time, want %d", waiting.Load(), rpc.MaxRequests)
		}

		for range 3 {
			soon, cancel := context.WithTimeout(ctx, 10*time.Second)
			err := conn.Ping(soon)
			cancel()
			if err != nil {
				t.Fatalf("%d reads wait, and a ping gives %v", readers, err)
			}
		}

		leave()
		wg.Wait()
		if err := ask(ctx, protocol.MethodViewGet, append(view, 'k')); err != leveldb.ErrNotFound {
			t.Errorf("the snapshot answers with %v, want leveldb.ErrNotFound", err)
		}
	})
}
