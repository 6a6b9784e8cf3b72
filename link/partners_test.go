package link_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// A partner without quorum still responds, but accepts no writes. The status says why, even if the
// link starts during the outage.
func TestPartnerWithoutQuorum(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		here, there := skifftest.New(t, 1), skifftest.New(t, 3)
		db := here.Client()
		stop := serve(t, here, there)
		require.NoError(t, link.SetPartner(t.Context(), db, link.Partner{
			Name:  "paris",
			Nodes: []string{there.Address(2)},
		}))

		trouble := func() string {
			t.Helper()
			time.Sleep(time.Minute)
			partners, err := link.Partners(t.Context(), db)
			require.NoError(t, err)
			return partners[0].Error
		}

		if got := trouble(); got != "" {
			t.Error("unexpected link error before the outage:", got)
		}

		there.Kill(0)
		there.Kill(1)
		if got := trouble(); !strings.Contains(got, "2 of 3 voters") {
			t.Errorf("while the link runs: got %q, want text with '2 of 3 voters'", got)
		}

		stop()
		require.NoError(t, link.SetPartner(t.Context(), db, link.Partner{
			Name:   "paris",
			Nodes:  []string{there.Address(2)},
			Prefix: []byte("new/"),
		}))
		defer serve(t, here, there)()
		if got := trouble(); !strings.Contains(got, "no leader") {
			t.Errorf("when it starts: got %q, want text with 'no leader'", got)
		}

		there.Restart(0)
		if got := trouble(); got != "" {
			t.Error("unexpected link error after the outage:", got)
		}
	})
}

// The current leader runs the cluster's links.
func TestServe(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		here, there := skifftest.New(t, 3), skifftest.New(t, 1)
		ended := make(chan error, 3)
		for _, i := range here.Members() {
			node := here.Node(i)
			go func() {
				ended <- link.Serve(ctx, node, func(ctx context.Context, nodes []string) (*skiff.DB, error) {
					return skiff.Dial(ctx, nodes, skiff.DialOptions{Transport: there.Transport("link")})
				}, nil)
			}()
		}

		db, file := here.Client(), filepath.Join(t.TempDir(), "paris")
		require.NoError(t, os.WriteFile(file, []byte(there.Address(0)), 0o600))
		require.NoError(t, link.SetPartner(ctx, db, link.Partner{Name: "paris", Nodes: []string{"file:" + file}}))

		arrives := func(key string) {
			t.Helper()
			for range 600 {
				if _, err := there.Client().Get([]byte(key), nil); err == nil {
					return
				}
				time.Sleep(100 * time.Millisecond)
			}
			t.Errorf("%s has not arrived", key)
		}

		put(t, db, "a", "1")
		arrives("a")

		here.Transfer((here.Leader() + 1) % 3)
		put(t, db, "b", "1")
		arrives("b")

		time.Sleep(20 * time.Second)
		partners, err := link.Partners(ctx, db)
		if err != nil || len(partners) != 1 {
			t.Errorf("got %+v, %v, want one partner", partners, err)
		} else if partners[0].Error != "" || partners[0].Status.A.Version == 0 {
			t.Errorf("the partner is %+v, want progress and no error", partners[0])
		}

		require.NoError(t, link.RemovePartner(ctx, db, "paris"))
		if err := link.RemovePartner(ctx, db, "paris"); !errors.Is(err, link.ErrNoPartner) {
			t.Errorf("got %v, want ErrNoPartner", err)
		}
		time.Sleep(5 * time.Second)
		put(t, db, "c", "1")
		time.Sleep(time.Minute)
		if _, err := there.Client().Get([]byte("c"), nil); err == nil {
			t.Error("the link still runs")
		}

		cancel()
		for range 3 {
			<-ended
		}
	})
}

// While a partner is offline, the status shows its lag, and that all keys will be compared.
func TestOfflinePartner(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		here, there := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 100, time.Second, 100
		})), skifftest.New(t, 1)
		ended := make(chan error)
		node, db := here.Node(0), here.Client()
		go func() {
			ended <- link.Serve(ctx, node, func(ctx context.Context, nodes []string) (*skiff.DB, error) {
				return skiff.Dial(ctx, nodes, skiff.DialOptions{Transport: there.Transport("link")})
			}, slog.New(slog.DiscardHandler))
		}()

		there.Kill(0)
		require.NoError(t, link.SetPartner(ctx, db, link.Partner{Name: "paris", Nodes: []string{there.Address(0)}}))
		time.Sleep(9 * time.Second)
		if partners, err := link.Partners(ctx, db); err != nil || partners[0].Error == "" {
			t.Errorf("before the first contact: got %+v, %v, want a partner with an error", partners, err)
		}

		there.Restart(0)
		put(t, db, "a", "1")
		status := func() link.PartnerStatus {
			t.Helper()
			time.Sleep(time.Minute)
			partners, err := link.Partners(ctx, db)
			if err != nil || len(partners) != 1 {
				t.Fatalf("got %+v, %v, want one partner", partners, err)
			}
			return partners[0]
		}
		if p := status(); !p.Running() || p.Compare || time.Since(p.Status.A.Current) > time.Minute {
			t.Errorf("while it runs: got %+v, want running and current", p)
		}

		there.Kill(0)
		for i := range 300 {
			put(t, db, fmt.Sprint(i), "1")
		}
		if p := status(); p.Running() || !p.Compare || p.Status.A.Latest < p.Status.A.Version+250 {
			t.Errorf("while it is offline: got %+v, want not running, behind, and due for a comparison", p)
		}

		there.Restart(0)
		if p := status(); !p.Running() || p.Compare || p.Status.A.Latest > p.Status.A.Version+250 {
			t.Errorf("when it is back: got %+v, want running and caught up", p)
		}

		cancel()
		<-ended
	})
}

// If an unknown cluster answers at a partner's address, nothing replicates until the partner is
// added again.
func TestStranger(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		here, first, second := skifftest.New(t, 1), skifftest.New(t, 1), skifftest.New(t, 1)
		there := first
		ended := make(chan error)
		node, db := here.Node(0), here.Client()
		go func() {
			ended <- link.Serve(ctx, node, func(ctx context.Context, nodes []string) (*skiff.DB, error) {
				return skiff.Dial(ctx, nodes, skiff.DialOptions{Transport: there.Transport("link")})
			}, slog.New(slog.DiscardHandler))
		}()

		p := link.Partner{Name: "paris", Nodes: []string{first.Address(0)}}
		require.NoError(t, link.SetPartner(ctx, db, p))
		put(t, db, "a", "1")
		time.Sleep(time.Minute)

		p.Paused = true
		require.NoError(t, link.SetPartner(ctx, db, p))
		time.Sleep(time.Minute)

		there, p.Paused = second, false
		put(t, second.Client(), "b", "1")
		require.NoError(t, link.SetPartner(ctx, db, p))
		time.Sleep(time.Minute)
		partners, err := link.Partners(ctx, db)
		if err != nil || !strings.Contains(partners[0].Error, link.ErrStranger.Error()) || len(contentOf(t, db)) != 1 {
			t.Errorf("got %+v, %v, want ErrStranger in the status, and no copied keys", partners, err)
		}

		require.NoError(t, link.SetPartner(ctx, db, p))
		time.Sleep(time.Minute)
		wantContent(t, []*skiff.DB{db, second.Client()}, map[string]string{"a": "1", "b": "1"})

		cancel()
		<-ended
	})
}

// With Partner.TLS, all nodes share the role of that certificate. Keys that the role may not write
// are refused until it gets the permission.
func TestPartnerWithPermissions(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		here, there := skifftest.New(t, 3), skifftest.New(t, 1, skifftest.WithTLS())
		admin := there.DB(0).Cluster() // a member
		all := [][]byte{nil}
		require.NoError(t, admin.Grant(ctx, "client", skiff.Rights{Read: all, Write: all, Administer: true}))
		require.NoError(t, admin.Grant(ctx, "ship", skiff.Rights{
			Read:       all,
			Write:      [][]byte{[]byte("stock/")},
			Administer: true,
		}))

		ended := make(chan error, 3)
		for _, i := range here.Members() {
			node := here.Node(i)
			go func() {
				ended <- link.ServePartners(ctx, node, func(ctx context.Context, p link.Partner) (*skiff.DB, error) {
					return skiff.Dial(ctx, p.Nodes, skiff.DialOptions{Transport: there.Transport("link"), TLS: p.TLS})
				}, nil)
			}()
		}

		db := here.Client()
		require.NoError(t, link.SetPartner(ctx, db, link.Partner{
			Name:  "paris",
			Nodes: []string{there.Address(0)},
			TLS:   there.TLS("ship"),
		}))
		put(t, db, "stock/lamp", "3")
		put(t, db, "price/lamp", "10")
		time.Sleep(20 * time.Second)
		wantContent(t, []*skiff.DB{there.Client()}, map[string]string{"stock/lamp": "3"})
		wantRefused(t, db, "denied", "price/lamp")

		require.NoError(t, admin.Grant(ctx, "ship", skiff.Rights{Write: [][]byte{[]byte("price/")}}))
		here.Transfer((here.Leader() + 1) % 3) // the new link retries refused keys at once
		time.Sleep(20 * time.Second)
		wantContent(t, []*skiff.DB{there.Client()}, map[string]string{"stock/lamp": "3", "price/lamp": "10"})
		wantRefused(t, db, "")

		cancel()
		for range 3 {
			<-ended
		}
	})
}

// The dial function may modify its argument. The next attempt gets the stored partner again.
func TestDialOwnsItsPartner(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c := skifftest.New(t, 1)
		stored := link.Partner{
			Name:   "paris",
			Nodes:  []string{c.Address(0)},
			Prefix: []byte("a/"),
			TLS:    &skiff.TLS{CAFile: "ca.pem"},
		}
		require.NoError(t, link.SetPartner(ctx, c.DB(0), stored))

		attempts := 0
		_ = link.ServePartners(ctx, c.Node(0), func(ctx context.Context, p link.Partner) (*skiff.DB, error) {
			if !reflect.DeepEqual(p, stored) {
				t.Errorf("got %+v, want %+v", p, stored)
			}
			if attempts++; attempts == 2 {
				cancel()
				return nil, ctx.Err()
			}

			clear(p.Prefix)
			p.TLS.CAFile = "certs/ca.pem"
			<-ctx.Done()
			if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
				t.Errorf("got %v, want a timeout: the link must not restart", ctx.Err())
			}
			return nil, ctx.Err()
		}, nil)
	})
}

// The partner's only node is replaced before the link has learned of its successor.
func TestPartnerMoves(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		here, there := skifftest.New(t, 1), skifftest.New(t, 1)
		defer serve(t, here, there)()
		file := filepath.Join(t.TempDir(), "paris")
		require.NoError(t, os.WriteFile(file, []byte(there.Address(0)), 0o600))
		paris := link.Partner{Name: "paris", Nodes: []string{"file:" + file}}
		require.NoError(t, link.SetPartner(t.Context(), here.Client(), paris))
		time.Sleep(5 * time.Second)

		replacement := there.Add()
		there.Remove(0)
		require.NoError(t, os.WriteFile(file, []byte(there.Address(replacement)), 0o600))
		put(t, there.DB(replacement), "a", "1")
		time.Sleep(time.Minute)

		wantContent(t, []*skiff.DB{here.Client()}, map[string]string{"a": "1"})
	})
}

// The status says "running" after a rollback, so only the log tells the operator of it.
func TestNewSiteIDIsLoggedOnce(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, c := range []struct {
		name        string
		change      func(t *testing.T, here, there *skifftest.Cluster)
		wantCluster string
	}{
		{
			name:        "the partner is rolled back",
			change:      func(_ *testing.T, _, there *skifftest.Cluster) { rollBack(there) },
			wantCluster: `cluster="the partner"`,
		},
		{
			name: "this cluster is renewed",
			change: func(t *testing.T, here, _ *skifftest.Cluster) {
				require.NoError(t, link.Renew(t.Context(), here.Client()))
			},
			wantCluster: `cluster="this cluster"`,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log strings.Builder
				here, there := skifftest.New(t, 1), skifftest.New(t, 1)
				stop := serveWithLogger(t, here, there, slog.New(slog.NewTextHandler(&log, nil)))
				paris := link.Partner{Name: "paris", Nodes: []string{there.Address(0)}}
				require.NoError(t, link.SetPartner(t.Context(), here.Client(), paris))
				time.Sleep(5 * time.Second)

				there.CopyDisk(0)
				put(t, there.Client(), "k", "1")
				time.Sleep(15 * time.Second)
				c.change(t, here, there)
				put(t, here.Client(), "k", "2") // an idle link does not check the ids
				time.Sleep(3 * time.Minute)
				stop()

				if got := log.String(); strings.Count(got, "new site id") != 1 || !strings.Contains(got, c.wantCluster) {
					t.Errorf("got the log\n%swant one warning of a new site id, with %s", got, c.wantCluster)
				}
			})
		})
	}
}
