package node_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func freeAddresses(t *testing.T, n int) []string {
	t.Helper()
	addresses, err := freeport.Addresses(n)
	require.NoError(t, err)
	return addresses
}

// serveIn starts a node with short timeouts, and reads its log up to a line with this prefix.
func serveIn(t *testing.T, prefix, dir string, args ...string) *clitest.Serving {
	t.Helper()
	s := clitest.StartServe(t, append(args, "--dir", dir, "--heartbeat-timeout", "200ms", "--block-cache", "8MiB")...)
	s.AwaitLines(t, prefix)
	return s
}

func stopCleanly(t *testing.T, s *clitest.Serving) {
	t.Helper()
	s.Mute()
	s.Stop()
	if code := s.AwaitCode(t); code != 0 {
		t.Errorf("got exit code %d, want 0", code)
	}
}

func TestExpectMismatchStopsOnlyNewNodes(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, more := range [][]string{nil, {"--group", "a"}} {
		a, dir := freeAddresses(t, 2), t.TempDir()
		args := func(args ...string) []string { return append(append(args, "--expect", "1"), more...) }
		longerList := args(a[0], "--peer", a[0]+","+a[1])
		r := new(clitest.CLI).Run(t, append([]string{"serve", "--dir", dir}, longerList...)...)
		if r.Code != 2 || !strings.Contains(r.Stderr, "--join") {
			t.Errorf("a new node: got %+v, want exit code 2 and advice to join", r)
		}
		stopCleanly(t, serveIn(t, "ready", dir, args(a[0], "--peer", a[0])...))
		for _, args := range [][]string{longerList, args(a[1], "--peer", a[0], "--moved-from", a[0])} {
			s := serveIn(t, "warning: --expect", dir, args...)
			s.AwaitLines(t, "ready")
			stopCleanly(t, s)
		}
	}
}

func TestNonvoterWithoutJoinStopsOnlyNewNodes(t *testing.T) {
	t.Parallel()
	address, dir := freeAddresses(t, 1)[0], t.TempDir()
	if r := new(clitest.CLI).Run(t, "serve", address, "--dir", dir, "--nonvoter"); r.Code != 2 {
		t.Errorf("a new node: got %+v, want exit code 2", r)
	}
	stopCleanly(t, serveIn(t, "ready", dir, address))
	s := serveIn(t, "warning: --nonvoter", dir, address, "--nonvoter")
	s.AwaitLines(t, "ready")
	stopCleanly(t, s)
}

func TestRemovedWhileDownJoinsInOneStart(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	member := clitest.StartNodes(t, 1)[0].Address()
	c, address, dir := clitest.On(member), freeAddresses(t, 1)[0], t.TempDir()
	join := []string{address, "--join", member, "--nonvoter"}
	s := serveIn(t, "ready", dir, join...)
	for _, args := range [][]string{{address, "--await-join"}, join} {
		stopCleanly(t, s)
		c.OK(t, "leave", address)
		s = serveIn(t, "warning: "+address+" was removed", dir, args...)
		if args[1] == "--await-join" {
			s.AwaitLines(t, "waiting")
			c.OK(t, "join", address, "--nonvoter")
		}
		s.AwaitLines(t, "ready")
	}
	stopCleanly(t, s)

	s = serveIn(t, "ready", dir, join...)
	c.OK(t, "leave", address)
	s.AwaitLine(t, "removed")
	if code := s.AwaitCode(t); code != 0 {
		t.Errorf("removed while running: got exit code %d, want 0", code)
	}
}

func TestServeWaitsForItsDirectory(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const gone = "the data directory is gone"
	for name, test := range map[string]struct {
		group   string
		moved   string // the part of --dir that is moved away
		inPlace string // what takes its place, if anything
		cause   string
	}{
		"nothing in its place": {cause: gone},
		"of a group":           {group: "a", cause: gone},
		"without raft":         {moved: "raft", cause: gone},
		"an older copy":        {inPlace: "older", cause: gone},
		"unreadable":           {inPlace: "loop", cause: syscall.ELOOP.Error()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			work := t.TempDir()
			dir, args := filepath.Join(work, "data"), freeAddresses(t, 1)
			address, path, away := args[0], filepath.Join(dir, test.moved), filepath.Join(work, "away")
			if test.group != "" {
				address, args = address+"/http-path/"+test.group, append(args, "--group", test.group)
			}

			stopCleanly(t, serveIn(t, "ready", dir, args...))
			require.NoError(t, errors.Join(
				os.CopyFS(filepath.Join(work, "older"), os.DirFS(dir)),
				os.Symlink("loop", filepath.Join(work, "loop")),
			))
			s := serveIn(t, "ready", dir, args...)
			defer stopCleanly(t, s)
			c := clitest.On(address)
			c.OK(t, "put", "k", "v")

			require.NoError(t, os.Rename(path, away))
			s.AwaitLines(t, "failed "+address+": "+gone)
			if test.inPlace != "" {
				require.NoError(t, os.Symlink(test.inPlace, path))
			}
			if test.cause != gone {
				s.AwaitLines(t, "failed "+address+": "+test.cause)
			}
			if r := c.Run(t, "put", "k", "hidden", "--timeout", "2500ms"); r.Code == 0 { // spans a restart
				t.Error("a put succeeds without the directory")
			}

			if test.inPlace != "" {
				require.NoError(t, os.Remove(path))
			}
			require.NoError(t, os.Rename(away, path)) // fails if a restart has created a directory
			s.AwaitLines(t, "ready")
			if got := c.OK(t, "get", "k"); got != "v" {
				t.Errorf("got %q, want v", got)
			}
		})
	}
}

func TestReplacedDirectoryIsNoLostQuorum(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	args, dir := []string{freeAddresses(t, 1)[0], "--join", clitest.StartNodes(t, 1)[0].Address(), "--nonvoter"}, t.TempDir()
	stopCleanly(t, serveIn(t, "ready", dir, args...))
	stopCleanly(t, serveIn(t, "ready", t.TempDir(), args...))
	s := serveIn(t, "skiff: ", dir, args...)
	if got := s.Log.Text(); !strings.Contains(got, "replaced") || strings.Contains(got, "no leader") {
		t.Errorf("got %q, want only the replacement as the cause", got)
	}
	s.Mute()
	if code := s.AwaitCode(t); code != 1 {
		t.Errorf("got exit code %d, want 1", code)
	}
}
