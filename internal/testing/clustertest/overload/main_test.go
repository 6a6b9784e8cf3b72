// Package overload tests clusters whose callers offer more than the cluster can do, and checks that
// the protection against that has no victims. All tests run on a fake clock.
package overload_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

const (
	ms        = time.Millisecond
	tenMbit   = 1_250_000 // bytes per second
	valueSize = 8 << 10
	capacity  = 150 // puts of valueSize per second at tenMbit

	defaultTimeout = 10 * time.Second
)

var (
	near    = skifftest.Link{Delay: ms}
	distant = skifftest.Link{Delay: 50 * ms}
	narrow  = skifftest.Link{Delay: ms, Bandwidth: tenMbit}
)

// cluster is three members with the default timing.
type cluster struct {
	*skifftest.Cluster
	t       *testing.T
	leader  int // at the start
	clients int
	running sync.WaitGroup // the goroutines of beside
}

// scenario runs test on a cluster whose members have the given links to each other. Clients are near.
// Quick scenarios run in the gate, and the others only with SKIFF_TEST_DEEP.
type scenario struct {
	name  string
	link  skifftest.Link
	quick bool
	test  func(c *cluster)
}

func run(t *testing.T, scenarios []scenario, options ...skifftest.Option) {
	testmode.OnlyFull(t)
	runAlways(t, scenarios, options...)
}

// runAlways is like run, but its quick scenarios also run in a plain "go test".
func runAlways(t *testing.T, scenarios []scenario, options ...skifftest.Option) {
	t.Parallel()
	options = append(options, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Timing = skiff.Timing{} }))

	for i, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			if !s.quick {
				testmode.OnlyDeep(t)
			}
			if testmode.Race && i > 0 {
				t.Skip("the race detector makes a scenario ten times slower, so it sees only the first of each test")
			}
			t.Parallel()

			synctest.Test(t, func(t *testing.T) {
				c := &cluster{Cluster: skifftest.New(t, 3, options...), t: t}
				defer c.running.Wait()
				c.SetLinks(near)
				c.linkMembers(s.link)
				time.Sleep(2 * time.Second) // heartbeats measure the idle links
				c.leader = c.WaitLeader()

				s.test(c)
			})
		})
	}
}

func (c *cluster) linkMembers(l skifftest.Link) {
	for _, from := range c.Members() {
		for _, to := range c.Members() {
			if from != to {
				c.SetLink(from, to, l)
			}
		}
	}
}

func (c *cluster) slowDisks(sync time.Duration) {
	for _, i := range c.Members() {
		c.SlowDisk(i, sync)
	}
}

func (c *cluster) atLeader() *skiff.DB   { return c.DB(c.leader) }
func (c *cluster) atFollower() *skiff.DB { return c.DB((c.leader + 1) % 3) }
func (c *cluster) atAll() []*skiff.DB    { return []*skiff.DB{c.DB(0), c.DB(1), c.DB(2)} }

// dial returns n clients on hosts of their own, which have opened their sessions.
func (c *cluster) dial(n int) (dbs []*skiff.DB) {
	for range n {
		c.clients++
		o := skiff.DialOptions{Transport: c.Transport(fmt.Sprint("client", c.clients))}
		db, err := skiff.Dial(c.t.Context(), []string{c.Address(c.leader)}, o)
		require.NoError(c.t, err)
		c.t.Cleanup(func() { require.NoError(c.t, db.Close()) })
		clustertest.MustPut(c.t, db, "k", "v")
		dbs = append(dbs, db)
	}
	return dbs
}

// beside starts an open load in the background. The test waits for it at its end.
func (c *cluster) beside(rate float64, d, timeout time.Duration, op load.Op) {
	c.running.Go(func() { load.Open(rate, d, timeout, op) })
}

// seeded returns a source of numbers in [0, n) that is the same in each run. It is safe for concurrent
// use.
func seeded(seed uint64) func(n int) int {
	var mu sync.Mutex
	r := rand.New(rand.NewPCG(seed, 0))
	return func(n int) int {
		mu.Lock()
		defer mu.Unlock()
		return r.IntN(n)
	}
}

// put returns an Op that writes an incompressible value through one of dbs.
func put(size int, dbs ...*skiff.DB) load.Op {
	value := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	random := seeded(uint64(size))
	return func(ctx context.Context) error {
		return dbs[random(len(dbs))].WithContext(ctx).Put(fmt.Append(nil, "k", random(200)), value, nil)
	}
}

// canceled returns an Op that has no deadline, and is canceled after a random time in a range.
func canceled(earliest, latest time.Duration, op load.Op) load.Op {
	random := seeded(uint64(latest))
	return func(context.Context) error {
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		defer time.AfterFunc(earliest+(latest-earliest)*time.Duration(random(1001))/1000, cancel).Stop()
		return op(ctx)
	}
}

// wantHealthy checks that no call has failed, and that 99% of them took at most p99.
func (c *cluster) wantHealthy(calls load.Calls, p99 time.Duration) {
	c.t.Helper()
	c.t.Log(calls)
	if len(calls) == 0 || len(calls.Failed()) > 0 || calls.Quantile(0.99) > p99 {
		c.t.Errorf("got %v; want no failure, and a p99 of at most %v", calls, p99)
	}
}
