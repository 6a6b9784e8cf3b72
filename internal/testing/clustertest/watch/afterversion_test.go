package watch_test

import (
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestWatchAfterVersionOfWrite(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		version, err := db.PutIfAbsent(t.Context(), []byte("first"), nil)
		require.NoError(t, err)
		clustertest.MustPut(t, db, "second", "")
		for commit, err := range db.Watch(clustertest.Context(t), nil, skiff.AfterVersion(version)) {
			require.NoError(t, err)
			if len(commit.Changes) == 0 {
				continue
			}
			if got := string(commit.Changes[0].Key); got != "second" {
				t.Errorf("the first change is of %q, want the write after the version", got)
			}
			break
		}
	})
}
