package link_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

var benchKeys = flag.Int("keys", 100_000, "number of keys in BenchmarkCompare and BenchmarkFirstCopy")

// fill writes -keys keys with values of 256 bytes.
func fill(b *testing.B, db *skiff.DB) {
	for first := 0; first < *benchKeys; first += 1000 {
		batch := new(leveldb.Batch)
		for i := first; i < min(first+1000, *benchKeys); i++ {
			batch.Put(fmt.Appendf(nil, "key-%012d", i), fmt.Appendf(nil, "%0256d", i))
		}
		require.NoError(b, db.Write(batch, nil))
	}
}

// BenchmarkFirstCopy measures the first copy into an empty cluster, and the next catch-up without
// any change, for a link and for a mirror.
func BenchmarkFirstCopy(b *testing.B) {
	for _, c := range []struct {
		name    string
		catchUp func(ctx context.Context, source, target *skiff.DB) error
	}{
		{
			name: "link",
			catchUp: func(ctx context.Context, source, target *skiff.DB) error {
				return link.Sync(ctx, source, target, link.Options{})
			},
		},
		{
			name: "mirror",
			catchUp: func(ctx context.Context, source, target *skiff.DB) error {
				return mirror.Run(ctx, source, mirror.Cluster(target), mirror.Options{Once: true})
			},
		},
	} {
		b.Run(c.name, func(b *testing.B) {
			var first, next time.Duration
			for b.Loop() {
				b.StopTimer()
				source, target := clustertest.DialOnDisk(b, "source"), clustertest.DialOnDisk(b, "target")
				fill(b, source)
				b.StartTimer()

				for _, total := range []*time.Duration{&first, &next} {
					begun := time.Now()
					require.NoError(b, c.catchUp(b.Context(), source, target))
					*total += time.Since(begun)
				}
			}

			b.ReportMetric(first.Seconds()/float64(b.N), "s-first")
			b.ReportMetric(next.Seconds()/float64(b.N), "s-next")
		})
	}
}

// BenchmarkCompare measures three steps for two clusters with equal keys: the dry run, the first
// comparison, which stores the records, and a comparison after a gap in the history.
func BenchmarkCompare(b *testing.B) {
	dbs := []*skiff.DB{clustertest.DialOnDisk(b, "a"), clustertest.DialOnDisk(b, "b")}
	for _, db := range dbs {
		fill(b, db)
	}

	for b.Loop() {
		measure := func(name string, do func() error) {
			begun := time.Now()
			require.NoError(b, do())
			b.ReportMetric(time.Since(begun).Seconds(), "s-"+name)
		}
		compare := func() error { return link.Sync(b.Context(), dbs[0], dbs[1], link.Options{Accept: true}) }

		measure("plan", func() error { _, err := link.Compare(b.Context(), dbs[0], dbs[1], nil); return err })
		measure("first", compare)

		for _, db := range dbs { // simulates a gap
			_, err := db.Extension("link").DeleteRange(b.Context(), util.BytesPrefix([]byte("progress/")))
			require.NoError(b, err)
		}
		measure("gap", compare)
	}
}

// BenchmarkReplicate measures a put of 256 bytes with its replication. In each cluster, 64 callers
// write 10,000 keys of that cluster's own, as fast as they can. Its CPU time is more stable than
// the lag that the module bench measures.
func BenchmarkReplicate(b *testing.B) {
	const callers = 128
	dbs := []*skiff.DB{clustertest.DialOnDisk(b, "a"), clustertest.DialOnDisk(b, "b")}

	ctx, cancel := context.WithCancel(b.Context())
	var running, writers sync.WaitGroup
	defer running.Wait()
	defer cancel()

	require.NoError(b, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))
	running.Go(func() {
		err := link.Run(ctx, dbs[0], dbs[1], link.Options{})
		if ctx.Err() == nil {
			b.Error(err)
		}
	})

	b.ResetTimer()
	for w := range callers {
		writers.Go(func() {
			for i := w; i < b.N; i += callers {
				if err := dbs[w%2].Put(
					fmt.Appendf(nil, "%d/%05d", w%2, rand.IntN(10_000)), fmt.Appendf(nil, "%0256d", i), nil,
				); err != nil {
					b.Error(err)
				}
			}
		})
	}
	writers.Wait()

	cancel()
	running.Wait()
	require.NoError(b, link.Sync(b.Context(), dbs[0], dbs[1], link.Options{}))
}
