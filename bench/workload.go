package main

import (
	"fmt"
	"math/rand/v2"
)

// keys is the number of stored keys, from the flag. They have 16 bytes, and incompressible values.
var keys = 100_000

const (
	valueSize = 256
	scanned   = 10_000
	batched   = 100
)

// row is a row of the table: an operation that a number of clients repeat.
type row struct {
	name string
	// at returns the members that the clients use in turn.
	at      func(*cluster) []client
	do      func(client, *worker) error
	clients []int // the numbers of clients to measure
}

// rows are listed in the order of the tables. Those that write come last, because the compactions
// that they cause would slow down the others. The last row shows by how much.
var rows = []row{
	{"stale get", aFollower, getStale, []int{1, 16, 64, 256}},
	{"get, leader", theLeader, getOne, []int{1, 16, 64, 256}},
	{"get, follower", aFollower, getOne, []int{1, 16, 64, 256}},
	{"scan 10k, follower", aFollower, scan10k, []int{1, 16, 64}},
	{"mixed 95/5", allMembers, mixed(5), []int{1, 16, 64, 256}},
	{"mixed 95/5, leader", theLeader, mixed(5), []int{1, 16, 64, 256}},
	{"put, leader", theLeader, putOne, []int{1, 16, 64, 256}},
	{"put, follower", aFollower, putOne, []int{1, 16, 64, 256}},
	{"batch of 100, leader", theLeader, write100, []int{1, 16, 64}},
	{"put 1 MiB, leader", theLeader, putLarge, []int{1, 16}},
	{"put, 10,000 clients", allMembers, putOne, []int{10_000}},
	{"get, 10,000 clients", allMembers, getOne, []int{10_000}},
}

func theLeader(c *cluster) []client  { return []client{c.leader} }
func aFollower(c *cluster) []client  { return c.followers[:1] }
func allMembers(c *cluster) []client { return c.members() }

// worker is one client's random source and buffer.
type worker struct {
	rand *rand.Rand
	key  []byte
}

func newWorker(seed uint64) *worker {
	return &worker{rand: rand.New(rand.NewPCG(seed, 1)), key: make([]byte, 0, 16)}
}

func (w *worker) anyKey() []byte {
	w.key = appendKey(w.key[:0], w.rand.IntN(keys))
	return w.key
}

// value returns a random part of noise.
func (w *worker) value() []byte {
	at := w.rand.IntN(len(noise) - valueSize)
	return noise[at : at+valueSize]
}

var noise = func() []byte {
	b := make([]byte, 2<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // Read never fails
	return b
}()

func appendKey(b []byte, i int) []byte { return fmt.Appendf(b, "key-%012d", i) }

func putOne(c client, w *worker) error { return c.put(w.anyKey(), w.value()) }

func putLarge(c client, w *worker) error {
	at := w.rand.IntN(1 << 20)
	return c.put(appendKey(nil, keys+w.rand.IntN(16)), noise[at:at+1<<20])
}

func getOne(c client, w *worker) error { return c.get(w.anyKey(), linearizable) }

func getStale(c client, w *worker) error { return c.get(w.anyKey(), stale) }

func mixed(writes int) func(client, *worker) error {
	return func(c client, w *worker) error {
		if w.rand.IntN(100) < writes {
			return putOne(c, w)
		}
		return getOne(c, w)
	}
}

func write100(c client, w *worker) error {
	var ks, vs [][]byte
	for range batched {
		ks = append(ks, appendKey(nil, w.rand.IntN(keys)))
		vs = append(vs, w.value())
	}
	return c.batch(ks, vs)
}

func scan10k(c client, w *worker) error {
	from := w.rand.IntN(keys - scanned + 1)
	n, err := c.scan(appendKey(nil, from), appendKey(nil, from+scanned))
	if err == nil && n != scanned {
		err = fmt.Errorf("scanned %d keys, want %d", n, scanned)
	}
	return err
}

// fill writes all keys.
func fill(c client) error {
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
