package leveldb

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// machines simulates several machines in one process.
type machines struct {
	t        *testing.T
	replicas []*replica
	dirs     []string // the directories of the programs' databases
}

func newMachines(t *testing.T, n int) *machines {
	t.Helper()
	addresses, err := freeport.Addresses(n)
	require.NoError(t, err)
	return newMachinesAt(t, addresses, func(string) skiff.Transport { return nil })
}

// newMachinesOn is newMachines for a bubble.
func newMachinesOn(t *testing.T, network *memnet.Network, n int) *machines {
	t.Helper()
	// otherwise fake time would not advance while a node retries
	network.SetLinks(memnet.Link{Delay: 100 * time.Microsecond})
	var addresses []string
	for i := range n {
		addresses = append(addresses, fmt.Sprintf("/ip4/10.0.0.%d/tcp/9163", i+1))
	}
	return newMachinesAt(t, addresses, func(host string) skiff.Transport { return network.Host(host) })
}

func newMachinesAt(t *testing.T, addresses []string, transport func(host string) skiff.Transport) *machines {
	t.Helper()

	m := &machines{t: t}
	for _, a := range addresses {
		dir := t.TempDir()
		o := optionsIn(filepath.Join(dir, "cluster"))
		o.Peers, o.Transport = addresses, transport(a)
		r, err := newReplica(a, o, nil)
		require.NoError(t, err)
		m.replicas, m.dirs = append(m.replicas, r), append(m.dirs, filepath.Join(dir, "data"))
	}
	return m
}

func optionsIn(dir string) skiff.Options {
	return skiff.Options{Dir: dir, HeartbeatTimeout: 100 * time.Millisecond}
}

func (m *machines) path(i int, name string) string { return filepath.Join(m.dirs[i], name) }

// fill creates a plain goleveldb on one machine, as a program without Skiff would.
func (m *machines) fill(i int, name string, keys ...string) {
	m.t.Helper()
	db, err := leveldb.OpenFile(m.path(i, name), nil)
	require.NoError(m.t, err)
	for _, k := range keys {
		require.NoError(m.t, db.Put([]byte(k), []byte("of "+k), nil))
	}
	require.NoError(m.t, db.Close())
}

// open opens a database on all machines at once.
func (m *machines) open(name string, o *opt.Options) (dbs []*DB, errs []error) {
	dbs, errs = make([]*DB, len(m.replicas)), make([]error, len(m.replicas))
	var opening sync.WaitGroup
	for i, r := range m.replicas {
		opening.Go(func() { dbs[i], errs[i] = r.openFile(m.path(i, name), o) })
	}
	opening.Wait()

	for _, db := range dbs {
		if db != nil {
			m.t.Cleanup(func() { _ = db.Close() })
		}
	}
	return dbs, errs
}

func (m *machines) mustOpen(name string) []*DB {
	m.t.Helper()
	dbs, errs := m.open(name, nil)
	require.NoError(m.t, errors.Join(errs...))
	return dbs
}

func closeAll(t *testing.T, dbs []*DB) {
	t.Helper()
	var closing sync.WaitGroup
	for _, db := range dbs {
		closing.Go(func() {
			if err := db.Close(); err != nil {
				t.Error(err)
			}
		})
	}
	closing.Wait()
}

// keysOf returns the keys of a database as one text.
func keysOf(t *testing.T, db Reader) string {
	t.Helper()
	var keys []string
	it := db.NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		keys = append(keys, string(it.Key()))
	}
	if err := it.Error(); err != nil {
		t.Error(err)
	}
	return strings.Join(keys, " ")
}

// One machine's data is migrated into the cluster, and no program can keep using the old directory.
func TestDataIsMigrated(t *testing.T) {
	t.Parallel()
	m := newMachines(t, 3)
	m.fill(1, "accounts", "a", "b")
	neighbour := m.path(1, "accounts.skiff")
	require.NoError(t, os.WriteFile(neighbour, []byte("a backup"), 0o600))

	dbs := m.mustOpen("accounts")
	for i, db := range dbs {
		if got := keysOf(t, db); got != "a b" {
			t.Errorf("machine %d has the keys %s, want a b", i, got)
		}
	}

	require.NoError(t, dbs[0].Put([]byte("c"), nil, nil))
	if got := keysOf(t, dbs[2]); got != "a b c" {
		t.Errorf("the keys are %s, want a b c", got)
	}

	closeAll(t, dbs)
	if text, err := os.ReadFile(neighbour); err != nil || string(text) != "a backup" {
		t.Errorf("the file beside the database has %q, %v, want 'a backup'", text, err)
	}

	for i := range m.dirs {
		path := m.path(i, "accounts")
		if _, err := OpenFile(path, nil); !errors.Is(err, ErrReplicated) {
			t.Errorf("without Configure: got %v, want ErrReplicated", err)
		}
		if _, err := leveldb.OpenFile(path, nil); err == nil {
			t.Error("goleveldb has opened the path")
		}
	}

	before, err := leveldb.OpenFile(m.path(1, "accounts.before-skiff"), &opt.Options{ErrorIfMissing: true})
	require.NoError(t, err)
	if got := keysOf(t, before); got != "a b" {
		t.Errorf("the old directory has the keys %s, want a b", got)
	}
	_ = before.Close()

	if got := keysOf(t, m.mustOpen("accounts")[1]); got != "a b c" {
		t.Errorf("after a restart, the keys are %s, want a b c", got)
	}
}

// The migration copies what C++ LevelDB reads. Plain goleveldb would skip writes of this directory.
func TestDataOfCPPIsMigrated(t *testing.T) {
	t.Parallel()
	const source = "../internal/addon/importleveldb/testdata/cpp/killed-in-flush"
	text, err := os.ReadFile(source + "/want.json")
	require.NoError(t, err)
	var want map[string]string
	require.NoError(t, json.Unmarshal(text, &want))

	m := newMachines(t, 1)
	require.NoError(t, os.CopyFS(m.path(0, "accounts"), os.DirFS(source+"/db")))

	got := map[string]string{}
	it := m.mustOpen("accounts")[0].NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		got[string(it.Key())] = string(it.Value())
	}
	require.NoError(t, it.Error())
	if !maps.Equal(got, want) {
		t.Errorf("the cluster has %.20q, want %q", got, want)
	}
}

// If two machines have data, OpenFile fails and changes nothing. It succeeds once one machine has
// moved its data away.
func TestTwoMachinesHaveData(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	m := newMachines(t, 3)
	m.fill(0, "db", "a")
	m.fill(2, "db", "c")

	_, errs := m.open("db", nil)
	for _, err := range errs {
		if err == nil || !strings.Contains(err.Error(), m.path(0, "db")+" on ") ||
			!strings.Contains(err.Error(), m.path(2, "db")+" on ") {
			t.Errorf("the error is %v, want one that names the paths of machines 0 and 2", err)
		}
	}

	for i, want := range map[int]string{0: "a", 2: "c"} {
		db, err := leveldb.OpenFile(m.path(i, "db"), nil)
		require.NoError(t, err)
		if got := keysOf(t, db); got != want {
			t.Errorf("machine %d has the keys %s, want %s", i, got, want)
		}
		_ = db.Close()
	}

	require.NoError(t, os.Rename(m.path(2, "db"), m.path(2, "old")))
	if got := keysOf(t, m.mustOpen("db")[2]); got != "a" {
		t.Errorf("the keys are %s, want a", got)
	}
}

// ErrorIfMissing, ErrorIfExist and ReadOnly treat a missing or existing replicated database as
// goleveldb does.
func TestExistence(t *testing.T) {
	t.Parallel()
	m := newMachines(t, 1)
	steps := []struct {
		options opt.Options
		want    error
	}{
		{opt.Options{ErrorIfMissing: true}, os.ErrNotExist},
		{opt.Options{ReadOnly: true}, os.ErrNotExist},
		{opt.Options{ErrorIfExist: true}, nil},
		{opt.Options{ErrorIfExist: true}, os.ErrExist},
		{opt.Options{ErrorIfMissing: true}, nil},
		{opt.Options{ReadOnly: true}, nil},
	}

	for i, s := range steps {
		db, err := m.replicas[0].openFile(m.path(0, "db"), &s.options)
		if !errors.Is(err, s.want) || os.IsExist(err) != (s.want == os.ErrExist) ||
			os.IsNotExist(err) != (s.want == os.ErrNotExist) {
			t.Errorf("step %d: %v, want %v", i, err, s.want)
		}
		if err != nil {
			continue
		}

		if err := db.Put([]byte("k"), nil, nil); errors.Is(err, ErrReadOnly) != s.options.ReadOnly {
			t.Errorf("step %d: put: got %v, want ErrReadOnly: %t", i, err, s.options.ReadOnly)
		}
		closeAll(t, []*DB{db})
	}
}

// Paths that cannot be replicated are refused before anything is touched.
func TestRefusedPaths(t *testing.T) {
	t.Parallel()
	m := newMachines(t, 1)
	m.fill(0, "mixed", "a")
	m.fill(0, "damaged", "a")
	m.fill(0, "Accounts", "a")
	m.fill(0, "text", "a")
	for _, file := range []string{"mixed/README.md", "damaged/CURRENT", "notes"} {
		require.NoError(t, os.WriteFile(m.path(0, file), []byte("hello"), 0o600))
	}

	for name, want := range map[string]string{
		"mixed":      "README.md, which is not goleveldb's",
		"damaged":    "CURRENT",
		"Accounts":   "names its group",
		"skiff.json": "names its group",
		"notes":      "neither a database nor",
	} {
		_, err := m.replicas[0].openFile(m.path(0, name), nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", name, err, want)
		}
	}

	db, err := m.replicas[0].openFile(m.path(0, "text"), nil)
	require.NoError(t, err)
	defer db.Close()
	if _, err := m.replicas[0].openFile(m.path(0, "text"), nil); !errors.Is(err, skiff.ErrInUse) {
		t.Errorf("opened twice: got %v, want ErrInUse", err)
	}
	if _, err := m.replicas[0].openFile(m.path(0, "other/text"), nil); err == nil ||
		!strings.Contains(err.Error(), "must differ") {
		t.Errorf("another path with the same name: got %v, want an error with 'must differ'", err)
	}
}

// Two paths with the same last element would be the same database. That is refused even if they are
// never open at the same time.
func TestSecondPath(t *testing.T) {
	t.Parallel()
	m := newMachines(t, 1)
	open := func(name string) error {
		db, err := m.replicas[0].openFile(m.path(0, name), nil)
		if err == nil {
			err = errors.Join(db.Put([]byte("k"), nil, nil), db.Close())
		}
		return err
	}

	require.NoError(t, open("a/db"))
	if err := open("b/db"); err == nil || !strings.Contains(err.Error(), "must differ") ||
		!strings.Contains(err.Error(), m.path(0, "a/db")) {
		t.Errorf("the second path: got %v, want an error with 'must differ' and the first path", err)
	}

	require.NoError(t, os.Rename(m.path(0, "a"), m.path(0, "c")))
	if err := open("c/db"); err != nil {
		t.Errorf("the path after it was moved: %v", err)
	}
}

func TestStaysLocal(t *testing.T) {
	r, err := newReplica("10.0.0.1", skiff.Options{Dir: t.TempDir()}, []string{"/var/cache/x", ""})
	require.NoError(t, err)
	for path, want := range map[string]bool{
		"/var/cache/x": true, "/var/cache/x/": true, "/var/cache/x/y": true,
		"/var/cache/xy": false, "/var/cache": false, "/var/lib/x": false,
	} {
		if got := r.staysLocal(path); got != want {
			t.Errorf("%s stays local: %v, want %v", path, got, want)
		}
	}
}

// A path that cannot be replaced by a marker file is refused before its data is copied.
func TestSymbolicLink(t *testing.T) {
	t.Parallel()
	m := newMachines(t, 1)
	m.fill(0, "real", "a")
	for name, target := range map[string]string{"link": "real", "dangling": "gone"} {
		if err := os.Symlink(target, m.path(0, name)); err != nil {
			t.Skip(err)
		}
		if _, err := m.replicas[0].openFile(m.path(0, name), nil); err == nil ||
			!strings.Contains(err.Error(), "symbolic link") {
			t.Errorf("%s: got %v, want an error with 'symbolic link'", name, err)
		}
		if _, err := os.Readlink(m.path(0, name)); err != nil {
			t.Errorf("%s has gone: %v", name, err)
		}
	}

	inside := m.replicas[0].options.Dir + "/db"
	if _, err := m.replicas[0].openFile(inside, nil); err == nil || !strings.Contains(err.Error(), "within the other") {
		t.Errorf("a database in the cluster's directory: got %v, want an error with 'within the other'", err)
	}
}

// If all machines have lost the cluster's data, OpenFile fails instead of silently creating an
// empty database.
func TestLostCluster(t *testing.T) {
	t.Parallel()
	m := newMachines(t, 1)
	closeAll(t, m.mustOpen("db"))
	require.NoError(t, os.RemoveAll(m.replicas[0].options.Dir))

	_, errs := m.open("db", nil)
	if errs[0] == nil || !strings.Contains(errs[0].Error(), "put it back") {
		t.Errorf("the error is %v, want one with 'put it back'", errs[0])
	}
}

func TestEnvironment(t *testing.T) {
	defer configured.Store(nil)
	if err := ReplicateFromEnv(); err != nil || configured.Load() != nil {
		t.Errorf("without SKIFF_ADDRESS: %v, %v, want no error and no configuration", err, configured.Load())
	}

	dir := t.TempDir()
	for name, value := range map[string]string{
		"SKIFF_ADDRESS": "10.0.0.1\n",
		"SKIFF_PEERS":   "10.0.0.1, 10.0.0.2 10.0.0.3",
		"SKIFF_DIR":     dir,
		"SKIFF_LOCAL":   "/a:/b",
	} {
		t.Setenv(name, value)
	}

	require.NoError(t, ReplicateFromEnv())
	r := configured.Load()
	if len(r.options.Peers) != 3 {
		t.Errorf("the peers are %v, want 3", r.options.Peers)
	}
	if want := "/ip4/10.0.0.1/tcp/9163"; r.address != want {
		t.Errorf("the address is %s, want %s", r.address, want)
	}
	if r.options.Dir != dir {
		t.Errorf("Dir is %s, want %s", r.options.Dir, dir)
	}
	if fmt.Sprint(r.local) != "[/a /b]" {
		t.Errorf("the local paths are %v, want [/a /b]", r.local)
	}

	if err := ReplicateFromEnv(); err == nil {
		t.Error("a second call succeeded, want an error")
	}
}

// Without SKIFF_ACTIVE, one machine at a time has a database open, as with goleveldb.
func TestActiveFromEnvironment(t *testing.T) {
	defer configured.Store(nil)
	t.Setenv("SKIFF_ADDRESS", "10.0.0.1")
	t.Setenv("SKIFF_DIR", t.TempDir())

	for value, want := range map[string]struct{ one, fails bool }{
		"": {one: true}, "all": {}, "one": {one: true}, "two": {fails: true},
	} {
		configured.Store(nil)
		t.Setenv("SKIFF_ACTIVE", value)

		err := ReplicateFromEnv()
		if (err != nil) != want.fails || err != nil && !strings.Contains(err.Error(), "SKIFF_ACTIVE") {
			t.Errorf("%q: got %v, want an error that names SKIFF_ACTIVE: %t", value, err, want.fails)
		}
		if r := configured.Load(); !want.fails && (r.exclusive != want.one || r.lost != lost) {
			t.Errorf("%q: got %+v, want exclusive to be %t, and the given lost", value, r, want.one)
		}
	}
}

// Close succeeds although its member cannot leave. A repair closes the member in the same way, and
// must go on to restart it.
func TestCloseOfAVoterThatCannotLeave(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachinesOn(t, memnet.New(), 2)
		m.replicas[0].options.LeaveOnStop = true
		dbs, errs := m.open("db", nil)
		require.NoError(t, errors.Join(errs...))

		require.NoError(t, dbs[1].Close()) // the quorum is gone
		require.NoError(t, dbs[0].Close())
	})
}
