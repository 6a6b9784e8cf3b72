package watch_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// recorder runs a watch, and records the versions that it returns.
type recorder struct {
	stop func() // cancels the watch, and waits for it

	mu       sync.Mutex
	versions []uint64
	arrived  time.Time // of the last change
	err      error
}

// record returns when a watch of a prefix has begun. If block is not nil, the watch's loop waits
// for it after each change.
func record(t *testing.T, db *skiff.DB, prefix string, block <-chan struct{}) *recorder {
	ctx, cancel := context.WithCancel(t.Context())
	begun, done := make(chan struct{}), make(chan struct{})
	begin := sync.OnceFunc(func() { close(begun) })
	r := &recorder{stop: func() { cancel(); <-done }}

	go func() {
		defer close(done)
		for commit, err := range db.Watch(ctx, util.BytesPrefix([]byte(prefix)), skiff.ProgressEvery(time.Hour)) {
			r.mu.Lock()
			r.err = err
			if len(commit.Changes) > 0 {
				r.versions, r.arrived = append(r.versions, commit.Version), time.Now()
			}
			r.mu.Unlock()
			begin()
			if block != nil && len(commit.Changes) > 0 {
				<-block
			}
		}
	}()

	<-begun
	t.Cleanup(r.stop)
	return r
}

// want checks the recorded versions and the error, and returns when the last change arrived.
func (r *recorder) want(t *testing.T, versions []uint64, err error) time.Time {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Equal(r.versions, versions) || !errors.Is(r.err, err) {
		t.Errorf("the watch returned %v, %v; want %v, %v", r.versions, r.err, versions, err)
	}
	return r.arrived
}

// putNew writes a new key with a value of the given size, and returns its version.
func putNew(t *testing.T, db *skiff.DB, prefix string, size int) uint64 {
	t.Helper()
	version, err := db.PutIfAbsent(clustertest.Context(t), fmt.Append(nil, prefix, rand.Uint64()), []byte(string(payload.Incompressible(size))))
	require.NoError(t, err)
	return version
}

// startIntercepted starts three nodes whose client requests pass through intercept.
func startIntercepted(t *testing.T, intercept func(wire.Handler) wire.Handler) *clustertest.Cluster {
	c := clustertest.Prepare(t, 3, nil)
	for i := range 3 {
		c.Nodes[i] = c.NewNode(i)
		require.NoError(t, c.Node(i).Start(clustertest.WithClientHandler(t.Context(), intercept)))
	}
	c.WaitReady()
	return c
}

// Small changes need no request per watch, also beside a consumer that has stalled. No request
// remains at the node after the last watch is closed.
func TestWatchesShareRequests(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		var separate, waiting atomic.Int64
		c := startIntercepted(t, func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				switch method {
				case protocol.MethodWatch:
					separate.Add(1)
				case protocol.MethodPoll:
					waiting.Add(1)
					defer waiting.Add(-1)
				}
				return serve(ctx, method, payload)
			}
		})

		db, unblock := clustertest.Dial(c), make(chan struct{})
		watches := []*recorder{record(t, db, "k", unblock)}
		for range 255 {
			watches = append(watches, record(t, db, "k", nil))
		}
		time.Sleep(time.Second)

		separate.Store(0)
		var versions []uint64
		for range 10 {
			versions = append(versions, putNew(t, db, "k", 10))
			time.Sleep(20 * time.Millisecond)
		}

		for _, w := range watches[1:] {
			w.want(t, versions, nil)
		}

		close(unblock)
		time.Sleep(20 * time.Millisecond)
		watches[0].want(t, versions, nil)
		if n := separate.Load(); n > 0 {
			t.Errorf("%d separate requests were sent, want 0", n)
		}
		if n := waiting.Load(); n > protocol.MaxPolls {
			t.Errorf("%d shared requests wait, want at most %d", n, protocol.MaxPolls)
		}

		for _, w := range watches {
			w.stop()
		}
		time.Sleep(20 * time.Millisecond)
		if n := waiting.Load(); n > 0 {
			t.Errorf("%d requests wait without a watch, want 0", n)
		}
	})
}

// Each watch returns each change once, while replies are lost, other watches are cancelled, values
// alternate between small and large, connections are reset and the node is killed.
func TestSharedWatchesThroughFailures(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		var polls atomic.Int64
		c := startIntercepted(t, func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				reply, err := serve(ctx, method, payload)
				if err != nil || method != protocol.MethodPoll || len(reply) > 4<<10 { // a larger reply holds memory
					return reply, err
				}
				switch polls.Add(1) % 100 {
				case 30:
					return nil, protocol.EncodeError(errs.ErrNotRunning)
				case 60:
					return nil, protocol.EncodeError(errors.New("reply lost"))
				case 90:
					return reply[:len(reply)-1], nil
				}
				return reply, nil
			}
		})

		c.Net.SetLinks(memnet.Link{Delay: time.Millisecond})
		db, rnd := clustertest.Dial(c), rand.New(rand.NewPCG(1, 1))
		prefixes := []string{"a", "b", "c"}
		var watches []*recorder
		for i := range 12 {
			watches = append(watches, record(t, db, prefixes[i%3], nil))
		}

		versions := map[string][]uint64{}
		for i := range 300 {
			prefix, size := prefixes[rnd.IntN(3)], rnd.IntN(100)
			if rnd.IntN(40) == 0 {
				size = 100_000
			}
			brief := record(t, db, prefix, nil)
			versions[prefix] = append(versions[prefix], putNew(t, db, prefix, size))
			brief.stop()
			switch i {
			case 100:
				c.Net.Down("client")
				c.Net.Up("client")
			case 200:
				c.StopAbruptly(c.ServedBy(db))
			}
		}

		time.Sleep(10 * time.Second)
		for i, w := range watches {
			w.want(t, versions[prefixes[i%3]], nil)
		}
		if n := polls.Load(); n < 100 {
			t.Errorf("%d shared requests were answered, want at least 100, so that each kind of failure occurs", n)
		}
	})
}

// On a slow link, a change does not wait for the round trip of the reply before it.
func TestSharedWatchesOnDistantClient(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const delay = 50 * time.Millisecond
		c := clustertest.New(t, 1, nil)
		db := clustertest.Dial(c)
		var watches []*recorder
		for i := range 6 {
			watches = append(watches, record(t, db, fmt.Sprint(i, "/"), nil))
		}
		c.Net.SetLinks(memnet.Link{Delay: delay})
		time.Sleep(time.Second)

		var versions []uint64
		var written []time.Time
		for i := range watches {
			versions, written = append(versions, putNew(t, c.Node(0).DB(), fmt.Sprint(i, "/"), 1)), append(written, time.Now())
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Second)

		for i, w := range watches {
			if took := w.want(t, versions[i:i+1], nil).Sub(written[i]); took > delay {
				t.Errorf("change %d took %v, want at most the link's delay of %v", i, took, delay)
			}
		}
	})
}

// A large change needs a separate request. The watch must not fall back to its last position for
// that, which the log no longer contains.
func TestLargeChangeAfterLogTruncation(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.TrailingLogs, o.SnapshotThreshold, o.SnapshotInterval = 10, 20, time.Second })
		db := clustertest.Dial(c)
		record(t, db, "idle", nil)
		time.Sleep(time.Second)
		w := record(t, db, "k", nil)
		for range 100 {
			putNew(t, db, "other", 1)
			time.Sleep(100 * time.Millisecond)
		}
		version := putNew(t, db, "k", 100_000)
		time.Sleep(time.Second)
		w.want(t, []uint64{version}, nil)
	})
}

// Revoking a permission fails the watches that need it, and no other watch of the connection.
func TestSharedWatchLosesPermission(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, ca := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"app": {Read: clustertest.Prefixes("a/", "b/")}})
		db, admin := c.As(ca, "app"), c.Node(0).DB()
		kept := record(t, db, "a/", nil)
		time.Sleep(time.Second)
		revoked := record(t, db, "b/", nil)
		before := putNew(t, admin, "b/", 1)
		time.Sleep(time.Second)
		require.NoError(t, admin.Cluster().Revoke(t.Context(), "app", skiff.Rights{Read: clustertest.Prefixes("b/")}))
		putNew(t, admin, "b/", 1)
		after := putNew(t, admin, "a/", 1)
		time.Sleep(time.Second)
		revoked.want(t, []uint64{before}, skiff.ErrDenied)
		kept.want(t, []uint64{after}, nil)
	})
}
