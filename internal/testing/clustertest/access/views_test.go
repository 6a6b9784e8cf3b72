package access_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

var readsAll = map[string]skiff.Rights{"app": {Read: clustertest.Prefixes("")}}

func TestRevocationReachesOpenViews(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, ca := clustertest.NewWithRoles(t, 1, readsAll)
		node := c.Node(0).DB()
		clustertest.MustPut(t, node, "k", "v")

		views := map[string]clustertest.LevelReader{}
		for name, db := range map[string]*skiff.DB{"client": c.As(ca, "app"), "node": node.As("app")} {
			snapshot, err := db.GetSnapshot()
			require.NoError(t, err)
			defer snapshot.Release()
			clustertest.WantValue(t, snapshot, "k", "v")
			views[name+"'s snapshot"] = snapshot
			tx := clustertest.MustOpen(t, db)
			defer tx.Discard()
			views[name+"'s transaction"] = tx
		}

		require.NoError(t, node.Cluster().Revoke(t.Context(), "app", readsAll["app"]))
		for name, view := range views {
			_, getErr := view.Get([]byte("k"), nil)
			_, hasErr := view.Has([]byte("k"), nil)
			it := view.NewIterator(nil, nil)
			it.Next()
			for read, err := range map[string]error{"Get": getErr, "Has": hasErr, "Next": it.Error()} {
				if !errors.Is(err, skiff.ErrDenied) {
					t.Errorf("%s in a %s: got %v, want ErrDenied", read, name, err)
				}
			}
			it.Release()
		}
	})
}

func TestRevocationStopsClientIteratorAtNextPage(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, ca := clustertest.NewWithRoles(t, 1, readsAll)
		node := c.Node(0).DB()
		fullPage := strings.Repeat("v", 64<<10)
		clustertest.MustPut(t, node, "a", fullPage)
		clustertest.MustPut(t, node, "b", fullPage)
		it := c.As(ca, "app").NewIterator(nil, nil)
		defer it.Release()
		it.First()
		require.NoError(t, it.Error())
		require.NoError(t, node.Cluster().RemoveRole(t.Context(), "app"))
		if it.Next() || !errors.Is(it.Error(), skiff.ErrDenied) {
			t.Errorf("got key %q and %v, want ErrDenied", it.Key(), it.Error())
		}
	})
}

// The test is not parallel, because it counts the allocations of the whole process.
func TestViewCostsTheSameAmongManyRoles(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := clustertest.NewWithRoles(t, 1, readsAll)
		node := c.Node(0).DB()
		read := func() {
			_, err := node.As("app").GetMany(t.Context(), []byte("k"))
			require.NoError(t, err)
		}
		few := testing.AllocsPerRun(50, read)
		for i := range 100 {
			name := fmt.Sprint("device-", i)
			require.NoError(t, node.Cluster().Grant(t.Context(), name, skiff.Rights{Read: clustertest.Prefixes(name)}))
		}
		many := testing.AllocsPerRun(50, read)
		if many > 2*few {
			t.Errorf("got %v allocations among 102 roles, want at most twice the %v among 2", many, few)
		}
	})
}
