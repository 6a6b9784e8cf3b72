package bench_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The benchmarks run three nodes over TCP on loopback, on disk, with default
// options. Each operation is one call by one of the clients.
const (
	benchKeys      = 100_000
	benchValueSize = 256
	benchScan      = 10_000
)

var benchClients = []int{1, 64, 256}

func BenchmarkPut(b *testing.B)   { benchmark(b, putOne) }
func BenchmarkGet(b *testing.B)   { benchmark(b, getOne) }
func BenchmarkBatch(b *testing.B) { benchmark(b, write100) }
func BenchmarkScan(b *testing.B)  { benchmark(b, scan10k) }

// benchmark runs op at the leader and at a follower, for both log stores.
func benchmark(b *testing.B, op func(*skiff.DB, *rand.Rand) error) {
	for _, store := range []skiff.LogStore{skiff.LogStoreBolt, skiff.LogStoreWAL} {
		b.Run("log="+string(store), func(b *testing.B) {
			leader, follower := benchNodes(b, store)
			fill(b, leader.DB())
			for _, at := range []struct {
				name string
				node *skiff.Node
			}{{"leader", leader}, {"follower", follower}} {
				for _, clients := range benchClients {
					b.Run(fmt.Sprintf("at=%s/clients=%d", at.name, clients), func(b *testing.B) {
						runClients(b, at.node.DB(), clients, op)
					})
				}
			}
		})
	}
}

func benchNodes(b *testing.B, store skiff.LogStore) (leader, follower *skiff.Node) {
	return benchNodesWith(b, store, nil)
}

func benchNodesWith(b *testing.B, store skiff.LogStore, security *skiff.TLS) (leader, follower *skiff.Node) {
	addrs := clustertest.FreeAddresses(b, 3)
	nodes := make([]*skiff.Node, len(addrs))
	for i, a := range addrs {
		o := skiff.Options{Dir: b.TempDir(), LogStore: store, Logger: clustertest.Logger(), TLS: security}
		o.Peers = append(append(o.Peers, addrs[:i]...), addrs[i+1:]...)
		n, err := skiff.New(a, o)
		if err != nil {
			b.Fatal(err)
		}
		if err := n.Start(clustertest.Context(b)); err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = n.Stop(clustertest.Context(b)) })
		nodes[i] = n
	}

	for _, n := range nodes {
		if err := n.WaitReady(clustertest.Context(b)); err != nil {
			b.Fatal(err)
		}
	}

	for _, n := range nodes {
		if n.State() == skiff.StateLeader {
			leader = n
		} else {
			follower = n
		}
	}
	return leader, follower
}

func benchKey(i uint64) []byte {
	return fmt.Appendf(nil, "key-%012d", i)
}

func fill(b *testing.B, db *skiff.DB) {
	value := make([]byte, benchValueSize)
	batch := new(leveldb.Batch)
	for i := range uint64(benchKeys) {
		binary.BigEndian.PutUint64(value, i)
		batch.Put(benchKey(i), value)
		if batch.Len() == 1000 {
			if err := db.Write(batch, nil); err != nil {
				b.Fatal(err)
			}
			batch.Reset()
		}
	}
}

func runClients(b *testing.B, db *skiff.DB, clients int, op func(*skiff.DB, *rand.Rand) error) {
	b.ReportAllocs()
	var next atomic.Int64
	var wg sync.WaitGroup
	start := time.Now()
	b.ResetTimer()
	for c := range clients {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(uint64(c), 1))
			for next.Add(1) <= int64(b.N) {
				if err := op(db, r); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	b.ReportMetric(float64(b.N)/time.Since(start).Seconds(), "ops/s")
}

// BenchmarkTLS runs 64 goroutines on one client: without TLS, with a member's certificate, and with a
// role's.
func BenchmarkTLS(b *testing.B) {
	a := clustertest.NewAuthority(b)
	member := a.MemberTLS("/ip4/127.0.0.1/tcp/1")

	// Each cluster stops before the next starts, because the nodes of a process share one budget for
	// their caches.
	b.Run("with=nothing", func(b *testing.B) {
		leader, follower := benchNodes(b, skiff.LogStoreWAL)
		benchmarkClient(b, leader, follower, nil)
	})
	b.Run("with=TLS", func(b *testing.B) {
		leader, follower := benchNodesWith(b, skiff.LogStoreWAL, member)
		benchmarkClient(b, leader, follower, member)
	})
	b.Run("with=rights", func(b *testing.B) {
		leader, follower := benchNodesWith(b, skiff.LogStoreWAL, member)
		all := [][]byte{nil}
		rights := skiff.Rights{Read: all, Write: all, Administer: true}
		require.NoError(b, leader.DB().Cluster().Grant(b.Context(), "app", rights))
		benchmarkClient(b, leader, follower, a.ClientTLS())
	})
}

// benchmarkClient fills a cluster, and runs each operation through a client of a follower.
func benchmarkClient(b *testing.B, leader, follower *skiff.Node, security *skiff.TLS) {
	fill(b, leader.DB())

	db, err := skiff.Dial(clustertest.Context(b), []string{follower.Address()}, skiff.DialOptions{TLS: security})
	require.NoError(b, err)
	defer db.Close()
	require.NoError(b, db.Put([]byte("k"), nil, nil))
	time.Sleep(5 * time.Second) // until the client is connected to the leader

	// Reads go first, because they cost more after puts.
	b.Run("get", func(b *testing.B) { runClients(b, db, 64, getOne) })
	b.Run("scan", func(b *testing.B) { runClients(b, db, 64, scan10k) })
	b.Run("put", func(b *testing.B) { runClients(b, db, 64, putOne) })
}

// BenchmarkManyClients runs clients that write continuously, each on its own connections. Each
// client uses four file descriptors of this process. ops/s must not fall as the number of clients
// grows.
func BenchmarkManyClients(b *testing.B) {
	for _, clients := range []int{100, 1000, 3000} {
		b.Run(fmt.Sprintf("clients=%d", clients), func(b *testing.B) {
			leader, follower := benchNodes(b, skiff.LogStoreWAL)
			dbs := make(chan *skiff.DB, clients)
			for i := range clients {
				db, err := skiff.Dial(clustertest.Context(b), []string{[]*skiff.Node{leader, follower}[i%2].Address()}, skiff.DialOptions{})
				if err != nil {
					b.Fatal(err)
				}
				b.Cleanup(func() { _ = db.Close() })
				if err := putOne(db, rand.New(rand.NewPCG(uint64(i), 1))); err != nil { // opens the session
					b.Fatal(err)
				}
				dbs <- db
			}

			var slowest atomic.Int64
			runClients(b, nil, clients, func(_ *skiff.DB, r *rand.Rand) error {
				db, begun := <-dbs, time.Now()
				defer func() { dbs <- db }()
				err := putOne(db, r)
				for took, s := int64(time.Since(begun)), slowest.Load(); took > s && !slowest.CompareAndSwap(s, took); s = slowest.Load() {
				}
				return err
			})
			b.ReportMetric(float64(slowest.Load())/1e6, "slowest-ms")
		})
	}
}

func putOne(db *skiff.DB, r *rand.Rand) error {
	return db.Put(benchKey(r.Uint64N(benchKeys)), make([]byte, benchValueSize), nil)
}

func getOne(db *skiff.DB, r *rand.Rand) error {
	_, err := db.Get(benchKey(r.Uint64N(benchKeys)), nil)
	return err
}

func write100(db *skiff.DB, r *rand.Rand) error {
	batch := new(leveldb.Batch)
	value := make([]byte, benchValueSize)
	for range 100 {
		batch.Put(benchKey(r.Uint64N(benchKeys)), value)
	}
	return db.Write(batch, nil)
}

func scan10k(db *skiff.DB, r *rand.Rand) error {
	from := r.Uint64N(benchKeys - benchScan + 1)
	it := db.NewIterator(&util.Range{Start: benchKey(from), Limit: benchKey(from + benchScan)}, nil)
	defer it.Release()
	n := 0
	for it.Next() {
		n++
	}
	if err := it.Error(); err != nil {
		return err
	}
	if n != benchScan {
		return fmt.Errorf("scanned %d keys, want %d", n, benchScan)
	}
	return nil
}
