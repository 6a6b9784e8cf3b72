// Package slow tests clusters in which one member is slow without failing, and checks that leaders
// and clients move only if that helps. All tests run on a fake clock, with the default timing.
package slow_test

import (
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/load"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

const (
	ms             = time.Millisecond
	slowSync       = 200 * ms
	defaultTimeout = 10 * time.Second
)

var (
	near  = skifftest.Link{Delay: ms}
	far   = skifftest.Link{Delay: 50 * ms}
	lossy = skifftest.Link{Delay: ms, Drop: 0.05}
)

// cluster starts with near links and fast disks. Member i is in region "ri".
type cluster struct {
	*skifftest.Cluster
	t       *testing.T
	leader  int // at the start
	term    uint64
	dials   atomic.Int64 // of all clients
	running sync.WaitGroup
}

// setup holds the parameters of run.
type setup struct {
	members int
	quick   bool // quick tests run in the gate, and the others only with SKIFF_TEST_DEEP
}

// run runs test on a new cluster, in parallel with other tests.
func run(t *testing.T, s setup, test func(c *cluster)) {
	testmode.OnlyFull(t)
	if !s.quick {
		testmode.OnlyDeep(t)
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, Cluster: skifftest.New(t, s.members, skifftest.WithOptions(func(i int, o *skiff.Options) {
			o.Timing, o.Region = skiff.Timing{}, fmt.Sprint("r", i)
		}))}
		t.Cleanup(c.running.Wait)
		c.SetLinks(near)
		time.Sleep(2 * time.Second) // for the cluster's first writes
		c.leader = c.WaitLeader()
		c.term = c.Node(c.leader).Stats().Term
		test(c)
	})
}

// follower returns the nth member after the first leader.
func (c *cluster) follower(n int) int { return (c.leader + n) % len(c.Members()) }

// isolateBy gives member i the link l to and from all other members and the clients.
func (c *cluster) isolateBy(i int, l skifftest.Link) {
	for _, other := range append(c.Members(), skifftest.Client) {
		if other != i {
			c.SetLink(i, other, l)
			c.SetLink(other, i, l)
		}
	}
}

func (c *cluster) wantElections(want uint64) {
	c.t.Helper()
	if got := c.Node(c.WaitLeader()).Stats().Term - c.term; got != want {
		c.t.Errorf("got %d elections, want %d", got, want)
	}
}

// dial returns a client that starts at member i.
func (c *cluster) dial(i int, o skiff.DialOptions) *skiff.DB {
	o.Transport = countingTransport{c.Transport("client"), &c.dials}
	db, err := skiff.Dial(c.t.Context(), []string{c.Address(i)}, o)
	require.NoError(c.t, err)
	c.t.Cleanup(func() { require.NoError(c.t, db.Close()) })
	return db
}

type countingTransport struct {
	skiff.Transport
	dials *atomic.Int64
}

func (t countingTransport) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	t.dials.Add(1)
	return t.Transport.Dial(ctx, address)
}

// nodeOf returns the address of a client's current node.
func (c *cluster) nodeOf(db *skiff.DB) string {
	s, err := db.NodeStats(c.t.Context())
	require.NoError(c.t, err)
	return s.Address
}

// put returns an Op that writes an incompressible value.
func put(db *skiff.DB, size int) load.Op {
	value := make([]byte, size)
	_, _ = rand.Read(value)
	return func(ctx context.Context) error {
		return db.WithContext(ctx).Put(fmt.Append(nil, "k", mathrand.N(200)), value, nil)
	}
}

func get(db *skiff.DB) load.Op {
	return func(ctx context.Context) error {
		_, err := db.WithContext(ctx).Has([]byte("k0"), nil)
		return err
	}
}

// Ten seconds after one member has become slow, calls at the other members and by a client that
// started at the slow one are as fast as before.
func TestOneSlowMember(t *testing.T) {
	t.Parallel()
	faults := map[string]func(c *cluster, i int){
		"slow syncs":  func(c *cluster, i int) { c.SlowDisk(i, slowSync) },
		"delay":       func(c *cluster, i int) { c.isolateBy(i, far) },
		"packet loss": func(c *cluster, i int) { c.isolateBy(i, lossy) },
	}

	for n, role := range []string{"leader", "follower"} {
		for name, fault := range faults {
			t.Run(role+" with "+name, func(t *testing.T) {
				run(t, setup{members: 3, quick: name != "packet loss"}, func(c *cluster) {
					embedded, client := c.DB(c.follower(n+1)), c.dial(c.follower(n), skiff.DialOptions{})
					fault(c, c.follower(n))

					fast := time.Now().Add(10 * time.Second)
					for name, op := range map[string]load.Op{
						"put": put(embedded, 100), "get": get(embedded), "client's put": put(client, 100), "client's get": get(client),
					} {
						c.running.Go(func() {
							calls := load.Open(20, 20*time.Second, defaultTimeout, op)
							late := calls.Since(fast)
							c.t.Logf("%s: %v", name, late)
							if len(calls.Failed()) > 0 || late.Quantile(0.5) > 8*ms {
								c.t.Errorf("%s: got %v, after ten seconds %v; want no failure, and a median of 8 ms", name, calls, late)
							}
						})
					}
					c.running.Wait()

					c.wantElections(uint64(1 - n))
				})
			})
		}
	}
}

// Packet loss starts the write limiter. That must not pass for overload, under which links are ignored.
func TestLossyLeaderHandsOverWithoutBackoff(t *testing.T) {
	t.Parallel()
	for attempt := range 8 { // the losses are random
		t.Run(fmt.Sprint(attempt), func(t *testing.T) {
			run(t, setup{members: 3}, func(c *cluster) {
				const backoff = time.Minute // after a failed handover
				c.isolateBy(c.leader, skifftest.Link{Delay: ms, Drop: 0.07})
				for began := time.Now(); c.Node(c.leader).State() == skiff.StateLeader; {
					calls := load.Open(40, 5*time.Second, defaultTimeout, put(c.DB(c.follower(1)), 100))
					if len(calls.Failed()) > 0 || time.Since(began) > backoff {
						c.t.Fatalf("after %v: got %v; want no failure, and a handover", time.Since(began), calls)
					}
				}
			})
		})
	}
}
