package cache_test

import (
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cache"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestCacheFollowsAgainAfterADenial(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"client", "node"} {
		t.Run(kind, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				ctx := clustertest.Context(t)
				reader := skiff.Rights{Read: [][]byte{[]byte("flags/")}}
				cluster, authority := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"app": reader})
				admin := cluster.Node(0).DB()
				db := admin.As("app")
				if kind == "client" {
					db = cluster.As(authority, "app")
				}
				clustertest.MustPut(t, admin, "flags/a", "1")
				c, err := cache.Open(ctx, db, util.BytesPrefix([]byte("flags/")))
				require.NoError(t, err)
				defer c.Close()

				require.NoError(t, admin.Cluster().Revoke(ctx, "app", reader))
				require.NoError(t, admin.Delete([]byte("flags/a"), nil))
				clustertest.MustPut(t, admin, "flags/b", "2")
				time.Sleep(time.Minute)
				if got, want := c.All(), map[string]string{"flags/a": "1"}; !maps.Equal(got, want) {
					t.Errorf("while denied: got %v, want %v", got, want)
				}
				if err := c.Status().Err; !errors.Is(err, skiff.ErrDenied) {
					t.Errorf("while denied: got the status %v, want ErrDenied", err)
				}
				if _, err := cache.Open(ctx, db, nil); !errors.Is(err, skiff.ErrDenied) {
					t.Errorf("a new cache: got %v, want ErrDenied", err)
				}

				require.NoError(t, admin.Cluster().Grant(ctx, "app", reader))
				time.Sleep(2 * time.Second)
				if got, want := c.All(), map[string]string{"flags/b": "2"}; !maps.Equal(got, want) {
					t.Errorf("after the grant: got %v, want %v", got, want)
				}
				require.NoError(t, c.Status().Err)
			})
		})
	}
}
