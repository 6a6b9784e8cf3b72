package access_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Every way to access a key requires permission for it, both for clients and for in-process
// handles.
func TestPermissions(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 3, map[string]skiff.Rights{
			"app": {Read: clustertest.Prefixes("a/", "b/"), Write: clustertest.Prefixes("a/")},
		})
		for _, k := range []string{"a/1", "b/1", "c/1"} {
			require.NoError(t, c.Node(0).DB().Put([]byte(k), []byte("v"), nil))
		}

		ctx := clustertest.Context(t)
		for name, db := range map[string]*skiff.DB{
			"a client": c.As(a, "app"), "on a node": c.Node(1).DB().As("app"), "an administrator as": c.As(a, "app").As("app"),
		} {
			for _, test := range []struct {
				what string
				do   func() error
				ok   bool
			}{
				{"get", func() error { _, err := db.Get([]byte("b/1"), nil); return err }, true},
				{"get of another key", func() error { _, err := db.Get([]byte("c/1"), nil); return err }, false},
				{"has of another key", func() error { _, err := db.Has([]byte("c/1"), nil); return err }, false},
				{"put", func() error { return db.Put([]byte("a/2"), nil, nil) }, true},
				{"put where it may read only", func() error { return db.Put([]byte("b/1"), nil, nil) }, false},
				{"delete", func() error { return db.Delete([]byte("c/1"), nil) }, false},
				{"a batch with one such key", func() error {
					b := new(leveldb.Batch)
					b.Put([]byte("a/2"), []byte("x"))
					b.Delete([]byte("c/1"))
					return db.Write(b, nil)
				}, false},
				{"a condition", func() error {
					b := new(leveldb.Batch)
					b.Put([]byte("a/2"), nil)
					_, err := db.WriteIf(ctx, b, skiff.IfPresent([]byte("b/1")))
					return err
				}, true},
				{"a condition on another key", func() error {
					_, err := db.WriteIf(ctx, nil, skiff.IfValue([]byte("c/1"), []byte("guess")))
					return err
				}, false},
				{"append", func() error { _, err := db.Append(ctx, []byte("a/"), nil); return err }, true},
				{"append elsewhere", func() error { _, err := db.Append(ctx, []byte("c/"), nil); return err }, false},
				{"iterate", func() error { return readAll(db, "b/") }, true},
				{"iterate over all keys", func() error { return readAll(db, "") }, false},
				{"iterate in a transaction", func() error {
					return db.Update(ctx, func(tx *skiff.Tx) error {
						it := tx.NewIterator(util.BytesPrefix([]byte("c/")))
						defer it.Release()
						it.Next()
						return it.Error()
					})
				}, false},
				{"a transaction", func() error {
					return db.Update(ctx, func(tx *skiff.Tx) error {
						if _, err := tx.Get([]byte("b/1")); err != nil {
							return err
						}
						return tx.Put([]byte("a/3"), nil)
					})
				}, true},
				{"a snapshot", func() error {
					s, err := db.GetSnapshot()
					if err != nil {
						return err
					}
					defer s.Release()
					_, err = s.Get([]byte("c/1"), nil)
					return err
				}, false},
				{"has in a snapshot", func() error {
					s, err := db.GetSnapshot()
					require.NoError(t, err)
					defer s.Release()
					_, err = s.Has([]byte("c/1"), nil)
					return err
				}, false},
				{"append with a lease elsewhere", func() error {
					_, _, err := db.AppendLeased(ctx, time.Minute, []byte("c/"), nil)
					return err
				}, false},
				{"the list of leases", func() error {
					for _, err := range db.Leases().All(ctx) {
						return err
					}
					return nil
				}, false},
				{"sizes", func() error { _, err := db.SizeOf([]util.Range{*util.BytesPrefix([]byte("a/"))}); return err }, true},
				{"sizes of all", func() error { _, err := db.SizeOf([]util.Range{{}}); return err }, false},
				{"a property with keys", func() error { _, err := db.GetProperty("leveldb.sstables"); return err }, false},
				{"compaction", func() error { return db.CompactRange(util.Range{}) }, false},
				{"a checksum", func() error { _, err := db.Checksum(ctx); return err }, false},
				{"a backup", func() error { _, err := db.Cluster().Backup(ctx, io.Discard); return err }, false},
				{"an extension", func() error { _, err := db.Extension("x").Get([]byte("a/1"), nil); return err }, false},
				{"administration", func() error { return db.Cluster().Leave(ctx, c.Addrs[2]) }, false},
				{"rights", func() error { return db.Cluster().Grant(ctx, "app", skiff.Rights{Administer: true}) }, false},
				{"the list of roles", func() error { _, err := db.Cluster().Roles(ctx); return err }, false},
			} {
				begun := time.Now()
				err := test.do()
				if ok := err == nil; ok != test.ok || !ok && (!errors.Is(err, skiff.ErrDenied) || !errors.Is(err, skiff.ErrRejected)) {
					t.Errorf("%s, %s: got %v, want success if permitted, otherwise ErrDenied", name, test.what, err)
				}
				if took := time.Since(begun); took > time.Second {
					t.Errorf("%s, %s took %v, want no retries", name, test.what, took)
				}
			}
		}

		denied := c.Node(0).Stats().Clients.Denied + c.Node(1).Stats().Clients.Denied + c.Node(2).Stats().Clients.Denied
		if denied < 40 {
			t.Errorf("%d denials are counted, want at least 40", denied)
		}
	})
}

func readAll(db *skiff.DB, prefix string) error {
	it := db.NewIterator(util.BytesPrefix([]byte(prefix)), nil)
	defer it.Release()
	for it.Next() {
		if !strings.HasPrefix(string(it.Key()), prefix) {
			return fmt.Errorf("key %q", it.Key())
		}
	}
	return it.Error()
}

// An ErrDenied error names the role and the missing permission.
func TestDeniedErrorNamesWhatWasMissing(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"app": {Read: clustertest.Prefixes("a/")}})
		app := c.As(a, "app")
		_, get := app.Get([]byte("secret"), nil)
		for err, want := range map[error]string{
			get:                                    `role "app" may not read key "secret"`,
			app.Put([]byte("a/1"), nil, nil):       `may not write key "a/1"`,
			c.As(a, "stranger").Put(nil, nil, nil): "skiff access grant stranger",
			c.Node(0).DB().As("x").Put(nil, nil, nil): `role "x"`,
		} {
			if !errors.Is(err, skiff.ErrDenied) || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
	})
}

func TestAccessTokens(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 3, map[string]skiff.Rights{
			"app": {Read: clustertest.Prefixes(""), Write: clustertest.Prefixes("")},
		})
		cluster, ctx := c.Node(0).DB().Cluster(), clustertest.Context(t)
		token, err := cluster.NewToken(ctx, "app")
		require.NoError(t, err)

		dial := func(token string) (*skiff.DB, error) {
			return skiff.Dial(ctx, c.Addrs, skiff.DialOptions{
				Transport: c.Net.Host("client"),
				TLS:       &skiff.TLS{CAFile: a.CaFile},
				Token:     token,
			})
		}

		db, err := dial(token)
		require.NoError(t, err)
		defer db.Close()
		require.NoError(t, db.Put([]byte("k"), []byte("v"), nil))

		another := strings.Repeat("A", len(token))
		if _, err := dial(another); !errors.Is(err, skiff.ErrPeerRefused) || strings.Contains(err.Error(), another) {
			t.Errorf("another token: got %v, want ErrPeerRefused without the token in its text", err)
		}
		named := c.As(a, access.RoleOfToken(access.HashToken(token)))
		if _, err := named.Get([]byte("k"), nil); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("a certificate named after the token's hash: got %v, want ErrDenied", err)
		}
		if _, err := dial(""); err == nil {
			t.Error("Dial succeeded with neither a certificate nor a token")
		}

		require.NoError(t, cluster.RevokeTokens(ctx, "app"))
		if err := db.Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("a revoked token: got %v, want ErrDenied", err)
		}
	})
}

// The first grant requires TLS and a quorum, and must come from a member. The last admin cannot be
// removed.
func TestFirstAndLastAdministrator(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx := clustertest.Context(t)
		plain := clustertest.New(t, 1, nil)
		if err := plain.Node(0).DB().Cluster().Grant(ctx, "root", skiff.Rights{Administer: true}); !errors.Is(err, skiff.ErrRejected) ||
			!strings.Contains(err.Error(), "TLS") {
			t.Errorf("without TLS: got %v, want ErrRejected with 'TLS'", err)
		}

		a := clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, a, 3)
		c.BootstrapWithout(2)

		if err := c.As(a, "app").Cluster().Grant(ctx, "app", skiff.Rights{Administer: true}); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("a client's grant to itself: got %v, want ErrDenied", err)
		}
		require.NoError(t, c.Node(0).DB().Cluster().Grant(ctx, "root", skiff.Rights{Administer: true}))

		root := c.As(a, "root").Cluster()
		for _, err := range []error{root.RemoveRole(ctx, "root"), root.Revoke(ctx, "root", skiff.Rights{Administer: true})} {
			if !errors.Is(err, skiff.ErrRejected) || !strings.Contains(err.Error(), "administer") {
				t.Errorf("the last administrator: got %v, want ErrRejected with 'administer'", err)
			}
		}

		// A member's certificate can be used to replace a lost admin.
		member, err := c.DialWith(a.MemberTLS(c.Addrs[1]))
		require.NoError(t, err)
		defer member.Close()
		require.NoError(t, member.Cluster().Grant(ctx, "next", skiff.Rights{Administer: true}))
		require.NoError(t, c.As(a, "next").Cluster().RemoveRole(ctx, "root"))
	})
}

// The first admin changes nothing for the other roles.
func TestPrepareRoles(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.NewAuthority(t)
		c := clustertest.PrepareTLS(t, a, 1)
		c.Start(0)
		ctx := clustertest.Context(t)
		require.NoError(t, c.Node(0).WaitReady(ctx))

		cluster, app, other := c.Node(0).DB().Cluster(), c.As(a, "app"), c.As(a, "other")
		require.NoError(t, cluster.Grant(ctx, "app", skiff.Rights{Write: clustertest.Prefixes("a/")}))
		token, err := cluster.NewToken(ctx, "app")
		require.NoError(t, err)
		withToken, err := skiff.Dial(ctx, c.Addrs, skiff.DialOptions{
			Transport: c.Net.Host("client"),
			TLS:       &skiff.TLS{CAFile: a.CaFile},
			Token:     token,
		})
		require.NoError(t, err)
		defer withToken.Close()

		for _, db := range []*skiff.DB{app, other, withToken} {
			if err := db.Put([]byte("b"), nil, nil); !errors.Is(err, skiff.ErrDenied) {
				t.Errorf("without permission: %v, want ErrDenied", err)
			}
			if err := db.Cluster().Grant(ctx, "other", skiff.Rights{Administer: true}); !errors.Is(err, skiff.ErrDenied) {
				t.Errorf("grant by a client: %v, want ErrDenied", err)
			}
		}

		require.NoError(t, cluster.Grant(ctx, "root", skiff.Rights{Administer: true}))
		roles, err := cluster.Roles(ctx)
		require.NoError(t, err)
		for _, role := range roles { // the caller owns them, so this changes no permission
			for _, prefix := range role.Write {
				clear(prefix)
			}
		}

		for _, db := range []*skiff.DB{app, withToken} {
			require.NoError(t, db.Put([]byte("a/1"), nil, nil))
		}
		for _, err := range []error{app.Put([]byte("b"), nil, nil), other.Put([]byte("a/1"), nil, nil)} {
			if !errors.Is(err, skiff.ErrDenied) {
				t.Errorf("without permission: %v, want ErrDenied", err)
			}
		}
	})
}

// With access control enabled, a node without a certificate cannot become a member, even if
// plaintext clients are accepted.
func TestMembersNeedTLSWithAccessControl(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := clustertest.NewWithRoles(t, 3, nil)
		withTLS := c.ChangeNode
		c.ChangeNode = func(i int, o *skiff.Options) {
			if i < 3 {
				withTLS(i, o)
				o.TLS.AllowPlain = true
			}
		}
		require.NoError(t, c.Node(0).DB().Put([]byte("k"), []byte("secret"), nil))
		for i := range 3 {
			c.Stop(i)
			c.Start(i)
			c.WaitReady()
		}

		stranger := c.Reserve(func(o *skiff.Options) { o.Join = c.Addrs[:3] })
		n := c.NewNode(stranger)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := errors.Join(n.Start(ctx), n.WaitReady(ctx)); err == nil {
			t.Error("a node without a certificate is a member")
		}
		if v, err := n.DB().WithConsistency(skiff.StaleReads).Get([]byte("k"), nil); string(v) == "secret" {
			t.Errorf("the node without a certificate has the data: %v", err)
		}
		require.NoError(t, n.Stop(clustertest.Context(t)))

		if err := c.Node(0).Join(clustertest.Context(t), c.Addrs[stranger]); err == nil {
			t.Error("Join added a node without a certificate")
		}
		c.WantMembers([]int{0, 1, 2}, nil)

		plain, err := c.DialWith(nil)
		require.NoError(t, err)
		defer plain.Close()
		_, readErr := plain.Get([]byte("k"), nil)
		for _, err := range []error{readErr, plain.Put([]byte("k"), nil, nil)} {
			if !errors.Is(err, skiff.ErrDenied) || !strings.Contains(err.Error(), "without TLS") {
				t.Errorf("a client without TLS: got %v, want ErrDenied with the cause", err)
			}
		}
	})
}

// A handle limited to a non-admin role cannot call Close or SetReadOnly, because they affect other
// handles.
func TestLimitedHandle(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"app": {Write: clustertest.Prefixes("")}})
		for name, db := range map[string]*skiff.DB{
			"on a node":         c.Node(0).DB(),
			"a member's client": must(c.DialWith(a.MemberTLS(c.Addrs[0]))),
		} {
			for what, err := range map[string]error{"close": db.As("app").Close(), "read-only": db.As("app").SetReadOnly()} {
				if !errors.Is(err, skiff.ErrDenied) {
					t.Errorf("%s, %s: got %v, want ErrDenied", name, what, err)
				}
			}
			if err := db.As("root").As("app").Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrDenied) {
				t.Errorf("%s: root as app: got %v, want ErrDenied", name, err)
			}
			require.NoError(t, db.Put([]byte("k"), nil, nil))
			require.NoError(t, db.As("root").Close())
			if err := db.Put([]byte("k"), nil, nil); err != leveldb.ErrClosed {
				t.Errorf("%s: after Close: got %v, want leveldb.ErrClosed", name, err)
			}
		}
	})
}

func must(db *skiff.DB, err error) *skiff.DB {
	if err != nil {
		panic(err)
	}
	return db
}

// A grant or revocation applies to every request that starts after it has returned, on all nodes
// and across elections. A client never sees a value that was written while it lacked read
// permission.
func TestPermissionChangesAreLinearizable(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 3, nil)
		r := rand.New(rand.NewPCG(clustertest.Seed(t), 1))
		key, ctx := []byte("k"), clustertest.Context(t)
		rights := skiff.Rights{Read: clustertest.Prefixes("k"), Write: clustertest.Prefixes("k")}

		var clients []*skiff.DB
		for range 4 {
			clients = append(clients, c.As(a, "app"))
		}
		clients = append(clients, c.Node(1).DB().As("app"))

		for round := range 30 {
			allowed := round%2 == 1
			cluster := c.Node(r.IntN(3)).DB().Cluster()
			if allowed {
				require.NoError(t, c.Node(0).DB().Put(key, []byte("public"), nil))
				require.NoError(t, cluster.Grant(ctx, "app", rights))
			} else {
				require.NoError(t, cluster.Revoke(ctx, "app", rights))
				require.NoError(t, c.Node(0).DB().Put(key, []byte("secret"), nil))
			}

			var all sync.WaitGroup
			for i, db := range clients {
				stale := i%2 == 1
				all.Go(func() {
					if stale && !allowed { // a stale read may see an older state, under that state's permissions
						if v, err := db.WithConsistency(skiff.StaleReads).Get(key, nil); string(v) == "secret" {
							t.Errorf("round %d: a stale read returns %q, %v", round, v, err)
						}
					}
					v, err := db.Get(key, nil)
					if allowed != (err == nil) || string(v) == "secret" || err != nil && !errors.Is(err, skiff.ErrDenied) {
						t.Errorf("round %d, allowed %t: got %q, %v, want success if allowed, otherwise ErrDenied, and never the secret",
							round, allowed, v, err)
					}
					if err := db.Put([]byte("k/own"), nil, nil); allowed != (err == nil) || err != nil && !errors.Is(err, skiff.ErrDenied) {
						t.Errorf("round %d, allowed %t: put: got %v, want success if allowed, otherwise ErrDenied", round, allowed, err)
					}
				})
			}
			all.Wait()

			if round%10 == 5 {
				require.NoError(t, c.Node(0).TransferLeadership(ctx, ""))
			}
		}

		c.WantSameState()
	})
}

// Like other handles, a handle for a role returns ErrNotRunning until its node has started.
func TestRoleBeforeStart(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := clustertest.Prepare(t, 1, nil).NewNode(0).DB().As("app")
		_, limits := db.Cluster().Limits(t.Context())
		_, peers := db.Cluster().Peers(t.Context())
		_, property := db.GetProperty("leveldb.stats")
		_, sizes := db.SizeOf([]util.Range{{}})
		for name, err := range map[string]error{
			"limits": limits, "peers": peers, "property": property, "sizes": sizes,
			"statistics": db.Stats(new(leveldb.DBStats)), "compact": db.CompactRange(util.Range{}),
		} {
			if !errors.Is(err, skiff.ErrNotRunning) {
				t.Errorf("%s: got %v, want ErrNotRunning", name, err)
			}
		}
	})
}
