package faults

import (
	"context"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/nemesis"
	"github.com/skiffdb/skiff/skifftest"
)

// TinyTables makes every second node flush, compact and rotate its manifest all the time. Pass it to
// [skifftest.WithOptions].
//
// All nodes get small caches. Eight default ones would use up the process's budget, which turns the
// value cache off.
func TinyTables(i int, o *skiff.Options) {
	o.StateOptions = storage.Defaults()
	if i%2 == 1 {
		o.StateOptions = &opt.Options{
			WriteBuffer:         64 << 10,
			CompactionTableSize: 64 << 10,
			CompactionTotalSize: 16 << 10,
			MaxManifestFileSize: 1,
			BlockCacher:         o.StateOptions.BlockCacher,
		}
	}
	o.StateOptions.BlockCacheCapacity = 1 << 20
}

// Delayed is a cluster whose network links keep a delay through all faults. Call Heal to apply it.
type Delayed struct {
	*skifftest.Cluster
	Delay time.Duration // one way
}

// Degrade implements [nemesis.Degrader].
func (c Delayed) Degrade(l nemesis.Link) {
	l.Delay += c.Delay
	c.SetLinks(skifftest.Link(l))
}

// DegradeNode implements [nemesis.Slower].
func (c Delayed) DegradeNode(i int, l nemesis.Link) {
	l.Delay += c.Delay
	for _, peer := range append(c.Members(), skifftest.Client) {
		if peer != i {
			c.SetLink(i, peer, skifftest.Link(l))
			c.SetLink(peer, i, skifftest.Link(l))
		}
	}
}

// Reject implements [nemesis.Rejecter].
func (c Delayed) Reject(a, b int) {
	host := func(i int) *memnet.Host { return c.Transport(c.Address(i)).(*memnet.Host) }
	host(a).Network().Reject(host(a).Name(), host(b).Name())
}

// Heal implements [nemesis.System].
func (c Delayed) Heal() {
	c.Cluster.Heal()
	c.Degrade(nemesis.Link{})
}

// Shake is like [skifftest.Cluster.Shake], but the links keep the delay of -faults.delay. All
// members must be running.
func Shake(t testing.TB, c *skifftest.Cluster, seed uint64, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	s := Delayed{c, Delay()}
	s.Heal()

	const heartbeatTimeout = 100 * time.Millisecond // that of skifftest
	n := nemesis.Nemesis{System: s, Unit: heartbeatTimeout, Log: t.Logf, Wrong: t.Errorf}
	n.Run(ctx, nemesis.NewSchedule(seed, nemesis.Possible(s, nemesis.All())))
	t.Logf("injected faults and recovery times:\n%s", n.Report())
}
