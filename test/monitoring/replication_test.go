package monitoring

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
)

// addLinkAndMirror stores a link and a mirror, but does not run them.
func addLinkAndMirror(paused bool) func(*clustertest.Cluster) {
	return func(c *clustertest.Cluster) {
		ctx, db, remote := clustertest.Context(c.T), c.Node(0).DB(), []string{first}
		require.NoError(c.T, link.SetPartner(ctx, db,
			link.Partner{Name: "paris", Nodes: remote, Prefix: []byte("stock/"), Paused: paused}))
		require.NoError(c.T, mirror.Add(ctx, db,
			mirror.Stored{Name: "berlin", Nodes: remote, Prefix: []byte("sales/"), Paused: paused}))
	}
}

// replicateFromOtherCluster has the first node run a link and a mirror with a new cluster.
func replicateFromOtherCluster(c *clustertest.Cluster) {
	addLinkAndMirror(false /* paused */)(c)
	other := clustertest.New(c.T, 1, clustertest.InMemory)
	dial := func(ctx context.Context, _ []string) (*skiff.DB, error) {
		return skiff.Dial(ctx, other.Addrs, clustertest.ClientOptions(other))
	}

	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	c.T.Cleanup(func() { cancel(); running.Wait() })
	running.Go(func() { _ = link.Serve(ctx, c.Node(0), dial, nil) }) // both run until ctx is canceled
	running.Go(func() { _ = mirror.Serve(ctx, c.Node(0), dial, nil) })
}

// countMirrors returns the number of mirrors in a node's metrics.
func countMirrors(t *testing.T, node *skiff.Node) (n int) {
	t.Helper()
	for _, sample := range gather(t, node) {
		if sample.Metric["__name__"] == "skiff_mirror_up" {
			n++
		}
	}
	return n
}

// A scrape has one second for all mirrors, so it cannot afford a round trip for each of them.
func TestMirrorMetricsWithDistantVoters(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		const mirrors = 20
		c := scenario{nodes: 3}.start(t)
		for i := range mirrors {
			m := mirror.Stored{Name: fmt.Sprint(i), Nodes: []string{first}, Into: fmt.Appendf(nil, "%d/", i)}
			require.NoError(t, mirror.Add(clustertest.Context(t), c.Node(0).DB(), m))
		}

		c.Net.SetLinks(memnet.Link{Delay: 35 * time.Millisecond})
		if got := countMirrors(t, c.Node(0)); got != mirrors {
			t.Errorf("the metrics have %d mirrors, want %d", got, mirrors)
		}
	})
}

// A partitioned node cannot know whether a mirror runs. If it reported the mirror as down, it would
// raise the alerts that users have on skiff_mirror_up.
func TestPartitionedNodeHasNoMirrorMetrics(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := scenario{nodes: 3}.start(t)
		replicateFromOtherCluster(c)
		time.Sleep(time.Minute)

		c.Isolate(2)
		time.Sleep(time.Minute)
		if got := countMirrors(t, c.Node(2)); got != 0 {
			t.Errorf("the metrics have %d mirrors, want 0", got)
		}
		c.Net.Heal()
	})
}

// A promoted copy has no mirror any more, so it must not look like one that is down.
func TestPromotedCopyHasNoMetrics(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		source, node := scenario{nodes: 1}.start(t).Node(0), scenario{nodes: 1}.start(t).Node(0)
		ctx, target := clustertest.Context(t), mirror.Cluster(node.DB())
		require.NoError(t, mirror.Run(ctx, source.DB(), target, mirror.Options{Once: true}))
		if got := countMirrors(t, node); got != 1 {
			t.Fatalf("before the promotion, the metrics have %d mirrors, want 1", got)
		}

		require.NoError(t, mirror.Promote(ctx, target, nil, false /* incomplete */))
		if got := countMirrors(t, node); got != 0 {
			t.Errorf("after the promotion, the metrics have %d mirrors, want 0", got)
		}
	})
}

// A metric cannot carry the stored error of a job that its group must not run.
func TestReplicationAlertsNameTrustedGroup(t *testing.T) {
	t.Parallel()
	descriptions := map[string]string{}
	for _, rule := range rules(t) {
		descriptions[rule.Alert] = rule.Annotations["description"]
	}

	for _, alert := range []string{"SkiffLinkStalled", "SkiffMirrorStalled"} {
		if got := descriptions[alert]; !strings.Contains(got, "--trusted-group") {
			t.Errorf("%s has the description %q, want --trusted-group in it", alert, got)
		}
	}
}
