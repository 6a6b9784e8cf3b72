package access_test

import (
	"context"
	"errors"
	"iter"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// These tests cover edge cases in which permission checks could be bypassed.

// A caller whose roles do not fit into a log entry's stamp gets no permissions. It must not be
// treated as a member.
func TestLongRoleHasNoPermissions(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{
			"a": {Read: clustertest.Prefixes("a/"), Write: clustertest.Prefixes("a/")},
		})
		db, all := c.Node(0).DB(), skiff.Rights{Administer: true}
		for n := range 300 {
			if err := db.As(strings.Repeat("x", n)).Cluster().Grant(clustertest.Context(t),
				"mallory", all); !errors.Is(err, skiff.ErrDenied) {
				t.Fatalf("a role of %d bytes: got %v, want ErrDenied", n, err)
			}
		}

		for nested := range 130 {
			db = db.As("a")
			if err := db.Put([]byte("secret"), nil, nil); !errors.Is(err, skiff.ErrDenied) {
				t.Fatalf("nested %d times: got %v, want ErrDenied", nested, err)
			}
		}
	})
}

func TestEmptyRoleHasNoPermissions(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 1, nil)
		member := must(c.DialWith(a.MemberTLS(c.Addrs[0])))
		defer member.Close()
		for name, db := range map[string]*skiff.DB{"on a node": c.Node(0).DB(), "a client": member} {
			if _, err := db.As("").Get([]byte("k"), nil); !errors.Is(err, skiff.ErrDenied) {
				t.Errorf("%s: got %v, want ErrDenied", name, err)
			}
		}
	})
}

func TestRangeAcrossKeySpaces(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"reader": {Read: clustertest.Prefixes("")}})
		require.NoError(t, c.Node(0).DB().Put([]byte("order/1"), []byte("a user's"), nil))
		require.NoError(t, c.Node(0).DB().Extension("x").Put([]byte("cursor"), []byte("an extension's"), nil))
		for role, r := range map[string]*util.Range{"reader": {Start: []byte("\x01")}, "root": {}} {
			v, err := c.RawClient(a, role).View(clustertest.Context(t), 0, nil)
			require.NoError(t, err)
			it := v.Iterator(func() context.Context { return clustertest.Context(t) }, r, nil)
			if it.Next() || !errors.Is(it.Error(), skiff.ErrDenied) {
				t.Errorf("%s reads %q, %v, want ErrDenied", role, it.Key(), it.Error())
			}
			it.Release()
			v.Release()
		}
	})
}

// An admin request may be executed by another node, so the node that receives it must check it
// against the latest permissions.
func TestRevokedAdministratorAtLaggingNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 3, map[string]skiff.Rights{"ops": {Administer: true}})
		ctx, leader := clustertest.Context(t), c.WaitLeader()
		follower, third := (leader+1)%3, (leader+2)%3
		db, err := skiff.Dial(ctx, c.Addrs[follower:follower+1], skiff.DialOptions{
			Transport: c.Net.Host("client"),
			TLS:       a.Files(a.Client("ops", 24*time.Hour)),
			Pin:       true,
		})
		require.NoError(t, err)
		defer db.Close()

		time.Sleep(time.Second)
		require.NoError(t, c.Node(leader).DB().Cluster().RemoveRole(ctx, "ops"))
		if err := db.Cluster().Leave(ctx, c.Addrs[third]); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("Leave by a revoked admin: %v, want ErrDenied", err)
		}
		time.Sleep(time.Second)

		// Conversely, a new permission takes effect immediately on every node.
		again := c.Node(follower).DB().As("ops")
		require.NoError(t, c.Node(leader).DB().Cluster().Grant(ctx, "ops", skiff.Rights{Administer: true}))
		require.NoError(t, again.Stats(&leveldb.DBStats{}))
		_, err = again.GetProperty("leveldb.stats")
		require.NoError(t, err)

		// A partitioned node cannot rule out a revocation.
		c.Isolate(follower)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		if _, err := again.WithContext(short).GetProperty("leveldb.stats"); err == nil {
			t.Error("a partitioned node served an admin request")
		}
		c.Net.Heal()
	})
}

func TestClientWithCertificateOfFormerMember(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 3, nil)
		ctx, leader := clustertest.Context(t), c.WaitLeader()
		gone := (leader + 1) % 3
		db, err := skiff.Dial(ctx, c.Addrs[leader:leader+1], skiff.DialOptions{
			Transport: c.Net.Host("client"),
			TLS:       a.MemberTLS(c.Addrs[gone]),
			Pin:       true,
		})
		require.NoError(t, err)
		defer db.Close()

		require.NoError(t, db.Put([]byte("k"), nil, nil))
		require.NoError(t, c.Node(leader).DB().Cluster().Leave(ctx, c.Addrs[gone]))
		time.Sleep(time.Second)
		if err := db.Cluster().Grant(ctx, "mallory", skiff.Rights{Administer: true}); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("Grant with a former member's certificate: %v, want ErrDenied", err)
		}
	})
}

// A backup job uses its machine's certificate, and connects while that node is still empty.
func TestClientWithCertificateOfAnEmptyNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 3, nil)
		c.StopAbruptly(0)
		c.Wipe(0)
		c.Isolate(0)
		c.Start(0)

		db, err := c.DialWith(a.MemberTLS(c.Addrs[0]))
		require.NoError(t, err)
		defer db.Close()

		c.Net.Heal()
		c.WaitReady()
		require.NoError(t, db.Put([]byte("k"), nil, nil))
	})
}

// A write's token can still be resolved after the writer's role has been removed.
func TestResolveWithoutRole(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		all := skiff.Rights{Read: clustertest.Prefixes(""), Write: clustertest.Prefixes("")}
		c, a := clustertest.NewWithRoles(t, 3, map[string]skiff.Rights{"app": all})
		ctx, leader := clustertest.Context(t), c.WaitLeader()

		for name, db := range map[string]*skiff.DB{"on a node": c.Node(leader).DB().As("app"), "a client": c.As(a, "app")} {
			require.NoError(t, db.Put([]byte("k"), nil, nil))

			for i, addr := range c.Addrs {
				if i != leader {
					c.Net.Cut(addr, c.Addrs[leader])
				}
			}
			short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
			err := db.WithContext(short).Put([]byte("k"), []byte(name), nil)
			cancel()
			c.Net.Heal()
			unknown, ok := errors.AsType[*skiff.Error](err)
			if !ok || unknown.Token == "" {
				t.Fatalf("%s: got %v, want an error with a token", name, err)
			}

			time.Sleep(time.Second)
			require.NoError(t, c.Node(0).DB().Cluster().RemoveRole(ctx, "app"))
			v, err := c.Node(0).DB().Get([]byte("k"), nil)
			require.NoError(t, err)
			if _, err := db.Resolve(ctx, unknown.Token); (err == nil) != (string(v) == name) || errors.Is(err, skiff.ErrRejected) {
				t.Errorf("%s: the state has %q, and Resolve returns %v; want success if and only if the write was applied, "+
					"and no ErrRejected", name, v, err)
			}

			require.NoError(t, c.Node(0).DB().Cluster().Grant(ctx, "app", all))
		}
	})
}

func TestRoleWriteWithoutQuorumIsNotApplied(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := clustertest.NewWithRoles(t, 3, nil)
		leader := c.WaitLeader()
		for i := range 3 {
			if i != leader {
				c.StopAbruptly(i)
			}
		}
		time.Sleep(10 * time.Second)
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if err := c.Node(leader).DB().As("unknown").WithContext(ctx).Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrNotApplied) {
			t.Errorf("got %v, want ErrNotApplied", err)
		}
	})
}

// A client opens one connection per role, no matter how often As is called.
func TestConnectionsOfRoles(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{
			"app": {Read: clustertest.Prefixes("")},
			"b":   {Read: clustertest.Prefixes("")},
		})
		member := must(c.DialWith(a.MemberTLS(c.Addrs[0])))
		defer member.Close()
		for range 20 {
			_, err := member.As("app").As("b").Has(nil, nil)
			require.NoError(t, err)
		}
		if n := c.Node(0).Stats().Clients.Connections; n > 3 {
			t.Errorf("%d connections, want at most 3", n)
		}
	})
}

// A client cannot delay transactions on a key that it may not read.
func TestKeyQueueNeedsPermission(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"app": {Read: clustertest.Prefixes("a/")}})
		app := c.RawClient(a, "app")
		if _, err := app.LockKey(clustertest.Context(t), []byte("\x01counter")); !errors.Is(protocol.DecodeError(err), skiff.ErrDenied) {
			t.Errorf("another key: got %v, want ErrDenied", err)
		}
		id, err := app.LockKey(clustertest.Context(t), []byte("\x01a/counter"))
		require.NoError(t, err)
		app.UnlockKey(clustertest.Context(t), id)
	})
}

// A watch loses its permission while a progress notification is scheduled. It returns neither that
// notification nor a later change.
func TestRevocationBeforeProgressNotification(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := clustertest.NewWithRoles(t, 1, nil)
		ctx, db := clustertest.Context(t), c.Node(0).DB()
		for _, laterKey := range []string{"a/secret", "unwatched"} {
			require.NoError(t, db.Cluster().Grant(ctx, "app", skiff.Rights{Read: clustertest.Prefixes("a/")}))
			next, stop := iter.Pull2(db.As("app").Watch(ctx, util.BytesPrefix([]byte("a/")), skiff.ProgressEvery(time.Second)))
			t.Cleanup(stop)
			_, err, _ := next()
			require.NoError(t, err)

			clustertest.MustPut(t, db, "a/1", "v")
			clustertest.MustPut(t, db, "unwatched", "v")
			time.Sleep(time.Second)
			_, err, _ = next() // schedules the notification, and returns a/1
			require.NoError(t, err)

			require.NoError(t, db.Cluster().RemoveRole(ctx, "app"))
			clustertest.MustPut(t, db, laterKey, "v")
			synctest.Wait()

			if commit, err, _ := next(); !errors.Is(err, skiff.ErrDenied) {
				t.Errorf("after a write of %s: got %+v, %v, want ErrDenied", laterKey, commit, err)
			}
		}
	})
}
