package table_test

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// record has each kind of field.
type record struct {
	Name    string `json:"name"`
	Count   int64
	Ratio   float64
	Done    bool
	Data    []byte
	Tags    []string
	Scores  map[string]int
	Next    *record
	At      time.Time
	Omitted string `json:",omitempty"`
}

var someRecord = record{
	"Ada", -300, 0.5, true, []byte{0, 255}, []string{"a"}, map[string]int{"x": 1}, nil, someTime, "",
}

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

type (
	invoice struct {
		Customer string
		Issued   time.Time
		Labels   map[string]string
		Lines    []invoiceLine
		Revision int
	}
	invoiceLine struct {
		Item     string
		Quantity int
		Price    float64
		Shipped  time.Time
	}
)

// BenchmarkRow reads and writes a row of about 200 bytes, and one of about 20 KB, on a single node.
func BenchmarkRow(b *testing.B) {
	db := skifftest.New(b, 1).DB(0)
	codecs := map[string]table.Codec[invoice]{"JSON": table.JSON[invoice]{}, "Msgpack": table.Msgpack[invoice]{}}
	line := invoiceLine{Item: "nuts & bolts", Quantity: 3, Price: 0.25, Shipped: someTime.In(time.FixedZone("", 3600))}

	for name, codec := range codecs {
		for _, lines := range []int{1, 200} {
			row := invoice{
				Customer: "Ada",
				Issued:   someTime,
				Labels:   map[string]string{"region": "eu", "tier": "gold"},
				Lines:    slices.Repeat([]invoiceLine{line}, lines),
			}
			b.Run(fmt.Sprintf("%s/lines=%d", name, lines), func(b *testing.B) {
				benchmarkRow(b, db, table.New[int, invoice](db, "invoice/").WithValues(codec), row)
			})
		}
	}
}

func benchmarkRow(b *testing.B, db *skiff.DB, rows *table.Table[int, invoice], row invoice) {
	ctx := b.Context()
	require.NoError(b, rows.Put(ctx, 1, row))
	revise := func(v invoice, _ bool) (invoice, error) {
		v.Revision++
		return v, nil
	}

	run := func(name string, call func() error) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				require.NoError(b, call())
			}
		})
	}

	run("Put", func() error { return rows.Put(ctx, 1, row) })
	run("Get", func() error { return errorOf(rows.Get(ctx, 1)) })
	run("Update", func() error { return errorOf(rows.Update(ctx, 1, revise)) })
	run("CompareAndSwap", func() error {
		v, version, err := rows.GetVersioned(ctx, 1)
		v.Revision++
		return errors.Join(err, errorOf(rows.CompareAndSwap(ctx, 1, version, v)))
	})
	run("transaction", func() error {
		return db.Update(ctx, func(tx *skiff.Tx) error {
			v, err := rows.WithTx(tx).Get(1)
			v.Revision++
			return errors.Join(err, rows.WithTx(tx).Put(1, v))
		})
	})
}
