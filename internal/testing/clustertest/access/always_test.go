package access_test

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

var ownsOrders = skiff.Rights{Read: clustertest.Prefixes("order/"), Write: clustertest.Prefixes("order/")}

// withoutAdmin starts three nodes with TLS and without any role.
func withoutAdmin(t *testing.T, change func(*skiff.Options)) (*clustertest.Cluster, *clustertest.Authority) {
	a := clustertest.NewAuthority(t)
	c := clustertest.PrepareTLS(t, a, 3)
	withTLS := c.ChangeNode
	c.ChangeNode = func(i int, o *skiff.Options) {
		withTLS(i, o)
		change(o)
	}
	c.StartAll()
	return c, a
}

func dialWithToken(t *testing.T, c *clustertest.Cluster, tls *skiff.TLS, token string) *skiff.DB {
	options := skiff.DialOptions{Transport: c.Net.Host("client"), TLS: tls, Token: token}
	db, err := skiff.Dial(t.Context(), c.Addrs, options)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// wantDenied fails the test unless db is denied all kinds of access to a key, with want in the errors.
func wantDenied(t *testing.T, who string, db *skiff.DB, key, want string) {
	t.Helper()
	ctx := clustertest.Context(t)
	_, getErr := db.Get([]byte(key), nil)
	_, appendErr := db.Append(ctx, []byte(key), nil)
	_, _, leasedErr := db.AppendLeased(ctx, time.Minute, []byte(key), nil)
	_, rolesErr := db.Cluster().Roles(ctx)

	for what, err := range map[string]error{
		"get":                 getErr,
		"put":                 db.Put([]byte(key), nil, nil),
		"append":              appendErr,
		"append with a lease": leasedErr,
		"previous values":     db.Cluster().KeepPrevious(ctx, []byte(key)),
		"list roles":          rolesErr,
		"remove a member":     db.Cluster().Leave(ctx, "127.0.0.1:1"),
	} {
		if !errors.Is(err, skiff.ErrDenied) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s, %s: got %v, want ErrDenied with %q", who, what, err, want)
		}
	}
}

// A role has only its permissions, from the first moment, and without any admin.
func TestRolesApplyWithoutAdmin(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, allowPlain := range []bool{false, true} {
		clustertest.Bubble(t, func(t *testing.T) {
			c, a := withoutAdmin(t, func(o *skiff.Options) { o.TLS.AllowPlain = allowPlain })
			member := dialWithToken(t, c, a.MemberTLS(c.Addrs[0]), "")
			callers := map[string]*skiff.DB{
				"a certificate":  c.As(a, "app"),
				"As on a node":   c.Node(1).DB().As("app"),
				"As on a client": member.As("app"),
			}
			for who, db := range callers {
				wantDenied(t, who+", before any grant", db, "order/1", "skiff access grant app --")
			}

			c.Stop(2) // a grant needs only a quorum
			require.NoError(t, member.Cluster().Grant(t.Context(), "app", ownsOrders))
			token, err := member.Cluster().NewToken(t.Context(), "app")
			require.NoError(t, err)
			callers["a token"] = dialWithToken(t, c, &skiff.TLS{CAFile: a.CaFile}, token)
			callers["a token beside a member's certificate"] = dialWithToken(t, c, a.MemberTLS(c.Addrs[0]), token)

			for who, db := range callers {
				clustertest.MustPut(t, db, "order/1", who)
				clustertest.WantValue(t, db, "order/1", who)
				wantDenied(t, who, db, "price/1", "skiff access grant app --")
			}

			require.NoError(t, member.Cluster().Revoke(t.Context(), "app", ownsOrders))
			for who, db := range callers {
				wantDenied(t, who+", after the revocation", db, "order/1", "skiff access grant app --")
			}
		})
	}
}

func TestNamesThatCannotBeRoles(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := withoutAdmin(t, func(*skiff.Options) {})
		member := dialWithToken(t, c, a.MemberTLS(c.Addrs[0]), "")
		require.NoError(t, member.Cluster().Grant(t.Context(), "app", ownsOrders))
		token, err := member.Cluster().NewToken(t.Context(), "app")
		require.NoError(t, err)

		for _, name := range []string{"", "app\x00app", access.RoleOfToken(access.HashToken(token))} {
			for who, db := range map[string]*skiff.DB{
				"a certificate":  c.As(a, name),
				"As on a node":   c.Node(0).DB().As(name),
				"As on a client": member.As(name),
			} {
				wantDenied(t, fmt.Sprintf("%s named %q", who, name), db, "order/1", "may not")
			}
		}
		wantDenied(t, "an invented token", dialWithToken(t, c, a.MemberTLS(c.Addrs[0]), "invented"),
			"order/1", "may not")
	})
}

// During a migration to TLS, roles can be granted, and clients without TLS keep their access.
func TestGrantsDuringMigrationToTLS(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, _ := withoutAdmin(t, func(o *skiff.Options) { o.TLS.AllowPlain = true })
		cluster := c.Node(0).DB().Cluster()
		require.NoError(t, cluster.Grant(t.Context(), "app", ownsOrders))

		err := cluster.Grant(t.Context(), "root", skiff.Rights{Administer: true})
		if !errors.Is(err, skiff.ErrRejected) || !strings.Contains(err.Error(), "--tls-allow-plain") {
			t.Errorf("an admin: got %v, want ErrRejected that names the flag", err)
		}

		plain := dialWithToken(t, c, nil, "")
		clustertest.MustPut(t, plain, "price/1", "v")
		clustertest.WantValue(t, plain, "price/1", "v")
		clustertest.MustPut(t, plain.As("app"), "order/1", "v")
		wantDenied(t, "As without TLS", plain.As("app"), "price/1", `role "app"`)
		if err := plain.Cluster().Grant(t.Context(), "other", ownsOrders); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("a grant without TLS: got %v, want ErrDenied", err)
		}
	})
}

func TestDenialIsLoggedWithoutItsKey(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		var log lockedLog
		c, a := withoutAdmin(t, func(o *skiff.Options) { o.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		require.NoError(t, c.Node(0).DB().Cluster().Grant(t.Context(), "app", ownsOrders))

		for _, db := range []*skiff.DB{c.As(a, "app"), c.Node(0).DB().As("app")} {
			time.Sleep(2 * time.Minute) // the rate limit of the log
			_, _ = db.Get([]byte("patient/smith"), nil)
			time.Sleep(2 * time.Minute)
			_ = db.Put([]byte("patient/smith"), nil, nil)
		}

		for text, want := range map[string]int{"role=app needs=read": 2, "role=app needs=write": 2, "smith": 0} {
			if got := log.count(text); got != want {
				t.Errorf("got %d records with %q, want %d", got, text, want)
			}
		}
	})
}
