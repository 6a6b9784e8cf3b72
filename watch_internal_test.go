package skiff

import (
	"errors"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A watch validates every commit that it adds to a reply, not only the first. Here KeepPrevious is
// disabled after the first commit was read, as can happen while the reply waits for memory.
func TestWatchReplyValidatesEveryCommit(t *testing.T) {
	t.Parallel()
	bubble(t, func(t *testing.T) {
		n := startedNode(t, t.Context(), realNode, Options{InMemory: true, Transport: memnet.New().Host(realNode)})
		require.NoError(t, n.WaitReady(t.Context()))
		db := n.DB()
		require.NoError(t, db.Put([]byte("k"), []byte("0"), nil))
		require.NoError(t, db.Cluster().KeepPrevious(t.Context(), []byte("k")))
		w := n.database.As("", &n.database.ClientViews).Watch(protocol.WatchRequest{
			Ranges: []util.Range{{Start: userKey("k"), Limit: userKey("l")}}, Progress: time.Second, Previous: true,
		})
		defer w.Close()
		_, err := w.Begin(t.Context(), feed.Position{}, true)
		require.NoError(t, err)
		require.NoError(t, db.Put([]byte("k"), []byte("1"), nil))
		first, _, err := w.Next(t.Context())
		require.NoError(t, err)
		require.NoError(t, db.Cluster().KeepPrevious(t.Context()))
		require.NoError(t, db.Put([]byte("k"), []byte("2"), nil))
		if _, err := w.Gather(t.Context(), first); !errors.Is(err, ErrRejected) {
			t.Errorf("the client gets changes without previous values: %v", err)
		}
	})
}
