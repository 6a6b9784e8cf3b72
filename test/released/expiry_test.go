package released_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

// A link of the latest release keeps the expiries of keys, also beside a link of this version.
func TestExpiriesThroughAReleasedLink(t *testing.T) {
	t.Parallel()
	linker := filepath.Join(t.TempDir(), "link")
	require.NoError(t, process.BuildWithin(released.Sources(t, released.Supported), "testdata/link", linker))
	a, b := startNode(t), startNode(t)

	oldLink := exec.Command(linker, a.Address(), b.Address())
	oldLink.Stderr = os.Stderr
	require.NoError(t, oldLink.Start())
	defer func() { _ = errors.Join(oldLink.Process.Kill(), oldLink.Wait()) }()

	clustertest.MustPut(t, a.DB().WithTTL(time.Hour), "k", "at a")
	awaitValue(t, b.DB(), "at a")
	clustertest.MustPut(t, b.DB(), "k", "at b")
	awaitValue(t, a.DB(), "at b")

	checkBesideReleasedLink(t, a.DB(), b.DB())
}

// checkBesideReleasedLink runs a link of this version while a released one runs. Either may copy a
// write first. Originals must keep their deadlines, and expired keys must disappear from both clusters.
func checkBesideReleasedLink(t *testing.T, a, b *skiff.DB) {
	ctx, cancel := context.WithCancel(testmode.Context(t))
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	running.Go(func() {
		if err := link.Run(ctx, b, a, link.Options{}); ctx.Err() == nil {
			t.Errorf("the link has stopped: %v", err)
		}
	})

	const sessions = 20
	for i := range sessions {
		origin := []*skiff.DB{a, b}[i%2]
		clustertest.MustPut(t, origin.WithTTL(time.Second), fmt.Sprint("code/", i), "v")
		clustertest.MustPut(t, origin.WithTTL(time.Second), fmt.Sprint("session/", i), "v")
		clustertest.MustPut(t, origin.WithTTL(time.Hour), fmt.Sprint("session/", i), "v")
	}

	count := func(db *skiff.DB, prefix string) (n int) {
		it := db.WithContext(ctx).NewIterator(util.BytesPrefix([]byte(prefix)), nil)
		defer it.Release()
		for it.Next() {
			n++
		}
		require.NoError(t, it.Error())
		return n
	}
	for poll := time.Tick(50 * time.Millisecond); count(a, "code/")+count(b, "code/") > 0; {
		<-poll
	}

	require.NoError(t, link.Sync(ctx, a, b, link.Options{}))
	if inA, inB := count(a, "session/"), count(b, "session/"); inA != sessions || inB != sessions {
		t.Errorf("the clusters have %d and %d sessions, want %d", inA, inB, sessions)
	}
	for i := range sessions {
		expiry, err := []*skiff.DB{a, b}[i%2].Expiry(ctx, fmt.Append(nil, "session/", i))
		if _, hasDeadline := expiry.Deadline(); !hasDeadline {
			t.Errorf("session %d: got the expiry %v, %v, want a deadline", i, expiry, err)
		}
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
