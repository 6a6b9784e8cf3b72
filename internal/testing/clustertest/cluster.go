package clustertest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Cluster is an in-process cluster on an in-memory network that can be partitioned.
type Cluster struct {
	T       testing.TB
	Net     *memnet.Network
	Dir     string // parent of the data directories; unused with InMemory
	Options skiff.Options
	// Disks holds one simulated disk per node. If it is nil, the nodes use Dir.
	Disks []*simdisk.Disk
	// ChangeNode, if not nil, sets options of node i at its next start.
	ChangeNode func(i int, o *skiff.Options)

	Founders int                          // number of initial members
	Joiners  map[int]func(*skiff.Options) // options of the nodes that are not initial members

	Mu    sync.Mutex
	Addrs []string
	Nodes []*skiff.Node
}

// New starts n nodes, and waits until all are ready and admitted. Before all are admitted, losing
// one node of three would lose the quorum. change, if not nil, sets options.
func New(t testing.TB, n int, change func(*skiff.Options)) *Cluster {
	t.Helper()
	c := Prepare(t, n, change)
	c.StartAll()
	return c
}

// Prepare is New without starting the nodes.
func Prepare(t testing.TB, n int, change func(*skiff.Options)) *Cluster {
	t.Helper()
	c := &Cluster{
		T:        t,
		Net:      memnet.New(),
		Dir:      t.TempDir(),
		Nodes:    make([]*skiff.Node, n),
		Founders: n,
		Joiners:  map[int]func(*skiff.Options){},
	}

	c.Options = skiff.Options{
		HeartbeatTimeout: 150 * time.Millisecond,
		Logger:           Logger(),
	}
	if change != nil {
		change(&c.Options)
	}
	if c.Options.StateOptions == nil {
		// A node allocates the write buffer when it starts. The default cacher enables the value cache.
		c.Options.StateOptions = &opt.Options{WriteBuffer: 1 << 20, BlockCacher: storage.Defaults().BlockCacher}
	}

	for i := range n {
		c.Addrs = append(c.Addrs, fmt.Sprintf("/ip4/10.0.0.%d/tcp/9490", i+1))
	}
	t.Cleanup(func() {
		for i := range c.Nodes {
			c.Stop(i)
		}
	})
	return c
}

// OnDisks prepares a cluster with simulated disks. The nodes truncate their Raft logs often, so
// data that a state store loses in a crash often cannot be replayed from the log.
func OnDisks(t *testing.T, n int, seed uint64) *Cluster {
	t.Helper()
	c := Prepare(t, n, func(o *skiff.Options) {
		o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 8, 10*time.Millisecond, 1
		o.StateOptions = &opt.Options{WriteBuffer: 4 << 10, CompactionL0Trigger: 2}
	})
	for i := range n {
		c.Disks = append(c.Disks, simdisk.New(seed+uint64(i)))
	}
	return c
}

// Logger returns a logger that discards all records, unless SKIFF_TEST_LOG is set.
func Logger() *slog.Logger {
	if os.Getenv("SKIFF_TEST_LOG") == "" {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

// Seed returns the seed for random choices. To repeat a failed run, set SKIFFTEST_SEED; timing
// may still differ.
func Seed(t *testing.T) uint64 {
	seed := rand.Uint64()
	if s := os.Getenv("SKIFFTEST_SEED"); s != "" {
		var err error
		if seed, err = strconv.ParseUint(s, 10, 64); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("repeat with SKIFFTEST_SEED=%d", seed)
	return seed
}

// Context returns a context for operations that should finish quickly. The test fails if one of them
// runs into its timeout; see [testmode.Context].
func Context(t testing.TB) context.Context { return testmode.Context(t) }

// Bubble runs a test in a synctest bubble. Its time advances only while all goroutines are blocked,
// so a busy machine causes no timeouts.
func Bubble(t *testing.T, test func(*testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(2 * time.Second) }) // goleveldb's buffer pool runs for a second after Close
		test(t)
	})
}

func (c *Cluster) NewNode(i int) *skiff.Node {
	c.T.Helper()
	o := c.Options
	if !o.InMemory {
		o.Dir = filepath.Join(c.Dir, fmt.Sprint(i))
	}
	o.Transport = c.Net.Host(c.Addrs[i])

	if join := c.Joiners[i]; join != nil {
		join(&o)
	} else {
		for j, a := range c.Addrs[:c.Founders] {
			if j != i {
				o.Peers = append(o.Peers, a)
			}
		}
	}

	if c.ChangeNode != nil {
		c.ChangeNode(i, &o)
	}

	n, err := skiff.New(c.Addrs[i], o)
	require.NoError(c.T, err)
	return n
}

// Start creates and starts node i.
func (c *Cluster) Start(i int) *skiff.Node {
	c.T.Helper()
	n := c.NewNode(i)
	if err := n.Start(c.OnDisk(i, Context(c.T))); err != nil {
		c.T.Fatalf("start node %d: %v", i, err)
	}

	c.Mu.Lock()
	c.Nodes[i] = n
	c.Mu.Unlock()
	return n
}

// StartAll starts all nodes, and waits until they are one cluster.
func (c *Cluster) StartAll() {
	c.T.Helper()
	for i := range c.Nodes {
		c.Start(i)
	}
	c.WantOneCluster()
}

// OnDisk returns a context for Node.Start that carries node i's simulated disk. Without simulated
// disks it returns ctx.
func (c *Cluster) OnDisk(i int, ctx context.Context) context.Context {
	if c.Disks == nil {
		return ctx
	}
	return disk.With(ctx, c.Disks[i])
}

// Add starts a node that is not an initial member. join sets its options.
func (c *Cluster) Add(join func(*skiff.Options)) (i int) {
	c.T.Helper()
	i = c.Reserve(join)
	c.Start(i)
	return i
}

// Reserve is like Add, but does not start the node.
func (c *Cluster) Reserve(join func(*skiff.Options)) (i int) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	i = len(c.Nodes)
	c.Addrs = append(c.Addrs, fmt.Sprintf("/ip4/10.0.0.%d/tcp/9490", i+1))
	c.Nodes = append(c.Nodes, nil)
	c.Joiners[i] = join
	return i
}

func Standby(o *skiff.Options) { o.AwaitJoin = true }

func (c *Cluster) Node(i int) *skiff.Node {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return c.Nodes[i]
}

// Stop stops node i gracefully, if it is running.
func (c *Cluster) Stop(i int) { c.StopWith(i, Context(c.T)) }

// StopAbruptly stops node i without a leadership transfer. Unlike Crash, it loses no unsynced data.
func (c *Cluster) StopAbruptly(i int) { c.StopWith(i, testhook.Crash()) }

func (c *Cluster) StopWith(i int, ctx context.Context) {
	c.T.Helper()
	c.Mu.Lock()
	n := c.Nodes[i]
	c.Nodes[i] = nil
	c.Mu.Unlock()

	if n == nil {
		return
	}
	if err := n.Stop(ctx); errors.Is(err, skiff.ErrStillVoter) {
		c.T.Logf("stop node %d: %v", i, err)
	} else if err != nil {
		c.T.Errorf("stop node %d: %v", i, err)
	}
}

// Forget removes node i from Nodes. Call it after the test has stopped the node directly.
func (c *Cluster) Forget(i int) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.Nodes[i] = nil
}

// Crash simulates a power loss on node i, which must have a simulated disk.
func (c *Cluster) Crash(i int) {
	c.T.Helper()
	n := c.Node(i)
	c.Disks[i].Crash()
	c.Forget(i)

	// goleveldb returns some errors as text only.
	if err := n.Stop(testhook.Crash()); err != nil && !strings.Contains(err.Error(), simdisk.ErrCrashed.Error()) {
		c.T.Errorf("stop node %d: %v", i, err)
	}
}

func (c *Cluster) WaitReady() {
	c.T.Helper()
	for i := range c.Nodes {
		if n := c.Node(i); n != nil {
			if err := n.WaitReady(Context(c.T)); err != nil {
				c.T.Fatalf("node %d is not ready: %v", i, err)
			}
		}
	}
}

// WaitLeader waits until the running nodes have a leader, and returns its number.
func (c *Cluster) WaitLeader() int {
	c.T.Helper()
	ctx := Context(c.T)
	for {
		for i := range c.Nodes {
			n := c.Node(i)
			if n == nil {
				continue
			}
			if err := n.WaitReady(ctx); err != nil {
				c.T.Fatalf("node %d is not ready: %v", i, err)
			}
			leader := n.Leader()
			for j, a := range c.Addrs {
				if a == leader && c.Node(j) != nil {
					return j
				}
			}
		}
		time.Sleep(time.Millisecond)
	}
}

// Follower returns a running node that is not the leader.
func (c *Cluster) Follower() int {
	c.T.Helper()
	leader := c.WaitLeader()
	for i := range c.Nodes {
		if i != leader && c.Node(i) != nil {
			return i
		}
	}
	c.T.Fatal("no follower")
	return -1
}

// Within makes the cluster report failures to the subtest t, until the returned function is called.
func (c *Cluster) Within(t testing.TB) func() {
	parent := c.T
	c.T = t
	return func() { c.T = parent }
}

// InMemory sets InMemory, for tests that do not depend on the disk.
func InMemory(o *skiff.Options) { o.InMemory = true }
