package skiff_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

func TestOneNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := skifftest.New(t, 1).DB(0)
		require.NoError(t, db.Put([]byte("k"), []byte("v"), nil))
		if v, err := db.Get([]byte("k"), nil); err != nil || string(v) != "v" {
			t.Fatalf("got %q, %v, want v", v, err)
		}
		if _, err := db.Get([]byte("absent"), nil); err != leveldb.ErrNotFound {
			t.Fatalf("got %v, want ErrNotFound", err)
		}
	})
}

func TestEveryNodeServes(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*skiff.Options){
		"bolt":   func(o *skiff.Options) { o.LogStore = skiff.LogStoreBolt },
		"wal":    func(o *skiff.Options) { o.LogStore = skiff.LogStoreWAL },
		"memory": func(o *skiff.Options) { o.InMemory = true },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) { change(o) }))
				for i := range 3 {
					key := fmt.Appendf(nil, "key-%d", i)
					require.NoError(t, c.DB(i).Put(key, key, nil))
					for j := range 3 {
						if v, err := c.DB(j).Get(key, nil); err != nil || string(v) != string(key) {
							t.Fatalf("node %d: got %q, %v, want %q", j, v, err, key)
						}
					}
				}
			})
		})
	}
}

func TestLeaderLoss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		for round := range 3 {
			leader := c.WaitLeader()
			c.Kill(leader)

			key := fmt.Appendf(nil, "round-%d", round)
			require.NoError(t, c.DB((leader+1)%3).Put(key, []byte("v"), nil))

			c.Restart(leader)
			if v, err := c.DB(leader).Get(key, nil); err != nil || string(v) != "v" {
				t.Fatalf("got %q, %v, want v", v, err)
			}
		}
	})
}

func TestStoppedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		db := c.DB(0)
		c.Stop(0)

		if _, err := db.Get([]byte("k"), nil); !errors.Is(err, skiff.ErrNotRunning) {
			t.Errorf("Get after Stop: got %v, want ErrNotRunning", err)
		}
		err := db.Put([]byte("k"), nil, nil)
		if !errors.Is(err, skiff.ErrNotRunning) || !errors.Is(err, skiff.ErrNotApplied) {
			t.Errorf("Put after Stop: got %v, want ErrNotRunning and ErrNotApplied", err)
		}
	})
}

// A scan that finds nothing to delete never writes, so it must check the context itself.
func TestDeleteRangeStopsScanningWhenCanceled(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.New(t, 1, clustertest.InMemory).Node(0).DB()
		clustertest.MustPut(t, db, "a", "v")
		clustertest.MustPut(t, db, "b", "v")
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		_, err := skiff.DeleteMatching(db, ctx, nil, func([]byte) bool { cancel(); return false })
		if !errors.Is(err, context.Canceled) || !errors.Is(err, skiff.ErrNotApplied) {
			t.Errorf("got %v, want ErrNotApplied and context.Canceled", err)
		}
	})
}

func TestMain(m *testing.M) { clustertest.Main(m) }
