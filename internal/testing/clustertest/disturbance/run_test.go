package disturbance_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

const (
	warmUp   = 5 * time.Second // the sudden start of the load is a disturbance too
	measured = 3 * time.Second // before the disturbance, and after the recovery
	recovery = 15 * time.Second

	// The most round trips of a call: at a follower, or from a distant client.
	putRoundTrips, getRoundTrips, updateRoundTrips = 2, 3, 6
)

// disturbance is a transient fault. run returns when it may end, and then links and disks are restored.
type disturbance struct {
	name string
	run  func(c *cluster)
}

var disturbances = []disturbance{
	{"a stall of all disks", func(c *cluster) { c.stall(c.Members()...) }},
	{"a stall of the leader's disk", func(c *cluster) { c.stall(c.leader) }},
	{"a stall of the followers' disks", func(c *cluster) { c.stall(c.followers()...) }},
	{"slow disks", func(c *cluster) { c.setSyncTime(400*ms, c.Members()...); time.Sleep(c.lasts) }},
	{"a partition of the leader", func(c *cluster) { c.Partition([]int{c.leader}, c.followers()); time.Sleep(c.lasts) }},
	{"a partition of a follower", func(c *cluster) { c.Cut(c.leader, c.followers()[0]); time.Sleep(c.lasts) }},
	{"no quorum", func(c *cluster) { c.Partition(slices.Collect(slices.Chunk(c.Members(), 1))...); time.Sleep(c.lasts) }},
	{"a transfer", func(c *cluster) { c.Transfer(c.followers()[1]) }},
	{"packet loss", func(c *cluster) { c.degrade(func(l *skifftest.Link) { l.Drop = 0.05 }) }},
	{"a detour", func(c *cluster) { c.degrade(func(l *skifftest.Link) { l.Delay += 100 * ms }) }},
	{"an overload", func(c *cluster) { // the same load is then three times the capacity
		c.degrade(func(l *skifftest.Link) { l.Bandwidth = int(c.writeRate) * (c.valueSize + 100) / 3 })
	}},
	{"a burst", func(c *cluster) { load.Closed(int(c.writeRate*c.lasts.Seconds()), 0, c.timeout(putRoundTrips), c.put) }},
}

// cluster runs a scenario.
type cluster struct {
	*skifftest.Cluster
	scenario
	leader int
	dbs    []*skiff.DB
	value  []byte
	calls  atomic.Uint64
}

func start(t *testing.T, s scenario) *cluster {
	defaultTiming := skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Timing = skiff.Timing{} })
	c := &cluster{
		Cluster:  skifftest.New(t, s.voters, defaultTiming, skifftest.WithSeed(s.seed)),
		scenario: s,
		value:    payload.Incompressible(s.valueSize),
	}
	c.Transfer(int(s.seed % uint64(s.voters)))
	c.restore()
	t.Cleanup(func() { c.setSyncTime(0, c.Members()...) })
	time.Sleep(2 * time.Second) // heartbeats measure the idle links
	c.leader = c.WaitLeader()
	for _, i := range map[location][]int{atLeader: {c.leader}, atFollower: c.followers()[:1], atMembers: c.Members()}[s.callers] {
		c.dbs = append(c.dbs, c.DB(i))
	}
	for i := range map[location]int{atClient: 1, atManyHosts: 50}[s.callers] {
		db, err := skiff.Dial(t.Context(), []string{c.Address(i % s.voters)},
			skiff.DialOptions{Transport: c.Transport(fmt.Sprint("client", i))})
		require.NoError(t, err)
		t.Cleanup(func() { _ = db.Close() })
		c.dbs = append(c.dbs, db)
	}
	load.Closed(len(c.dbs), 0, time.Minute, c.put) // opens the sessions
	return c
}

func (c *cluster) followers() []int { return slices.Delete(c.Members(), c.leader, c.leader+1) }

func (c *cluster) restore() {
	c.Heal()
	c.setLinks(func(*skifftest.Link) {})
	c.setSyncTime(c.syncTime, c.Members()...)
}

func (c *cluster) setLinks(change func(*skifftest.Link)) {
	link := func(roundTrip time.Duration) skifftest.Link {
		l := skifftest.Link{Delay: roundTrip / 2, Bandwidth: c.bandwidth}
		change(&l)
		return l
	}
	c.SetLinks(link(c.roundTrip))
	if c.neighbors {
		c.SetLink(0, 1, link(shortestRoundTrip))
		c.SetLink(1, 0, link(shortestRoundTrip))
	}
}

func (c *cluster) degrade(change func(*skifftest.Link)) {
	c.setLinks(change)
	time.Sleep(c.lasts)
}

func (c *cluster) setSyncTime(d time.Duration, members ...int) {
	for _, i := range members {
		c.SlowDisk(i, d)
	}
}

// stall makes one sync of each member take the whole disturbance.
func (c *cluster) stall(members ...int) {
	c.setSyncTime(c.lasts, members...)
	time.Sleep(250 * ms)
	c.setSyncTime(c.syncTime, members...)
	time.Sleep(c.lasts)
}

// next returns the handle and the number of the next call.
func (c *cluster) next(ctx context.Context) (*skiff.DB, uint64) {
	n := c.calls.Add(1)
	return c.dbs[n%uint64(len(c.dbs))].WithContext(ctx), n
}

func (c *cluster) put(ctx context.Context) error {
	db, n := c.next(ctx)
	return db.Put(fmt.Append(nil, "put", n%200), c.value, nil)
}

func (c *cluster) get(ctx context.Context) error {
	db, _ := c.next(ctx)
	if _, err := db.Get([]byte("absent"), nil); err != skiff.ErrNotFound {
		return err
	}
	return nil
}

func (c *cluster) update(ctx context.Context) error {
	db, n := c.next(ctx)
	key := fmt.Append(nil, "update", n)
	return db.Update(ctx, func(tx *skiff.Tx) error {
		_, err := tx.Has(key)
		return errors.Join(err, tx.Put(key, c.value))
	})
}

// offer runs the load for d.
func (c *cluster) offer(d time.Duration) load.Calls {
	var puts, gets, updates load.Calls
	var running sync.WaitGroup
	running.Go(func() { puts = load.Open(0.95*c.writeRate, d, c.timeout(putRoundTrips), c.put) })
	running.Go(func() { updates = load.Open(0.05*c.writeRate, d, c.timeout(updateRoundTrips), c.update) })
	running.Go(func() { gets = load.Open(0.1*c.writeRate, d, c.timeout(getRoundTrips), c.get) })
	running.Wait()
	return slices.Concat(puts, gets, updates)
}

// outcome is the result of a scenario.
type outcome struct {
	Before, After float64       // the shares of failed calls before the disturbance, and after the recovery
	Recovery      time.Duration // from the end of the disturbance until the last failed call began
	LastError     string
	Timeline      []int // the percentage of failed calls in each second
}

func (o outcome) String() string {
	return fmt.Sprintf("%.1f%% failed before and %.1f%% after, recovery in %v; by second: %v",
		100*o.Before, 100*o.After, o.Recovery.Round(100*ms), o.Timeline)
}

// run must be called in a bubble.
func run(t *testing.T, s scenario) (o outcome) {
	c, result := start(t, s), make(chan load.Calls)
	const overrun = 3 * time.Second // of a disturbance that waits for its calls
	go func() { result <- c.offer(warmUp + measured + s.lasts + overrun + recovery + measured) }()
	time.Sleep(warmUp + measured)
	began := time.Now()
	c.leader = c.WaitLeader()
	s.disturbance.run(c)
	c.restore()
	ended := time.Now()

	calls := <-result
	failed := func(calls load.Calls) float64 { return float64(len(calls.Failed())) / float64(len(calls)) }
	o.Before = failed(calls.Since(began.Add(-measured)).Where(func(c load.Call) bool { return c.Began.Add(c.Took).Before(began) }))
	o.After = failed(calls.Since(ended.Add(recovery)))
	for at := began.Add(-warmUp - measured); at.Before(ended.Add(recovery + measured)); at = at.Add(time.Second) {
		second := calls.Since(at).Where(func(c load.Call) bool { return c.Began.Sub(at) < time.Second })
		o.Timeline = append(o.Timeline, 100*len(second.Failed())/max(len(second), 1))
	}
	for _, call := range calls.Failed() {
		if after := call.Began.Sub(ended); after > o.Recovery {
			o.Recovery, o.LastError = after, call.Err.Error()
		}
	}
	return o
}
