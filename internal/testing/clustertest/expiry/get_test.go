package expiry_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/hook"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// The expiry of a key takes a client the one round trip and the permission of a get.
func TestClientGetsTheExpiryLikeAValue(t *testing.T) {
	const roundTrip = 100 * time.Millisecond
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1, skifftest.WithTLS())
		admin := c.DB(0)
		require.NoError(t, admin.Cluster().Grant(t.Context(), "app", skiff.Rights{Read: [][]byte{key}}))
		clustertest.MustPut(t, admin.WithTTL(time.Hour), string(key), "old")

		db, err := skiff.Dial(t.Context(), []string{c.Address(0)},
			skiff.DialOptions{Transport: c.Transport("app"), TLS: c.TLS("app")})
		require.NoError(t, err)
		defer db.Close()
		c.SetLinks(skifftest.Link{Delay: roundTrip / 2})

		get := hook.Get[hook.TTLs[*skiff.DB, skiff.Change]]().Get
		for _, test := range []struct {
			name, key string
			expiry    skiff.Expiry
			err       error
		}{
			{name: "present", key: string(key), expiry: expiryOf(t, admin, string(key))},
			{name: "absent", key: string(key) + "0", err: skiff.ErrNotFound},
			{name: "too long", key: string(key) + strings.Repeat("0", 1<<20), err: skiff.ErrNotFound},
			{name: "forbidden", key: "secret", err: skiff.ErrDenied},
			{name: "empty", key: "", err: skiff.ErrDenied},
		} {
			started := time.Now()
			found, err := get(db, t.Context(), []byte(test.key))
			took := time.Since(started)

			wantError(t, test.name, err, test.err)
			if found.Expiry != test.expiry {
				t.Errorf("%s: got the expiry %v, want %v", test.name, found.Expiry, test.expiry)
			}
			if test.name != "too long" && took >= 2*roundTrip {
				t.Errorf("%s: took %v, want one round trip of %v", test.name, took, roundTrip)
			}
		}
	})
}

// A client never falls back to a get without the expiry, which would report an expiring key as permanent.
func TestFailedGetDoesNotReportAKeyAsPermanent(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		var failNext atomic.Bool
		intercepted := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				if method == protocol.MethodGet && failNext.Swap(false) {
					return nil, protocol.EncodeError(context.Canceled) // it has no error code
				}
				return serve(ctx, method, payload)
			}
		})

		c := clustertest.Prepare(t, 1, nil)
		c.Nodes[0] = c.NewNode(0)
		require.NoError(t, c.Node(0).Start(intercepted))
		c.WaitReady()
		db := clustertest.Dial(c)
		clustertest.MustPut(t, db.WithTTL(time.Hour), "k", "v")
		clustertest.Until(t, "the cluster reports expiries", func() bool {
			_, err := db.Expiry(t.Context(), []byte("k"))
			return err == nil
		})

		failNext.Store(true)
		if got, err := db.Expiry(t.Context(), []byte("k")); err == nil {
			t.Errorf("got the expiry %v, want the node's error", got)
		}
	})
}
