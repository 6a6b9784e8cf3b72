package watch_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// After a snapshot transfer a node's Raft log is empty. It must report its history as truncated,
// not as free of changes.
func TestHistoryOfEmptyLog(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		n, _ := clustertest.StartSingleNode(t, t.Context(), nil)
		require.NoError(t, n.DB().Put([]byte("k"), nil, nil))
		everything := protocol.HistoryRequest{From: 1, Ranges: []util.Range{{Start: clustertest.Name("k"), Limit: clustertest.Name("l")}}}
		if reply, err := askHistory(t, n, everything); err != nil || len(reply.Commits) != 1 {
			t.Fatalf("got %+v, %v, want one commit", reply, err)
		}
		last, err := n.Log.LastIndex()
		require.NoError(t, err)
		require.NoError(t, n.Log.LogStore.DeleteRange(1, last))
		reply, err := askHistory(t, n, everything)
		if err != nil || reply.Next != 1 || reply.Oldest != n.Machine.Applied()+1 {
			t.Errorf("with an empty log: got %+v, %v, want Next = 1, and Oldest after the applied index", reply, err)
		}
	})
}

// A member that has not reached the requested index yet must not report the history as truncated.
func TestHistoryOfMemberThatIsBehind(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		n, _ := clustertest.StartSingleNode(t, t.Context(), nil)
		reply, err := askHistory(t, n, protocol.HistoryRequest{From: n.Machine.Applied() + 5})
		if err != nil || reply.Oldest != 0 {
			t.Errorf("got %+v, %v, want Oldest = 0", reply, err)
		}
	})
}

// askHistory sends a node a history request, as another member would.
func askHistory(t *testing.T, n *clustertest.Node, r protocol.HistoryRequest) (reply protocol.HistoryReply, err error) {
	t.Helper()
	encoded, err := n.Services.Node(t.Context(), protocol.MethodHistory, clustertest.Marshal(r))
	if err == nil {
		err = msgpackutil.Unmarshal(encoded, &reply)
	}
	return reply, err
}

// Only the other members have a change, and they are down for a moment. Locks wait by such watches.
func TestWatchContinuesSoonAfterTheHistoryIsReachable(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		var down atomic.Bool
		c := clustertest.StartWithFixedLeader(t, func(_ int, s *clustertest.Start) {
			clustertest.ManualSnapshots(&s.Options)
			s.Context = clustertest.WithNodeHandler(s.Context, func(serve wire.Handler) wire.Handler {
				return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
					if method == protocol.MethodHistory && down.Load() {
						return nil, skiff.ErrNotRunning
					}
					return serve(ctx, method, payload)
				}
			})
		})

		n := c.Nodes[1]
		before := n.Machine.Applied()
		clustertest.MustPut(t, n.DB(), "a/1", "v")
		for range 2 { // more than TrailingLogs
			clustertest.MustPut(t, n.DB(), "last", "v")
		}
		clustertest.WantValue(t, n.DB(), "last", "v")
		require.NoError(t, n.Log.LogStore.DeleteRange(1, n.Machine.Applied()-1))

		const outage = 300 * time.Millisecond
		begun := time.Now()
		down.Store(true)
		time.AfterFunc(outage, func() { down.Store(false) })
		_, err := firstChange(t, n.DB(), skiff.AfterVersion(before))
		if took := time.Since(begun); err != nil || took < outage || took > 3*outage {
			t.Errorf("got %v after %v, want the change soon after %v", err, took, outage)
		}
	})
}
