package released_test

import (
	"os"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/leveldb"
)

// The marker keeps a program without a cluster from using the path. With its cluster, the program
// finds the migrated and the later keys.
func checkDropIn(t *testing.T, s *sample) {
	_, err := leveldb.OpenFile(s.path("db"), nil)
	wantError(t, "open without the cluster", err, leveldb.ErrReplicated)

	s.configureDropIn(t, leveldb.Config{Active: leveldb.ActiveAll})
	db, err := leveldb.OpenFile(s.path("db"), nil)
	require.NoError(t, err)
	clustertest.MustPut(t, db, "today", "v")
	clustertest.WantPairs(t, db, nil, "migrated=v", "replicated=v", "today=v")
	require.NoError(t, db.Close())

	// A machine that has lost its marker reads the record of the migration in the cluster.
	require.NoError(t, os.RemoveAll(s.path("db")))
	db, err = leveldb.OpenFile(s.path("db"), nil)
	require.NoError(t, err)
	clustertest.WantPairs(t, db, nil, "migrated=v", "replicated=v", "today=v")
	require.NoError(t, db.Close())
}

// A restarted machine recognizes the lock of its crashed process, and does not wait for its TTL.
func checkFailover(t *testing.T, s *sample) {
	const lockTTL = 15 * time.Second
	var node *skiff.Node
	s.configureDropIn(t, leveldb.Config{
		Active: leveldb.ActiveOne,
		OnNode: func(_ string, started *skiff.Node) { node = started },
	})

	began := time.Now()
	db, err := leveldb.OpenFile(s.path("db"), nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	if waited := time.Since(began); waited > lockTTL/2 {
		t.Errorf("OpenFile took %v, want less than half of the lock's TTL of %v", waited, lockTTL)
	}

	clustertest.MustPut(t, db, "today", "v")
	clustertest.WantPairs(t, db, nil, "replicated=v", "today=v")

	// The new process has the lock of the same name. By now the old entry would have expired.
	time.Sleep(afterExpiry)
	wantEqual(t, "holders", holdersOf(t, node.DB(), "leveldb"), []string{fact[string](t, s, "machine")})
}

// configureDropIn configures package leveldb with c, for the sample's machine.
func (s *sample) configureDropIn(t *testing.T, c leveldb.Config) {
	c.Address = fact[string](t, s, "machine")
	c.Options = skiff.Options{
		Dir:       s.path("cluster"),
		Transport: s.transport(t, "machine"),
		Logger:    clustertest.Logger(),
	}
	require.NoError(t, leveldb.Configure(c))
}
