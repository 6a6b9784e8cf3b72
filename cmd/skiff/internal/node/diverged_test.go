package node_test

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A node has writes that the other nodes lost, because a data directory was rolled back. The node
// keeps those writes: serve prints the reason and waits, and checksum and peers report the
// divergence.
func TestServeDiverged(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(3)
	require.NoError(t, err)
	dir := t.TempDir()
	dirOf := func(i int) string { return filepath.Join(dir, string(rune('0'+i))) }

	start := func(i int) *clitest.Serving {
		args := []string{addresses[i], "--dir", dirOf(i), "--heartbeat-timeout", "200ms"}
		for j, a := range addresses {
			if j != i {
				args = append(args, "--peer", a)
			}
		}
		return clitest.StartServe(t, args...)
	}

	nodes := make([]*clitest.Serving, 3)
	run := func(started ...int) {
		for _, i := range started {
			nodes[i] = start(i)
		}
		var ready sync.WaitGroup
		for _, i := range started { // concurrently, because a node whose log is not read blocks
			ready.Go(func() { nodes[i].AwaitReady(t, addresses[i]) })
		}
		ready.Wait()
	}
	stop := func(i int) {
		nodes[i].Stop()
		nodes[i].AwaitCode(t)
	}

	run(0, 1, 2)
	clitest.On(addresses[0]).OK(t, "put", "before", "v")

	stop(2)
	stop(1)
	require.NoError(t, os.CopyFS(filepath.Join(dir, "copy"), os.DirFS(dirOf(1))))
	run(1)
	clitest.On(addresses[0]).OK(t, "put", "lost", "v")
	clitest.On(addresses[1]).OK(t, "get", "lost")

	stop(0)
	stop(1)
	require.NoError(t, os.RemoveAll(dirOf(1)))
	require.NoError(t, os.Rename(filepath.Join(dir, "copy"), dirOf(1)))
	run(1, 2)
	clitest.On(addresses[1]).OK(t, "put", "after", "v")
	for _, next := range []int{1, 2, 1, 2, 1} { // so that they have the latest term
		clitest.On(addresses[1]).Transfer(t, addresses[next])
	}

	nodes[0] = start(0)
	if line := nodes[0].AwaitLine(t, "failed "+addresses[0]); !strings.Contains(line, "skiff recover") {
		t.Errorf(`got the line %q, want "skiff recover" in it`, line)
	}

	r := clitest.On(addresses[1]).Run(t, "checksum")
	if r.Code != 5 || !strings.Contains(r.Stdout, "differs") || !strings.Contains(r.Stderr, addresses[0]+" differs") {
		t.Errorf(`checksum: got %+v, want exit code 5, "differs" in stdout, and "%s differs" in stderr`, r, addresses[0])
	}
	if r := clitest.On(addresses[1]).OK(t, "peers"); !strings.Contains(r, "failed") {
		t.Errorf("peers: got %s, want a failed member", r)
	}

	nodes[0].Stop()
	if code := nodes[0].AwaitCode(t); code != 1 {
		t.Errorf("got exit code %d, want 1", code)
	}
	stop(1)
	stop(2)
}
