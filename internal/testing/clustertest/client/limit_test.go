package client_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// At MaxClients, a new client evicts an idle connection, whose client reconnects transparently. If
// no connection is idle, the new client is refused with the reason, and the existing clients keep
// working.
func TestMaxClients(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
		defer cancel()
		const most = 5
		const aWhile = 400 * time.Millisecond // time after which a connection counts as idle
		n, network := clustertest.StartSingleNode(t, ctx, func(o *skiff.Options) { o.MaxClients = most })
		require.NoError(t, n.DB().Put([]byte("k"), []byte("v"), nil))

		var clients []*skiff.DB
		dial := func() error {
			db, err := skiff.Dial(ctx, []string{clustertest.SingleNodeAddr}, skiff.DialOptions{
				Transport:         network.Host("client"),
				InactivityTimeout: time.Hour,
			})
			if err == nil {
				clients = append(clients, db)
			}
			return err
		}
		defer func() {
			for _, db := range clients {
				require.NoError(t, db.Close())
			}
		}()

		for range 3 * most {
			time.Sleep(aWhile)
			require.NoError(t, dial())
		}

		for i, db := range clients {
			time.Sleep(aWhile)
			if v, err := db.Get([]byte("k"), nil); err != nil || string(v) != "v" {
				t.Errorf("client %d: got %q, %v, want 'v'", i, v, err)
			}
		}
		synctest.Wait()
		if got := n.Stats().Clients; got.Connections != most || got.Refused != 0 {
			t.Errorf("got %+v, want %d connections, and none refused", got, most)
		}

		var snapshots []*skiff.Snapshot
		for _, db := range clients[:most] {
			time.Sleep(aWhile)
			s, err := db.GetSnapshot()
			require.NoError(t, err)
			snapshots = append(snapshots, s)
		}

		time.Sleep(time.Minute)
		if err := dial(); !errors.Is(err, skiff.ErrPeerRefused) || !strings.Contains(err.Error(), "takes no more") {
			t.Errorf("one more: %v, want %v", err, skiff.ErrPeerRefused)
		}

		for i, s := range snapshots {
			if v, err := s.Get([]byte("k"), nil); err != nil || string(v) != "v" {
				t.Errorf("snapshot %d: got %q, %v, want 'v'", i, v, err)
			}
			s.Release()
		}

		time.Sleep(time.Minute)
		require.NoError(t, dial())
		if got := n.Stats().Clients; got.Connections != most || got.Refused == 0 {
			t.Errorf("%+v, want %d connections, and some refused", got, most)
		}
	})
}

// A connection that is transferring a large value is not idle, no matter how long the transfer
// takes.
func TestLargeReplyIsNotIdle(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
		defer cancel()
		n, network := clustertest.StartSingleNode(t, ctx, func(o *skiff.Options) { o.MaxClients = 1 })
		require.NoError(t, n.DB().Put([]byte("large"), make([]byte, 2<<20), nil))
		network.SetLinks(memnet.Link{Bandwidth: 200e3})
		conn := rpc.NewConn(clustertest.DialRaw(t, ctx, network, clustertest.SingleNodeAddr), rpc.MaxRequests, errs.ContextError)
		defer conn.Close()
		got := make(chan error)
		go func() {
			_, err := conn.Call(ctx, protocol.MethodGet,
				protocol.WithDeadline(ctx, append([]byte{byte(skiff.StaleReads)}, clustertest.Name("large")...)))
			got <- err
		}()
		time.Sleep(5 * time.Second)
		_ = clustertest.DialRaw(t, ctx, network, clustertest.SingleNodeAddr).Close() // all connections are in use
		require.NoError(t, <-got)
	})
}
