package watch_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A client with many idle watches polls for all their progress notifications with one request. A
// node of an earlier version does not support that request, and notifies each watch separately.
func TestProgressRequestsAreBatched(t *testing.T) {
	t.Parallel()
	for name, earlier := range map[string]bool{"this version": false, "an earlier version": true} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) { testRequestsForMarks(t, earlier) })
		})
	}
}

func testRequestsForMarks(t *testing.T, earlier bool) {
	const addr, watches, minutes = "/ip4/10.0.0.1/tcp/9490", 200, 10
	var requests, marks atomic.Int64
	network := memnet.New()
	changed := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
		return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
			if method == protocol.MethodWatch || method == protocol.MethodPoll || method == protocol.MethodMarks {
				requests.Add(1)
			}
			if earlier && method == protocol.MethodMarks {
				return nil, protocol.EncodeError(fmt.Errorf("malformed request: method %d", method))
			}
			if earlier && method == protocol.MethodWatch {
				payload = withoutMarks(ctx, t, payload)
			}
			return serve(ctx, method, payload)
		}
	})
	clustertest.StartNode(t, changed, addr, skiff.Options{InMemory: true, Transport: network.Host(addr)})
	db, err := skiff.Dial(t.Context(), []string{addr}, skiff.DialOptions{Transport: network.Host("client")})
	require.NoError(t, err)
	defer db.Close()
	ctx, cancel := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	for i := range watches {
		watching.Go(func() {
			for commit, err := range db.Watch(ctx, util.BytesPrefix(fmt.Append(nil, "idle/", i)), skiff.ProgressEvery(time.Minute)) {
				switch {
				case ctx.Err() != nil:
				case err != nil || commit.Stale:
					t.Errorf("watch %d: got %+v, %v, want a commit that is not stale", i, commit, err)
				default:
					marks.Add(1)
				}
			}
		})
	}
	time.Sleep(minutes*time.Minute + 30*time.Second)
	cancel()
	watching.Wait()
	if got := marks.Load(); got < watches*minutes {
		t.Errorf("%d progress notifications for %d watches in %d minutes", got, watches, minutes)
	}
	if got := requests.Load(); !earlier && got > 2*watches+2*minutes {
		t.Errorf("%d requests of %d watches in %d minutes", got, watches, minutes)
	}
}

// A node that does not respond to progress requests delays only the notifications of the watches
// that it serves.
func TestProgressWithUnresponsiveNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		addrs := []string{"/ip4/10.0.0.1/tcp/9490", "/ip4/10.0.0.2/tcp/9490", "/ip4/10.0.0.3/tcp/9490"}
		network := memnet.New()
		var asked atomic.Int64
		silent := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				switch method {
				case protocol.MethodMarks:
					asked.Add(1)
					<-ctx.Done()
					return nil, ctx.Err()
				case protocol.MethodGet: // makes the client fail over
					return nil, protocol.EncodeError(errs.ErrNotRunning)
				}
				return serve(ctx, method, payload)
			}
		})
		for i, addr := range addrs {
			ctx := t.Context()
			if i == 0 {
				ctx = silent
			}
			clustertest.StartNode(t, ctx, addr, skiff.Options{InMemory: true, Peers: addrs, Transport: network.Host(addr)})
		}
		db, err := skiff.Dial(t.Context(), addrs[:1], skiff.DialOptions{Transport: network.Host("client")})
		require.NoError(t, err)
		defer db.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var watching sync.WaitGroup
		defer watching.Wait()
		marks := func() (marks int) {
			for _, err := range db.Watch(ctx, nil, skiff.ProgressEvery(time.Second)) {
				if ctx.Err() == nil {
					require.NoError(t, err)
					marks++
				}
			}
			return marks
		}
		watching.Go(func() { marks() })
		time.Sleep(5 * time.Second)
		if _, err := db.Get([]byte("k"), nil); err != leveldb.ErrNotFound {
			t.Fatal(err)
		}
		if got := marks(); got < 50 || asked.Load() == 0 {
			t.Errorf("%d progress notifications in 55 s, want one per second; the unresponsive node got %d requests", got, asked.Load())
		}
	})
}

// withoutMarks rewrites a watch request as a client of an earlier version would send it.
func withoutMarks(ctx context.Context, t *testing.T, payload []byte) []byte {
	_, cancel, payload, err := protocol.CutDeadline(ctx, payload)
	require.NoError(t, err)
	defer cancel()
	var r protocol.WatchRequest
	require.NoError(t, msgpackutil.Unmarshal(payload, &r))
	r.Marks = false
	return protocol.WithDeadline(ctx, clustertest.Marshal(r))
}
