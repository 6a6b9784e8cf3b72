package skiff_test

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// While an old member holds the feature level back, the state machine allows every write, so the
// serving node checks it. Concurrent writes share a command, and a denied one spares the others.
func TestRolesApplyBelowTheirLevel(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, a, 3)
		withTLS := c.ChangeNode
		c.ChangeNode = func(i int, o *skiff.Options) {
			withTLS(i, o)
			o.PlayVersion(command.SupportedLevels[:command.LevelRoles-1])
		}
		c.StartAll()

		ctx, cluster := clustertest.Context(t), c.Node(0).DB().Cluster()
		orders := skiff.Rights{Write: clustertest.Prefixes("order/")}
		require.NoError(t, cluster.Grant(ctx, "app", orders))

		callers := map[string]*skiff.DB{"a client": c.As(a, "app"), "a node": c.Node(1).DB().As("app")}
		for who, db := range callers {
			var writers sync.WaitGroup
			for i := range 100 {
				writers.Go(func() {
					key, want := fmt.Sprint("order/", i), error(nil)
					if i%10 == 5 {
						key, want = fmt.Sprint("price/", i), skiff.ErrDenied
					}
					if err := db.Put([]byte(key), nil, nil); !errors.Is(err, want) {
						t.Errorf("%s puts %s: got %v, want %v", who, key, err, want)
					}
				})
			}
			writers.Wait()

			if err := db.Cluster().KeepPrevious(ctx, []byte("order/")); !errors.Is(err, skiff.ErrDenied) {
				t.Errorf("%s keeps previous values: got %v, want ErrDenied", who, err)
			}
		}

		require.NoError(t, cluster.Revoke(ctx, "app", orders))
		for who, db := range callers {
			if err := db.Put([]byte("order/1"), nil, nil); !errors.Is(err, skiff.ErrDenied) {
				t.Errorf("%s, after the revocation: got %v, want ErrDenied", who, err)
			}
		}
	})
}
