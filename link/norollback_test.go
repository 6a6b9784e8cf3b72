package link_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// The tests in this file have no rollback. The checks for one must neither misfire, nor stall a link.

// siteIDs returns the site id of each cluster.
func siteIDs(t *testing.T, dbs ...*skiff.DB) (ids []string) {
	t.Helper()
	for _, db := range dbs {
		_, id, _ := strings.Cut(string(value(t, db.Extension("link"), "site")), "/")
		ids = append(ids, id)
	}
	return ids
}

// keepCreatingAndDeleting writes a key at each interval, and deletes the previous one, like a queue.
// stop deletes the last key too.
func keepCreatingAndDeleting(t *testing.T, db *skiff.DB, prefix string, interval time.Duration) (stop func()) {
	last := 0
	stopWriting := keepWriting(t, interval, func(n int) {
		put(t, db, fmt.Sprint(prefix, n), "1")
		require.NoError(t, db.Delete(fmt.Append(nil, prefix, last), nil))
		last = n
	})
	return func() {
		stopWriting()
		require.NoError(t, db.Delete(fmt.Append(nil, prefix, last), nil))
	}
}

// Three links share one prefix, and so their cursors and rollback counters. Their clients move between
// the nodes, some of which lag, while the leaders crash.
func TestFailoversAreNoRollbacks(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sites := []*skifftest.Cluster{skifftest.New(t, 3), skifftest.New(t, 3)}
		for _, site := range sites {
			site.SetLinks(skifftest.Link{Delay: 10 * time.Millisecond, Jitter: 10 * time.Millisecond})
		}
		a, b, o := sites[0].Client(), sites[1].Client(), link.Options{}
		put(t, a, "kept", "1")
		syncPairs(t, o, a, b)
		before := siteIDs(t, a, b)

		stopLinks := []func() link.Status{
			runLink(t, a, b, o),
			runLink(t, b, a, o),
			runLink(t, handleOn(t, sites[0]), handleOn(t, sites[1]), o),
		}
		stopA := keepCreatingAndDeleting(t, a, "a/", time.Second/2)
		stopB := keepCreatingAndDeleting(t, b, "b/", time.Second/2)

		for i := range 8 {
			site := sites[i%2]
			leader := site.WaitLeader()
			site.Kill(leader)
			time.Sleep(4 * time.Second)
			site.Restart(leader)
			time.Sleep(3 * time.Second)
		}

		stopA()
		stopB()
		for _, stop := range stopLinks {
			stop()
		}
		syncPairs(t, o, a, b, a, b)

		wantContent(t, []*skiff.DB{a, b}, map[string]string{"kept": "1"})
		if after := siteIDs(t, a, b); !slices.Equal(after, before) {
			t.Errorf("the site ids are %q, want them unchanged: %q", after, before)
		}
	})
}

// Renew deletes the rollback counters, at each step of the running links' work. Only the renewed cluster
// gets a new id, and no deleted key returns.
func TestRenewBesideRunningLinks(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for step := range 8 {
		synctest.Test(t, func(t *testing.T) {
			renewed, partner := remoteCluster(t, wanDelay), remoteCluster(t, wanDelay)
			a, b, o := renewed.DB(0), partner.DB(0), link.Options{}
			put(t, a, "kept", "1")
			syncPairs(t, o, a, b)
			stopHere, stopThere := runLink(t, a, partner.Client(), o), runLink(t, b, renewed.Client(), o)
			stopA := keepCreatingAndDeleting(t, a, "a/", time.Second)
			stopB := keepCreatingAndDeleting(t, b, "b/", time.Second)

			time.Sleep(10*time.Second + time.Duration(step)*3*wanDelay) // the links check every ten seconds
			require.NoError(t, link.Renew(t.Context(), a))
			want := siteIDs(t, a, b)
			time.Sleep(25 * time.Second)

			stopA()
			stopB()
			time.Sleep(5 * time.Second)
			stopHere()
			stopThere()

			wantContent(t, []*skiff.DB{a, b}, map[string]string{"kept": "1"})
			if got := siteIDs(t, a, b); !slices.Equal(got, want) {
				t.Errorf("step %d: the site ids are %q, want those after Renew: %q", step, got, want)
			}
		})
	}
}

// Each Sync raises the rollback counters that a distant link has last seen. That link must still store
// its cursors, or it would stop merging.
func TestSlowLinkBesideFrequentSyncs(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		here, there := remoteCluster(t, 150*time.Millisecond), remoteCluster(t, 150*time.Millisecond)
		a, b, o := here.DB(0), there.DB(0), link.Options{}
		syncPairs(t, o, a, b)
		stopLink := runLink(t, here.Client(), there.Client(), o)
		time.Sleep(10 * time.Second)

		const pause = 400 * time.Millisecond // a Sync takes 100 ms, so there are two a second
		stopSyncs := keepWriting(t, pause, func(n int) {
			put(t, a, "k", fmt.Sprint(n))
			require.NoError(t, link.Sync(t.Context(), a, b, o))
		})
		time.Sleep(time.Minute)
		status := stopLink()
		stopSyncs()

		if lag := time.Since(status.A.Current); lag > 20*time.Second {
			t.Errorf("the slow link lags by %v, want at most 20s", lag)
		}
	})
}

// A ship uploads one large value at a low bandwidth, while the hub keeps removing tombstones of another
// prefix. A write that depended on those would never arrive.
func TestSlowUploadIntoAHubWithDeletions(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const shops, size, bandwidth = 4, 600 << 10, 32 << 10 // the upload takes 19 s
		hub := skifftest.New(t, 1)
		defer keepCreatingAndDeleting(t, hub.DB(0), "job/", 2*time.Second)()
		for range shops { // each link removes tombstones once a minute, so together they do every 15 s
			defer runLink(t, skifftest.New(t, 1).DB(0), hub.DB(0), link.Options{Prefix: []byte("job/")})()
			time.Sleep(time.Minute / shops)
		}

		hub.SetLinks(skifftest.Link{Delay: 100 * time.Millisecond, Bandwidth: bandwidth})
		ship := skifftest.New(t, 1).DB(0)
		defer runLink(t, ship, hub.Client(), link.Options{Prefix: []byte("ship/")})()
		time.Sleep(10 * time.Second)

		put(t, ship, "ship/photo", string(payload.Incompressible(size)))
		time.Sleep(time.Minute)

		if got := len(contentOf(t, hub.DB(0))["ship/photo"]); got != size {
			t.Errorf("after a minute, the hub has %d bytes of the value, want %d", got, size)
		}
	})
}
