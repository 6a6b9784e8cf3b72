package outbox

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
)

// benchDir returns a directory on the disk of BENCH_DIR, since the default temporary directory can
// be in memory.
func benchDir(b *testing.B) string {
	b.Helper()
	dir, err := os.MkdirTemp(os.Getenv("BENCH_DIR"), "outbox")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

const benchWriters = 64

// BenchmarkPut has 64 callers put events of 256 bytes. The baseline is 64 callers that write to a
// plain goleveldb with Sync.
func BenchmarkPut(b *testing.B) {
	event := make([]byte, 256)
	b.Run("outbox", func(b *testing.B) {
		box, err := Open(benchDir(b), func(context.Context) (*skiff.DB, error) {
			return nil, errOffline
		}, Options{MaxBytes: 1 << 40})
		if err != nil {
			b.Fatal(err)
		}
		defer box.Close()

		callers(b, func(int) error { _, err := box.Put(b.Context(), event); return err })
	})

	b.Run("goleveldb", func(b *testing.B) {
		db, err := leveldb.OpenFile(benchDir(b), nil)
		if err != nil {
			b.Fatal(err)
		}
		defer db.Close()

		callers(b, func(i int) error {
			return db.Put(numberedKey("", uint64(i)), event, &opt.WriteOptions{Sync: true})
		})
	})
}

// callers calls do b.N times, from 64 goroutines.
func callers(b *testing.B, do func(i int) error) {
	b.Helper()
	b.ResetTimer()

	errs := make(chan error, benchWriters)
	for w := range benchWriters {
		go func() {
			var err error
			for i := w; i < b.N && err == nil; i += benchWriters {
				err = do(i)
			}
			errs <- err
		}()
	}

	for range benchWriters {
		if err := <-errs; err != nil {
			b.Error(err)
		}
	}

	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "events/s")
}

// benchCluster returns a cluster of one node on the same disk as the outbox.
func benchCluster(b *testing.B) *skiff.DB {
	b.Helper()
	dir := benchDir(b)
	node, err := skiff.New("/unix"+filepath.Join(dir, "s"), skiff.Options{Dir: filepath.Join(dir, "data")})
	if err == nil {
		err = node.Start(b.Context())
	}
	if err != nil {
		b.Fatal(err)
	}

	b.Cleanup(func() {
		if err := node.Stop(context.Background()); err != nil {
			b.Error(err)
		}
	})

	return node.DB()
}

// BenchmarkDelivery delivers events of 256 bytes to a single-node cluster. The baseline writes the
// same batches directly.
func BenchmarkDelivery(b *testing.B) {
	event := make([]byte, 256)
	b.Run("outbox", func(b *testing.B) {
		db := benchCluster(b)
		offline := errors.New("not yet")
		line := make(chan struct{})
		box, err := Open(benchDir(b), func(ctx context.Context) (*skiff.DB, error) {
			select {
			case <-line:
				return db, nil
			case <-ctx.Done():
				return nil, offline
			}
		}, Options{MaxBytes: 1 << 40})
		if err != nil {
			b.Fatal(err)
		}
		defer box.Close()

		for events := range slices.Chunk(slices.Repeat([][]byte{event}, b.N), 1000) {
			if _, err := box.PutAll(b.Context(), events...); err != nil {
				b.Fatal(err)
			}
		}

		b.ResetTimer()
		close(line)
		if err := box.Flush(b.Context()); err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "events/s")
	})

	b.Run("batches", func(b *testing.B) {
		db := benchCluster(b)
		var batch leveldb.Batch
		part, begun := newPartName(), time.Now()

		b.ResetTimer()
		for i := range b.N {
			batch.Put(eventKey(nil, begun.Add(time.Duration(i)), part), event)
			if batch.Len() == batchBytes/350 || i == b.N-1 { // about the size of an outbox's batch
				if err := db.Write(&batch, nil); err != nil {
					b.Fatal(err)
				}
				batch.Reset()
			}
		}
		b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "events/s")
	})
}
