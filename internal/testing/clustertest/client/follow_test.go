package client_test

import (
	"context"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/client"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A client that was given the initial members' addresses keeps working after all of them are
// replaced in sequence, even if it is idle during the replacement.
func TestClientFollowsTheMembers(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithFixedLeader(t, nil)
		db, err := skiff.Dial(c.Ctx, c.Addrs, skiff.DialOptions{Transport: c.Net.Host("client")})
		require.NoError(t, err)
		defer db.Close()
		members := c.Nodes
		for i, addr := range []string{"/ip4/10.0.0.4/tcp/9490", "/ip4/10.0.0.5/tcp/9490", "/ip4/10.0.0.6/tcp/9490"} {
			n := clustertest.StartNode(t, context.Background(), addr, skiff.Options{
				InMemory:         true,
				AwaitJoin:        true,
				Transport:        c.Net.Host(addr),
				HeartbeatTimeout: 150 * time.Millisecond,
			})
			require.NoError(t, members[i].Join(c.Ctx, addr))
			members = append(members, n)
			time.Sleep(2 * client.FollowEvery)
			require.NoError(t, n.Leave(c.Ctx, c.Addrs[i]))
			require.NoError(t, members[i].Stop(c.Ctx))
		}
		require.NoError(t, db.Put([]byte("k"), []byte("v"), nil))
		if v, err := db.Get([]byte("k"), nil); err != nil || string(v) != "v" {
			t.Errorf("Get: got %q, %v, want v", v, err)
		}
	})
}
