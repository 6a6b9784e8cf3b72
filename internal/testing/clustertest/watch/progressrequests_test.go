package watch_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A client's idle watches get their progress notifications through the shared long poll. A watch
// sends separate requests only to begin, and while it is the client's only watch.
func TestIdleWatchesShareLongPolls(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const addr, watches, minutes = "/ip4/10.0.0.1/tcp/9490", 200, 10
		var separate, notifications atomic.Int64
		network := memnet.New()
		counting := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				if method == protocol.MethodWatch {
					separate.Add(1)
				}
				return serve(ctx, method, payload)
			}
		})

		clustertest.StartNode(t, counting, addr, skiff.Options{InMemory: true, Transport: network.Host(addr)})
		db, err := skiff.Dial(t.Context(), []string{addr}, skiff.DialOptions{Transport: network.Host("client")})
		require.NoError(t, err)
		defer db.Close()

		ctx, cancel := context.WithTimeout(t.Context(), minutes*time.Minute+30*time.Second)
		defer cancel()
		var watching sync.WaitGroup
		for i := range watches {
			watching.Go(func() {
				for commit, err := range db.Watch(ctx, util.BytesPrefix(fmt.Append(nil, "idle/", i)), skiff.ProgressEvery(time.Minute)) {
					switch {
					case ctx.Err() != nil:
					case err != nil || commit.Stale:
						t.Errorf("watch %d: got %+v, %v, want a commit that is not stale", i, commit, err)
					default:
						notifications.Add(1)
					}
				}
			})
		}
		watching.Wait()

		if got, want := notifications.Load(), int64(watches*(1+minutes)); got != want {
			t.Errorf("got %d progress notifications, want %d", got, want)
		}
		if got := separate.Load(); got > watches+1 {
			t.Errorf("got %d separate requests, want at most %d", got, watches+1)
		}
	})
}
