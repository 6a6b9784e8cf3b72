// Package raftboltdb checks that package portablebolt and a node, which uses raft-boltdb, can read
// each other's files.
package raftboltdb_test

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/storage/raftlog/portablebolt"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

// portablebolt can read a node's files, and a node can continue from files that portablebolt has
// written.
func TestFilesOfRaftBoltDB(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1, func(o *skiff.Options) { o.LogStore = skiff.LogStoreBolt })
	value := c.Put(0, "before")
	c.Stop(0)
	before := c.Check(0)
	dir := filepath.Join(c.DirOf(0), "raft")
	for _, path := range []string{raftlog.LogPath(dir, raftlog.Bolt), raftlog.StablePath(dir)} {
		rewrite(t, path)
	}
	if after := c.Check(0); len(after.Problems) > 0 || !reflect.DeepEqual(after, before) || after.LogLast == 0 {
		t.Errorf("with the files of portablebolt, the directory has %+v, want %+v", after, before)
	}

	c.Start(0)
	c.WantEverywhere("before", value)
	c.Put(0, "after")
	c.Stop(0)
	log := open(t, raftlog.LogPath(dir, raftlog.Bolt))
	defer closed(t, log)
	if last, err := log.LastIndex(); err != nil || last <= before.LogLast {
		t.Errorf("portablebolt finds entries up to %d, %v; want some after %d", last, err, before.LogLast)
	}
}

// rewrite uses portablebolt to copy the content of a file into a new file, which replaces the
// original.
func rewrite(t *testing.T, path string) {
	t.Helper()
	from, to := open(t, path), open(t, path+".new")

	first, err := from.FirstIndex()
	require.NoError(t, err)
	last, err := from.LastIndex()
	require.NoError(t, err)
	for i := first; i <= last && last > 0; i++ {
		var entry raft.Log
		if err := from.GetLog(i, &entry); err != nil || entry.Index != i {
			t.Fatalf("entry %d: %+v, %v, want that index", i, entry, err)
		}
		require.NoError(t, to.StoreLog(&entry))
	}

	for _, key := range []string{"CurrentTerm", "LastVoteTerm", "LastVoteCand"} { // raft's names
		value, err := from.Get([]byte(key))
		if err != nil {
			continue // the key is in the other file
		}
		require.NoError(t, to.Set([]byte(key), value))
	}

	closed(t, from)
	closed(t, to)
	require.NoError(t, os.Rename(path+".new", path))
}

func open(t *testing.T, path string) *portablebolt.Store {
	t.Helper()
	store, err := portablebolt.Open(path, new(bbolt.Options))
	require.NoError(t, err)
	return store
}

func closed(t *testing.T, store *portablebolt.Store) {
	t.Helper()
	if err := store.Close(); err != nil {
		t.Error(err)
	}
}
