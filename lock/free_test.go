package lock_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/lock"
)

// Taking a free lock opens no view, because the leader confirms that the caller is first in the
// queue.
func TestFreeLockNeedsNoView(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		var views atomic.Int64
		intercepted := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				if method == protocol.MethodOpenView {
					views.Add(1)
				}
				return serve(ctx, method, payload)
			}
		})

		c := clustertest.Prepare(t, 1, nil)
		c.Nodes[0] = c.NewNode(0)
		require.NoError(t, c.Node(0).Start(intercepted))
		c.WaitReady()
		db := clustertest.Dial(c)

		for range 3 {
			views.Store(0)
			jobLock, err := lock.Take(t.Context(), db, "job", lock.Options{})
			require.NoError(t, err)
			if n := views.Load(); n > 0 {
				t.Errorf("taking a free lock opened %d views, want none", n)
			}

			_, err = db.WriteIf(t.Context(), nil, jobLock.Condition())
			require.NoError(t, err)

			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if _, err := lock.Take(ctx, db, "job", lock.Options{}); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("taking a held lock: got %v, want DeadlineExceeded", err)
			}
			cancel()
			leave(t, jobLock)
		}
	})
}

// If the grant's reply is late, the lease has little or no time left. Take must still return a lock
// that is valid, and stays so.
func TestFreeLockWithLateReply(t *testing.T) {
	const ttl = 3 * time.Second
	for _, delay := range []time.Duration{ttl * 7 / 10, ttl * 95 / 100, 2 * ttl} {
		t.Run(delay.String(), func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				var delayed atomic.Bool
				intercepted := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
					return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
						if method == protocol.MethodLease && !delayed.Swap(true) {
							defer time.Sleep(delay)
						}
						return serve(ctx, method, payload)
					}
				})

				c := clustertest.Prepare(t, 1, nil)
				c.Nodes[0] = c.NewNode(0)
				require.NoError(t, c.Node(0).Start(intercepted))
				c.WaitReady()
				db := clustertest.Dial(c)

				jobLock, err := lock.Take(t.Context(), db, "job", lock.Options{TTL: ttl})
				require.NoError(t, err)
				defer leave(t, jobLock)

				time.Sleep(2 * ttl)
				require.NoError(t, context.Cause(jobLock.Context()))
				_, err = db.WriteIf(t.Context(), nil, jobLock.Condition())
				require.NoError(t, err)
			})
		})
	}
}
