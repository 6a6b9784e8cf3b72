package node_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestServe(t *testing.T) {
	t.Parallel()
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	address, dir := addresses[0], filepath.Join(t.TempDir(), "node")
	args := []string{address, "--dir", dir, "--log-store", "wal", "--heartbeat-timeout", "100ms"}
	c := clitest.On(address)

	for round := range 2 {
		s := clitest.StartServe(t, args...)
		s.AwaitReady(t, address)
		if round == 0 {
			c.OK(t, "put", "k", "v")
		}
		if got := c.OK(t, "get", "k"); got != "v" {
			t.Errorf(`round %d: got %q, want "v"`, round, got)
		}

		r := (&clitest.CLI{}).Run(t, "serve", address, "--dir", dir, "--log-store", "wal")
		if r.Code != 1 || !strings.Contains(r.Stderr, "in use") {
			t.Errorf(`a second node: got %+v, want exit code 1 and "in use" in stderr`, r)
		}

		s.Stop()
		if code := s.AwaitCode(t); code != 0 {
			t.Errorf("round %d: got exit code %d, want 0", round, code)
		}
		if r := c.Run(t, "get", "k", "--timeout", "100ms"); r.Code != 6 {
			t.Errorf("after the node has stopped: got %+v, want exit code 6", r)
		}
	}

	r := (&clitest.CLI{}).Run(t, "serve", address, "--dir", dir, "--log-store", "bolt")
	if r.Code != 1 || !strings.Contains(r.Stderr, `has log store "wal", not "bolt"`) {
		t.Errorf("with another log store: got %+v, want exit code 1 and an error that names both stores", r)
	}
}

// TestServeWithoutQuorum stops a node that never became ready.
func TestServeWithoutQuorum(t *testing.T) {
	t.Parallel()
	addresses, err := freeport.Addresses(2)
	require.NoError(t, err)
	s := clitest.StartServe(t, addresses[0], "--in-memory", "--peer", addresses[1])
	if !s.Log.Scan() { // the node runs
		t.Fatal("says nothing")
	}
	go func() {
		for s.Log.Scan() {
		}
	}()
	s.Stop()
	if code := s.AwaitCode(t); code != 0 {
		t.Errorf("got exit code %d, want 0", code)
	}
}

// Any other exit code would make a supervisor restart the node.
func TestServeExitsWithZeroIfItCannotLeave(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	addresses, err := freeport.Addresses(2)
	require.NoError(t, err)
	other := clitest.StartNode(t, addresses[1], skiff.Options{InMemory: true, Peers: addresses})
	s := clitest.StartServe(t, addresses[0], "--in-memory", "--peer", addresses[1], "--leave-on-stop")
	s.AwaitReady(t, addresses[0])
	require.NoError(t, other.Stop(testhook.Crash()))

	s.Stop()

	if code := s.AwaitCode(t); code != 0 {
		t.Errorf("got exit code %d, want 0", code)
	}
}
