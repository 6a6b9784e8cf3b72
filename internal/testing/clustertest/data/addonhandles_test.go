package data_test

// The options of a handle must not break what is built on it.

import (
	"context"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/outbox"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/web"
)

// eachExpiringHandle runs a test with a TTL and with a lease. After expire, the cluster has deleted
// what was written through the handle expiring.
func eachExpiringHandle(t *testing.T, test func(t *testing.T, plain, expiring *skiff.DB, expire func())) {
	t.Helper()
	const ttl = 5 * time.Second
	for _, name := range []string{"TTL", "lease"} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				plain := skifftest.New(t, 1).Client()
				expiring := plain.WithTTL(ttl)
				if name == "lease" {
					lease, err := plain.Leases().Grant(t.Context(), ttl)
					require.NoError(t, err)
					expiring = plain.Leases().DB(lease.ID)
				}
				test(t, plain, expiring, func() { time.Sleep(2 * ttl) })
			})
		})
	}
}

func TestWithoutTTL(t *testing.T) {
	t.Parallel()
	eachExpiringHandle(t, func(t *testing.T, plain, expiring *skiff.DB, expire func()) {
		clustertest.MustPut(t, expiring.WithoutTTL(), "permanent", "v")
		clustertest.MustPut(t, expiring, "temporary", "v")

		expire()
		clustertest.WantValue(t, plain, "permanent", "v")
		clustertest.WantAbsent(t, plain, "temporary")

		fenced := expiring.While(skiff.IfPresent([]byte("temporary"))).WithoutTTL()
		if err := fenced.Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrConditionEnded) {
			t.Errorf("got %v, want ErrConditionEnded", err)
		}
	})
}

func TestAddonLinkDoesNotExpire(t *testing.T) {
	t.Parallel()
	eachExpiringHandle(t, func(t *testing.T, plain, expiring *skiff.DB, expire func()) {
		origin := skifftest.New(t, 1).Client()
		clustertest.MustPut(t, origin, "customer", "Ada")
		require.NoError(t, link.Sync(t.Context(), origin, expiring, link.Options{}))

		expire()
		clustertest.WantValue(t, plain, "customer", "Ada")

		require.NoError(t, link.Sync(t.Context(), origin, expiring, link.Options{}))
		clustertest.WantValue(t, origin, "customer", "Ada")
	})
}

func TestAddonMirrorDoesNotExpire(t *testing.T) {
	t.Parallel()
	eachExpiringHandle(t, func(t *testing.T, plain, expiring *skiff.DB, expire func()) {
		source := skifftest.New(t, 1).Client()
		clustertest.MustPut(t, source, "customer", "Ada")
		require.NoError(t, mirror.Run(t.Context(), source, mirror.Cluster(expiring), mirror.Options{Once: true}))
		expire()

		clustertest.WantValue(t, plain, "customer", "Ada")
		if err := plain.Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrReadOnly) {
			t.Errorf("a write to the copy: got %v, want ErrReadOnly", err)
		}
	})
}

var elsewhere = []string{"/ip4/127.0.0.1/tcp/9490"} // is stored, and never dialed

func TestAddonSettingsDoNotExpire(t *testing.T) {
	t.Parallel()
	eachExpiringHandle(t, func(t *testing.T, plain, expiring *skiff.DB, expire func()) {
		ctx := t.Context()
		require.NoError(t, link.SetPartner(ctx, expiring, link.Partner{Name: "eu", Nodes: elsewhere}))
		require.NoError(t, mirror.Add(ctx, expiring, mirror.Stored{Name: "us", Nodes: elsewhere}))
		require.NoError(t, expiring.Cluster().SetPlacement(ctx, skiff.Placement{Voters: 5}))

		expire()
		if partners, err := link.Partners(ctx, plain); len(partners) != 1 {
			t.Errorf("got the partners %v, %v, want one", partners, err)
		}
		if mirrors, err := mirror.List(ctx, plain); len(mirrors) != 1 {
			t.Errorf("got the mirrors %v, %v, want one", mirrors, err)
		}
		if policy, err := plain.Cluster().Placement(ctx); policy.Voters != 5 {
			t.Errorf("got the policy %+v, %v, want 5 voters", policy, err)
		}
	})
}

func TestAddonSettingsAreCheckedAgainstCurrentOnes(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, leader, follower := distantCluster(t)
		ctx := t.Context()
		stale := c.DB(follower).WithConsistency(skiff.StaleReads)

		require.NoError(t, mirror.Add(ctx, c.DB(leader), mirror.Stored{Name: "a", Nodes: elsewhere}))
		if err := mirror.Add(ctx, stale, mirror.Stored{Name: "b", Nodes: elsewhere}); !errors.Is(err, mirror.ErrOverlap) {
			t.Errorf("a second mirror of all keys: got %v, want ErrOverlap", err)
		}

		require.NoError(t, link.SetPartner(ctx, c.DB(leader), link.Partner{Name: "a", Nodes: elsewhere}))
		if err := link.SetPartner(ctx, stale, link.Partner{Name: "b", Nodes: elsewhere, Prefix: []byte("p")}); err == nil {
			t.Error("a partner with an overlapping prefix was accepted")
		}
	})
}

func expiringContext(t *testing.T, timeout time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	t.Cleanup(cancel)
	return ctx
}

// The reply to a write is lost. Its retry needs a new lease, and cannot get one.
func TestRetryWithTTLKeepsAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, leader, _ := distantCluster(t)
		db := c.Client().WithTTL(time.Minute)
		clustertest.MustPut(t, db, "gets a lease for 3 s", "")

		for _, i := range c.Members() {
			c.Cut(i, skifftest.Client)
		}

		var claim leveldb.Batch
		claim.Put([]byte("claim"), []byte("mine"))
		_, err := db.WriteIf(expiringContext(t, 5*time.Second), &claim)
		unknown, ok := errors.AsType[*skiff.Error](err)
		if !ok || unknown.Token == "" {
			t.Fatalf("got %v, want an error with a token", err)
		}

		clustertest.WantValue(t, c.DB(leader), "claim", "mine")

		_, err = db.WriteIf(expiringContext(t, 5*time.Second), &claim, skiff.WithToken(unknown.Token))
		if !errors.Is(err, skiff.ErrUnknownOutcome) || errors.Is(err, skiff.ErrNotApplied) {
			t.Errorf("the retry: got %v, want ErrUnknownOutcome", err)
		}

		c.Heal()
	})
}

// AppendLeased revokes its lease after an error, so it must not report its key as applied.
func TestAppendLeasedThatMissesItsCommitLevel(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, leader, follower := distantCluster(t)
		c.Cut(leader, follower)

		_, _, err := c.DB(leader).WithCommit(skiff.CommitAll).AppendLeased(expiringContext(t, time.Second), time.Minute, []byte("q/"), nil)
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, skiff.ErrNotEverywhere) {
			t.Errorf("got %v, want a timeout that is not ErrNotEverywhere", err)
		}
		clustertest.WantPairs(t, c.DB(leader), util.BytesPrefix([]byte("q/")))
	})
}

func TestAddonWebReadsLinearizablyOnRequest(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, leader, follower := distantCluster(t)
		stale := c.DB(follower).WithConsistency(skiff.StaleReads)
		handler := web.Handler(stale, web.Options{Anonymous: stale})
		for value, path := range map[string]string{"for a get": "/kv/k?read=linearizable", "for a scan": "/kv?prefix=k&read=linearizable"} {
			clustertest.MustPut(t, c.DB(leader), "k", value)
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), "GET", "http://localhost"+path, nil))
			if !strings.Contains(w.Body.String(), value) {
				t.Errorf("%s: got %d %s, want %q", path, w.Code, w.Body, value)
			}
		}
	})
}

func TestAddonMirrorDBReadsItsOwnWrites(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		source, leader, follower := distantCluster(t)
		replica := skifftest.New(t, 1).Client()
		mirrored := []byte("m/")
		require.NoError(t, mirror.Run(t.Context(), source.Client(), mirror.Cluster(replica), mirror.Options{Prefix: mirrored, Once: true}))

		wantOwnWrite := func(near *mirror.Near, key string, want error) {
			t.Helper()
			if err := near.WithContext(expiringContext(t, time.Second)).Put([]byte(key), nil, nil); !errors.Is(err, want) {
				t.Fatalf("put %s: got %v, want %v", key, err, want)
			}
			if _, err := near.Get([]byte(key), nil); err != nil {
				t.Errorf("get %s: %v", key, err)
			}
		}

		source.SlowDisk(follower, 100*time.Millisecond)
		wantOwnWrite(mirror.DB(replica, source.DB(follower).WithConsistency(skiff.StaleReads), mirrored), "only in the source", nil)

		source.Cut(leader, follower)
		wantOwnWrite(mirror.DB(replica, source.DB(leader).WithCommit(skiff.CommitAll), mirrored), "m/k", skiff.ErrNotEverywhere)
	})
}

// An outbox delivers each event once, even if a reply is lost and it reconnects to a lagging node.
// A consumer deletes the events before that, so a second delivery would leave a key.
func TestAddonOutboxDeliversOnceThroughALaggingNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, leader, follower := distantCluster(t)
		ctx := clustertest.Context(t)
		leaderClient, err := skiff.Dial(ctx, []string{c.Address(leader)}, skiff.DialOptions{
			Transport: c.Transport("client"),
			Pin:       true,
		})
		require.NoError(t, err)

		connect := connectWithStaleReads(leaderClient, c.Node(follower))
		box, err := outbox.Open(t.TempDir(), connect, outbox.Options{Prefix: []byte("event/")})
		require.NoError(t, err)
		putAndWait := func() {
			_, err := box.Put(ctx, nil)
			require.NoError(t, err)
			time.Sleep(time.Second) // the outbox delivers in the background
		}

		// The follower receives only the first event, and the reply to the third event is lost.
		putAndWait()
		c.Cut(leader, follower)
		putAndWait()
		c.Cut(leader, skifftest.Client)
		putAndWait()

		// All three events have reached the leader, where the consumer deletes them.
		if consumed, err := deleteWithin(t, time.Minute, c.DB(leader), "event/"); consumed != 3 {
			t.Errorf("the consumer got %d events, %v, want 3", consumed, err)
		}

		// Without its client, the outbox reconnects to the follower, which still lags.
		require.NoError(t, leaderClient.Close())
		time.Sleep(5 * time.Second)

		// After the partition heals, the outbox finishes without delivering any event again.
		c.Heal()
		require.NoError(t, errors.Join(box.Flush(ctx), box.Close()))
		clustertest.WantPairs(t, c.DB(leader), util.BytesPrefix([]byte("event/")))
	})
}

// connectWithStaleReads returns a connect function for an outbox. Its first call returns first, and
// each later call returns a new handle of the node later. All these handles use stale reads.
func connectWithStaleReads(first *skiff.DB, later *skiff.Node) func(context.Context) (*skiff.DB, error) {
	calls := 0
	return func(context.Context) (*skiff.DB, error) {
		calls++
		if calls == 1 {
			return first.WithConsistency(skiff.StaleReads), nil
		}
		return later.DB().WithConsistency(skiff.StaleReads), nil
	}
}
