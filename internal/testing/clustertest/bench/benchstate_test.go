package bench_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/metrics"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

// benchSizes lists the numbers of keys. The benchmarks' results must not grow with the amount of
// data; for a transfer, that applies to memory use. Each size is filled with the same number of
// writes, so that the Raft logs are comparable.
var benchSizes = []int{10_000, 1_000_000}

const benchWrites = 1_000_000

// BenchmarkSnapshot measures a snapshot after 1,000 writes, and the bytes that the process writes
// for it.
func BenchmarkSnapshot(b *testing.B) {
	for _, keys := range benchSizes {
		b.Run(fmt.Sprintf("keys=%d", keys), func(b *testing.B) {
			n := benchNode(b, b.TempDir())
			fillRandom(b, n.DB(), keys)

			var written uint64
			b.ResetTimer()
			for range b.N {
				b.StopTimer()
				for i := range 1000 {
					if err := n.DB().Put(benchKey(uint64(i)), make([]byte, benchValueSize), nil); err != nil {
						b.Fatal(err)
					}
				}

				before := bytesWritten(b)
				b.StartTimer()
				if err := n.Snapshot(clustertest.Context(b)); err != nil {
					b.Fatal(err)
				}
				b.StopTimer()
				written += bytesWritten(b) - before
			}

			b.ReportMetric(float64(written)/float64(b.N), "written-B/op")
		})
	}
}

// BenchmarkStart measures the time from Start to the first stale read, after a clean stop.
func BenchmarkStart(b *testing.B) {
	for _, keys := range benchSizes {
		b.Run(fmt.Sprintf("keys=%d", keys), func(b *testing.B) {
			dir := b.TempDir()
			n := benchNode(b, dir)
			fillRandom(b, n.DB(), keys)
			for b.Loop() {
				b.StopTimer()
				if err := n.Stop(clustertest.Context(b)); err != nil {
					b.Fatal(err)
				}
				b.StartTimer()
				n = startBenchNode(b, n.Address(), skiff.Options{Dir: dir})
				if _, err := n.DB().WithConsistency(skiff.StaleReads).Get(benchKey(1), nil); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// BenchmarkSnapshotTransfer measures a transfer to a follower that has lost its disk, at the
// default rate and unthrottled, while eight writers run. All three nodes are in this process.
// peak-heap-MB is the maximum heap growth. writes is the writers' throughput relative to their
// throughput before the transfer.
func BenchmarkSnapshotTransfer(b *testing.B) {
	for _, rate := range []int64{0, unlimited} {
		b.Run(fmt.Sprintf("keys=2000000/rate=%d", rate), func(b *testing.B) {
			c := newBenchCluster(b, 2_000_000, rate)
			var bytes int64
			var took time.Duration
			var peak, writes float64
			for b.Loop() {
				t := c.transfer()
				bytes, took, peak, writes = t.bytes, took+t.took, peak+t.peak, writes+t.writes
			}
			b.ReportMetric(float64(bytes)/1e6, "MB")
			b.ReportMetric(float64(bytes)/1e6*float64(b.N)/took.Seconds(), "MB/s")
			b.ReportMetric(peak/float64(b.N), "peak-heap-MB")
			b.ReportMetric(writes/float64(b.N), "writes")
		})
	}
}

// unlimited is a transfer rate that is too high to have an effect.
const unlimited = 1 << 40

// benchCluster is a cluster of three nodes in this process.
type benchCluster struct {
	b           *testing.B
	rate        int64
	addrs, dirs []string
	nodes       []*skiff.Node
}

func newBenchCluster(b *testing.B, keys int, rate int64) *benchCluster {
	c := &benchCluster{b, rate, clustertest.FreeAddresses(b, 3), []string{b.TempDir(), b.TempDir(), b.TempDir()}, make([]*skiff.Node, 3)}
	for i := range c.nodes {
		c.start(i)
	}
	if err := c.nodes[0].WaitReady(clustertest.Context(b)); err != nil {
		b.Fatal(err)
	}
	fillRandom(b, c.nodes[0].DB(), keys)
	return c
}

func (c *benchCluster) start(i int) {
	o := skiff.Options{Dir: c.dirs[i], TrailingLogs: 1, TransferRate: c.rate, Logger: clustertest.Logger()}
	o.Peers = append(append(o.Peers, c.addrs[:i]...), c.addrs[i+1:]...)
	c.nodes[i] = startBenchNode(c.b, c.addrs[i], o)
}

func (c *benchCluster) leader() int {
	return max(slices.IndexFunc(c.nodes, func(n *skiff.Node) bool { return n.State() == skiff.StateLeader }), 0)
}

// transferResult holds the measurements of one snapshot transfer.
type transferResult struct {
	bytes        int64
	took         time.Duration
	peak, writes float64 // heap growth in MB; write throughput relative to before the transfer
}

// transfer wipes a follower's disk and restarts it. The benchmark's timer runs only until the
// follower has received the snapshot.
func (c *benchCluster) transfer() (t transferResult) {
	b := c.b
	b.StopTimer()
	leader := c.leader()
	away := (leader + 1) % 3
	if err := errors.Join(
		c.nodes[away].Stop(clustertest.Context(b)),
		os.RemoveAll(c.dirs[away]),
		c.nodes[leader].Snapshot(clustertest.Context(b)),
	); err != nil {
		b.Fatal(err)
	}

	w := newWriters(c.nodes[leader].DB(), 8)
	before := w.rate(time.Second)
	sub := c.nodes[leader].Subscribe(10_000, skiff.KindTransferProgress)
	heap := watchHeap()
	w.reset()

	begin := time.Now()
	b.StartTimer()
	c.start(away)
	got := c.nodes[away].Subscribe(1, skiff.KindSnapshotReceived)
	<-got.C
	b.StopTimer()

	t.took, t.writes, t.peak = time.Since(begin), w.stop()/before, heap()
	got.Close()
	sub.Close()
	for e := range sub.C {
		t.bytes = max(t.bytes, e.(skiff.TransferProgress).Bytes)
	}

	if err := c.nodes[away].ReadConsensus(clustertest.Context(b)); err != nil {
		b.Fatal(err)
	}
	b.StartTimer()
	return t
}

func benchNode(b *testing.B, dir string) *skiff.Node {
	n := startBenchNode(b, clustertest.FreeAddresses(b, 1)[0], skiff.Options{Dir: dir})
	if err := n.WaitReady(clustertest.Context(b)); err != nil {
		b.Fatal(err)
	}
	return n
}

func startBenchNode(b *testing.B, addr string, o skiff.Options) *skiff.Node {
	n, err := skiff.New(addr, o)
	if err != nil {
		b.Fatal(err)
	}
	if err := n.Start(clustertest.Context(b)); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = n.Stop(clustertest.Context(b)) })
	return n
}

// fillRandom writes incompressible values to the given number of keys, and waits for goleveldb's
// compactions.
func fillRandom(b *testing.B, db *skiff.DB, keys int) {
	r := rand.NewChaCha8([32]byte{})
	value := make([]byte, benchValueSize)
	batch := new(leveldb.Batch)
	for i := range max(keys, benchWrites) {
		r.Read(value) // never fails
		batch.Put(benchKey(uint64(i%keys)), value)
		if batch.Len() == 1000 {
			if err := db.Write(batch, nil); err != nil {
				b.Fatal(err)
			}
			batch.Reset()
		}
	}
	if err := db.CompactRange(util.Range{}); err != nil {
		b.Fatal(err)
	}
}

// bytesWritten returns the number of bytes that this process has written to files.
func bytesWritten(b *testing.B) uint64 { return ioCounter(b, "wchar") }

// ioCounter returns a field of /proc/self/io.
func ioCounter(b *testing.B, name string) (n uint64) {
	io, err := os.ReadFile("/proc/self/io")
	if err != nil {
		b.Skip("needs /proc/self/io: ", err)
	}
	if _, rest, ok := strings.Cut("\n"+string(io), "\n"+name+": "); ok {
		_, err = fmt.Sscan(rest, &n)
	}
	if err != nil {
		b.Fatal(err)
	}
	return n
}

// watchHeap samples the heap size until the returned function is called. That function returns the
// maximum growth in MB.
func watchHeap() func() float64 {
	runtime.GC()
	read := func() uint64 {
		s := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
		metrics.Read(s)
		return s[0].Value.Uint64()
	}
	before := read()
	peak := before
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				peak = max(peak, read())
			case <-stop:
				return
			}
		}
	}()
	return func() float64 {
		close(stop)
		<-done
		return float64(peak-before) / 1e6
	}
}

// writers write keys continuously.
type writers struct {
	done  atomic.Int64
	since time.Time
	end   chan struct{}
	gone  chan struct{}
}

func newWriters(db *skiff.DB, n int) *writers {
	w := &writers{end: make(chan struct{}), gone: make(chan struct{}, n)}
	for c := range n {
		r := rand.New(rand.NewPCG(uint64(c), 2))
		go func() {
			defer func() { w.gone <- struct{}{} }()
			for {
				select {
				case <-w.end:
					return
				default:
				}
				if putOne(db, r) == nil {
					w.done.Add(1)
				}
			}
		}()
	}
	return w
}

func (w *writers) reset() { w.done.Store(0); w.since = time.Now() }

// rate measures the writes per second over the duration moment.
func (w *writers) rate(moment time.Duration) float64 {
	w.reset()
	time.Sleep(moment)
	return w.now()
}

func (w *writers) now() float64 { return float64(w.done.Load()) / time.Since(w.since).Seconds() }

func (w *writers) stop() float64 {
	rate := w.now()
	close(w.end)
	for range cap(w.gone) {
		<-w.gone
	}
	return rate
}
