package faults_test

import (
	"cmp"
	"context"
	"flag"
	"log/slog"
	"math/rand/v2"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/nemesis"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// cluster is a cluster in this process, with a simulated network and disks. It keeps a short log,
// so nodes that were down often need a snapshot transfer.
type cluster struct {
	faults.Delayed
	t testing.TB
	*logs
}

// The nemesis skips the faults whose interface a cluster does not implement.
var _ interface {
	nemesis.Copier
	nemesis.Degrader
	nemesis.Delayer
	nemesis.Disks
	nemesis.Firewaller
	nemesis.LeaderMover
	nemesis.Misconfigurer
	nemesis.Rejecter
	nemesis.Resizer
	nemesis.Slower
	nemesis.Wiper
} = cluster{}

func newCluster(t testing.TB, seed uint64, more ...skifftest.Option) cluster {
	t.Helper()
	l := &logs{blocked: map[int]chan struct{}{}}
	return cluster{t: t, logs: l, Cluster: skifftest.New(t, 3, l.options(seed, more)...)}
}

func (l *logs) options(seed uint64, more []skifftest.Option) []skifftest.Option {
	return append(more, skifftest.WithSeed(seed), skifftest.WithOptions(func(i int, o *skiff.Options) {
		o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 128, 300*time.Millisecond, 64
		faults.TinyTables(i, o)
		o.InactivityTimeout = 2 * time.Second
		o.Logger = slog.New(logHandler{l, i})
	}))
}

// newBubbleCluster is newCluster for a synctest bubble. Its links have a delay, because otherwise
// time would not advance while a node retries in a loop.
func newBubbleCluster(t testing.TB, seed uint64, more ...skifftest.Option) cluster {
	t.Helper()
	c := newCluster(t, seed, more...)
	c.Delay = faults.Delay()
	c.Heal()
	return c
}

// shakeAll injects faults into the clusters concurrently, for d or until the test fails. The seed of
// each cluster determines its faults.
func shakeAll(t *testing.T, d time.Duration, clusters ...*skifftest.Cluster) {
	t.Helper()
	for round, end := uint64(0), time.Now().Add(d); time.Now().Before(end) && !t.Failed(); round++ {
		var shaken sync.WaitGroup
		for _, c := range clusters {
			seed := rand.NewPCG(c.Seed(), round).Uint64()
			shaken.Go(func() { faults.Shake(t, c, seed, min(time.Minute, time.Until(end))) })
		}
		shaken.Wait()
	}
}

// DelayLink implements nemesis.Delayer.
func (c cluster) DelayLink(from, to int, d time.Duration) {
	c.SetLink(from, to, skifftest.Link{Delay: c.Delay + d})
}

// ClientNode implements nemesis.Delayer.
func (c cluster) ClientNode() int {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
	defer cancel()
	stats, _ := c.Client().NodeStats(ctx) // another fault may keep it from answering
	members := c.Members()
	at := slices.IndexFunc(members, func(i int) bool { return c.Address(i) == stats.Address })
	return members[max(at, 0)]
}

// RestartBootstrapping implements nemesis.Misconfigurer.
func (c cluster) RestartBootstrapping(i int, others []int) {
	err := c.RestartWith(i, func(o *skiff.Options) {
		o.Peers, o.Join, o.AwaitJoin = nil, nil, false
		for _, j := range others {
			o.Peers = append(o.Peers, c.Address(j))
		}
	})
	c.t.Logf("node %d bootstraps a cluster with %v: %v", i, others, err)
}

// RestartSlower implements nemesis.Misconfigurer.
func (c cluster) RestartSlower(i, times int) {
	err := c.RestartWith(i, func(o *skiff.Options) { o.HeartbeatTimeout *= time.Duration(times) })
	if err != nil {
		c.t.Errorf("node %d: %v", i, err)
	}
}

// All workloads tolerate each single fault, and greedy clients do not block other clients. A normal
// run picks one fault at random; scripts/deep runs all faults.
func TestSingleFaults(t *testing.T) {
	t.Parallel()
	all := chosen()
	turn := rand.IntN(max(1, len(all)))
	for i, f := range all {
		t.Run(f.Name, func(t *testing.T) {
			t.Parallel()
			if !testmode.Deep() && *only == "" && i != turn {
				t.Skip("another run has it, and scripts/deep")
			}
			synctest.Test(t, func(t *testing.T) {
				seed := faults.Seed()
				faults.Run(t, newBubbleCluster(t, seed), faults.RunOptions{
					Seed:     seed,
					Duration: faults.Duration(time.Minute),
					Steps:    *steps,
					Faults:   []nemesis.Fault{f},
					Rest:     rest,
					Leases:   true,
					MaxWait:  maxWait,
				})
			})
		})
	}
}

// All workloads tolerate all faults, alone and combined. -faults.duration sets the duration. The
// test is not parallel, because it measures the memory in use.
func TestAllFaults(t *testing.T) {
	testmode.OnlyFull(t)
	seed := faults.Seed()
	faults.Run(t, newCluster(t, seed), faults.RunOptions{
		Seed:     seed,
		Duration: faults.Duration(time.Second),
		MaxHeap:  512 << 20,
		Faults:   chosen(),
	})
}

// All workloads tolerate all faults in a synctest bubble. Time advances only while all goroutines
// are blocked, so a busy machine causes no timeouts, and a simulated minute takes seconds.
func TestAllFaultsInABubble(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		seed := faults.Seed()
		faults.Run(t, newBubbleCluster(t, seed), faults.RunOptions{
			Seed:     seed,
			Duration: faults.Duration(2 * time.Second),
			Faults:   chosen(),
			Rest:     rest,
			Leases:   true,
			MaxWait:  maxWait,
		})
	})
}

// All workloads tolerate all faults between distant members. Clients pause for only a few round
// trips, so that read rounds overlap, and replication windows fill.
func TestAllFaultsAtADistance(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	synctest.Test(t, func(t *testing.T) {
		seed := faults.Seed()
		c := newCluster(t, seed)
		c.Delay = max(faults.Delay(), 5*time.Millisecond)
		c.Heal()
		faults.Run(t, c, faults.RunOptions{
			Seed:     seed,
			Duration: faults.Duration(2 * time.Second),
			Faults:   chosen(),
			Rest:     10 * c.Delay,
			Leases:   true,
			MaxWait:  maxWait,
		})
	})
}

// grantToClients gives the clients of the workloads, and the greedy ones, all permissions.
func grantToClients(t *testing.T, member *skiff.DB) {
	t.Helper()
	if err := faults.GrantToClients(t.Context(), member.Cluster()); err != nil {
		t.Fatal(err)
	}
}

// All workloads tolerate all faults with TLS, while certificates are rotated continuously and
// clients attempt operations without permission.
func TestAllFaultsWithTLS(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	synctest.Test(t, func(t *testing.T) {
		seed := faults.Seed()
		c := newBubbleCluster(t, seed, skifftest.WithTLS())
		grantToClients(t, c.DB(0))
		end := make(chan struct{})
		var replacing sync.WaitGroup
		replacing.Go(func() {
			for {
				select {
				case <-time.After(3 * time.Second):
					c.ReplaceCertificates()
				case <-end:
					return
				}
			}
		})
		defer replacing.Wait()
		defer close(end)
		faults.Run(t, c, faults.RunOptions{
			Seed:      seed,
			Duration:  faults.Duration(2 * time.Second),
			Faults:    chosen(),
			Rest:      rest,
			Workloads: append(faults.All(), faults.Intruders, faults.Permissions),
		})
	})
}

// The late copy of a retried Grant or Revoke undoes no later call. Among all faults, such copies
// are rare.
func TestPermissionsUnderOneWayDelays(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	synctest.Test(t, func(t *testing.T) {
		seed := faults.Seed()
		c := newBubbleCluster(t, seed, skifftest.WithTLS())
		grantToClients(t, c.DB(0))
		faults.Run(t, c, faults.RunOptions{
			Seed:      seed,
			Duration:  faults.Duration(12 * time.Second),
			Round:     3 * time.Second,
			Faults:    nemesis.DelayFaults(),
			Workloads: []faults.Workload{faults.Permissions},
			Clients:   9,
		})
	})
}

// On a delayed link, a write times out, and arrives after its client's next write through another node.
func TestOrderUnderOneWayDelays(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	synctest.Test(t, func(t *testing.T) {
		seed := faults.Seed()
		faults.Run(t, newBubbleCluster(t, seed), faults.RunOptions{
			Seed:      seed,
			Duration:  faults.Duration(12 * time.Second),
			Round:     3 * time.Second,
			Faults:    nemesis.DelayFaults(),
			Workloads: []faults.Workload{faults.Tokens},
			Clients:   9,
			Rest:      rest,
		})
	})
}

var (
	only  = flag.String("faults.only", "", "have only faults whose name matches this regular expression")
	steps = flag.Int("faults.steps", 1, "how often TestSingleFaults has a fault")
)

// chosen returns the faults that a test may inject. A plain "go test" has only a few, because some
// of the others take seconds.
func chosen() []nemesis.Fault {
	const few = "^(kill the leader|kill a follower|the leader is alone|a follower is alone)$"
	wanted := regexp.MustCompile(cmp.Or(*only, testmode.Sample(few, "")))
	return slices.DeleteFunc(append(nemesis.All(), faults.Greedy()...), func(f nemesis.Fault) bool {
		return !wanted.MatchString(f.Name)
	})
}

const (
	// rest is the longest pause of clients in a bubble.
	rest = 200 * time.Millisecond
	// maxWait is the longest time that a client may go without a response in a bubble. It exceeds a
	// client's pause plus an election. It also exceeds the time that a client needs to fail over
	// from two unresponsive nodes in sequence, 1.5 s each.
	maxWait = 5 * time.Second
)

// The checks detect nodes that serve stale reads as linearizable ones.
func TestStaleNodesAreFound(t *testing.T) {
	t.Parallel()
	seed := faults.Seed()
	r := &recorder{TB: t}
	faults.Run(r, &staleCluster{cluster: newCluster(t, seed), stale: map[*skiff.DB]*skiff.DB{}}, faults.RunOptions{
		Seed:      seed,
		Duration:  30 * time.Second,
		Round:     500 * time.Millisecond,
		Unit:      50 * time.Millisecond,
		Faults:    nemesis.NetworkFaults(),
		Workloads: []faults.Workload{faults.Lists, faults.Sets},
	})
	if !r.Failed() {
		t.Error("no check detected the stale reads")
	}
}

// staleCluster returns handles with stale reads by default.
type staleCluster struct {
	cluster
	mu    sync.Mutex
	stale map[*skiff.DB]*skiff.DB
}

func (c *staleCluster) DB(i int) *skiff.DB {
	db := c.cluster.DB(i)
	if db == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stale[db] == nil {
		c.stale[db] = db.WithConsistency(skiff.StaleReads)
	}
	return c.stale[db]
}

// recorder is a testing.TB that only records failures.
type recorder struct {
	testing.TB
	failed atomic.Bool
}

func (r *recorder) Errorf(format string, args ...any) {
	r.failed.Store(true)
	r.Logf(format, args...)
}

func (r *recorder) Error(args ...any) {
	r.failed.Store(true)
	r.Log(args...)
}

func (r *recorder) Failed() bool { return r.failed.Load() || r.TB.Failed() }
