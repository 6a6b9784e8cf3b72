package txn_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sys/unix"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// BenchmarkGetMany reports the CPU time of an embedded GetMany, as a multiple of the stale gets that
// it replaces. Both take turns, and only the caller's thread counts, so other load matters little.
func BenchmarkGetMany(b *testing.B) {
	db := skifftest.New(b, 1).DB(0).WithConsistency(skiff.StaleReads)
	keys := putEntries(b, db, 20_000)
	require.NoError(b, db.CompactRange(util.Range{}))
	rand.Shuffle(len(keys), func(i, j int) { keys[i], keys[j] = keys[j], keys[i] })

	for _, writers := range []int{0, 1} {
		for _, count := range []int{10, 100, 2000} {
			b.Run(fmt.Sprintf("writers=%d/keys=%d", writers, count), func(b *testing.B) {
				var writing sync.WaitGroup
				b.Cleanup(writing.Wait)
				for range writers {
					writing.Go(func() { keepWriting(b.Context(), db) })
				}

				var many, each time.Duration
				for b.Loop() {
					many += threadTime(b, func() { getTogether(b, db, keys[:count]) })
					each += threadTime(b, func() { getEach(b, db, keys[:count]) })
				}
				b.ReportMetric(float64(many)/float64(each), "GetMany/gets")
			})
		}
	}
}

func keepWriting(ctx context.Context, db *skiff.DB) {
	for ctx.Err() == nil {
		_ = db.Put([]byte("other"), nil, nil)
	}
}

// threadTime returns the CPU time of several calls of fn, which outweigh reading the clock.
func threadTime(b *testing.B, fn func()) time.Duration {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var before, after unix.Timespec
	require.NoError(b, unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &before))
	for range 10 {
		fn()
	}
	require.NoError(b, unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &after))
	return time.Duration(after.Nano() - before.Nano())
}
