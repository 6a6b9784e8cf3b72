package monitoring

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/common/model"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
)

const (
	day      = 24 * time.Hour
	diskFree = "skiff_disk_free_bytes"
)

// One Prometheus scrapes all of these clusters. The cluster under test appears both as a group and
// as a job without groups. One healthy cluster shares its job, and another shares its group name.
var (
	troubled = []cluster{{"shop", "orders"}, {"wiki", ""}}
	healthy  = []cluster{{"shop", "users"}, {"blog", "orders"}}
)

// scenario describes a cluster that has a problem for a while.
type scenario struct {
	nodes        int           // voters
	readReplica  bool          // add a read replica
	certificates time.Duration // certificate lifetime; 0 for no TLS
	syncDelay    time.Duration // added to each sync of the first node's log
	lasts        time.Duration

	prepare func(c *clustertest.Cluster) // called after the first scrape
	each    func(c *clustertest.Cluster) // called before each later scrape

	// These override the nodes' metrics, where producing the real values would be too expensive.
	gauges           gauges
	writes, failures float64 // per five minutes
	entryRate        float64 // log entries per second; the third node is scraped 14 s before the others

	alerts []string // as scrapes.fired returns them
}

// gauges maps metric names to values.
type gauges map[model.LabelValue]model.SampleValue

// busy is a large cluster with many writes, so a rule that mixes it up with another cluster gives
// wrong results.
var busy = scenario{nodes: 1, writes: 1e6, gauges: gauges{"skiff_log_commit_index": 1e9, "skiff_applied_index": 1e9}}

// observe runs the scenario's cluster and a healthy cluster, and scrapes both every 15 s.
func (tr scenario) observe(t *testing.T) *scrapes {
	s := newScrapes()
	clustertest.Bubble(t, func(t *testing.T) {
		c, neighbor := tr.start(t), busy.start(t)
		begun := time.Now()
		scrape := func() {
			bad, good := tr.metrics(t, c, time.Since(begun)), busy.metrics(t, neighbor, time.Since(begun))
			s.store(map[cluster]model.Vector{troubled[0]: bad, troubled[1]: bad, healthy[0]: good, healthy[1]: good})
		}

		scrape()
		if tr.prepare != nil {
			tr.prepare(c)
		}

		for time.Since(begun) < tr.lasts {
			if tr.each != nil {
				tr.each(c)
			}
			time.Sleep(15 * time.Second)
			scrape()
		}
	})
	return s
}

// start returns a running cluster whose first node leads.
func (tr scenario) start(t *testing.T) *clustertest.Cluster {
	c := clustertest.OnDisks(t, tr.nodes, 1)
	c.Options.HeartbeatTimeout = 2 * time.Second
	c.Options.SnapshotInterval = 10 * time.Second
	if tr.certificates > 0 {
		ca, pair, err := secure.NewAuthority("test", 3650*day)
		require.NoError(t, err)
		files := clustertest.NewAuthority(t)
		files.Write(files.CaFile, pair.Cert)
		c.Options.TLS = files.Files(ca.Member([]string{"skiff"}, tr.certificates))
		c.Options.TLS.MemberName = "skiff"
	}

	if tr.syncDelay > 0 {
		c.Disks[0].OnlyLogWaits()
		c.Disks[0].Slow(tr.syncDelay)
	}

	c.StartAll()
	if tr.readReplica {
		i := addPod(c, first)
		require.NoError(t, c.Node(i).WaitReady(clustertest.Context(t)))
		c.WantMembers([]int{0, 1, 2}, []int{i})
	}

	if leader := c.WaitLeader(); leader != 0 {
		require.NoError(t, c.Node(leader).TransferLeadership(clustertest.Context(t), first))
	}
	return c
}

// metrics returns the metrics of the nodes that were not killed.
func (tr scenario) metrics(t *testing.T, c *clustertest.Cluster, elapsed time.Duration) model.Vector {
	samples := gather(t, slices.DeleteFunc(slices.Clone(c.Nodes), func(n *skiff.Node) bool { return n == nil })...)
	periods := elapsed.Minutes() / 5
	for _, one := range samples {
		name := one.Metric[model.MetricNameLabel]
		switch value, replaced := tr.gauges[name]; {
		case replaced:
			one.Value = value
		case name == "skiff_applied_index", name == "skiff_log_commit_index":
			one.Value += model.SampleValue(tr.entryRate * elapsed.Seconds())
			if one.Metric["node"] != third {
				one.Value += model.SampleValue(tr.entryRate * 14)
			}
		case name == diskFree:
			one.Value = 100 << 30 // simulated disks have no size
		case name == "skiff_writes_total" && one.Metric["outcome"] == "ok":
			one.Value += model.SampleValue(int(periods * (tr.writes - tr.failures)))
		case name == "skiff_writes_total" && one.Metric["outcome"] == "unknown":
			one.Value += model.SampleValue(int(periods * tr.failures))
		}
	}
	return samples
}

func kill(nodes ...int) func(*clustertest.Cluster) {
	return func(c *clustertest.Cluster) {
		for _, i := range nodes {
			c.StopAbruptly(i)
		}
	}
}

// put writes through the first node, and ignores a failure.
func put(c *clustertest.Cluster) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = c.Node(0).DB().WithContext(ctx).Put([]byte("k"), []byte("v"), nil)
}

// writeDuringOutage has a client write twice a second. After two minutes, the cluster has no quorum
// for 45 s. The client retries, so none of its writes fails.
func writeDuringOutage(c *clustertest.Cluster) {
	var running sync.WaitGroup
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	db := clustertest.Dial(c).WithContext(ctx)
	c.T.Cleanup(func() { running.Wait(); cancel() })

	running.Go(func() {
		for range 600 {
			if err := db.Put([]byte("k"), []byte("v"), nil); err != nil {
				c.T.Error(err)
			}
			time.Sleep(500 * time.Millisecond)
		}
	})
	running.Go(func() {
		time.Sleep(2 * time.Minute)
		c.Net.Partition(c.Addrs) // without groups, each node is alone
		time.Sleep(45 * time.Second)
		c.Net.Heal()
	})
}

func restartAll(c *clustertest.Cluster) {
	for i := range c.Nodes {
		c.Stop(i)
		require.NoError(c.T, c.Start(i).WaitReady(clustertest.Context(c.T)))
	}
}

// restartRapidly raises the term of a single node by 20 between two scrapes.
func restartRapidly(c *clustertest.Cluster) {
	for range 20 {
		restartAll(c)
	}
}

func crashThirdEachMinute(c *clustertest.Cluster) {
	if c.Node(2).Stats().Uptime >= time.Minute {
		c.Crash(2)
		c.Start(2)
	}
}

// isolateLeader partitions the leader for long enough that the others elect a new one.
func isolateLeader(c *clustertest.Cluster) {
	c.Isolate(c.WaitLeader())
	time.Sleep(10 * time.Second)
	c.Net.Heal()
}

// addOtherCluster starts a node without peers, which bootstraps a cluster of its own.
func addOtherCluster(c *clustertest.Cluster) {
	c.Disks = append(c.Disks, simdisk.New(9))
	c.Add(func(*skiff.Options) {})
}

// failDisk stops the third node with an I/O error.
func failDisk(c *clustertest.Cluster) {
	node := c.Node(2)
	c.Disks[2].Fail(simdisk.Sync, errors.New("I/O error"))
	for node.State() != skiff.StateFailed {
		put(c)
		time.Sleep(time.Second)
	}
	c.T.Cleanup(func() {
		c.Forget(2)
		_ = node.Stop(clustertest.Context(c.T)) // returns the node's failure
	})
}

// repairThird restarts the third node with a corrupt state. The first restart writes the state to tables.
func repairThird(c *clustertest.Cluster) {
	c.Stop(2)
	c.Start(2)
	c.Stop(2)
	c.Disks[2].CorruptTables()

	c.Put(0, "k") // or the source's copy may end before the start of the third node's log
	c.Start(2)
}

// writeWithoutThird partitions the third node, which then misses one write.
func writeWithoutThird(c *clustertest.Cluster) {
	c.Isolate(2)
	put(c)
}

// addPod starts a read replica that joins through the given address.
func addPod(c *clustertest.Cluster, join string) int {
	c.Disks = append(c.Disks, simdisk.New(9))
	return c.Add(func(o *skiff.Options) { o.Join, o.Nonvoter, o.LeaveOnStop = []string{join}, true, true })
}

// rollPod replaces the latest pod gracefully, ten times in all. The cluster is idle afterwards.
func rollPod(c *clustertest.Cluster) {
	if len(c.Nodes) < 14 {
		put(c)
		c.Stop(addPod(c, first) - 1)
	}
}

// replaceCrashedPod uses the policy of docs/scaling.md.
func replaceCrashedPod(c *clustertest.Cluster) {
	require.NoError(c.T, c.Node(0).DB().Cluster().SetPlacement(clustertest.Context(c.T),
		skiff.Placement{Voters: 3, RemoveAfter: 2 * time.Minute}))
	c.StopAbruptly(3)
	addPod(c, first)
}

// dropEntriesToPod lets only small packets, such as heartbeats, reach the pod.
func dropEntriesToPod(c *clustertest.Cluster) {
	c.Net.SetMTU(fourth, 1000)
	clustertest.MustPut(c.T, c.Node(0).DB(), "k", strings.Repeat("v", 5000))
}

func wantReadyPod(c *clustertest.Cluster) {
	if s := c.Node(3).Stats(); !s.Ready {
		c.T.Fatalf("the pod is not ready: %s", s.WaitingFor)
	}
}

// splitOffThird isolates the third node, and restarts it as the only member of a new cluster.
func splitOffThird(c *clustertest.Cluster) {
	c.StopAbruptly(2)
	c.Disks[2] = simdisk.New(9)
	c.Joiners[2] = func(*skiff.Options) {} // no Peers
	c.Isolate(2)
	require.NoError(c.T, c.Start(2).WaitReady(clustertest.Context(c.T)))
}

// growSecondCluster adds a member to the cluster of splitOffThird, so that the first cluster's calls
// no longer stop it.
func growSecondCluster(c *clustertest.Cluster) {
	splitOffThird(c)
	c.Disks = append(c.Disks, simdisk.New(10))
	joined := c.Add(func(o *skiff.Options) { o.Join = c.Addrs[2:3] })
	require.NoError(c.T, c.Node(joined).WaitReady(clustertest.Context(c.T)))
	c.Net.Heal()
}

func requireFiveVoters(c *clustertest.Cluster) {
	require.NoError(c.T, c.Node(0).DB().Cluster().SetPlacement(clustertest.Context(c.T), skiff.Placement{Voters: 5}))
}

func leakSnapshot(c *clustertest.Cluster) {
	snapshot, err := c.Node(0).DB().GetSnapshot()
	require.NoError(c.T, err)
	c.T.Cleanup(snapshot.Release)
}
