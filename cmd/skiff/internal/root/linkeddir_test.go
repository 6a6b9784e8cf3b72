package root_test

import (
	"os"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// In a working directory behind a symbolic link, ".." means what it means to ls. Data that an earlier
// version has put elsewhere is still found, with a warning.
func TestDirectoriesBehindLinkedWorkingDirectory(t *testing.T) {
	actual, lexical := testmode.EnterLinkedDir(t)
	address := clustertest.FreeAddresses(t, 1)[0]
	c := clitest.On(address)

	serve := func(args ...string) (warned bool) {
		s := clitest.StartServe(t, address, "--dir", "../node", "--heartbeat-timeout", "50ms")
		for s.Log.Scan() && !strings.HasPrefix(s.Log.Text(), "ready ") {
			warned = warned || strings.Contains(s.Log.Text(), lexical+"/node")
		}
		s.Mute()
		c.OK(t, args...)
		s.Stop()
		s.AwaitCode(t)
		return warned
	}

	if serve("put", "k", "v") {
		t.Error("got a warning for a new directory")
	}

	(&clitest.CLI{}).OK(t, "outbox", "put", "--dir", "../outbox", "event")
	for _, name := range []string{"/node", "/outbox"} {
		require.NoError(t, os.Rename(actual+name, lexical+name))
	}

	if !serve("get", "k") {
		t.Error("got no warning for a misplaced directory")
	}

	for _, args := range [][]string{
		{"check", "../node"},
		{"recover", "../node", "--as-single", "--yes"},
		{"relocate", "../node", address + "=127.0.0.1:1"},
		{"outbox", "status", "--dir", "../outbox"},
	} {
		if r := c.Run(t, args...); r.Code != 0 || strings.Count(r.Stderr, "but Skiff uses "+lexical) != 1 {
			t.Errorf("%q: got %+v, want success and one warning", args, r)
		}
	}
	if left, _ := os.ReadDir(actual); len(left) != 1 {
		t.Errorf("got %v in %s, want only the release", left, actual)
	}
}
