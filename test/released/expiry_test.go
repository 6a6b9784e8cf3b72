package released_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/ttlhook"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

// Programs of 0.19.0 cannot choose what becomes of a TTL, so their read-modify-writes must apply as
// before. Their own TTLs have an unknown deadline.
func TestReleasedProgramsRewriteExpiringKeys(t *testing.T) {
	t.Parallel()
	sources, programs := released.Sources(t, released.Supported), t.TempDir()
	command, linker := filepath.Join(programs, "skiff"), filepath.Join(programs, "link")
	require.NoError(t, process.BuildWithin(sources, "", command))
	require.NoError(t, process.BuildWithin(sources, "testdata/link", linker))
	a, b := startNode(t), startNode(t)

	for _, step := range []struct {
		args []string
		want skiff.Expiry
	}{
		{args: []string{"put", "k", "old", "--ttl", "1h"}, want: skiff.ExpiryUnknown},
		{args: []string{"cas", "k", "old", "new"}, want: skiff.ExpiryNone},
	} {
		if out, err := exec.Command(command, append(step.args, "--node", a.Address())...).CombinedOutput(); err != nil {
			t.Fatalf("%q: %v: %s", step.args, err, out)
		}
		if got, err := a.DB().Expiry(t.Context(), []byte("k")); err != nil || got != step.want {
			t.Errorf("%q: got the expiry %v, %v, want %v", step.args, got, err, step.want)
		}
	}

	link := exec.Command(linker, a.Address(), b.Address())
	link.Stderr = os.Stderr
	require.NoError(t, link.Start())
	defer func() { _ = errors.Join(link.Process.Kill(), link.Wait()) }()

	awaitValue(t, b.DB(), "new")
	clustertest.MustPut(t, a.DB().WithTTL(time.Hour), "k", "at a")
	awaitValue(t, b.DB(), "at a")
	clustertest.MustPut(t, b.DB(), "k", "at b")
	awaitValue(t, a.DB(), "at b")
}

// A node of 0.19.0 refuses a get that asks for the expiry too. The client then gets the value alone.
func TestGetWithExpiryAtReleasedNode(t *testing.T) {
	t.Parallel()
	command, address := filepath.Join(t.TempDir(), "skiff"), clustertest.FreeAddresses(t, 1)[0]
	require.NoError(t, process.BuildWithin(released.Sources(t, released.Supported), "", command))
	node := exec.Command(command, "serve", address, "--dir", t.TempDir())
	require.NoError(t, node.Start())
	defer func() { _ = errors.Join(node.Process.Kill(), node.Wait()) }()

	ctx := testmode.Context(t)
	var db *skiff.DB
	clustertest.Until(t, "the node answers", func() bool {
		db, _ = skiff.Dial(ctx, []string{address}, skiff.DialOptions{})
		return db != nil
	})
	defer db.Close()
	clustertest.MustPut(t, db.WithTTL(time.Hour), "k", "v")

	get := ttlhook.Get[*skiff.DB, skiff.Change]().Get
	if found, err := get(db, ctx, []byte("k")); err != nil || string(found.Value) != "v" || found.Version == 0 {
		t.Errorf("got %+v, %v, want the value v with its version", found, err)
	}
	if _, err := get(db, ctx, []byte("absent")); err != skiff.ErrNotFound {
		t.Errorf("an absent key: got %v, want ErrNotFound", err)
	}
}

// awaitValue waits until any key has a value.
func awaitValue(t *testing.T, db *skiff.DB, want string) {
	t.Helper()
	for commit, err := range db.Watch(testmode.Context(t), nil, skiff.WithState()) {
		require.NoError(t, err)
		for _, c := range commit.Changes {
			if string(c.Value) == want {
				return
			}
		}
	}
}

// startNode starts a cluster of one node on loopback.
func startNode(t *testing.T) *skiff.Node {
	node, err := skiff.New(clustertest.FreeAddresses(t, 1)[0],
		skiff.Options{Dir: t.TempDir(), Logger: clustertest.Logger()})
	require.NoError(t, err)
	require.NoError(t, node.Start(testmode.Context(t)))
	t.Cleanup(func() { require.NoError(t, node.Stop(context.Background())) })

	require.NoError(t, node.WaitReady(testmode.Context(t)))
	return node
}
