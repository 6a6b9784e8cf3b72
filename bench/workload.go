package main

import (
	"context"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// Keys have 16 bytes, and values are incompressible.
const (
	keySize   = 16
	valueSize = 256
	scanned   = 10_000
	batched   = 100 // etcd's limit is 128
)

// workload is an operation that a number of callers repeat.
type workload struct {
	name    string
	topic   topic
	callers []int // each number is one case
	prepare func(*setup) (operation, error)
	warm    target // the members whose caches are filled first, or nil

	writes       bool
	linearizable bool // it has reads that must be linearizable
	atomic       bool // it has batches that must be atomic
	// slow means that one call can take as long as a slice. Slices are then twice as long, and have
	// no warm-up.
	slow bool
	// tenfold means that it reads ten times the usual keys, which fit into no cache of Skiff. Only the
	// embedded systems run it.
	tenfold bool
	// uncached means that it reads more documents than fit into Skiff's caches.
	uncached bool
}

// operation is one call. It is safe for concurrent use with different workers.
type operation func(*worker) error

// topic selects the table of a workload.
type topic int

const (
	basic topic = iota
	extreme
	watching
	locking
	transacting
	queueing
)

var usualCallers = []int{1, 16, 64, 256}

// workloads run in this order. Reads come first, while all systems still have the same write
// history. "get, all members" measures reads right after heavy writes. The workloads with more
// data come last, because it stays.
var workloads = []workload{
	{name: "stale get", callers: usualCallers, prepare: at(aFollower, getStale), warm: aFollower},
	{name: "get, leader", callers: usualCallers, prepare: at(theLeader, getOne), warm: theLeader, linearizable: true},
	{name: "get, follower", callers: usualCallers, prepare: at(aFollower, getOne), warm: aFollower, linearizable: true},
	{name: "scan of 10,000, follower", callers: []int{1, 16, 64}, prepare: at(aFollower, scan10k), linearizable: true, slow: true},
	{name: "gets with 5% puts, leader", callers: usualCallers, prepare: at(theLeader, mixed), linearizable: true, writes: true},
	{name: "gets with 5% puts, all members", callers: []int{16, 64, 256}, prepare: at(allMembers, mixed), linearizable: true, writes: true},
	{name: "put, leader", callers: usualCallers, prepare: at(theLeader, putOne), writes: true},
	{name: "put, follower", callers: usualCallers, prepare: at(aFollower, putOne), writes: true},

	{name: "lock", topic: locking, callers: []int{1, 64}, prepare: contendForLock, writes: true, slow: true},

	transactionWorkload(headlineTransaction.Workload, transferBetween(uniformAccount)),
	transactionWorkload("transfer, Zipf", transferBetween(zipf(accounts))),
	transactionWorkload("increment, one hot key", incrementHotKey),
	transactionWorkload("increment, shared setting", incrementWithSetting),

	{name: "delivery to 1 watcher, leader", topic: watching, callers: []int{1}, prepare: deliver(theLeader, 1), writes: true},
	{name: "delivery to 1 watcher, follower", topic: watching, callers: []int{1}, prepare: deliver(aFollower, 1), writes: true},
	{name: "delivery to 100 watchers, leader", topic: watching, callers: []int{1}, prepare: deliver(theLeader, 100), writes: true},
	{name: "delivery to 100 watchers, follower", topic: watching, callers: []int{1}, prepare: deliver(aFollower, 100), writes: true},
	{name: "delivery to 10,000 watchers, leader", topic: watching, callers: []int{1}, prepare: deliver(theLeader, 10_000), writes: true, slow: true},
	{name: "delivery to 10,000 watchers, follower", topic: watching, callers: []int{1}, prepare: deliver(aFollower, 10_000), writes: true, slow: true},
	{name: "put to 10,000 watched keys, leader", topic: watching, callers: []int{64}, prepare: putWatched(theLeader, 10_000), writes: true},
	{name: "put to 10,000 watched keys, follower", topic: watching, callers: []int{64}, prepare: putWatched(aFollower, 10_000), writes: true},

	{name: "batch of 100, leader", callers: []int{1, 16, 64}, prepare: at(theLeader, write100), writes: true, atomic: true},
	{name: "put of 1 MiB, leader", topic: extreme, callers: []int{1, 16}, prepare: at(theLeader, putLarge), writes: true, slow: true},
	{name: "put, all members", topic: extreme, callers: []int{10_000}, prepare: at(allMembers, putOne), writes: true, slow: true},
	{name: "get, all members", topic: extreme, callers: []int{10_000}, prepare: at(allMembers, getOne), linearizable: true, slow: true},

	{name: "stale get, ten times the data", callers: []int{1, 64}, prepare: at(aFollower, getStale), tenfold: true},
	{name: "get, leader, ten times the data", callers: []int{1, 64}, prepare: at(theLeader, getOne), linearizable: true, tenfold: true},
	{name: "stale get, Zipf, ten times the data", callers: []int{1, 64}, prepare: getPopular(aFollower, stale), tenfold: true},
	{name: "get, leader, Zipf, ten times the data", callers: []int{1, 64}, prepare: getPopular(theLeader, linearizable), linearizable: true, tenfold: true},
}

func transactionWorkload(name string, do func(*ledger, *worker) error) workload {
	return workload{
		name:    name,
		topic:   transacting,
		callers: []int{1, 64},
		prepare: onLedger(do),
		writes:  true,
		slow:    true,
	}
}

// allWorkloads returns the workloads of all parts that have slices.
func allWorkloads() []workload { return slices.Concat(workloads, readWorkloads, queueWorkloads) }

func workloadNamed(name string) (workload, error) {
	all := allWorkloads()
	i := slices.IndexFunc(all, func(w workload) bool { return w.name == name })
	if i < 0 {
		return workload{}, fmt.Errorf("unknown workload %q", name)
	}
	return all[i], nil
}

// setup is the environment in which a workload is prepared. It owns the goroutines that the
// workload starts.
type setup struct {
	ctx        context.Context // cancelled by close
	cancel     context.CancelFunc
	background sync.WaitGroup // awaited by close

	members     []client // the leader first
	leaderIndex int      // index in cluster.members
	callers     int
	keys        int // number of stored keys; set by the runner

	bytesPerWatcher float64      // set by the workloads that measure it
	verify          func() error // checks the data after the last call; a workload may replace it
	// finish waits for work that the calls of a slice have left, as part of that slice. A workload may
	// replace it.
	finish func() error
}

func newSetup(ctx context.Context, c *cluster, leader, callers int) *setup {
	s := &setup{
		members:     append([]client{c.members[leader]}, without(c.members, leader)...),
		leaderIndex: leader,
		callers:     callers,
	}
	s.verify = func() error { return nil }
	s.finish = func() error { return nil }
	s.ctx, s.cancel = context.WithCancel(ctx)
	return s
}

func (s *setup) close() {
	s.cancel()
	s.background.Wait()
}

// target selects the members that callers are spread over.
type target func(*setup) []client

func theLeader(s *setup) []client  { return s.members[:1] }
func aFollower(s *setup) []client  { return s.members[len(s.members)-1:] }
func allMembers(s *setup) []client { return s.members }

// at prepares an operation in which each caller stays with one member.
func at(t target, do func(client, *worker) error) func(*setup) (operation, error) {
	return func(s *setup) (operation, error) {
		members := t(s)
		return func(w *worker) error { return do(members[w.id%len(members)], w) }, nil
	}
}

// worker is the state of one caller.
type worker struct {
	id   int
	keys int // number of stored keys
	rand *rand.Rand
	key  []byte
	took []time.Duration // see repeatFor
}

// newWorker returns a worker whose random choices depend only on its id and the label.
func newWorker(id, keys int, label string) *worker {
	source := rand.NewPCG(uint64(id), uint64(crc32.ChecksumIEEE([]byte(label))))
	return &worker{id: id, keys: keys, rand: rand.New(source), key: make([]byte, 0, keySize)}
}

func (w *worker) anyKey() []byte {
	w.key = appendKey(w.key[:0], w.rand.IntN(w.keys))
	return w.key
}

// value returns a random part of noise.
func (w *worker) value() []byte {
	from := w.rand.IntN(len(noise) - valueSize)
	return noise[from : from+valueSize]
}

var noise = func() []byte {
	b := make([]byte, 2<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // Read never fails
	return b
}()

func appendKey(b []byte, i int) []byte { return fmt.Appendf(b, "key-%012d", i) }

func putOne(c client, w *worker) error { return c.put(w.anyKey(), w.value()) }

func putLarge(c client, w *worker) error {
	from := w.rand.IntN(1 << 20)
	return c.put(appendKey(nil, w.keys+w.rand.IntN(16)), noise[from:from+1<<20])
}

func getOne(c client, w *worker) error { return c.get(w.anyKey(), linearizable) }

func getStale(c client, w *worker) error { return c.get(w.anyKey(), stale) }

// getPopular prepares gets of keys that follow Zipf's law.
func getPopular(t target, f freshness) func(*setup) (operation, error) {
	return func(s *setup) (operation, error) {
		pick := zipf(s.keys)
		return at(t, func(c client, w *worker) error {
			w.key = appendKey(w.key[:0], pick(w.rand))
			return c.get(w.key, f)
		})(s)
	}
}

func mixed(c client, w *worker) error {
	if w.rand.IntN(100) < 5 {
		return putOne(c, w)
	}
	return getOne(c, w)
}

func write100(c client, w *worker) error {
	var ks, vs [][]byte
	for range batched {
		ks = append(ks, appendKey(nil, w.rand.IntN(w.keys)))
		vs = append(vs, w.value())
	}
	return c.batch(ks, vs)
}

func scan10k(c client, w *worker) error { return scanKeys(c, w.rand.IntN(w.keys-scanned+1), scanned) }

func scanKeys(c client, from, keys int) error {
	n, err := c.scan(appendKey(nil, from), appendKey(nil, from+keys))
	if err == nil && n != keys {
		err = fmt.Errorf("scanned %d keys, want %d", n, keys)
	}
	return err
}

// dataset is what a system stores before its first case.
type dataset struct {
	Keys      int
	Documents bool // the values are documents instead of valueSize random bytes
}

// store writes the data, and drains the cluster.
func (d dataset) store(c *cluster) error {
	leader, err := c.awaitLeader()
	if err != nil {
		return err
	}

	if d.Documents {
		defer drainCompactions(c)
		load := ascendingKeys.load(d.Keys*documentSize, 0 /* stored */, newDocumentPool(documentSize))
		return load.run(c.members[leader])
	}
	defer drain(c.flushInterval)
	return fill(c.members[leader], d.Keys)
}

// fill writes all keys.
func fill(c client, keys int) error {
	err := inParallel(fillWriters, keys/batched, func(r *rand.ChaCha8, n int) error {
		ks, vs := make([][]byte, batched), make([][]byte, batched)
		for i := range batched {
			ks[i], vs[i] = appendKey(nil, n*batched+i), randomValue(r)
		}
		return c.batch(ks, vs)
	})
	if err != nil {
		return fmt.Errorf("fill: %w", err)
	}
	return nil
}
