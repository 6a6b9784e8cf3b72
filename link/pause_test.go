package link_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

const otherAddress = "/ip4/10.9.0.1/tcp/9490"

// serveFor runs the links of a node for a time, and returns their log. All partners are in there.
func serveFor(t *testing.T, d time.Duration, node *skiff.Node, there *skifftest.Cluster) string {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()

	var log strings.Builder
	_ = link.Serve(ctx, node, func(ctx context.Context, nodes []string) (*skiff.DB, error) {
		return skiff.Dial(ctx, nodes, skiff.DialOptions{Transport: there.Transport("link")})
	}, slog.New(slog.NewTextHandler(&log, nil)))
	return log.String()
}

func onlyPartner(t *testing.T, db *skiff.DB) link.PartnerStatus {
	t.Helper()
	partners, err := link.Partners(t.Context(), db)
	require.NoError(t, err)
	return partners[0]
}

// resume does what "skiff link resume" does.
func resume(t *testing.T, db *skiff.DB) {
	t.Helper()
	p := onlyPartner(t, db).Partner
	p.Paused = false
	require.NoError(t, link.SetPartner(t.Context(), db, p))
}

func startAgain(c *clustertest.Cluster) *skiff.DB {
	node := c.Start(0)
	c.WaitReady()
	return node.DB()
}

// A copy of a linked cluster's directory is started, and a key is deleted there.
func TestCopyPausesItsLinks(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	recoverCopy := func(c *clustertest.Cluster) { c.Recover(0) }
	for name, test := range map[string]struct {
		prepare    func(c *clustertest.Cluster)
		unbound    bool // the metadata lacks the cluster ID, like that of 0.20.0
		wantReason string
	}{
		"recovered":             {prepare: recoverCopy, wantReason: "recovered or relocated"},
		"recovered from 0.20.0": {prepare: recoverCopy, unbound: true, wantReason: "recovered or relocated"},
		"relocated": {
			prepare:    func(c *clustertest.Cluster) { c.Relocate(c.MoveTo([]string{otherAddress}), 0) },
			wantReason: "recovered or relocated",
		},
		"rolled back": {prepare: func(*clustertest.Cluster) {}, wantReason: "rolled back"},
		"moved": {
			prepare: func(c *clustertest.Cluster) {
				c.Options.MovedFrom = c.Addrs[0]
				c.MoveTo([]string{otherAddress})
			},
			wantReason: "is a copy",
		},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				here, there := clustertest.New(t, 1, nil), skifftest.New(t, 1)
				db, p := here.Node(0).DB(), link.Partner{Name: "paris", Nodes: []string{there.Address(0)}, Accept: true}
				put(t, db, "k", "1")
				require.NoError(t, addAndSync(t, db, there.Client(), p))
				if test.unbound {
					require.NoError(t, db.Extension("link").Delete([]byte("cluster"), nil))
				}

				here.Stop(0)
				copied := t.TempDir()
				require.NoError(t, os.CopyFS(copied, os.DirFS(here.DirOf(0))))
				db = startAgain(here)
				put(t, db, "later", "1")
				require.NoError(t, link.SyncPartner(t.Context(), db, there.Client(), p))
				here.Stop(0)

				require.NoError(t, errors.Join(os.RemoveAll(here.DirOf(0)), os.Rename(copied, here.DirOf(0))))
				test.prepare(here)
				db = startAgain(here)
				require.NoError(t, db.Delete([]byte("k"), nil))
				log := serveFor(t, 10*time.Second, here.Node(0), there)

				got := onlyPartner(t, db)
				if !got.Paused || got.Accept || !strings.Contains(got.PauseReason, test.wantReason) {
					t.Errorf("got %+v, want a pause with %q, and no Accept", got.Partner, test.wantReason)
				}
				if strings.Count(log, "skiff link resume paris") != 1 {
					t.Errorf("got the log %q, want 'skiff link resume paris' once", log)
				}
				if err := link.SyncPartner(t.Context(), db, there.Client(), p); !errors.Is(err, link.ErrPaused) {
					t.Errorf("SyncPartner: got %v, want ErrPaused", err)
				}
				wantContent(t, []*skiff.DB{there.Client()}, pairs{"k": "1", "later": "1"})
				wantContent(t, []*skiff.DB{db}, pairs{})

				resume(t, db)
				serveFor(t, 10*time.Second, here.Node(0), there)
				wantContent(t, []*skiff.DB{db, there.Client()}, pairs{"later": "1"})
			})
		})
	}
}

// No link has reached the partner before the resume, and no leader has listed the links.
func TestOneResumeIsEnough(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, partnerToo := range map[string]bool{"one cluster is recovered": false, "both are recovered": true} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				here, there := clustertest.New(t, 1, nil), clustertest.New(t, 1, nil)
				db, remote := here.Node(0).DB(), there.Node(0).DB()
				put(t, db, "k", "1")
				require.NoError(t, addAndSync(t, db, remote, paris()))

				here.Stop(0)
				here.Recover(0)
				db = startAgain(here)
				if partnerToo {
					there.Stop(0)
					there.Recover(0)
					remote = startAgain(there)
				}
				if p := onlyPartner(t, db); !p.Paused || p.PauseReason == "" {
					t.Errorf("got %+v, want a pause with its reason", p.Partner)
				}

				put(t, db, "k", "2")
				resume(t, db)
				require.NoError(t, link.SyncPartner(t.Context(), db, remote, paris()))
				wantContent(t, []*skiff.DB{db, remote}, pairs{"k": "2"})
			})
		})
	}
}

// A program sets its partner at each start, and so also in a copy.
func TestSetPartnerKeepsAnAutomaticPause(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		here, there, p := clustertest.New(t, 1, nil), skifftest.New(t, 1).Client(), paris()
		p.Accept = true
		require.NoError(t, addAndSync(t, here.Node(0).DB(), there, p))

		here.Stop(0)
		here.Recover(0)
		db := startAgain(here)
		for _, p.Paused = range []bool{false, true} {
			if err := addAndSync(t, db, there, p); !errors.Is(err, link.ErrPaused) {
				t.Errorf("with Paused %t: got %v, want ErrPaused", p.Paused, err)
			}
			if got := onlyPartner(t, db); !got.Paused || got.Accept || got.PauseAcknowledged {
				t.Errorf("got %+v, want an unacknowledged pause, and no Accept", got.Partner)
			}
		}
	})
}

// The link was added, with Accept, while its partner was down.
func TestCopyPausesALinkThatNeverRan(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		here, there := clustertest.New(t, 1, nil), skifftest.New(t, 1)
		p := link.Partner{Name: "paris", Nodes: []string{there.Address(0)}, Accept: true}
		require.NoError(t, link.SetPartner(t.Context(), here.Node(0).DB(), p))

		here.Stop(0)
		here.Recover(0)
		put(t, startAgain(here), "k", "staging")
		serveFor(t, 10*time.Second, here.Node(0), there)
		wantContent(t, []*skiff.DB{there.Client()}, pairs{})
	})
}

// The partner runs the link. An addition before the link's return must not replace a lost one.
func TestRecoveredClusterTakesANewSiteIDAtOnce(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ship, hub := clustertest.New(t, 1, nil), skifftest.New(t, 1)
		require.NoError(t, addAndSync(t, hub.Client(), ship.Node(0).DB(), paris()))
		before := siteIDs(t, ship.Node(0).DB())[0]

		ship.Stop(0)
		ship.Recover(0)
		db := startAgain(ship)
		serveFor(t, time.Second, ship.Node(0), hub)
		if after := siteIDs(t, db)[0]; after == before {
			t.Errorf("the site id is still %s", after)
		}

		put(t, db, "k", "1")
		require.NoError(t, link.SyncPartner(t.Context(), hub.Client(), db, paris()))
		wantContent(t, []*skiff.DB{hub.Client()}, pairs{"k": "1"})
	})
}

// No leader serves links here, so Add is the first to see the recovery.
func TestAdditionAfterARecoveryIsKept(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		here, there := clustertest.New(t, 1, nil), skifftest.New(t, 1).Client()
		add(t, here.Node(0).DB(), "k", 5)
		syncPairs(t, link.Options{}, here.Node(0).DB(), there)

		here.Stop(0)
		copied := t.TempDir()
		require.NoError(t, os.CopyFS(copied, os.DirFS(here.DirOf(0))))
		db := startAgain(here)
		add(t, db, "k", 10)
		syncPairs(t, link.Options{}, db, there)
		here.Stop(0)

		require.NoError(t, errors.Join(os.RemoveAll(here.DirOf(0)), os.Rename(copied, here.DirOf(0))))
		here.Recover(0)
		db = startAgain(here)
		add(t, db, "k", 1)
		syncPairs(t, link.Options{}, db, there)
		if sum, err := link.Sum(value(t, there, "k")); err != nil || sum != 16 {
			t.Errorf("the sum is %d, %v, want 16", sum, err)
		}
	})
}

func TestOrdinaryEventsPauseNothing(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		here, there := skifftest.New(t, 3), skifftest.New(t, 1)
		db, p := here.Client(), link.Partner{Name: "paris", Nodes: []string{there.Address(0)}}
		require.NoError(t, addAndSync(t, db, there.Client(), p))

		for _, step := range []struct {
			name string
			do   func()
		}{
			{name: "an upgrade", do: func() { require.NoError(t, db.Extension("link").Delete([]byte("cluster"), nil)) }},
			{name: "an upgrade after 0.20.0 has relocated the cluster", do: func() {
				require.NoError(t, db.Extension("link").Put([]byte("cluster"), []byte("an earlier ID"), nil))
			}},
			{name: "an election", do: func() { here.Transfer((here.WaitLeader() + 1) % 3) }},
			{name: "a lost disk", do: func() { here.Kill(0); here.Wipe(0); here.Restart(0); here.Settle(0) }},
			{name: "a power cut", do: func() {
				for _, each := range []func(int){here.Kill, here.Restart} {
					for i := range 3 {
						each(i)
					}
				}
			}},
			{name: "a new member", do: func() { here.Add(); here.Remove(1) }},
		} {
			step.do()
			here.WaitReady()
			put(t, db, "k", step.name)

			var serving sync.WaitGroup
			for _, i := range here.Members() {
				serving.Go(func() { serveFor(t, 5*time.Second, here.Node(i), there) })
			}
			serving.Wait()
			wantContent(t, []*skiff.DB{there.Client()}, pairs{"k": step.name})
		}
	})
}

func TestPauseOnFullDisksAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		here, p := skifftest.New(t, 1), paris()
		db := here.Client()
		require.NoError(t, link.SetPartner(t.Context(), db, p))
		require.NoError(t, db.Extension("link").Delete([]byte("cluster"), nil)) // 0.20.0 has none
		here.SetDiskFree(0, 900<<10)
		time.Sleep(5 * time.Second)
		if err := db.Put([]byte("k"), nil, nil); err == nil {
			t.Fatal("the disk is not full")
		}

		p.Paused = true
		if err := link.SetPartner(t.Context(), db, p); err != nil {
			t.Errorf("the pause fails: %v", err)
		}
	})
}
