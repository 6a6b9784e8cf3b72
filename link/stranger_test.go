package link_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// handleOn dials a cluster from the host of a link. The handle is closed at the end of the test.
func handleOn(t *testing.T, c *skifftest.Cluster) *skiff.DB {
	t.Helper()
	db, err := skiff.Dial(t.Context(), []string{c.Address(0)}, skiff.DialOptions{Transport: c.Transport("link")})
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// serve runs the links of a single-node cluster until stop is called. All partners are in there.
func serve(t *testing.T, here, there *skifftest.Cluster) (stop func()) {
	return serveWithLogger(t, here, there, nil)
}

func serveWithLogger(t *testing.T, here, there *skifftest.Cluster, logger *slog.Logger) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	ended, node := make(chan error), here.Node(0)
	go func() {
		ended <- link.Serve(ctx, node, func(ctx context.Context, nodes []string) (*skiff.DB, error) {
			return skiff.Dial(ctx, nodes, skiff.DialOptions{Transport: there.Transport("link")})
		}, logger)
	}()
	return func() {
		cancel()
		<-ended
	}
}

func writeSettings(t *testing.T, db *skiff.DB, value string) {
	t.Helper()
	for i := range 50 {
		put(t, db, fmt.Sprint("setting", i), value)
	}
}

func wantTuned(t *testing.T, db *skiff.DB) {
	t.Helper()
	for key, value := range contentOf(t, db) {
		if value != "tuned" {
			t.Fatalf("%s is %s, although the link was not accepted", key, value)
		}
	}
}

// reinstall replaces a cluster by an empty one at the same address.
func reinstall(c *skifftest.Cluster) {
	c.Kill(0)
	c.Wipe(0)
	c.Restart(0)
}

// withReinstalledPartner links db, which has tuned settings, to a partner. It then replaces the partner
// by a fresh cluster with default settings, and runs test.
func withReinstalledPartner(t *testing.T, test func(t *testing.T, db, fresh *skiff.DB, p link.Partner)) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		here, there := skifftest.New(t, 1), skifftest.New(t, 1)
		db, p := here.Client(), link.Partner{Name: "paris", Nodes: []string{there.Address(0)}, Accept: true}
		defer serve(t, here, there)()
		require.NoError(t, link.SetPartner(t.Context(), db, p))
		writeSettings(t, db, "tuned")
		time.Sleep(time.Minute)

		there.Kill(0)
		p.Resolve = "greatest"
		require.NoError(t, link.SetPartner(t.Context(), db, p)) // an update does not accept a new cluster
		there.Wipe(0)
		there.Restart(0)
		time.Sleep(time.Minute)

		fresh := handleOn(t, there)
		writeSettings(t, fresh, "default")
		time.Sleep(time.Minute)
		test(t, db, fresh, p)
	})
}

func TestReinstalledPartnerIsRefused(t *testing.T) {
	withReinstalledPartner(t, func(t *testing.T, db, _ *skiff.DB, _ link.Partner) {
		wantTuned(t, db)
		partners, err := link.Partners(t.Context(), db)
		if err != nil || !strings.Contains(partners[0].Error, link.ErrStranger.Error()) {
			t.Errorf("got %+v, %v, want ErrStranger in the status", partners, err)
		}
	})
}

// The error advises to set the partner again, without Accept.
func TestReinstalledPartnerIsRefilledOnceItIsEmpty(t *testing.T) {
	withReinstalledPartner(t, func(t *testing.T, db, fresh *skiff.DB, p link.Partner) {
		p.Accept = false
		require.NoError(t, link.SetPartner(t.Context(), db, p))
		time.Sleep(time.Minute)
		wantTuned(t, db)

		for key := range contentOf(t, fresh) {
			require.NoError(t, fresh.Delete([]byte(key), nil))
		}
		time.Sleep(time.Minute)
		wantTuned(t, fresh)
		if got, want := len(contentOf(t, fresh)), len(contentOf(t, db)); got != want || got == 0 {
			t.Errorf("the partner has %d settings, want %d", got, want)
		}
	})
}

// Setting the partner again forgets its site id. A retry of the old link, which has Accept, must not
// take that for consent to the new cluster.
func TestRetryDoesNotUseAnOutdatedAccept(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		here, there := skifftest.New(t, 1), skifftest.New(t, 1)
		db, p := here.Client(), link.Partner{Name: "paris", Nodes: []string{there.Address(0)}, Accept: true}
		stop := serve(t, here, there)
		require.NoError(t, link.SetPartner(t.Context(), db, p))
		writeSettings(t, db, "tuned")
		time.Sleep(time.Minute)
		stop()

		reinstall(there)
		writeSettings(t, handleOn(t, there), "default")
		stop = serve(t, here, there)
		time.Sleep(time.Minute) // the link fails with ErrStranger
		stop()

		p.Accept = false
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		setPartner := sync.OnceValue(func() error { return link.SetPartner(ctx, db, p) })
		_ = link.Serve(ctx, here.Node(0), func(ctx context.Context, nodes []string) (*skiff.DB, error) {
			if err := setPartner(); err != nil {
				t.Error(err)
			}
			return skiff.Dial(ctx, nodes, skiff.DialOptions{Transport: there.Transport("link")})
		}, nil)

		wantTuned(t, db)
	})
}

func TestPartnerNameMustBeText(t *testing.T) {
	clusters(t, 1, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		err := link.SetPartner(ctx, dbs[0], link.Partner{Name: "caf\xe9", Nodes: []string{"10.0.0.1"}})
		if err == nil || !strings.Contains(err.Error(), "UTF-8") {
			t.Errorf("got %v, want a refusal of the name", err)
		}
	})
}

func TestSyncWithReinstalledPartner(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db, there := skifftest.New(t, 1).Client(), skifftest.New(t, 1)
		p := link.Partner{Name: "paris", Nodes: []string{there.Address(0)}, Accept: true}
		require.NoError(t, link.SetPartner(t.Context(), db, p))
		writeSettings(t, db, "tuned")
		require.NoError(t, link.SyncPartner(t.Context(), db, there.Client(), p))

		reinstall(there)
		fresh := handleOn(t, there)
		writeSettings(t, fresh, "default")

		if err := link.SyncPartner(t.Context(), db, fresh, p); !errors.Is(err, link.ErrStranger) {
			t.Errorf("got %v, want ErrStranger", err)
		}
		wantTuned(t, db)
	})
}

func TestReinstallDuringRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db, there := skifftest.New(t, 1).Client(), skifftest.New(t, 1)
		writeSettings(t, db, "tuned")
		ended := make(chan error, 1)
		go func() { ended <- link.Run(t.Context(), db, there.Client(), link.Options{Accept: true}) }()
		time.Sleep(time.Minute)

		reinstall(there)
		writeSettings(t, handleOn(t, there), "default")
		if err := <-ended; !errors.Is(err, link.ErrStranger) {
			t.Errorf("got %v, want ErrStranger", err)
		}
		wantTuned(t, db)

		var differ *link.PlanError
		if err := link.Run(t.Context(), db, handleOn(t, there), link.Options{}); !errors.As(err, &differ) {
			t.Errorf("a later run: got %v, want a PlanError", err)
		}
		wantTuned(t, db)
	})
}

// The rollback of a cluster does not count as accepting a link that was never accepted.
func TestRestoredBeforeAccept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		here, there := skifftest.New(t, 1).Client(), skifftest.New(t, 1)
		run := func() {
			t.Helper()
			var differ *link.PlanError
			if err := link.Sync(t.Context(), here, there.Client(), link.Options{}); !errors.As(err, &differ) {
				t.Fatalf("got %v, want a %T", err, differ)
			}
		}

		writeSettings(t, here, "tuned")
		writeSettings(t, there.Client(), "default")
		run()

		there.Stop(0)
		there.CopyDisk(0)
		there.Restart(0)
		run()

		there.Kill(0)
		there.PutBackDisk(0)
		there.Restart(0)
		run()
		wantTuned(t, here)
	})
}
