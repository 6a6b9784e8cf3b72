package link_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// The target's cursor passes the copies, so the next run does not check each of them.
func TestSyncAfterFirstCopyReadsNoKeys(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const keys = 200
		from, to := skifftest.New(t, 1), skifftest.New(t, 1)
		for i := range keys {
			put(t, from.Client(), fmt.Sprint("k", i), strings.Repeat("x", 16<<10)) // several batches in all
		}
		require.NoError(t, link.Sync(t.Context(), from.Client(), to.Client(), link.Options{}))

		before := readsOf(from) + readsOf(to)
		require.NoError(t, link.Sync(t.Context(), from.Client(), to.Client(), link.Options{}))
		if reads := readsOf(from) + readsOf(to) - before; reads >= keys/4 {
			t.Errorf("a sync without changes makes %d reads after a copy of %d keys, want fewer than %d",
				reads, keys, keys/4)
		}
	})
}

// The source truncates its history several times during a comparison. One comparison is enough.
func TestComparisonOutlastsHistory(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const keys = 100
		shortLog := skifftest.WithOptions(func(_ int, o *skiff.Options) { o.TrailingLogs = 5 })
		busy, other := skifftest.New(t, 1, shortLog), skifftest.New(t, 1)
		batch := new(leveldb.Batch)
		for i := range keys {
			batch.Put(fmt.Appendf(nil, "k%d", i), nil)
		}
		require.NoError(t, busy.Client().Write(batch, nil))

		var visits atomic.Int64
		slow := link.Options{Prefix: []byte("k"), Group: func([]byte) []byte {
			visits.Add(1)
			time.Sleep(50 * time.Millisecond) // 5 s for all keys
			return nil
		}}

		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() { _ = link.Run(ctx, busy.Client(), other.Client(), slow) })

		write := func(d time.Duration) { // the history is at most 2.5 s long
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
				put(t, busy.Client(), "unlinked", "1")
				require.NoError(t, busy.Node(0).Snapshot(ctx))
			}
		}
		write(30 * time.Second)
		visits.Store(0)
		write(10 * time.Second)
		if n := visits.Load(); n > 0 {
			t.Errorf("the link still compares: it has visited %d keys", n)
		}
	})
}

func readsOf(c *skifftest.Cluster) uint64 { return c.Node(0).Stats().Reads.Total().OK }
