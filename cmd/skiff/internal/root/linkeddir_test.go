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

// In a working directory behind a symbolic link, ".." means what it means to ls. If the place that the
// shell's cd means has data, each command refuses, and names both.
func TestDirectoriesBehindLinkedWorkingDirectory(t *testing.T) {
	actual, lexical := testmode.EnterLinkedDir(t)
	address := clustertest.FreeAddresses(t, 1)[0]
	c := clitest.On(address)
	serve := func(dir string, args ...string) {
		s := clitest.StartServe(t, address, "--dir", dir, "--heartbeat-timeout", "50ms")
		s.AwaitLine(t, "ready ")
		s.Mute()
		c.OK(t, args...)
		s.Stop()
		s.AwaitCode(t)
	}

	require.NoError(t, os.Mkdir(lexical+"/data", 0o700)) // an empty directory does not count
	serve("../data", "backup", "backup.skiff")
	serve("../data", "put", "k", "v")
	(&clitest.CLI{}).OK(t, "outbox", "put", "--dir", "../outbox", "event")

	require.NoError(t, os.Remove(lexical+"/data"))
	for _, name := range []string{"/data", "/outbox"} {
		require.NoError(t, os.Rename(actual+name, lexical+name))
	}
	for _, args := range [][]string{
		{"serve", address, "--dir", "../data"},
		{"check", "../data"},
		{"recover", "../data", "--as-single", "--yes"},
		{"relocate", "../data", address + "=127.0.0.1:1"},
		{"restore", "backup.skiff", address, "--dir", "../data"},
		{"outbox", "put", "--dir", "../outbox", "event"},
		{"outbox", "status", "--dir", "../outbox"},
	} {
		r := (&clitest.CLI{}).Run(t, args...)
		if r.Code == 0 || !strings.Contains(r.Stderr, "means "+actual) || !strings.Contains(r.Stderr, "may be in "+lexical) {
			t.Errorf("%q: got %+v, want a refusal that names both places", args, r)
		}
	}
	if left, _ := os.ReadDir(actual); len(left) != 1 {
		t.Errorf("got %v in %s, want only the release", left, actual)
	}

	serve(lexical+"/data", "get", "k")
}
