package bench_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/importleveldb"
)

// BenchmarkLoadLevelDB imports a goleveldb with a million keys into a single-node cluster. speed is
// relative to plain goleveldb, which writes the same pairs in synced batches of the same size in
// the same run: 0.5 means half as fast.
func BenchmarkLoadLevelDB(b *testing.B) {
	const keys, batchSize = 1_000_000, 256 << 10 // the batch size of Load
	source := filepath.Join(b.TempDir(), "source")
	var plain, loads time.Duration
	plain += fillLevelDB(b, source, keys, batchSize)

	for b.Loop() {
		b.StopTimer()
		plain += fillLevelDB(b, filepath.Join(b.TempDir(), "plain"), keys, batchSize)
		db, stop := newOne(b)
		b.StartTimer()

		begun := time.Now()
		if _, err := importleveldb.Load(b.Context(), db, source, importleveldb.Options{}); err != nil {
			b.Fatal(err)
		}
		loads += time.Since(begun)

		b.StopTimer()
		stop()
		b.StartTimer()
	}

	plain, loads = plain/time.Duration(b.N+1), loads/time.Duration(b.N)
	b.ReportMetric(plain.Seconds(), "goleveldb-s")
	b.ReportMetric(loads.Seconds(), "load-s")
	b.ReportMetric(plain.Seconds()/loads.Seconds(), "speed")
}

// fillLevelDB writes keys with values of 256 random bytes, and returns how long goleveldb took for the batches.
func fillLevelDB(b *testing.B, dir string, keys, batchSize int) time.Duration {
	db, err := leveldb.OpenFile(dir, nil)
	if err != nil {
		b.Fatal(err)
	}

	random, value := rand.NewChaCha8([32]byte{}), make([]byte, 256)
	var took time.Duration // excludes generating the random bytes
	batch := new(leveldb.Batch)
	for i := range keys {
		_, _ = random.Read(value)
		batch.Put(fmt.Appendf(nil, "key-%012d", i), value)
		if len(batch.Dump()) < batchSize && i < keys-1 {
			continue
		}

		begun := time.Now()
		if err := db.Write(batch, &opt.WriteOptions{Sync: true}); err != nil {
			b.Fatal(err)
		}
		took += time.Since(begun)
		batch.Reset()
	}

	if err := db.Close(); err != nil {
		b.Fatal(err)
	}
	return took
}

// newOne starts a single-node cluster on disk. It returns a client, and a function that stops both.
func newOne(b *testing.B) (db *skiff.DB, stop func()) {
	dir := b.TempDir()
	address := "/unix" + filepath.Join(dir, "s")
	node, err := skiff.New(address, skiff.Options{Dir: filepath.Join(dir, "data")})
	if err == nil {
		err = node.Start(b.Context())
	}
	if err == nil {
		db, err = skiff.Dial(b.Context(), []string{address}, skiff.DialOptions{})
	}
	if err != nil {
		b.Fatal(err)
	}
	return db, func() {
		if err := errors.Join(db.Close(), node.Stop(context.Background())); err != nil {
			b.Error(err)
		}
	}
}
