package leveldb

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// wantRefused checks that a program without the cluster's configuration cannot use path.
func wantRefused(t *testing.T, path string) {
	t.Helper()
	for _, o := range []*opt.Options{nil, {ReadOnly: true}} {
		_, opened := leveldb.OpenFile(path, o)
		if _, recovered := leveldb.RecoverFile(path, o); opened == nil || recovered == nil {
			t.Errorf("goleveldb's OpenFile and RecoverFile: got %v and %v, want errors", opened, recovered)
		}

		_, opened = OpenFile(path, o)
		if _, recovered := RecoverFile(path, o); !errors.Is(opened, ErrReplicated) ||
			!errors.Is(recovered, ErrReplicated) {
			t.Errorf("OpenFile and RecoverFile: got %v and %v, want ErrReplicated", opened, recovered)
		}
	}

	if found, err := hasDatabase(path); found || err != nil {
		t.Errorf("hasDatabase = %v, %v, want false", found, err)
	}
}

// A program may call os.MkdirAll before each OpenFile. A marker that is a file stays valid
// and unchanged, and deleting it gives a directory.
func TestMarkerForms(t *testing.T) {
	t.Parallel()
	m := newMachines(t, 1)
	m.fill(0, "db", "k")
	path := m.path(0, "db")

	reopen := func(wantDir bool) {
		t.Helper()
		if wantDir {
			require.NoError(t, os.MkdirAll(path, 0o755))
		}
		dbs := m.mustOpen("db")
		if got := keysOf(t, dbs[0]); got != "k" || isDir(path) != wantDir {
			t.Errorf("got the keys %q and directory=%v, want k and %v", got, isDir(path), wantDir)
		}
		closeAll(t, dbs)
		wantRefused(t, path)
	}

	reopen(true)
	reopen(true)

	require.NoError(t, errors.Join(
		os.Rename(filepath.Join(path, markerFile), path+".old"),
		os.RemoveAll(path),
		os.Rename(path+".old", path),
	))
	reopen(false)

	require.NoError(t, os.Remove(path))
	reopen(true)
}

// A backup tool may drop the marker's empty directories, and restore its file for another user.
func TestUnreadableMarker(t *testing.T) {
	if os.Geteuid() <= 0 {
		t.Skip("root and Windows ignore a file's mode")
	}
	path := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(path, markerFile), marker{ClusterID: "01"}.text(), 0))

	if _, err := OpenFile(path, nil); !errors.Is(err, os.ErrPermission) {
		t.Errorf("got %v, want os.ErrPermission", err)
	}
}

// HOST:PORT would name a member at /dns, which is not the member at /dns4.
func TestMarkerAdvisesTheFullAddress(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		network := memnet.New()
		network.SetLinks(memnet.Link{Delay: time.Millisecond})
		const self = "/dns4/a.example/tcp/9163"
		m := newMachinesAt(t, []string{self}, func(host string) skiff.Transport { return network.Host(host) })

		closeAll(t, m.mustOpen("db"))

		text, err := os.ReadFile(filepath.Join(m.path(0, "db"), markerFile))
		require.NoError(t, err)
		if !strings.Contains(string(text), "skiff scan --node "+self+"/") { // the group follows
			t.Errorf("the marker of %s lacks the command 'skiff scan --node' for that node:\n%s", self, text)
		}
	})
}

// putMarker writes the marker at PATH.before-skiff, and then swaps it with the database at PATH. A
// crash in between leaves the marker there. The next attempt uses PATH.before-skiff again.
func TestInterruptedMarker(t *testing.T) {
	mark := marker{Group: "db", ClusterID: "1"}
	for form, write := range map[string]func(string, marker) error{
		"directory": writeMarker,
		"file":      func(path string, mark marker) error { return os.WriteFile(path, mark.text(), 0o600) },
	} {
		path := filepath.Join(t.TempDir(), "db")
		fillMany(t, path, 1)
		require.NoError(t, write(path+".before-skiff", mark))

		require.NoError(t, putMarker(path, mark))

		wantRefused(t, path)
		entries, _ := os.ReadDir(filepath.Dir(path))
		if found, err := hasDatabase(path + ".before-skiff"); !found || len(entries) != 2 {
			t.Errorf("%s: got %v, with database=%v, %v; want the marker and the old database",
				form, entries, found, err)
		}
	}
}

// A directory from a Mac has the Finder's settings, and an AppleDouble file ._NAME beside each file.
func TestDatabaseWithFilesOfMacOS(t *testing.T) {
	t.Parallel()
	for file, want := range map[string]bool{"CURRENT": true, "LOCK": false} {
		dir := t.TempDir()
		for _, name := range []string{file, "._" + file, ".DS_Store"} {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte("content"), 0o600))
		}
		if found, err := hasDatabase(dir); found != want || err != nil {
			t.Errorf("with %s: hasDatabase = %v, %v, want %v", file, found, err, want)
		}
	}
}
