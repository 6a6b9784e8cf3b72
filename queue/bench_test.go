package queue_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/queue"
	"github.com/skiffdb/skiff/skifftest"
)

// Each job is added in its own transaction, and run by a worker on one of three nodes. Their network
// and disks are simulated and take no time, so the result is the CPU cost.
func BenchmarkAddAndWork(b *testing.B) {
	for _, bc := range []struct{ producers, scheduled int }{
		{producers: 1},
		{producers: 64},
		{producers: 64, scheduled: 50_000},
	} {
		b.Run(fmt.Sprintf("%d producers, %d not due", bc.producers, bc.scheduled), func(b *testing.B) {
			patient := skifftest.WithOptions(func(_ int, o *skiff.Options) { o.HeartbeatTimeout = time.Second })
			c := skifftest.New(b, 3, patient)
			if bc.scheduled > 0 {
				add(b, c.DB(0), time.Now().Add(time.Hour), make([]int, bc.scheduled)...)
			}

			var added, ran atomic.Int64
			finished := make(chan struct{})
			for _, i := range c.Members() {
				work(b, c.DB(i), queue.Options{}, func(context.Context, *job) error {
					if ran.Add(1) == int64(b.N) {
						close(finished)
					}
					return nil
				})
			}

			b.ReportAllocs()
			b.ResetTimer()
			var producers sync.WaitGroup
			for i := range bc.producers {
				db := c.DB(i % 3)
				q := queue.New[int](db, prefix)
				producers.Go(func() {
					for added.Add(1) <= int64(b.N) && !b.Failed() {
						if err := db.Update(b.Context(), func(tx *skiff.Tx) error { return q.Add(tx, 1, atOnce) }); err != nil {
							b.Error(err)
						}
					}
				})
			}
			producers.Wait()
			if !b.Failed() {
				<-finished
			}
			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "jobs/s")
		})
	}
}
