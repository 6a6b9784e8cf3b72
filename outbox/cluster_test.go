package outbox

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// startNode starts a ready node. It is stopped with the test.
func startNode(t *testing.T, address string, o skiff.Options) *skiff.Node {
	t.Helper()
	if address == "" {
		addresses, err := freeport.Addresses(1)
		require.NoError(t, err)
		address = addresses[0]
	}

	node, err := skiff.New(address, o)
	require.NoError(t, err)
	require.NoError(t, node.Start(testmode.Context(t)))
	t.Cleanup(func() { _ = node.Stop(context.Background()) })
	require.NoError(t, node.WaitReady(testmode.Context(t)))
	return node
}

// deliverTo puts an event, and returns nil once nothing is pending, or the reason for a stall.
func deliverTo(t *testing.T, dir string, node *skiff.Node, accept string) error {
	t.Helper()
	b, err := Open(dir, func(context.Context) (*skiff.DB, error) { return node.DB(), nil }, Options{Accept: accept})
	require.NoError(t, err)
	defer closed(t, b)
	put(t, b, "e")

	for test := testmode.Context(t); test.Err() == nil; {
		ctx, cancel := context.WithTimeout(test, 10*time.Millisecond)
		err := b.Flush(ctx)
		cancel()
		if err == nil {
			return nil
		}
		if trouble := b.Status().Trouble; trouble != nil {
			return trouble
		}
	}
	return context.DeadlineExceeded
}

func wantRefused(t *testing.T, dir string, node *skiff.Node, accept string) {
	t.Helper()
	before := arrived(t, node.DB(), "")
	err := deliverTo(t, dir, node, accept)
	if other, ok := errors.AsType[*OtherClusterError](err); !ok || other.Found != node.Stats().ClusterID {
		t.Fatalf("got %v, want an OtherClusterError for %s", err, node.Stats().ClusterID)
	}
	if after := arrived(t, node.DB(), ""); after != before {
		t.Errorf("the other cluster has %q, want %q", after, before)
	}
}

func TestOutboxStaysWithItsCluster(t *testing.T) {
	dir := t.TempDir()
	memory := startNode(t, "", skiff.Options{InMemory: true})
	refusing := startNode(t, "", skiff.Options{Dir: t.TempDir()})
	own := startNode(t, "", skiff.Options{Dir: t.TempDir()})
	other := startNode(t, "", skiff.Options{Dir: t.TempDir()})

	// Neither a cluster in memory binds, nor one that takes no event.
	require.NoError(t, deliverTo(t, dir, memory, ""))
	require.NoError(t, refusing.DB().Owners().Put([]byte("2"), []byte("a mirror"), nil))
	if err := deliverTo(t, dir, refusing, ""); !errors.Is(err, skiff.ErrReadOnly) {
		t.Fatalf("got %v, want ErrReadOnly", err)
	}
	require.NoError(t, deliverTo(t, dir, own, ""))

	wantRefused(t, dir, memory, "")
	wantRefused(t, dir, other, memory.Stats().ClusterID)
	require.NoError(t, deliverTo(t, dir, own, ""))
	if got := arrived(t, own.DB(), ""); got != "e e e e e" {
		t.Errorf("the outbox's cluster has %q, want five events", got)
	}

	require.NoError(t, deliverTo(t, dir, memory, memory.Stats().ClusterID))
	require.NoError(t, deliverTo(t, dir, own, ""))

	require.NoError(t, deliverTo(t, dir, other, other.Stats().ClusterID))
	require.NoError(t, deliverTo(t, dir, other, ""))
	wantRefused(t, dir, own, "")
}

func TestOutboxFollowsRecoveryButNotRestore(t *testing.T) {
	t.Parallel()
	// A restored or recovered node waits for seconds before it serves, so the clock is fake.
	clustertest.Bubble(t, func(t *testing.T) {
		const original, other, later = "/ip4/10.0.0.1/tcp/9490", "/ip4/10.0.0.2/tcp/9490", "/ip4/10.0.0.3/tcp/9490"
		network := memnet.New()
		start := func(address, dir string, join ...string) *skiff.Node {
			return startNode(t, address, skiff.Options{Dir: dir, Join: join, Transport: network.Host(address)})
		}

		ctx, dir, data := testmode.Context(t), t.TempDir(), t.TempDir()
		node := start(original, data)
		require.NoError(t, deliverTo(t, dir, node, ""))

		var saved bytes.Buffer
		_, err := node.DB().Cluster().Backup(ctx, &saved)
		require.NoError(t, err)
		restored := filepath.Join(t.TempDir(), "restored")
		_, err = backup.Restore(ctx, &saved, other, restored)
		require.NoError(t, err)
		wantRefused(t, dir, start(other, restored), "")

		// The outbox misses the first of two recoveries, and then reaches a member that joined later.
		for range 2 {
			require.NoError(t, node.Stop(ctx))
			_, err := skiff.Recover(ctx, data)
			require.NoError(t, err)
			node = start(original, data)
		}
		joined := start(later, t.TempDir(), original)
		require.NoError(t, deliverTo(t, dir, joined, ""))
		require.NoError(t, deliverTo(t, dir, node, ""))
	})
}

func TestOutboxBindsThroughReplicaInMemory(t *testing.T) {
	dir := t.TempDir()
	own := startNode(t, "", skiff.Options{Dir: t.TempDir()})
	replica := startNode(t, "", skiff.Options{InMemory: true, Nonvoter: true, Join: []string{own.Address()}})

	require.NoError(t, deliverTo(t, dir, replica, ""))
	wantRefused(t, dir, startNode(t, "", skiff.Options{InMemory: true}), "")
}

// The cluster has not taken a skipped event, so it may be the wrong one.
func TestSkippedEventDoesNotBind(t *testing.T) {
	dir := t.TempDir()
	refusing := startNode(t, "", skiff.Options{Dir: t.TempDir()})
	require.NoError(t, refusing.DB().Owners().Put([]byte("2"), []byte("a mirror"), nil))
	if err := deliverTo(t, dir, refusing, ""); !errors.Is(err, skiff.ErrReadOnly) {
		t.Fatalf("got %v, want ErrReadOnly", err)
	}

	var o Options
	require.NoError(t, Dump(dir, func(key, _ []byte) error {
		o.Skip = append(o.Skip, bytes.Clone(key))
		return nil
	}))
	b, err := Open(dir, func(context.Context) (*skiff.DB, error) { return refusing.DB(), nil }, o)
	require.NoError(t, err)
	require.NoError(t, b.Flush(testmode.Context(t)))
	closed(t, b)

	require.NoError(t, deliverTo(t, dir, startNode(t, "", skiff.Options{Dir: t.TempDir()}), ""))
	wantRefused(t, dir, refusing, "")
}

// The operator has named the cluster, but the addresses lead to another one.
func TestNewOutboxDeliversOnlyToTheAcceptedCluster(t *testing.T) {
	dir := t.TempDir()
	named := startNode(t, "", skiff.Options{Dir: t.TempDir()})
	other := startNode(t, "", skiff.Options{Dir: t.TempDir()})
	stats, err := identify(testmode.Context(t), named.DB())
	require.NoError(t, err)

	wantRefused(t, dir, other, stats.ClusterID)
	require.NoError(t, deliverTo(t, dir, named, stats.ClusterID))
}
