package skifftest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/testing/memnet"
)

// heartbeatTimeout is short, to make elections fast.
const heartbeatTimeout = 100 * time.Millisecond

// operationTimeout returns how long an operation may take before the test fails. A healthy cluster
// needs far less. The limit is shorter in a synctest bubble, whose fake clock is not affected by a
// busy machine.
func operationTimeout() time.Duration {
	if inBubble() {
		return 30 * time.Second
	}
	return 3 * time.Minute
}

// Cluster is an in-process cluster. Nodes are identified by number, and [New] numbers them from 0.
//
// The methods call t.Fatal if an operation fails unexpectedly or hangs. The timeout is 30 s in a
// synctest bubble, and otherwise 3 minutes, to allow for busy machines. So call the methods from
// the test's own goroutine. Only [Cluster.Node], [Cluster.DB], [Cluster.Client], [Cluster.TLS] and
// [Cluster.Transport] can be called from any goroutine.
type Cluster struct {
	*machines
	group   string // set by NewGroups
	members members
	client  *skiff.DB // created by New, closed at the end of the test
}

// machines is the simulated environment that clusters run in. Only NewGroups runs several clusters
// on the same machines.
type machines struct {
	t              testing.TB
	seed           uint64
	replaySeed     uint64     // the value of SKIFFTEST_SEED that gives these machines their seed
	rnd            *rand.Rand // generates further seeds
	shakeSeed      uint64     // the seed of the last Shake; 0 before the first
	net            *memnet.Network
	optionFuncs    []func(i int, o *skiff.Options) // applied to a node's options before each start
	serviceFuncs   []serviceFunc                   // run beside each node
	tls            *tlsFiles                       // nil without TLS
	leaks          leakDetector
	clusters       []*Cluster
	sharedNetworks map[int]*skiff.Network // by machine; nil unless NewGroups was used
}

// Option configures a cluster.
type Option func(*Cluster)

// WithOptions changes a node's options before each start. change receives options in which only a
// HeartbeatTimeout of 100 ms, and Peers, Join or AwaitJoin are set. Dir, InMemory and Transport are
// overwritten afterwards. Expect is cleared for a node that joins, so all nodes can be given the
// cluster's initial size. Without a Logger, the node logs nothing.
func WithOptions(change func(i int, o *skiff.Options)) Option {
	return func(c *Cluster) { c.optionFuncs = append(c.optionFuncs, change) }
}

// WithSeed sets the seed of all random decisions. The default is the environment variable
// SKIFFTEST_SEED, or else a random seed. Further clusters of the same test count up from it.
func WithSeed(seed uint64) Option {
	return func(c *Cluster) { c.seed, c.replaySeed = seed, seed }
}

// New starts a cluster of n nodes, and waits until all are ready. The cluster is stopped when the
// test ends.
func New(t testing.TB, n int, options ...Option) *Cluster {
	t.Helper()
	return newMachines(t, options).bootstrap(n, "")
}

// newMachines creates the simulated network, applies the options, and registers the test's
// clean-up.
func newMachines(t testing.TB, options []Option) *machines {
	t.Helper()
	m := &machines{t: t}
	m.seed, m.replaySeed = nextSeed(t)
	m.leaks.id = fmt.Sprintf("%s's cluster %p", t.Name(), m) // labels the cluster's goroutines
	for _, o := range options {
		o(&Cluster{machines: m}) // a temporary Cluster: options change only the machines
	}

	t.Logf("the seed of the cluster is %d", m.seed) // for hangs and panics; needs -v
	m.rnd = rand.New(rand.NewPCG(m.seed, 0))
	m.net = memnet.NewSeeded(m.rnd.Uint64())
	t.Cleanup(m.cleanup)
	return m
}

// bootstrap starts a new cluster of n nodes, and waits until all are ready.
func (m *machines) bootstrap(n int, group string) *Cluster {
	m.t.Helper()
	if n < 1 {
		m.t.Fatalf("a cluster needs at least one node, got %d", n)
	}

	c := &Cluster{machines: m, group: group}
	m.clusters = append(m.clusters, c)
	for range n {
		c.members.add(c.newDisk())
	}

	for i := range n {
		c.members.get(i).peers = c.otherAddresses(i)
		c.start(i)
	}

	c.WaitReady()
	c.dialClient(c.otherAddresses(Client)) // all members, since Client is not a member's number
	return c
}

// seedsByTest maps the name of a running test to its *seeds.
var seedsByTest sync.Map

// seeds are the seeds of one test's clusters. They differ, so that each cluster gets other faults.
// They count up from the first, because SKIFFTEST_SEED is a single number.
type seeds struct {
	first uint64
	used  atomic.Uint64
}

// nextSeed returns the seeds of a test's next cluster, and of its first one.
func nextSeed(t testing.TB) (next, first uint64) {
	t.Helper()
	stored, _ := seedsByTest.LoadOrStore(t.Name(), &seeds{first: newSeed(t)})
	t.Cleanup(func() { seedsByTest.Delete(t.Name()) })

	s := stored.(*seeds)
	return s.first + s.used.Add(1) - 1, s.first
}

// newSeed returns the value of SKIFFTEST_SEED, or a random seed if the variable is not set.
func newSeed(t testing.TB) uint64 {
	t.Helper()
	s := os.Getenv("SKIFFTEST_SEED")
	if s == "" {
		return rand.Uint64()
	}
	seed, err := strconv.ParseUint(s, 10, 64)
	if err != nil {
		t.Fatalf("SKIFFTEST_SEED: %v", err)
	}
	return seed
}

// dialClient creates the client that [Cluster.Client] returns. Its goroutines are checked for
// leaks.
func (c *Cluster) dialClient(addresses []string) {
	c.t.Helper()
	ctx, cancel := operationContext()
	defer cancel()
	var err error
	c.leaks.run(func() {
		c.client, err = skiff.Dial(ctx, addresses, skiff.DialOptions{
			Transport: c.Transport(clientHost),
			TLS:       c.TLS("client"),
		})
	})
	if err != nil {
		c.t.Fatalf("dial: %v", err)
	}
}

// cleanup stops everything, and reports leaked goroutines.
func (m *machines) cleanup() {
	m.t.Helper()
	if m.t.Failed() {
		m.t.Logf("repeat with SKIFFTEST_SEED=%d", m.replaySeed)
	}

	for _, c := range m.clusters {
		if c.client != nil {
			if err := c.client.Close(); err != nil && err != leveldb.ErrClosed {
				m.t.Errorf("close the client: %v", err)
			}
		}
	}

	for _, c := range m.clusters {
		for _, i := range c.Members() {
			m.kill(i, m.clusters)
		}
	}
	for i := range m.sharedNetworks { // machines whose members were all removed
		m.kill(i, m.clusters)
	}

	if err := m.leaks.waitForExit(time.Minute); err != nil {
		m.t.Error(err)
	}
}

// Seed returns the seed of all random decisions.
func (c *Cluster) Seed() uint64 { return c.seed }

// Members returns the numbers of the cluster's members in ascending order, including those that are
// down.
func (c *Cluster) Members() []int { return c.members.numbers() }

// Address returns the address of a node in the simulated network. Use it only together with
// [Cluster.Transport], because a real machine can have the same address.
func (c *Cluster) Address(i int) string { return address.WithGroup(machineAddress(i), c.group) }

// otherAddresses returns the addresses of all members except i. The result is never nil.
func (c *Cluster) otherAddresses(i int) []string {
	addresses := []string{}
	for _, j := range c.Members() {
		if j != i {
			addresses = append(addresses, c.Address(j))
		}
	}
	return addresses
}

// machineAddress returns the address of a machine, which is also its name in the network. The
// address exists only in the simulated network.
func machineAddress(i int) string { return fmt.Sprintf("/ip4/10.0.%d.%d/tcp/9490", i/250, i%250+1) }

// Node returns a node, or nil while it is down. Each start creates a new [skiff.Node]. A node that
// has stopped itself is returned until it is killed or restarted; [skiff.Node.Err] returns the
// reason.
func (c *Cluster) Node(i int) *skiff.Node {
	if running := c.instance(i); running != nil {
		return running.node
	}
	return nil
}

// instance returns the Node and DB from the latest start of node i, or nil if the node is down or
// does not exist.
func (c *Cluster) instance(i int) *instance {
	if m := c.members.get(i); m != nil {
		return m.instance.Load()
	}
	return nil
}

// DB returns a handle on a node, or nil while it is down. The handle stops working when the node
// stops, and each start creates a new one. [Cluster.Client] returns a handle that survives
// restarts.
func (c *Cluster) DB(i int) *skiff.DB {
	if running := c.instance(i); running != nil {
		return running.db
	}
	return nil
}

// Client returns a client of the cluster ([skiff.Dial]), which fails over to any working node. It
// stays open until the test finishes. The client refreshes its member list after a failover, and
// every 15 to 30 seconds while it is in use. Keep at least one member that it knows running until
// then. For clients with other options, use [skiff.Dial] with [Cluster.Transport].
func (c *Cluster) Client() *skiff.DB { return c.client }

// WaitReady waits until all running nodes are ready, see [skiff.Node.WaitReady].
func (c *Cluster) WaitReady() {
	c.t.Helper()
	ctx, cancel := operationContext()
	defer cancel()
	for _, i := range c.running() {
		if err := c.Node(i).WaitReady(ctx); err != nil {
			c.t.Fatalf("node %d is not ready: %v", i, err)
		}
	}
}

// running returns the nodes that are neither down nor have stopped themselves.
func (c *Cluster) running() []int {
	return slices.DeleteFunc(c.Members(), func(i int) bool {
		n := c.Node(i)
		return n == nil || n.Err() != nil
	})
}

// Leader returns the running node that most of the running nodes consider the leader, or -1 if
// there is none. It may already have been replaced.
func (c *Cluster) Leader() int {
	running := c.running()
	votes := map[string]int{}
	for _, i := range running {
		votes[c.Node(i).Leader()]++
	}

	leader := -1
	for _, i := range running { // a killed node does not lead, although others may still think so
		if v := votes[c.Address(i)]; v > 0 && (leader < 0 || v > votes[c.Address(leader)]) {
			leader = i
		}
	}
	return leader
}

// WaitLeader waits until there is a leader with a quorum, and returns its number.
func (c *Cluster) WaitLeader() int {
	c.t.Helper()
	ctx, cancel := operationContext()
	defer cancel()

	for ctx.Err() == nil {
		leader := c.leaderOfAnyReadyNode(ctx)
		for _, i := range c.Members() {
			if c.Address(i) == leader && c.Node(i) != nil {
				return i
			}
		}
		time.Sleep(time.Millisecond)
	}
	c.t.Fatal("no leader")
	return -1
}

// leaderOfAnyReadyNode waits until any node is ready, and returns the leader that this node knows.
// Partitioned nodes do not become ready.
func (c *Cluster) leaderOfAnyReadyNode(ctx context.Context) (leader string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	leaders := make(chan string)
	asked := 0
	for _, i := range c.running() {
		n := c.Node(i)
		asked++
		go func() {
			if n.WaitReady(ctx) != nil {
				leaders <- ""
				return
			}
			leaders <- n.Leader()
		}()
	}

	// Receive from all goroutines, so that none of them leaks.
	for range asked {
		if l := <-leaders; l != "" && leader == "" {
			leader = l
			cancel()
		}
	}
	return leader
}

// Settle waits until a node has applied all writes that were acknowledged before the call. If the
// node had lost its disk, or had left by LeaveOnStop, Settle also waits until it is a voter again.
func (c *Cluster) Settle(i int) {
	c.t.Helper()
	m := c.members.get(i)
	if c.Node(i) == nil {
		c.t.Fatalf("cannot settle node %d: it is down", i)
	}

	ctx, cancel := operationContext()
	defer cancel()
	err := c.catchUp(ctx, i)
	if m.left && errors.Is(err, skiff.ErrNodeRemoved) {
		// Its Stop did not see the removal, so the node has learned of it only now, and has stopped
		// itself. In production, a supervisor restarts it.
		c.Restart(i)
		err = c.catchUp(ctx, i)
	}
	if err != nil {
		c.t.Fatalf("node %d did not catch up: %v", i, err)
	}

	m.wiped = false
	m.left = false
}

// catchUp waits for what Settle promises. Its error includes why the node has stopped, if it has.
func (c *Cluster) catchUp(ctx context.Context, i int) error {
	c.t.Helper()
	m, n := c.members.get(i), c.Node(i)
	err := n.ReadConsensus(ctx) // a linearizable read barrier
	for err != nil && ctx.Err() == nil && n.Err() == nil {
		err = n.ReadConsensus(ctx)
	}

	if err == nil && m.mustRejoin() && !m.nonvoter {
		err = c.leaderAdmin().Join(ctx, c.Address(i)) // returns when it is a voter
	}
	if err != nil {
		return errors.Join(err, n.Err())
	}
	return nil
}

// WantSame fails the test unless all running nodes have the same data at the same log index. No
// writes may be running.
func (c *Cluster) WantSame() {
	c.t.Helper()
	ctx, cancel := operationContext()
	defer cancel()

	// Ask the nodes that are behind again, until all checksums are at the same index, target.
	sums := map[int]skiff.Checksum{}
	for target := uint64(0); ; {
		for _, i := range c.running() {
			if sums[i].Index < max(target, 1) { // 1: in the first round, ask every node
				sum, err := c.DB(i).ChecksumAt(ctx, target)
				if err != nil {
					c.t.Fatalf("checksum of node %d: %v", i, err)
				}
				sums[i] = sum
			}
		}

		// A write whose caller has given up may still be applied later.
		newest := uint64(0)
		for _, sum := range sums {
			newest = max(newest, sum.Index)
		}
		if newest == target {
			break
		}
		target = newest
	}

	nodes := slices.Sorted(maps.Keys(sums))
	for _, i := range nodes {
		if first := sums[nodes[0]]; sums[i].Sum != first.Sum {
			c.t.Errorf("the nodes %d and %d differ at index %d: %s and %s", nodes[0], i, first.Index, first, sums[i])
		}
	}
}

// operationContext returns a context that expires after operationTimeout.
func operationContext() (context.Context, context.CancelFunc) {
	limit := operationTimeout()
	return context.WithTimeoutCause(context.Background(), limit, fmt.Errorf("it took more than %v", limit))
}
