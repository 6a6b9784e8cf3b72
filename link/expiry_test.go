package link_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/hook"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

type pairs = map[string]string

func expiryOf(t *testing.T, db *skiff.DB, key string) skiff.Expiry {
	t.Helper()
	expiry, err := db.Expiry(t.Context(), []byte(key))
	require.NoError(t, err)
	return expiry
}

func wantExpiry(t *testing.T, dbs []*skiff.DB, key string, want skiff.Expiry) {
	t.Helper()
	for i, db := range dbs {
		if got := expiryOf(t, db, key); got != want {
			t.Errorf("%s expires in cluster %d: got %v, want %v", key, i, got, want)
		}
	}
}

func newLease(t *testing.T, db *skiff.DB) *skiff.Lease {
	t.Helper()
	lease, err := db.NewLease(t.Context(), 10*time.Second)
	require.NoError(t, err)
	t.Cleanup(func() { _ = lease.Close(context.Background()) })
	return lease
}

func TestCopyKeepsTheDeadline(t *testing.T) {
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		a, b, c, o := dbs[0], dbs[1], dbs[2], link.Options{}
		put(t, a.WithTTL(time.Minute), "compared", "1")
		syncPairs(t, o, a, b, b, c)
		put(t, a.WithTTL(time.Minute), "followed", "1")
		put(t, a.WithTTL(time.Second), "renewed", "1")
		syncPairs(t, o, a, b, b, c)
		put(t, a.WithTTL(time.Minute), "renewed", "1")
		syncPairs(t, o, a, b, b, c)
		for key := range contentOf(t, a) {
			wantExpiry(t, dbs, key, expiryOf(t, a, key))
		}

		deadline := expiryOf(t, a, "followed")
		rewrite := func(tx *skiff.Tx) error {
			old, err := tx.Get([]byte("followed"))
			return errors.Join(err, tx.Put([]byte("followed"), append(old, '2')))
		}
		if err := c.Update(ctx, rewrite); !errors.Is(err, skiff.ErrTTLUnspecified) {
			t.Errorf("a rewrite of a copy: got %v, want ErrTTLUnspecified", err)
		}
		require.NoError(t, c.KeepTTL().Update(ctx, rewrite))
		syncPairs(t, o, b, c, a, b)
		wantContent(t, dbs, pairs{"compared": "1", "followed": "12", "renewed": "1"})
		wantExpiry(t, dbs, "followed", deadline)

		time.Sleep(70 * time.Second)
		syncPairs(t, o, a, b, b, c)
		wantContent(t, dbs, pairs{})
	})
}

func TestKeepTTLOfACopyKeepsTheOriginsLease(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, renew := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			a, b := skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client()
			lease := newLease(t, a)
			put(t, lease.DB(), "k", "1")
			syncPairs(t, link.Options{}, a, b)
			if renew {
				require.NoError(t, link.Renew(t.Context(), a))
				syncPairs(t, link.Options{}, a, b)
			}

			put(t, b.KeepTTL(), "k", "2")
			syncPairs(t, link.Options{}, a, b)
			wantContent(t, []*skiff.DB{a, b}, pairs{"k": "2"})

			put(t, b.KeepTTL(), "k", "3") // it is concurrent with the end of the lease
			require.NoError(t, lease.Close(t.Context()))
			time.Sleep(time.Second)
			syncPairs(t, link.Options{}, b, a)
			wantContent(t, []*skiff.DB{a, b}, pairs{})
		})
	}
}

func TestOldTTLDeletesNoNewerWrite(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	preferDeletion := func(_ context.Context, c link.Conflict) (link.Version, error) {
		return link.Version{Deleted: true}, nil
	}
	for _, tc := range []struct {
		name, value  string
		arrivesFirst bool // before the expiry
		gap          bool
	}{
		{name: "an equal value arrives in time", value: "old", arrivesFirst: true},
		{name: "an equal value is concurrent", value: "old"},
		{name: "another value is concurrent", value: "new"},
		{name: "the history lacks the expiry", value: "new", gap: true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				a, b := withShortHistory(t).Client(), skifftest.New(t, 1).Client()
				o := link.Options{Resolve: preferDeletion}
				put(t, a.WithTTL(10*time.Second), "k", "old")
				syncPairs(t, o, a, b)

				put(t, b, "k", "first")
				put(t, b, "k", tc.value)
				if tc.arrivesFirst {
					syncPairs(t, o, a, b)
				}
				time.Sleep(15 * time.Second)
				if tc.gap {
					loseHistory(t, a.Extension("other"))
				}

				syncPairs(t, o, a, b)
				wantContent(t, []*skiff.DB{a, b}, pairs{"k": tc.value})
				wantExpiry(t, []*skiff.DB{a, b}, "k", skiff.ExpiryNone)
			})
		})
	}
}

// The link writes the merged counter into both clusters, and one of them must still end it.
func TestMergedCounterExpires(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		syncPairs(t, link.Options{}, dbs...)
		for _, db := range dbs {
			_, err := link.Add(ctx, db.WithTTL(time.Minute), []byte("k"), 1)
			require.NoError(t, err)
			time.Sleep(time.Second)
		}
		later := expiryOf(t, dbs[1], "k")
		syncPairs(t, link.Options{}, dbs...)
		wantExpiry(t, dbs, "k", later)

		time.Sleep(70 * time.Second)
		syncPairs(t, link.Options{}, dbs...)
		wantContent(t, dbs, pairs{})
	})
}

func TestRemoveLetsCopiesExpire(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, end := range map[string]func(context.Context, *skiff.DB) error{
		"remove": func(ctx context.Context, db *skiff.DB) error { return link.RemovePartner(ctx, db, "paris") },
		"detach": func(ctx context.Context, db *skiff.DB) error {
			_, err := link.Detach(ctx, db)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
				here, there := dbs[0], dbs[1]
				put(t, there, "permanent", "1")
				put(t, there.WithTTL(time.Minute), "session", "1")
				put(t, there.WithTTL(time.Minute), "rewritten", "1")
				put(t, newLease(t, there).DB(), "leased", "1")
				put(t, newLease(t, there).DB(), "taken over", "1")
				put(t, newLease(t, here).DB(), "own", "1")
				putWithUnknownDeadline(t, there, "unknown")
				require.NoError(t, addAndSync(t, here, there, paris()))
				put(t, here, "rewritten", "1")
				put(t, newLease(t, here).DB(), "taken over", "1")

				require.NoError(t, end(ctx, here))
				want := pairs{"permanent": "1", "rewritten": "1", "taken over": "1", "own": "1", "unknown": "1"}
				want["session"] = "1"
				time.Sleep(50 * time.Second)
				wantContent(t, dbs[:1], want)
				wantExpiry(t, dbs[:1], "unknown", skiff.ExpiryNone)

				time.Sleep(20 * time.Second)
				delete(want, "session")
				wantContent(t, dbs[:1], want)
			})
		})
	}
}

// putWithUnknownDeadline writes a key that reports the same expiry as one with a TTL of 0.19.0.
func putWithUnknownDeadline(t *testing.T, db *skiff.DB, key string) {
	t.Helper()
	batch := new(leveldb.Batch)
	batch.Put([]byte(key), []byte("1"))
	suspendedTTLs := hook.Get[hook.SuspendedTTLs[*skiff.DB, skiff.Change, skiff.Expiry, skiff.Condition]]()
	_, err := suspendedTTLs.Write(db, t.Context(), batch, map[string]skiff.Expiry{key: skiff.ExpiryUnknown})
	require.NoError(t, err)
}

func TestRemoveSparesTheCopiesOfOtherLinks(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 4, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		hub, removed, partner, visitor := dbs[0], dbs[1], dbs[2], dbs[3]
		for key, db := range map[string]*skiff.DB{"removed": removed, "partner": partner, "visitor": visitor} {
			put(t, newLease(t, db).DB(), key, "1")
		}
		rome := paris()
		rome.Name = "rome"
		require.NoError(t, addAndSync(t, hub, removed, paris()))
		require.NoError(t, addAndSync(t, hub, partner, rome))
		syncPairs(t, link.Options{}, visitor, hub)

		for _, name := range []string{"paris", "rome"} {
			require.NoError(t, link.RemovePartner(ctx, hub, name))
			time.Sleep(5 * time.Second)
			syncPairs(t, link.Options{}, visitor, hub)
			if _, has := contentOf(t, hub)["partner"]; has != (name == "paris") {
				t.Errorf("after the removal of %s, the hub has %q", name, contentOf(t, hub))
			}
		}
		wantContent(t, []*skiff.DB{hub, visitor}, pairs{"visitor": "1"})
	})
}

// The clock of b is ahead, so its copies expire as soon as it removes its link with a. A ring through
// c still connects the two.
func TestExpiredCopyDeletesNoOriginal(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, route := range []string{"ring", "added again"} {
		t.Run(route, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				ahead, o := skifftest.New(t, 1), link.Options{}
				ahead.SetClock(0, time.Hour)
				time.Sleep(61 * time.Second) // until the cluster's time follows
				a, b, c := skifftest.New(t, 1).Client(), ahead.Client(), skifftest.New(t, 1).Client()
				put(t, a.WithTTL(time.Minute), "session", "1")
				put(t, newLease(t, a).DB(), "leased", "1")
				both, deadline := pairs{"session": "1", "leased": "1"}, expiryOf(t, a, "session")
				require.NoError(t, addAndSync(t, b, a, paris()))
				syncPairs(t, o, a, c, b, c)
				time.Sleep(5 * time.Second)
				wantContent(t, []*skiff.DB{a, b, c}, both)

				require.NoError(t, link.RemovePartner(t.Context(), b, "paris"))
				time.Sleep(5 * time.Second)
				wantContent(t, []*skiff.DB{b}, pairs{})

				if route == "ring" {
					syncPairs(t, o, b, c, c, a, b, c)
				} else {
					p := paris()
					p.Accept = true
					require.NoError(t, addAndSync(t, b, a, p))
				}
				wantContent(t, []*skiff.DB{a, b, c}, both)
				wantExpiry(t, []*skiff.DB{a, b, c}, "session", deadline)

				time.Sleep(time.Minute)
				wantContent(t, []*skiff.DB{a}, pairs{"leased": "1"})
			})
		})
	}
}

func TestExpiredKeysNeedNoAccept(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		here, there := dbs[0], dbs[1]
		put(t, here.WithTTL(time.Second), "session", "1")
		put(t, newLease(t, there).DB(), "leased", "1")
		require.NoError(t, addAndSync(t, here, there, paris()))
		require.NoError(t, link.RemovePartner(ctx, here, "paris"))
		time.Sleep(5 * time.Second)

		require.NoError(t, addAndSync(t, here, there, paris()))
		wantContent(t, dbs, pairs{"leased": "1"})
	})
}

func TestGroupRefusesADeadline(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		a, b, o := dbs[0], dbs[1], link.Options{Group: func(key []byte) []byte { return key[:1] }}
		put(t, a, "a1", "1")
		put(t, a.WithTTL(time.Hour), "a2", "1")
		putWithUnknownDeadline(t, a, "b1")
		if err := link.Sync(ctx, a, b, o); !errors.Is(err, link.ErrRefused) {
			t.Errorf("got %v, want ErrRefused", err)
		}
		wantContent(t, dbs[1:], pairs{"b1": "1"})

		o.PermanentGroups = true
		syncPairs(t, o, a, b)
		wantContent(t, dbs, pairs{"a1": "1", "a2": "1", "b1": "1"})
		wantExpiry(t, dbs[1:], "a2", skiff.ExpiryNone)
	})
}
