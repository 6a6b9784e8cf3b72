package sites_test

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/root"
	"github.com/skiffdb/skiff/cmd/skiff/internal/sites"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestMirror(t *testing.T) {
	t.Parallel()
	source, target := clitest.StartNodes(t, 1)[0].Address(), clitest.StartNodes(t, 1)[0].Address()
	from, to, both := clitest.On(source), clitest.On(target), clitest.On()
	from.OK(t, "put", "a/1", "1")
	from.OK(t, "put", "b", "x")
	to.OK(t, "put", "own", "y")

	ends := []string{"--from", source, "--to", target, "--into", "copy/"}
	mirror := func(args ...string) []string { return append(append([]string{"mirror"}, args...), ends...) }
	both.OK(t, mirror("--prefix", "a/", "--once")...)
	if got := to.OK(t, "scan"); got != "copy/1\t1\nown\ty\n" {
		t.Errorf("the target has %q, want copy/1=1 and own=y", got)
	}
	if r := to.Run(t, "put", "copy/2", "z"); r.Code != 1 || !strings.Contains(r.Stderr, "read-only") {
		t.Errorf("a write to the copy: got %+v, want exit code 1 with 'read-only'", r)
	}

	if got := both.OK(t, mirror("verify")...); !strings.Contains(got, "1 keys, 0 wrong, 0 extra, 0 changing") {
		t.Errorf("verify prints %q, want text with '1 keys, 0 wrong, 0 extra, 0 changing'", got)
	}
	var rows []sites.MirrorRow
	err := json.Unmarshal([]byte(both.OK(t, "mirror", "status", "--to", target, "-o", "json")), &rows)
	if err != nil || len(rows) != 1 {
		t.Errorf("status prints %+v, %v; want 1 mirror", rows, err)
	} else if rows[0].State != "stopped" || rows[0].Stopped == nil {
		t.Errorf("status prints %+v, want the state 'stopped', with Stopped set", rows[0])
	}

	restored := clitest.StartNodes(t, 1)[0].Address()
	if r := both.Run(t, "mirror", "verify", "--from", restored, "--to", target); r.Code != 1 || !strings.Contains(r.Stderr, "restored") {
		t.Errorf("verify with a restored source: got %+v, want exit code 1 with 'restored'", r)
	}

	if r := both.Run(t, "mirror", "promote", "--yes", "--to", target, "--into", "copy/"); r.Code != 0 || r.Stderr != "" {
		t.Errorf("promote: got %+v, want exit code 0 and no warning", r)
	}
	to.OK(t, "put", "copy/2", "z")
	if r := both.Run(t, mirror("verify")...); r.Code != 5 || !strings.Contains(r.Stdout, "1 extra") {
		t.Errorf("verify after promote: got %+v, want exit code 5 with '1 extra'", r)
	}
	if r := both.Run(t, mirror("--prefix", "a/", "--once")...); r.Code != 1 || !strings.Contains(r.Stderr, "promoted") {
		t.Errorf("a mirror after promote: got %+v, want exit code 1 with 'promoted'", r)
	}

	dir := filepath.Join(t.TempDir(), "reports")
	both.OK(t, "mirror", "--from", source, "--to-dir", dir, "--once")
	wantPrivate(t, dir)
	if got := both.OK(t, "mirror", "verify", "--from", source, "--to-dir", dir); !strings.Contains(got, "2 keys, 0 wrong") {
		t.Errorf("verify prints %q, want text with '2 keys, 0 wrong'", got)
	}

	for _, wrong := range [][]string{
		{"mirror", "--to", target}, {"mirror", "--from", source}, {"mirror", "--from", source, "--to", target, "--to-dir", dir},
		{"mirror", "--from", source, "--to", target, "--merge", "--replace"},
		{"mirror", "--from", source, "--to", target, "--every", "1s", "--once"},
	} {
		if r := both.Run(t, wrong...); r.Code != 2 {
			t.Errorf("%q: got %+v, want exit code 2", wrong, r)
		}
	}
}

// Between the runs of a mirror with --every, a mirror from another source cannot take over the
// target.
func TestMirrorEvery(t *testing.T) {
	t.Parallel()
	source, other, target := clitest.StartNodes(t, 1)[0].Address(),
		clitest.StartNodes(t, 1)[0].Address(),
		clitest.StartNodes(t, 1)[0].Address()

	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan int)
	go func() {
		e := &cli.Env{
			Stdin:  strings.NewReader(""),
			Stdout: io.Discard,
			Stderr: io.Discard,
			Getenv: func(string) string { return "" },
			Open:   cli.Dial,
		}
		ended <- root.Run(ctx, e, []string{"mirror", "--from", source, "--to", target, "--every", "1h"})
	}()

	for c := clitest.On(target); !strings.Contains(c.OK(t, "mirror", "status"), "stopped"); {
		time.Sleep(10 * time.Millisecond)
	}
	if r := clitest.On().Run(t, "mirror", "--from", other, "--to", target, "--once"); r.Code != 1 ||
		!strings.Contains(r.Stderr, "every 1h") {
		t.Errorf("got %+v, want exit code 1 with 'every 1h'", r)
	}

	stop()
	<-ended
}

// A mirror can be stored in its target before its source is reachable.
func TestStoredMirror(t *testing.T) {
	t.Parallel()
	node := clitest.StartNodes(t, 1)[0].Address()
	c := clitest.On(node)

	row := func(name, state string, exclude ...string) {
		t.Helper()
		var rows []sites.MirrorRow
		err := json.Unmarshal([]byte(c.OK(t, "mirror", "status", "-o", "json")), &rows)
		if err != nil || len(rows) != 1 {
			t.Errorf("status prints %+v, %v; want 1 mirror", rows, err)
			return
		}

		got := rows[0]
		if got.Name != name || *got.Into != "berlin/" {
			t.Errorf("the mirror is %q into %q, want %q into %q", got.Name, *got.Into, name, "berlin/")
		}
		if got.State != state {
			t.Errorf("the state is %q, want %q", got.State, state)
		}
		if !slices.Equal(got.Exclude, exclude) {
			t.Errorf("the mirror excludes %q, want %q", got.Exclude, exclude)
		}
	}

	wrongName := func(want string) {
		t.Helper()
		if r := c.Run(t, "mirror", "promote", "--to", node, "--into", "nowhere/"); r.Code != 2 || !strings.Contains(r.Stderr, want) {
			t.Errorf("promote of a mirror that does not exist: got %+v, want exit code 2 with %q", r, want)
		}
	}

	wrongName("the target has no mirror; ")
	c.OK(t, "mirror", "add", "berlin", "--from", "127.0.0.1:1", "--prefix", "sales/", "--into", "berlin/")
	row("berlin", "copying")
	wrongName(`no mirror with --into "nowhere/", but with "berlin/"`)

	c.OK(t, "mirror", "pause", "berlin")
	row("berlin", "paused")

	clitest.On().OK(t, "mirror", "add", "berlin", "--exclude", "sales/tmp/", "--to", node)
	row("berlin", "paused", "sales/tmp/")

	c.OK(t, "mirror", "resume", "berlin")
	row("berlin", "copying", "sales/tmp/")

	c.OK(t, "mirror", "remove", "berlin")
	for code, args := range map[int][]string{
		3: {"pause", "berlin"},
		2: {"add", "paris"},
		1: {"add", "paris", "--from", node, "--prefix", "a/", "--exclude", "b/"},
	} {
		if r := c.Run(t, append([]string{"mirror"}, args...)...); r.Code != code {
			t.Errorf("%q: got %+v, want exit code %d", args, r, code)
		}
	}
}

func TestMirrorToTheLeftoversOfAFailedOpen(t *testing.T) {
	t.Parallel()
	source, dir := clitest.StartNodes(t, 1)[0].Address(), t.TempDir()
	clitest.Write(t, filepath.Join(dir, "LOCK"), "")
	clitest.Write(t, filepath.Join(dir, "LOG"), "")
	clitest.On().OK(t, "mirror", "--from", source, "--to-dir", dir, "--once")
}

// wantPrivate fails the test if other users have access to dir, or to a file in it.
func wantPrivate(t *testing.T, dir string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	require.NoError(t, err)

	for _, path := range append(files, dir) {
		info, err := os.Stat(path)
		require.NoError(t, err)
		if info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has the mode %v, want no access for others", path, info.Mode())
		}
	}
}
