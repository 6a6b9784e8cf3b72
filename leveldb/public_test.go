package leveldb

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// These tests change the process-wide configuration, so they do not run in parallel.

// become configures this process as machine 0 with ActiveAll, and lets the other two open "db" read-only.
func (m *machines) become(local ...string) (others <-chan *DB) {
	m.t.Helper()
	m.t.Cleanup(func() { configured.Store(nil) })
	require.NoError(m.t, Configure(Config{
		Address: m.replicas[0].address,
		Options: m.replicas[0].options,
		Local:   local,
		Active:  ActiveAll,
	}))

	opened := make(chan *DB, 2)
	for i := 1; i <= 2; i++ {
		go func() { opened <- m.openOne(i, &opt.Options{ReadOnly: true}) }()
	}
	return opened
}

// After Configure, OpenFile moves a database into the cluster, except at local paths.
func TestReplicate(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachinesOn(t, memnet.New(), 3)
		m.fill(0, "db", "old")
		others := m.become(m.path(0, "cache"))

		db, err := OpenFile(m.path(0, "db"), nil)
		require.NoError(t, err)
		dbs := []*DB{db, <-others, <-others}
		defer closeAll(t, dbs)

		require.NoError(t, db.Put([]byte("new"), nil, nil))
		if got := keysOf(t, dbs[1]); got != "new old" {
			t.Errorf("another machine has the keys %q, want 'new old'", got)
		}

		local, err := OpenFile(m.path(0, "cache"), nil)
		require.NoError(t, err)
		require.NoError(t, local.Close())
		if _, err := os.Stat(filepath.Join(m.path(0, "cache"), "CURRENT")); err != nil {
			t.Errorf("the local path has no goleveldb: %v", err)
		}

		if err := Configure(Config{Address: m.replicas[0].address, Options: m.replicas[0].options}); err == nil {
			t.Error("a second call succeeds")
		}
	})
}

func TestReplicateRefusesInvalidOptions(t *testing.T) {
	defer configured.Store(nil)
	err := Configure(Config{Address: "10.0.0.1:port", Options: skiff.Options{Dir: t.TempDir()}})
	if _, ok := errors.AsType[*skiff.OptionError](err); !ok || configured.Load() != nil {
		t.Errorf("got %v, configured: %v, want an OptionError and no configuration", err, configured.Load() != nil)
	}
}

// By default, WaitActive waits until the active machine has closed the database.
func TestOneMachineIsActiveByDefault(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachinesOn(t, memnet.New(), 3)
		closeAll(t, m.mustOpen("db"))
		m.restart(1)
		t.Cleanup(func() { configured.Store(nil) })
		require.NoError(t, Configure(Config{Address: m.replicas[0].address, Options: m.replicas[0].options}))

		reader, standby := make(chan *DB), make(chan *DB)
		go func() { reader <- m.openOne(2, &opt.Options{ReadOnly: true}) }()
		active := m.openOne(1, nil)

		go func() {
			waitErr := WaitActive(t.Context(), m.path(0, "db"))
			db, err := OpenFile(m.path(0, "db"), nil)
			if err := errors.Join(waitErr, err); err != nil {
				t.Error(err)
			}
			standby <- db
		}()

		select {
		case <-standby:
			t.Fatal("two machines have the database open")
		case <-time.After(30 * time.Second):
		}

		require.NoError(t, active.Put([]byte("k"), nil, nil))
		dbs := []*DB{m.closeOne(1, active), <-reader, <-standby}
		defer closeAll(t, dbs)
		if got := keysOf(t, dbs[2]); got != "k" {
			t.Errorf("after the failover, the keys are %q, want 'k'", got)
		}
	})
}

// WaitActive neither waits for an unreplicated path, nor creates it.
func TestWaitActiveWithLocalPath(t *testing.T) {
	defer configured.Store(nil)
	path := filepath.Join(t.TempDir(), "cache")
	require.NoError(t, WaitActive(t.Context(), path))

	require.NoError(t, Configure(Config{
		Address: "10.0.0.1",
		Options: skiff.Options{Dir: t.TempDir(), Transport: memnet.New().Host("unused")},
		Local:   []string{path},
	}))
	require.NoError(t, WaitActive(t.Context(), path))
	if _, err := os.Stat(path); !os.IsNotExist(err) {
		t.Errorf("got %v, want a missing path", err)
	}
}

// damage creates a database whose key k is in a table, and then corrupts its manifest.
func damage(t *testing.T, stor storage.Storage) {
	t.Helper()
	db, err := Open(stor, nil)
	require.NoError(t, err)
	require.NoError(t, db.Put([]byte("k"), nil, nil))
	require.NoError(t, db.CompactRange(util.Range{}))
	require.NoError(t, db.Close())

	manifest, err := stor.GetMeta()
	require.NoError(t, err)
	w, err := stor.Create(manifest)
	require.NoError(t, err)
	_, err = w.Write([]byte("not a manifest"))
	require.NoError(t, errors.Join(err, w.Close()))

	if _, err := Open(stor, nil); err == nil {
		t.Fatal("the damaged database opens")
	}
}

func damageFile(t *testing.T, path string) {
	t.Helper()
	stor, err := storage.OpenFile(path, false)
	require.NoError(t, err)
	damage(t, stor)
	require.NoError(t, stor.Close())
}

func TestRecoverLocally(t *testing.T) {
	stor, path := storage.NewMemStorage(), t.TempDir()
	damage(t, stor)
	damageFile(t, path)

	for name, open := range map[string]func() (*DB, error){
		"Recover":     func() (*DB, error) { return Recover(stor, nil) },
		"RecoverFile": func() (*DB, error) { return RecoverFile(path, nil) },
	} {
		db, err := open()
		require.NoError(t, err)
		if got := keysOf(t, db); got != "k" {
			t.Errorf("%s: the keys are %q, want 'k'", name, got)
		}
		require.NoError(t, db.Close())
	}
}

// After Configure, RecoverFile repairs a database and moves it into the cluster. Later calls open
// the replicated one.
func TestRecoverFileIntoCluster(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		m := newMachinesOn(t, memnet.New(), 3)
		path := m.path(0, "db")
		damageFile(t, path)
		others := m.become()

		db, err := RecoverFile(path, nil)
		require.NoError(t, err)
		dbs := []*DB{<-others, <-others}
		defer closeAll(t, dbs)
		if got := keysOf(t, dbs[0]); got != "k" {
			t.Errorf("another machine has the keys %q, want 'k'", got)
		}
		require.NoError(t, db.Close())

		db, err = RecoverFile(path, nil)
		require.NoError(t, err)
		if got := keysOf(t, db); got != "k" {
			t.Errorf("after a second call, the keys are %q, want 'k'", got)
		}
		require.NoError(t, db.Close())

		configured.Store(nil)
		if _, err := RecoverFile(path, nil); !errors.Is(err, ErrReplicated) {
			t.Errorf("without Configure: %v, want %v", err, ErrReplicated)
		}
	})
}
