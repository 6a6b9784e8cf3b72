package aging_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/lock"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/outbox"
	"github.com/skiffdb/skiff/web"
)

// workload is a row of TestAging. Its live data is constant after the first round.
type workload struct {
	name      string
	quick     bool // it runs in the gate
	nodes     int  // default 1
	logStore  skiff.LogStore
	blockSize int // bytes of a table block; default Skiff's, not divided by scale
	steps     int // per round; a second passes after each
	start     func(*cluster) (step func(i int))
	io        ioLimit
}

// ioLimit bounds the I/O of each state store, including its journal. The factors are about 20%
// above the measured ones.
type ioLimit struct {
	stepBytes     int     // the payload of a step: the size of its values, or else of its keys
	written, read float64 // bytes per byte of payload
}

func workloads() []workload {
	return []workload{
		{name: "ascending keys, 256 B", steps: 160, start: queue(ascending, 256), io: ioLimit{tableSize, 6, 11}},
		{name: "ascending keys, 8 KiB", steps: 160, start: queue(ascending, 8<<10), quick: true, io: ioLimit{tableSize, 5.7, 9}},
		{name: "ascending keys, 64 KiB", steps: 160, start: queue(ascending, 64<<10), io: ioLimit{tableSize, 5.7, 9}},
		{name: "random keys, 256 B", steps: 160, start: queue(scattered, 256), io: ioLimit{tableSize, 10, 15}},
		{name: "random keys, 8 KiB", steps: 160, start: queue(scattered, 8<<10), io: ioLimit{tableSize, 7.5, 10.5}},
		{name: "random keys, 64 KiB", steps: 160, start: queue(scattered, 64<<10), io: ioLimit{tableSize, 6, 9}},
		{
			name:     "the bolt log store",
			steps:    160,
			start:    queue(ascending, 8<<10),
			logStore: skiff.LogStoreBolt,
			io:       ioLimit{tableSize, 5.7, 9},
		},
		{name: "a hot key", steps: 400, start: hotKey(8 << 10), quick: true, io: ioLimit{8 << 10, 2.5, 1.2}},
		{name: "previous values", steps: 1200, start: previousValues, io: ioLimit{64 << 10, 7.5, 10}},
		{
			name:  "TTL keys, distant members",
			steps: 32,
			start: ttlKeys,
			nodes: 3,
			// The leader looks up each expired key, and the scaled cache holds only 16 default blocks.
			// Its misses would then decide the bytes read.
			blockSize: 2 << 10,
			io:        ioLimit{1500 * 18, 19, 12},
		},
		{name: "locks", steps: 200, start: locks, quick: true, io: ioLimit{1 << 10, 3.6, 3.5}},
		{name: "clients", steps: 100, start: clients, quick: true},
		{name: "elections", steps: 60, start: elections, nodes: 3},
		{name: "members", steps: 24, start: members, quick: true},
		{name: "groups", steps: 40, start: groups},
		{name: "a link", steps: 320, start: linked, io: ioLimit{tableSize, 7, 11}},
		{name: "a mirror", steps: 160, start: mirrored, io: ioLimit{tableSize, 5.7, 9.5}},
		{name: "an outbox", steps: 400, start: throughOutbox, io: ioLimit{48 << 10, 2.5, 1.2}},
		{name: "the HTTP API", steps: 1000, start: overHTTP, io: ioLimit{4 << 10, 2.6, 2.5}},
		{name: "a day of idleness", steps: 8, start: idle},
	}
}

func ascending(n int) []byte { return fmt.Appendf(nil, "event/%012d", n) }
func scattered(n int) []byte { return fmt.Appendf(nil, "event/%.6x", sha256.Sum256(ascending(n))) }

// value returns bytes that do not compress.
func (c *cluster) value(size int) []byte {
	value := make([]byte, size)
	c.random.Read(value)
	return value
}

const queueBytes = 2 << 20

// queue keeps the newest queueBytes of values. Each step replaces a table's worth of them.
func queue(key func(n int) []byte, size int) func(*cluster) func(int) {
	live, perStep := queueBytes/size, tableSize/size
	return func(c *cluster) func(int) {
		return func(i int) {
			b := new(leveldb.Batch)
			for n := i * perStep; n < (i+1)*perStep; n++ {
				b.Put(key(n+live), c.value(size))
				b.Delete(key(n))
			}
			require.NoError(c.t, c.db.Write(b, nil))
		}
	}
}

func hotKey(size int) func(*cluster) func(int) {
	return func(c *cluster) func(int) {
		return func(int) { require.NoError(c.t, c.db.Put([]byte("hot"), c.value(size), nil)) }
	}
}

// previousValues reaches their limit of 64 MiB in the first round.
func previousValues(c *cluster) func(int) {
	require.NoError(c.t, c.db.Cluster().KeepPrevious(c.t.Context(), []byte("hot")))
	return hotKey(64 << 10)(c)
}

// ttlKeys writes faster than background writes can delete.
func ttlKeys(c *cluster) func(int) {
	c.Net.SetLinks(memnet.Link{Delay: 200 * time.Millisecond})
	// The backlog rises and falls. A key lives for up to 45 s with the delay of its deletion, and a
	// step takes 2.5 s.
	const maxKeys = 1500 * 45 / 2.5
	c.peaks = usage{
		"keys in the user's space": maxKeys,
		"keys in skiff/leases":     maxKeys,
		"live data":                maxKeys * 80,
		"heap":                     3 * 32 << 20, // each node caches the versions of the keys in conditions
	}
	expiring := c.Node(c.WaitLeader()).DB().WithTTL(10 * time.Second)
	return func(i int) { startWrites(c.t, expiring, i*1500, 1500, time.Second)() }
}

func locks(c *cluster) func(int) {
	return func(i int) {
		jobLock, err := lock.Take(c.t.Context(), c.db, fmt.Sprint("job ", i), lock.Options{Value: c.value(1 << 10)})
		require.NoError(c.t, err)
		require.NoError(c.t, jobLock.Close(c.t.Context()))
	}
}

func clients(c *cluster) func(int) {
	return func(int) {
		db, err := skiff.Dial(c.t.Context(), c.Addrs, clustertest.ClientOptions(c.Cluster))
		require.NoError(c.t, err)
		clustertest.MustPut(c.t, db, "k", "v")
		clustertest.WantPairs(c.t, db, nil, "k=v")
		require.NoError(c.t, db.Close())
	}
}

func elections(c *cluster) func(int) {
	return func(int) {
		c.TransferBetween(0, 1, 1)
		clustertest.MustPut(c.t, c.db, "k", "v")
	}
}

// members adds a read replica at a new address, and removes it.
func members(c *cluster) func(int) {
	c.heapSlack = 300 << 10 // the harness keeps each stopped node; one pooled connection of raft has 256 KiB
	return func(int) {
		i := c.Add(clustertest.Standby)
		c.Join(0, i, skiff.AsNonvoter)
		clustertest.MustPut(c.t, c.db, "k", "v")
		c.Leave(0, i)
		c.Stop(i)
		c.Wipe(i)
		time.Sleep(10 * time.Second)
	}
}

func groups(c *cluster) func(int) {
	const address = "/ip4/10.0.1.1/tcp/9490"
	network, err := skiff.NewNetwork(address, skiff.NetworkOptions{Transport: c.Net.Host(address)})
	require.NoError(c.t, err)
	c.t.Cleanup(func() { network.Close() })
	return func(i int) {
		n, err := skiff.New(network.Address(fmt.Sprint("group", i)), skiff.Options{Network: network, InMemory: true})
		require.NoError(c.t, err)
		require.NoError(c.t, n.Start(c.t.Context()))
		clustertest.MustPut(c.t, n.DB(), "k", "v")
		require.NoError(c.t, n.Stop(c.t.Context()))
	}
}

// replicate starts a remote cluster, and runs a replication to it until the test ends.
func (c *cluster) replicate(run func(ctx context.Context, remote *skiff.DB) error) {
	c.remote = newCluster(c.t, workload{})
	var running sync.WaitGroup
	c.t.Cleanup(running.Wait)
	running.Go(func() {
		err := run(c.t.Context(), c.remote.db)
		if c.t.Context().Err() == nil {
			c.t.Errorf("the replication stopped early: %v", err)
		}
	})
}

// replicatedQueue is a queue whose changes must arrive at the remote cluster, below a prefix.
func (c *cluster) replicatedQueue(prefix string) func(int) {
	const size = 8 << 10
	const live, perStep = queueBytes / size, tableSize / size
	write := queue(ascending, size)(c)
	return func(i int) {
		write(i)
		oldest := i * perStep // the remote cluster may lag by half of the queue
		if oldest < 2*live {
			return
		}
		for n, want := range map[int]bool{oldest - live/2: false, oldest + live/2: true} {
			key := append([]byte(prefix), ascending(n)...)
			if got, err := c.remote.db.Has(key, nil); got != want || err != nil {
				c.t.Fatalf("step %d: the remote cluster has %s: got %t (%v), want %t", i, key, got, err, want)
			}
		}
	}
}

func linked(c *cluster) func(int) {
	c.replicate(func(ctx context.Context, remote *skiff.DB) error { return link.Run(ctx, c.db, remote, link.Options{}) })
	return c.replicatedQueue("")
}

func mirrored(c *cluster) func(int) {
	c.replicate(func(ctx context.Context, remote *skiff.DB) error {
		return mirror.Run(ctx, c.db, mirror.Cluster(remote), mirror.Options{Into: []byte("copy/")})
	})
	return c.replicatedQueue("copy/")
}

func throughOutbox(c *cluster) func(int) {
	c.outbox = c.t.TempDir()
	box, err := outbox.Open(c.outbox, func(ctx context.Context) (*skiff.DB, error) {
		return skiff.Dial(ctx, c.Addrs, clustertest.ClientOptions(c.Cluster))
	}, outbox.Options{Prefix: []byte("event/")})
	require.NoError(c.t, err)
	c.t.Cleanup(func() { box.Close() })
	return func(int) {
		key, err := box.Put(c.t.Context(), c.value(48<<10))
		require.NoError(c.t, errors.Join(err, box.Flush(c.t.Context()), c.db.Delete(key, nil)))
	}
}

// overHTTP sends the requests of each step from a new address.
func overHTTP(c *cluster) func(int) {
	handler := web.Handler(c.db, web.Options{Anonymous: c.db})
	return func(i int) {
		send := func(method, path string, body []byte) {
			request, response := httptest.NewRequest(method, "http://localhost"+path, bytes.NewReader(body)), httptest.NewRecorder()
			request.RemoteAddr = fmt.Sprintf("10.1.%d.%d:1", i/256, i%256)
			handler.ServeHTTP(response, request)
			if response.Code >= http.StatusMultipleChoices {
				c.t.Fatalf("%s %s: got %d %s, want success", method, path, response.Code, response.Body)
			}
		}
		path := "/kv/" + string(ascending(i))
		send(http.MethodPut, path, c.value(4<<10))
		send(http.MethodGet, path, nil)
		send(http.MethodGet, "/kv?prefix=event/", nil)
		send(http.MethodDelete, path, nil)
	}
}

// idle also checks that the state store writes nothing.
func idle(c *cluster) func(int) {
	fill := queue(ascending, 8<<10)(c)
	for i := range 100 {
		fill(i)
	}
	// Reads make the store merge level 0 once. The node's own reads would take hours to do so.
	for range 20_000 {
		_, err := c.db.Has(ascending(0), nil)
		require.NoError(c.t, err)
	}
	time.Sleep(time.Hour)
	return func(int) {
		var before, after leveldb.DBStats
		require.NoError(c.t, c.db.Stats(&before))
		time.Sleep(time.Hour)
		require.NoError(c.t, c.db.Stats(&after))
		if got := after.IOWrite - before.IOWrite; got > 0 {
			c.t.Errorf("an idle node wrote %d bytes in an hour, want none", got)
		}
	}
}
