package bench_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// BenchmarkClaim takes the first job from a queue after many earlier jobs were deleted. put-ms and
// slowest-put-ms are the latencies of concurrent writes to other keys.
func BenchmarkClaim(b *testing.B) {
	for _, before := range []int{0, 120_000, 1_000_000} {
		b.Run(fmt.Sprintf("before=%d", before), func(b *testing.B) {
			leader, follower := benchNodes(b, skiff.LogStoreWAL)
			const waiting = 20_000
			for i := 0; i < before+waiting; i += waiting {
				putJobs(b, leader.DB(), i, i+waiting, func(batch *leveldb.Batch, key []byte) { batch.Put(key, make([]byte, 100)) })
				if i < before {
					putJobs(b, leader.DB(), i, i+waiting, (*leveldb.Batch).Delete)
				}
			}

			ctx, cancel := context.WithCancel(context.Background())
			var others sync.WaitGroup
			var puts int
			var slowest time.Duration
			b.ResetTimer()
			others.Go(func() {
				for ctx.Err() == nil {
					begun := time.Now()
					if err := leader.DB().Put(fmt.Appendf(nil, "other/%d", puts), nil, nil); err != nil {
						b.Error(err)
						return
					}
					puts++
					slowest = max(slowest, time.Since(begun))
				}
			})

			for range b.N {
				if err := follower.DB().Update(ctx, claim); err != nil {
					b.Fatal(err)
				}
			}

			cancel()
			others.Wait()
			b.ReportMetric(b.Elapsed().Seconds()*1000/float64(puts), "put-ms")
			b.ReportMetric(slowest.Seconds()*1000, "slowest-put-ms")
		})
	}
}

// putJobs applies do to the keys of some jobs, a hundred per batch.
func putJobs(b *testing.B, db *skiff.DB, from, to int, do func(*leveldb.Batch, []byte)) {
	batch := new(leveldb.Batch)
	for i := from; i < to; i++ {
		do(batch, fmt.Appendf(nil, "job/%09d", i))
		if batch.Len() < 100 {
			continue
		}
		if err := db.Write(batch, nil); err != nil {
			b.Fatal(err)
		}
		batch.Reset()
	}
}

func claim(tx *skiff.Tx) error {
	it := tx.NewIterator(util.BytesPrefix([]byte("job/")))
	defer it.Release()
	if !it.Next() {
		return errors.Join(errors.New("no job is left"), it.Error())
	}
	return tx.Delete(it.Key())
}
