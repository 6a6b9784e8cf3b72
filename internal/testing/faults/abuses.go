package faults

import (
	"context"
	"encoding/binary"
	"net"
	"time"

	"github.com/multiformats/go-multiaddr"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/nemesis"
	"github.com/skiffdb/skiff/internal/testing/payload"
)

// abuses lists all kinds of greedy clients. Each does a limited amount of work, to keep tests
// short, but holds its resources until the fault is healed.
var abuses = []abuse{
	{name: "a large value is read by many at once", run: readLarge},
	{name: "large batches", run: writeLarge},
	{name: "large batches over narrow links", run: writeLarge, link: nemesis.Link{Bandwidth: 6 * megabyte}},
	{name: "requests that never end", run: sendPartialRequests},
	{name: "answers that nobody reads", run: neverRead},
	{name: "silent connections", run: holdIdleConns},
	{name: "views that nobody reads", run: forgetViews},
	{name: "watches of everything, read slowly", run: watchAll},
	{name: "copies of keys that change, read slowly", run: readInitialSnapshotSlowly},
	{name: "hundreds of sessions", run: openSessions},
	{name: "processes that write once and end", run: writeAndExit},
	{name: "a queue", run: takeJobs},
	{name: "one counter", run: countTogether},
	{name: "a flood of small writes", run: flood},
	{name: "conditions on large values", run: checkLarge},
	{name: "thousands of conditions", run: checkMany},
	{name: "thousands of keys at once", run: writeMany},
	{name: "an import in the background", run: importInBackground},
	{name: "costly questions", run: scanState},
}

const megabyte = 1 << 20

func readLarge(ctx context.Context, g *greedyHost) {
	db := g.dial(ctx, g.transport())
	if db == nil || db.Put(g.key("large"), payload.Incompressible(2*megabyte), nil) != nil {
		return
	}
	g.all(50, func(int) {
		for range 2 {
			_, _ = db.Get(g.key("large"), nil)
		}
	})
}

func writeLarge(ctx context.Context, g *greedyHost) {
	db := g.dial(ctx, g.transport())
	if db == nil {
		return
	}
	g.all(3, func(client int) {
		for range 3 {
			var b leveldb.Batch
			for i := range 4 {
				b.Put(g.key("%d/%d", client, i), payload.Incompressible(megabyte))
			}
			_ = db.Write(&b, nil)
		}
	})
}

func sendPartialRequests(ctx context.Context, g *greedyHost) {
	g.all(20, func(client int) {
		if db := g.dial(ctx, halfOpen{g.transport(), g, 10_000 + g.rand(client).IntN(megabyte), unlimited}); db != nil {
			_ = db.Put(g.key("%d", client), payload.Incompressible(2*megabyte), nil)
		}
	})
}

func neverRead(ctx context.Context, g *greedyHost) {
	db := g.dial(ctx, g.transport())
	if db == nil || db.Put(g.key("large"), payload.Incompressible(megabyte), nil) != nil {
		return
	}
	g.all(5, func(client int) {
		db := g.dial(ctx, halfOpen{g.transport(), g, unlimited, 10_000 + g.rand(client).IntN(megabyte)})
		if db == nil {
			return
		}
		g.all(10, func(int) { _, _ = db.Get(g.key("large"), nil) })
	})
}

func holdIdleConns(ctx context.Context, g *greedyHost) {
	g.all(100, func(client int) {
		if client%4 == 0 { // completes the handshake, and sends nothing more
			_ = g.dial(ctx, halfOpen{g.transport(), g, 1000, unlimited})
			return
		}
		if c := g.connect(ctx, g.members[client%len(g.members)]); c != nil {
			g.leaveOpen(c)
		}
	})
}

// connect returns a connection on which nothing is sent, or nil if it cannot connect.
func (g *greedyHost) connect(ctx context.Context, node int) net.Conn {
	port, _ := address.SplitGroup(g.open.Address(node))
	to, err := multiaddr.NewMultiaddr(port)
	if err != nil {
		return nil
	}
	c, err := g.transport().Dial(ctx, to)
	if err != nil {
		return nil
	}
	return c
}

func forgetViews(ctx context.Context, g *greedyHost) {
	db := g.dial(ctx, g.transport())
	if db == nil {
		return
	}
	for i := range 30 {
		if i%2 == 0 {
			_, _ = db.GetSnapshot()
		} else {
			_ = db.NewIterator(nil, nil).Next()
		}
	}
}

func watchAll(ctx context.Context, g *greedyHost) {
	db := g.dial(ctx, g.transport())
	if db == nil {
		return
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	g.all(100, func(int) {
		for _, err := range db.Watch(ctx, nil, skiff.WithState()) {
			if err != nil {
				return
			}
			syncutil.Sleep(ctx, time.Second)
		}
	})
}

// readInitialSnapshotSlowly runs watchers that take 30 s for each chunk of their initial snapshot,
// while another client overwrites the keys.
func readInitialSnapshotSlowly(ctx context.Context, g *greedyHost) {
	db := g.dial(ctx, g.transport())
	if db == nil {
		return
	}

	var b leveldb.Batch
	for i := range 3000 {
		b.Put(g.key("%d", i), nil)
	}
	_ = db.Write(&b, nil)

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	g.all(20, func(client int) {
		if client == 0 {
			for i := range 500 {
				_ = db.Put(g.key("%d", i), payload.Incompressible(10_000), nil)
			}
			return
		}
		for _, err := range db.Watch(ctx, util.BytesPrefix(g.key("")), skiff.WithState()) {
			if err != nil {
				return
			}
			syncutil.Sleep(ctx, 30*time.Second)
		}
	})
}

func openSessions(ctx context.Context, g *greedyHost) {
	g.all(300, func(client int) {
		time.Sleep(time.Duration(client) * time.Millisecond)
		if db := g.dial(ctx, g.transport()); db != nil {
			_ = db.Put(g.key("%d", client%10), nil, nil)
		}
	})
}

// writeAndExit leaks sessions: each client process exits without calling Close, and the OS closes
// its connections.
func writeAndExit(ctx context.Context, g *greedyHost) {
	g.all(10, func(client int) {
		for i := range 30 {
			process := &crashedClient{Transport: g.transport()}
			if db := g.dial(ctx, process); db != nil {
				_ = db.Put(g.key("%d/%d", client, i%10), nil, nil)
			}
			process.exit()
		}
	})
}

// takeJobs repeatedly fills and empties one range, and reads it, as a job queue does.
func takeJobs(ctx context.Context, g *greedyHost) {
	db := g.dial(ctx, g.transport())
	if db == nil {
		return
	}
	for range 3 {
		var b leveldb.Batch
		for i := range 2000 {
			b.Put(g.key("done/%d", i), nil)
		}
		_ = db.Write(&b, nil)

		for i := range 2000 {
			b.Delete(g.key("done/%d", i))
		}
		for i := range 50 {
			b.Put(g.key("to do/%d", i), nil)
		}
		_ = db.Write(&b, nil)

		g.all(4, func(int) {
			for range 10 {
				_ = db.Update(ctx, g.takeJob)
			}
		})
	}
}

func (g *greedyHost) takeJob(tx *skiff.Tx) error {
	jobs := tx.NewIterator(util.BytesPrefix(g.key("")))
	defer jobs.Release()
	if !jobs.Next() {
		return jobs.Error()
	}
	return tx.Delete(jobs.Key())
}

func countTogether(ctx context.Context, g *greedyHost) {
	db := g.dial(ctx, g.transport())
	if db == nil {
		return
	}
	g.all(50, func(int) {
		for range 3 {
			_ = db.Update(ctx, func(tx *skiff.Tx) error {
				n := make([]byte, 8)
				old, err := tx.Get(g.key("counter"))
				if err == nil {
					copy(n, old)
				}
				binary.BigEndian.PutUint64(n, binary.BigEndian.Uint64(n)+1)
				return tx.Put(g.key("counter"), n)
			})
		}
	})
}

func flood(ctx context.Context, g *greedyHost) {
	db := g.dial(ctx, g.transport())
	if db == nil {
		return
	}
	g.all(500, func(client int) {
		for i := range 20 {
			_ = db.Put(g.key("%d", (client+i)%100), nil, nil)
		}
	})
}

// checkLarge makes small writes with conditions on keys that have large values.
func checkLarge(ctx context.Context, g *greedyHost) {
	const keys = 50
	db := g.dial(ctx, g.transport())
	if db == nil {
		return
	}

	for i := range keys {
		_ = db.Put(g.key("%d", i), payload.Incompressible(megabyte/4), nil)
	}
	g.writeIf(ctx, db, keys)
}

func checkMany(ctx context.Context, g *greedyHost) {
	const keys = 10_000
	db := g.dial(ctx, g.transport())
	if db == nil {
		return
	}

	var b leveldb.Batch
	for i := range keys {
		b.Put(g.key("%d", i), nil)
	}
	_ = db.Write(&b, nil)
	g.writeIf(ctx, db, keys)
}

// writeMany writes and deletes thousands of keys with each batch.
func writeMany(ctx context.Context, g *greedyHost) {
	db := g.dial(ctx, g.transport())
	if db == nil {
		return
	}
	g.all(4, func(client int) {
		var puts, deletions leveldb.Batch
		for i := range 10_000 {
			key := g.key("%d/%d", client, i)
			puts.Put(key, nil)
			deletions.Delete(key)
		}

		for range 3 {
			_ = db.Write(&puts, nil)
			_ = db.Write(&deletions, nil)
		}
	})
}

// writeIf makes writes that are each conditional on the existence of many keys.
func (g *greedyHost) writeIf(ctx context.Context, db *skiff.DB, keys int) {
	var conditions []skiff.Condition
	for i := range keys {
		conditions = append(conditions, skiff.IfPresent(g.key("%d", i)))
	}

	g.all(4, func(client int) {
		for range 5 {
			var b leveldb.Batch
			b.Put(g.key("result/%d", client), nil)
			_, _ = db.WriteIf(ctx, &b, conditions...)
		}
	})
}

func importInBackground(ctx context.Context, g *greedyHost) {
	db := g.dial(ctx, g.transport())
	if db == nil {
		return
	}
	db = db.InBackground()
	g.all(50, func(client int) {
		for i := range 10 {
			var b leveldb.Batch
			for key := range 200 {
				b.Put(g.key("%d/%d", client, key), make([]byte, 10*i))
			}
			_ = db.Write(&b, nil)
		}
	})
}

// scanState sends requests that scan a node's whole state store.
func scanState(ctx context.Context, g *greedyHost) {
	db := g.dial(ctx, g.transport())
	if db == nil {
		return
	}
	g.all(20, func(client int) {
		switch client % 4 {
		case 0:
			_ = db.CompactRange(util.Range{})
		case 1:
			_, _ = db.SizeOf([]util.Range{{}})
		default:
			_, _ = db.Checksum(ctx)
		}
	})
}
