package table_test

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// BenchmarkHotKey has 64 goroutines increment one key on the leader of three nodes, whose network
// and disks are in memory.
func BenchmarkHotKey(b *testing.B) {
	c := skifftest.New(b, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.HeartbeatTimeout *= 10 }))
	db := c.DB(c.WaitLeader())
	counters := table.New[string, int](db, "counter/")

	run := func(name string, add func(key string) error) {
		b.Run(name, func(b *testing.B) {
			require.NoError(b, counters.Put(b.Context(), name, 0))
			b.ResetTimer()

			var started atomic.Int64
			var callers sync.WaitGroup
			for range 64 {
				callers.Go(func() {
					for started.Add(1) <= int64(b.N) {
						if err := add(name); err != nil {
							b.Error(err)
							return
						}
					}
				})
			}
			callers.Wait()

			b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "increments/s")
			if n, err := counters.Get(b.Context(), name); n != b.N {
				b.Errorf("the counter is at %d after %d increments: %v", n, b.N, err)
			}
		})
	}

	run("Table.Update", func(key string) error {
		_, err := counters.Update(b.Context(), key, increment)
		return err
	})
	run("DB.Update", func(key string) error {
		return db.Update(b.Context(), func(tx *skiff.Tx) error {
			n, err := counters.WithTx(tx).Get(key)
			if err != nil {
				return err
			}
			return counters.WithTx(tx).Put(key, n+1)
		})
	})
}

// BenchmarkCount counts 100,000 rows through a client.
func BenchmarkCount(b *testing.B) {
	records := table.New[int, record](skifftest.New(b, 1).Client(), "record/")
	require.NoError(b, errorOf(records.PutAll(b.Context(), slices.All(slices.Repeat([]record{someRecord}, 100_000)))))

	b.Run("Count", func(b *testing.B) {
		for b.Loop() {
			require.NoError(b, errorOf(records.Count(b.Context(), table.Range[int]{})))
		}
	})
	b.Run("Scan", func(b *testing.B) {
		for b.Loop() {
			for _, err := range records.Scan(b.Context(), table.Range[int]{}) {
				require.NoError(b, err)
			}
		}
	})
}

// BenchmarkMsgpackDecode decodes rows without and with a map of structs, which takes another path.
func BenchmarkMsgpackDecode(b *testing.B) {
	members := map[string]member{}
	for i := range 10 {
		members[fmt.Sprint("user", i)] = member{Admin: true, Keys: []string{"a", "b"}}
	}

	b.Run("integer", func(b *testing.B) { benchmarkDecode(b, 7) })
	b.Run("record", func(b *testing.B) { benchmarkDecode(b, someRecord) })
	b.Run("map of 10 structs", func(b *testing.B) { benchmarkDecode(b, team{Name: "ops", Members: members}) })
}

func benchmarkDecode[T any](b *testing.B, v T) {
	encoded, err := table.Msgpack[T]{}.Encode(v)
	require.NoError(b, err)

	b.ReportAllocs()
	for b.Loop() {
		if _, err := (table.Msgpack[T]{}).Decode(encoded); err != nil {
			b.Fatal(err)
		}
	}
}
