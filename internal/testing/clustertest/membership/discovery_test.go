package membership_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/multiformats/go-multiaddr"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/discover"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// wantNotReady checks that each running node stays not ready for 10 s, with an error that contains why.
func wantNotReady(t *testing.T, c *clustertest.Cluster, why string) {
	t.Helper()
	for i := range c.Nodes {
		if n := c.Node(i); n != nil {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			if err := n.WaitReady(ctx); err == nil || !strings.Contains(err.Error(), why) {
				t.Errorf("node %d: %v, want %q", i, err, why)
			}
		}
	}
}

// Two nodes start with wiped disks while the node with the data is down. They wait for that node.
// Then they wait for an operator, because a majority has lost its data.
func TestWipedMajorityDoesNotBootstrap(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		c.Start(0)
		c.Start(1)
		wantNotReady(t, c, "10.0.0.3:9490")

		c.Start(2)
		id, value := c.WantOneCluster(), c.Put(0, "k")
		c.WantEverywhere("k", value)

		for i := range c.Nodes {
			c.Stop(i)
		}
		c.ChangeNode = func(i int, o *skiff.Options) {
			if i < 2 {
				o.Dir += "-new"
			}
		}

		c.Start(0)
		c.Start(1)
		wantNotReady(t, c, "start a machine that still has the data")

		c.Start(2)
		wantNotReady(t, c, "skiff recover")
		kept, err := c.Node(2).DB().WithConsistency(skiff.StaleReads).Get([]byte("k"), nil)
		if err != nil || string(kept) != value {
			t.Errorf("the node with the data has %q, %v, want %q", kept, err, value)
		}
		if got := c.Node(2).Stats().ClusterID; got != id {
			t.Errorf("the node with the data is in cluster %s, want %s", got, id)
		}
	})
}

// All nodes use the same options. The nodes listed in Peers bootstrap the cluster, and the other
// nodes join it.
func TestOneConfigurationForAll(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 5, nil)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers, o.Join, o.Expect = c.Addrs[:3], c.Addrs[:2], 3 }
		for _, i := range []int{4, 2, 0, 3, 1} {
			c.Start(i)
		}
		c.WantOneCluster()
		for i := range c.Nodes {
			c.WantMembersOf(i, 5)
		}

		// An initial member that was removed and has lost its disk joins again.
		require.NoError(t, c.Node(0).Leave(clustertest.Context(t), c.Addrs[1]))
		c.Stop(1)
		same := c.ChangeNode
		c.ChangeNode = func(i int, o *skiff.Options) {
			same(i, o)
			if i == 1 {
				o.Dir += "-new"
			}
		}
		c.Start(1)
		c.WantOneCluster()
		c.WantMembersOf(1, 5)
	})
}

// Nodes that find each other only through discovery bootstrap a cluster. Later nodes join it, and
// so does a node that has lost its disk.
func TestDiscoveredNodesBootstrap(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 5, nil)
		registry := discover.Func(func(context.Context) ([]string, error) { return c.Addrs, nil })
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers, o.Discover, o.Expect = nil, registry, 3 }

		c.Start(0)
		c.Start(1)
		wantNotReady(t, c, "waiting until 3 nodes without data find each other")
		c.Start(2)
		id := c.WantOneCluster()

		c.Start(3)
		c.Start(4)
		c.WantOneCluster()
		for i := range c.Nodes {
			c.WantMembersOf(i, 5)
		}

		c.StopAbruptly(1)
		same := c.ChangeNode
		c.ChangeNode = func(i int, o *skiff.Options) {
			same(i, o)
			if i == 1 {
				o.Dir += "-new"
			}
		}
		c.Start(1)
		if again := c.WantOneCluster(); again != id {
			t.Errorf("got cluster %s, want still %s", again, id)
		}
	})
}

// Two of three disks are lost while the node with the data is down. The two wiped nodes warn
// against adding a spare machine. If one is added anyway, the three bootstrap a new cluster. The
// error on the node with the data explains how to restore the cluster from its data.
func TestSpareMachineBootstrapsNewCluster(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 4, nil)
		registry := discover.Func(func(context.Context) ([]string, error) { return c.Addrs, nil })
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers, o.Discover, o.Expect = nil, registry, 3 }

		for i := range 3 {
			c.Start(i)
		}
		c.WantOneCluster()
		value := c.Put(0, "k")
		c.WantEverywhere("k", value)

		for i := range 3 {
			c.Stop(i)
		}
		for i := range 2 {
			c.Wipe(i)
			c.Start(i)
		}
		wantNotReady(t, c,
			"add no spare machine: any 3 nodes without data bootstrap a new, empty cluster; start a machine that still has the data")

		c.Start(3)
		c.WantOneCluster()

		c.Start(2)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if err := c.Node(2).WaitReady(ctx); err == nil ||
			!strings.Contains(err.Error(),
				"to make this data the cluster again, and lose what is there only, stop all nodes, run 'skiff recover") {
			t.Errorf("the node with the data: got %v, want the advice to run 'skiff recover'", err)
		}

		for i := range c.Nodes {
			c.Stop(i)
		}
		c.Recover(2)
		c.Start(2)
		for _, i := range []int{0, 1, 3} {
			c.Wipe(i)
			c.Start(i)
		}
		c.WantOneCluster()
		c.WantEverywhere("k", value)
	})
}

// Discover alone is enough to join a cluster. Its results are only hints: it may fail, or return
// invalid or unreachable addresses.
func TestDiscoverToJoin(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		c.Add(func(o *skiff.Options) {
			var asked atomic.Int64
			o.Discover = discover.Func(func(context.Context) ([]string, error) {
				switch asked.Add(1) {
				case 1:
					return nil, errors.New("the registry is down")
				case 2:
					return nil, nil
				}
				return []string{"10.9.9.9:1", "no address", "10.0.0.2:9490"}, nil
			})
		})
		c.WantOneCluster()
		c.WantMembersOf(3, 4)
	})
}

// A node that is too old to report its address is still a sign of a cluster.
func TestNoBootstrapBesideANodeWithoutAddress(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		hidesAddress := clustertest.WithClientHandler(t.Context(), func(serve wire.Handler) wire.Handler {
			return func(ctx context.Context, method byte, payload []byte) ([]byte, error) {
				reply, err := serve(ctx, method, payload)
				var view protocol.ClusterView
				if method != protocol.MethodCluster || msgpackutil.Unmarshal(reply, &view) != nil {
					return reply, err
				}
				view.Node = ""
				return protocol.Encode(view, nil)
			}
		})
		existing, network := clustertest.StartSingleNode(t, hidesAddress, nil)

		const addr = "/ip4/10.0.0.2/tcp/9490"
		n := clustertest.StartNode(t, t.Context(), addr, skiff.Options{
			InMemory:  true,
			Transport: network.Host(addr),
			Discover:  discover.Func(func(context.Context) ([]string, error) { return []string{existing.Address()}, nil }),
			Expect:    1,
		})
		require.NoError(t, n.WaitReady(clustertest.Context(t)))

		if got, want := n.Stats().ClusterID, existing.Stats().ClusterID; got != want {
			t.Errorf("got the cluster %s, want %s", got, want)
		}
	})
}

// A member warns if discovery returns an address at which another cluster responds.
func TestDiscoverLeadsToAnotherCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 2, nil)
		c.ChangeNode = func(i int, o *skiff.Options) {
			o.Peers = nil
			if i == 1 {
				o.Peers = c.Addrs[1:]
				o.Discover = discover.Func(func(context.Context) ([]string, error) { return c.Addrs, nil })
			}
		}
		c.Start(1) // starts first, or it would join the other cluster
		c.WaitReady()
		c.Start(0)
		warnings := c.Node(1).Subscribe(100, skiff.KindWarning)
		defer warnings.Close()
		c.WaitReady()
		for timeout := time.After(time.Minute); ; {
			select {
			case e := <-warnings.C:
				if strings.Contains(fmt.Sprint(e.(skiff.Warning).Err), "10.0.0.1:9490 belongs to cluster") {
					return
				}
			case <-timeout:
				t.Fatal("no warning names the other cluster")
			}
		}
	})
}

// A client with Discover needs no address, and finds the cluster again after all members that it
// knew were replaced.
func TestDialDiscovers(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 2, nil)
		here := c.Addrs
		db, err := skiff.Dial(clustertest.Context(t), nil, skiff.DialOptions{
			Transport: c.Net.Host("client"),
			Discover:  discover.Func(func(context.Context) ([]string, error) { return here, nil }),
		})
		require.NoError(t, err)
		defer func() { _ = db.Close() }()
		clustertest.MustPut(t, db, "k", "v")

		for range 2 {
			c.Add(func(o *skiff.Options) { o.Join = c.Addrs[:2] })
		}
		c.WantOneCluster()
		here = slices.Clone(c.Addrs[2:])
		for i := range 2 {
			require.NoError(t, c.Node(3).Leave(clustertest.Context(t), c.Addrs[i]))
			c.Stop(i)
		}

		if value, err := db.Get([]byte("k"), nil); err != nil || string(value) != "v" {
			t.Errorf(`got %q, %v, want "v"`, value, err)
		}
	})
}

// While a client's cluster is down, discovery returns the address of another cluster. The client
// waits for its own cluster, and continues there.
func TestClientDiscoversAnotherCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 2, nil)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers = nil }
		c.Start(0)
		c.Start(1)
		c.WaitReady()
		clustertest.MustPut(t, c.Node(0).DB(), "k", "own")
		clustertest.MustPut(t, c.Node(1).DB(), "k", "other")

		var s source
		s.set(c.Addrs[0])
		db, err := skiff.Dial(clustertest.Context(t), nil, skiff.DialOptions{Transport: c.Net.Host("client"), Discover: &s})
		require.NoError(t, err)
		defer func() { _ = db.Close() }()
		clustertest.WantValue(t, db, "k", "own")

		s.set(c.Addrs[1])
		c.Stop(0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if value, err := db.WithContext(ctx).Get([]byte("k"), nil); !errors.Is(err, skiff.ErrUnreachable) {
			t.Errorf("while the cluster is down: got %q, %v, want ErrUnreachable", value, err)
		}

		c.Start(0)
		clustertest.WantValue(t, db, "k", "own")
	})
}

// Five empty nodes with Expect = 3 start under random partitions, with discovery results that are
// late, partial or wrong. They never bootstrap two clusters, and lose no acknowledged write.
func TestExpectUnderPartitions(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	rounds := 1
	if testmode.Deep() {
		rounds = 30
	}
	seed := clustertest.Seed(t)
	// About 3 in 10 rounds have no acknowledged write. They can fail, but do not count.
	const maxEmptyInARow = 30
	for round, empty := uint64(0), 0; rounds > 0 && !t.Failed(); round++ {
		verified := 0
		clustertest.Bubble(t, func(t *testing.T) { verified = bootstrapWhilePartitioned(t, rand.New(rand.NewPCG(seed, round))) })
		if verified > 0 {
			rounds, empty = rounds-1, 0
		} else if empty++; empty == maxEmptyInARow {
			t.Fatalf("no write was acknowledged in %d consecutive rounds", empty)
		}
	}
}

// bootstrapWhilePartitioned returns the number of acknowledged writes that it has verified.
func bootstrapWhilePartitioned(t *testing.T, rnd *rand.Rand) int {
	var discoveryWorks atomic.Bool
	c := clustertest.Prepare(t, 5, clustertest.InMemory)
	c.ChangeNode = func(i int, o *skiff.Options) {
		own := rand.New(rand.NewPCG(rnd.Uint64(), uint64(i)))
		o.Peers, o.Expect = nil, 3
		o.Discover = discover.Func(func(ctx context.Context) ([]string, error) {
			if discoveryWorks.Load() {
				return slices.Clone(c.Addrs), nil
			}

			found := slices.DeleteFunc(slices.Clone(c.Addrs), func(string) bool { return own.IntN(5) == 0 })
			switch own.IntN(5) {
			case 0:
				<-ctx.Done()
				return nil, ctx.Err()
			case 1:
				found = append(found, "10.0.0.99:9490")
			}
			return found, nil
		})
	}

	for i := range c.Nodes {
		c.Start(i)
	}

	written := map[string]string{}
	for step := range 40 {
		hosts := slices.Clone(c.Addrs)
		rnd.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
		at := 1 + rnd.IntN(4)
		c.Net.Partition(c.Addrs, hosts[:at], hosts[at:])
		time.Sleep(time.Duration(rnd.IntN(4000)) * time.Millisecond)

		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		key, i := fmt.Sprint(step), rnd.IntN(5)
		if err := c.Node(i).DB().WithContext(ctx).Put([]byte(key), []byte("v"), nil); err == nil {
			written[key] = "v"
		}
		cancel()

		c.Net.Heal()
		if rnd.IntN(3) == 0 {
			time.Sleep(time.Duration(rnd.IntN(4000)) * time.Millisecond)
		}
	}

	// Nodes that have agreed to bootstrap finish. No others can agree, since each now finds all five.
	discoveryWorks.Store(true)
	time.Sleep(10 * time.Second)

	ids := map[string]int{}
	for i := range c.Nodes {
		if id := c.Node(i).Stats().ClusterID; id != "" {
			ids[id] = i
		}
	}
	if len(ids) > 1 {
		t.Fatalf("%d clusters: %v, want at most 1", len(ids), ids)
	}

	if len(ids) == 0 {
		// Exactly three nodes were never connected for long enough to bootstrap. Stop two nodes so
		// that the rest can, and then let those two join.
		if len(written) > 0 {
			t.Error("a write was acknowledged without a cluster")
		}
		c.Stop(3)
		c.Stop(4)
		c.WaitReady()
		c.Start(3)
		c.Start(4)
	}

	c.WantOneCluster()
	for key := range written {
		if value, err := c.Node(0).DB().Get([]byte(key), nil); errors.Is(err, leveldb.ErrNotFound) || string(value) != "v" {
			t.Errorf("%s is lost: %q, %v", key, value, err)
		}
	}
	t.Logf("%d acknowledged writes", len(written))
	return len(written)
}

// source is a Discoverer whose result a test can change.
type source struct {
	mu  sync.Mutex
	all []string
}

func (s *source) set(all ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = slices.Clone(all)
}

func (s *source) Discover(context.Context) ([]string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.all), nil
}

// Discovery briefly returns a member of another cluster that has no leader. The node that saw this
// result keeps waiting to join that cluster, and all nodes report that it must be restarted.
func TestDiscoveryBrieflyReturnsWrongAddress(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 5, nil)
		var s source
		c.ChangeNode = func(i int, o *skiff.Options) {
			if i >= 3 { // the other cluster
				o.Peers = []string{c.Addrs[7-i]}
				return
			}
			o.Peers, o.Discover, o.Expect = nil, &s, 3
		}

		c.Start(3)
		c.Start(4)
		c.WaitReady()
		c.Stop(4)

		s.set(c.Addrs[3])
		c.Start(0)
		time.Sleep(10 * time.Second)

		s.set(c.Addrs[:3]...)
		c.Stop(3)
		c.Start(1)
		c.Start(2)
		time.Sleep(10 * time.Second)
		for i := range 3 {
			if why := c.Node(i).Stats().WaitingFor; !strings.Contains(why, "is gone, restart") {
				t.Errorf("node %d reports %q, want 'is gone, restart'", i, why)
			}
		}

		c.Stop(0)
		c.Start(0)
		c.WaitReady()
	})
}

// silentTransport blocks dials to 10.1.0.0/16, like dials to machines that no longer exist.
type silentTransport struct{ skiff.Transport }

func (s silentTransport) Dial(ctx context.Context, to multiaddr.Multiaddr) (net.Conn, error) {
	if strings.HasPrefix(to.String(), "/ip4/10.1.") {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return s.Transport.Dial(ctx, to)
}

// A node finds the live address even if a hundred unresponsive addresses precede it in the
// discovery result.
func TestManyDeadAddresses(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		var all []string
		for i := range 100 {
			all = append(all, fmt.Sprintf("10.1.0.%d:9490", i+1))
		}
		all = append(all, "10.0.0.1:9490")
		c.Reserve(func(o *skiff.Options) {
			o.Transport = silentTransport{o.Transport}
			o.Discover = discover.Func(func(context.Context) ([]string, error) { return all, nil })
		})
		c.Start(1)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		if err := c.Node(1).WaitReady(ctx); err != nil {
			t.Errorf("after 10 minutes: %v", err)
		}
	})
}

// A Discoverer that never returns must not leak a goroutine at each attempt.
func TestHangingDiscoverer(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.HeartbeatTimeout = 5 * time.Second }) // for a cheap hour
		var mu sync.Mutex
		calls, release := 0, make(chan struct{})
		c.Reserve(func(o *skiff.Options) {
			o.Discover = discover.Func(func(context.Context) ([]string, error) {
				mu.Lock()
				calls++
				mu.Unlock()
				<-release
				return nil, nil
			})
		})

		c.Start(1)
		time.Sleep(time.Hour)
		mu.Lock()
		if calls > 10 {
			t.Errorf("%d calls hang at the same time after an hour, want at most 10", calls)
		}
		mu.Unlock()

		begun := time.Now()
		c.Stop(1)
		t.Logf("stop took %v", time.Since(begun))
		close(release)
	})
}

// withAgreed prepares four nodes that discover each other and have Expect = 3. For each node in
// lists, it records that the node agreed to bootstrap with those initial members before it was
// stopped.
func withAgreed(t *testing.T, lists map[int][]int) *clustertest.Cluster {
	c := clustertest.Prepare(t, 4, nil)
	c.ChangeNode = func(_ int, o *skiff.Options) {
		o.Peers, o.Expect = nil, 3
		o.Discover = discover.Func(func(context.Context) ([]string, error) { return c.Addrs, nil })
	}
	for i, list := range lists {
		n := c.NewNode(i)
		require.NoError(t, n.Start(clustertest.Context(t)))
		require.NoError(t, n.Stop(clustertest.Context(t)))
		d, err := datadir.Open(c.DirOf(i), c.Addrs[i], "")
		require.NoError(t, err)
		require.NoError(t, d.Update(func(id *datadir.Identity) { id.Founders = strings.Join(c.AddrsOf(list...), "\n") }))
		require.NoError(t, d.Close())
	}
	return c
}

// Node 0 has agreed to bootstrap, and restarts at another address with MovedFrom. It must not
// bootstrap a cluster of the old addresses without itself, in which it would never become a voter.
func TestMoveAfterBootstrapAgreement(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		list := []int{0, 1, 2}
		c := withAgreed(t, map[int][]int{0: list, 1: list, 2: list})
		same := c.ChangeNode
		c.ChangeNode = func(i int, o *skiff.Options) {
			same(i, o)
			if i == 3 {
				o.Dir, o.MovedFrom = c.DirOf(0), c.Addrs[0]
			}
		}

		c.Start(1)
		c.Start(2)
		n := c.NewNode(3)
		defer func() { _ = n.Stop(context.Background()) }()

		if err := n.Start(clustertest.Context(t)); !errors.Is(err, skiff.ErrPeersDisagree) {
			t.Errorf("got %v, want ErrPeersDisagree", err)
		}
	})
}

// An initial member is lost after the bootstrap agreement, and a new machine replaces it. The only
// fix is to wipe the data directories, and all nodes report that.
func TestAdviceAfterBootstrapAgreement(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := withAgreed(t, map[int][]int{1: {0, 1, 2}, 2: {0, 1, 2}})
		for _, i := range []int{1, 2, 3} {
			c.Start(i)
		}
		time.Sleep(time.Minute)
		for _, i := range []int{1, 2, 3} {
			if why := c.Node(i).Stats().WaitingFor; !strings.Contains(why, "move away the data directories") {
				t.Errorf("node %d reports %q, want 'move away the data directories'", i, why)
			}
		}
	})
}

// Two nodes have agreed to different lists of initial members, and one list can still be
// bootstrapped. The remaining node joins that cluster.
func TestConflictingBootstrapAgreements(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := withAgreed(t, map[int][]int{0: {0, 1, 2}, 1: {1, 2, 3}})
		c.StartAll()
		for i := range c.Nodes {
			c.WantMembersOf(i, 4)
		}
	})
}
