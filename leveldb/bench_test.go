package leveldb

import (
	"fmt"
	"path/filepath"
	"sync"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// BenchmarkCalls measures the calls of one caller on a synced goleveldb, and on the active one
// of three machines on loopback.
func BenchmarkCalls(b *testing.B) {
	b.Run("goleveldb", func(b *testing.B) {
		db, err := OpenFile(b.TempDir(), nil)
		require.NoError(b, err)
		defer db.Close()
		benchmarkCalls(b, db)
	})
	for _, reads := range []skiff.Consistency{skiff.LinearizableReads, skiff.LeaseReads} {
		b.Run(reads.String(), func(b *testing.B) { benchmarkCalls(b, openOnThree(b, reads)) })
	}
}

// openOnThree returns the active machine's handle on a new cluster.
func openOnThree(b *testing.B, reads skiff.Consistency) *DB {
	addresses := clustertest.FreeAddresses(b, 3)
	var opening sync.WaitGroup
	var active *DB
	for i, address := range addresses {
		r, err := newReplica(address, skiff.Options{Dir: b.TempDir(), Peers: addresses}, nil)
		require.NoError(b, err)
		r.exclusive, r.reads = true, reads
		path := filepath.Join(b.TempDir(), "db")
		if i == 0 {
			fillMany(b, path, 1) // a read-only open needs an existing database
		}

		opening.Go(func() {
			db, err := r.openFile(path, &opt.Options{ReadOnly: i > 0})
			if err != nil {
				b.Error(err)
				return
			}
			if i == 0 {
				active = db
			} else {
				b.Cleanup(func() { _ = db.Close() })
			}
		})
	}

	opening.Wait()
	if b.Failed() {
		b.FailNow()
	}
	b.Cleanup(func() { _ = active.Close() }) // runs first, while there is a quorum
	return active
}

func benchmarkCalls(b *testing.B, db *DB) {
	const keyCount, batchSize = 10_000, 100
	value, synced := make([]byte, 256), &opt.WriteOptions{Sync: true}
	keys := make([][]byte, keyCount)
	for i := range keys {
		keys[i] = fmt.Appendf(nil, "%08d", i*7919%keyCount) // a permutation
	}

	writeBatch := func(i int) error {
		var batch Batch
		for j := range batchSize {
			batch.Put(keys[(i*batchSize+j)%keyCount], value)
		}
		return db.Write(&batch, synced)
	}

	for i := range keyCount / batchSize {
		require.NoError(b, writeBatch(i))
	}
	require.NoError(b, db.CompactRange(util.Range{}))

	measure := func(name string, call func(i int) error) {
		b.Run(name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				if err := call(i); err != nil { // require.NoError would cost more than a step
					b.Fatal(err)
				}
			}
		})
	}

	measure("get", func(i int) error { _, err := db.Get(keys[i%keyCount], nil); return err })

	it := db.NewIterator(nil, nil)
	measure("step", func(int) error {
		if !it.Next() && !it.First() {
			return it.Error()
		}
		_, _ = it.Key(), it.Value()
		return nil
	})
	it.Release()

	measure("put", func(i int) error { return db.Put(keys[i%keyCount], value, synced) })
	measure("batch", writeBatch)
}
