package link_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

// KeepTTL chooses no deadline, so it must not bring back the one that a concurrent write has replaced.
func TestKeepTTLOfACopyUndoesNoRenewal(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, renew := range map[string]func(*skiff.DB) *skiff.DB{
		"a longer TTL": func(db *skiff.DB) *skiff.DB { return db.WithTTL(time.Hour) },
		"no TTL":       (*skiff.DB).WithoutTTL,
	} {
		t.Run(name, func(t *testing.T) {
			clusters(t, 3, func(t *testing.T, _ context.Context, dbs []*skiff.DB) {
				a, b, c, o := dbs[0], dbs[1], dbs[2], link.Options{}
				put(t, a.WithTTL(time.Minute), "k", "1")
				syncPairs(t, o, a, b, b, c)

				put(t, renew(a), "k", "1")
				renewed := expiryOf(t, a, "k")
				time.Sleep(time.Second)
				put(t, c.KeepTTL(), "k", "2")
				syncPairs(t, o, b, c, a, b, b, c)
				wantExpiry(t, dbs, "k", renewed)

				time.Sleep(2 * time.Minute)
				syncPairs(t, o, a, b, b, c)
				wantContent(t, dbs, pairs{"k": "2"})
			})
		})
	}
}

// The value of KeepTTL wins two conflicts. The key has the lifetime of the origin's last write.
func TestKeepTTLOfACopyMakesNoKeyPermanent(t *testing.T) {
	clusters(t, 3, func(t *testing.T, _ context.Context, dbs []*skiff.DB) {
		a, b, c, o := dbs[0], dbs[1], dbs[2], link.Options{}
		put(t, a.WithTTL(time.Hour), "k", "1")
		syncPairs(t, o, a, b, b, c)

		put(t, a.WithoutTTL(), "k", "permanent")
		syncPairs(t, o, a, b)
		put(t, a.WithTTL(2*time.Hour), "k", "expiring")
		last := expiryOf(t, a, "k")

		time.Sleep(5 * time.Second)
		put(t, c.KeepTTL(), "k", "2")
		syncPairs(t, o, b, c, a, b, b, c)
		wantContent(t, dbs, pairs{"k": "2"})
		wantExpiry(t, dbs, "k", last)
	})
}

// The origin's last write makes the key permanent, so no KeepTTL brings back an earlier TTL.
func TestKeepTTLOfTwoCopiesRestoresNoTTL(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 4, func(t *testing.T, _ context.Context, dbs []*skiff.DB) {
		a, b, c, d, o := dbs[0], dbs[1], dbs[2], dbs[3], link.Options{}
		put(t, a.WithTTL(time.Hour), "k", "1")
		syncPairs(t, o, a, b, b, c, a, d)
		put(t, a.WithoutTTL(), "k", "2")
		syncPairs(t, o, a, b)
		put(t, a.WithTTL(2*time.Hour), "k", "3")
		syncPairs(t, o, a, d)
		put(t, a.WithoutTTL(), "k", "4")

		for i, db := range []*skiff.DB{c, d} {
			time.Sleep(5 * time.Second)
			put(t, db.KeepTTL(), "k", []string{"from c", "from d"}[i])
		}
		syncPairs(t, o, b, c, a, b, a, d, a, b, b, c)
		wantContent(t, dbs, pairs{"k": "from d"})
		wantExpiry(t, dbs, "k", skiff.ExpiryNone)
	})
}

// KeepTTL has rewritten a copy in c. Concurrently, the key gets a short TTL, and expires before c learns of it.
func TestKeepTTLOfACopyUndoesNoExpiry(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"the origin had removed the TTL", "another cluster takes the key over"} {
		t.Run(name, func(t *testing.T) {
			clusters(t, 3, func(t *testing.T, _ context.Context, dbs []*skiff.DB) {
				a, b, c, o := dbs[0], dbs[1], dbs[2], link.Options{}
				put(t, a.WithTTL(time.Hour), "k", "1")
				syncPairs(t, o, a, b, b, c)

				if name == "the origin had removed the TTL" {
					put(t, a.WithoutTTL(), "k", "permanent")
					syncPairs(t, o, a, b)
					time.Sleep(time.Second)
					put(t, c.KeepTTL(), "k", "2")
					syncPairs(t, o, b, c)
					wantExpiry(t, dbs, "k", skiff.ExpiryNone)
					put(t, a.WithTTL(2*time.Second), "k", "3")
				} else {
					put(t, c.KeepTTL(), "k", "2")
					put(t, b.WithTTL(2*time.Second), "k", "3")
					syncPairs(t, o, a, b)
				}

				time.Sleep(10 * time.Second)
				syncPairs(t, o, b, c, a, b, b, c)
				wantContent(t, dbs, pairs{})
			})
		})
	}
}

// A released copy expires early, by a wrong clock. Its tombstone meets a copy that is permanent by an
// outdated write of the origin. The key must last until the origin's deadline, and no longer.
func TestExpiredCopyMakesNoKeyPermanent(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ahead, o := skifftest.New(t, 1), link.Options{}
		ahead.SetClock(0, 10*time.Minute)
		time.Sleep(61 * time.Second) // until the cluster's time follows
		a, b := skifftest.New(t, 1).Client(), ahead.Client()
		c, d := skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client()
		all := []*skiff.DB{a, b, c, d}
		put(t, a.WithTTL(time.Hour), "k", "1")
		require.NoError(t, addAndSync(t, b, a, paris()))
		syncPairs(t, o, a, c, b, c, a, d, c, d)

		put(t, a.WithoutTTL(), "k", "permanent")
		syncPairs(t, o, a, d)
		time.Sleep(time.Second)
		put(t, c.KeepTTL(), "k", "2")
		syncPairs(t, o, c, d)

		put(t, a.WithTTL(time.Minute), "k", "3")
		deadline := expiryOf(t, a, "k")
		syncPairs(t, o, a, b)
		require.NoError(t, link.RemovePartner(t.Context(), b, "paris"))
		time.Sleep(5 * time.Second)
		wantContent(t, []*skiff.DB{b}, pairs{})

		syncPairs(t, o, b, c, c, a, b, c, c, d)
		wantContent(t, all, pairs{"k": "3"})
		wantExpiry(t, all, "k", deadline)
	})
}

// A released copy expires early, by a wrong clock. It had a write that its origin loses in a rollback.
func TestExpiredCopyDeletesNoRolledBackOriginal(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, ahead, o := skifftest.New(t, 1), skifftest.New(t, 1), link.Options{Accept: true}
		ahead.SetClock(0, 2*time.Hour)
		time.Sleep(61 * time.Second) // until the cluster's time follows
		a, b := origin.Client(), ahead.Client()
		put(t, a.WithTTL(time.Hour), "k", "1")
		deadline := expiryOf(t, a, "k")
		require.NoError(t, addAndSync(t, b, a, paris()))

		origin.Stop(0)
		origin.CopyDisk(0)
		origin.Restart(0)
		put(t, a.KeepTTL(), "k", "lost")
		syncPairs(t, o, a, b)
		rollBack(origin)

		require.NoError(t, link.RemovePartner(t.Context(), b, "paris"))
		time.Sleep(5 * time.Second)
		wantContent(t, []*skiff.DB{b}, pairs{})

		syncPairs(t, o, a, b, a, b)
		wantContent(t, []*skiff.DB{a, b}, pairs{"k": "1"})
		wantExpiry(t, []*skiff.DB{a, b}, "k", deadline)
	})
}

func TestRewrittenCopyEndsWithItsLease(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, name := range []string{"in a gap", "in one batch with the copy", "after a deletion in the origin"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				a, b, c := skifftest.New(t, 1).Client(), withShortHistory(t).Client(), skifftest.New(t, 1).Client()
				lease, o := newLease(t, a), link.Options{}
				syncPairs(t, o, b, c)
				put(t, lease.DB(), "k", "1")
				syncPairs(t, o, a, b)

				if name == "after a deletion in the origin" {
					require.NoError(t, a.Delete([]byte("k"), nil))
					time.Sleep(time.Second)
				}
				put(t, b.KeepTTL(), "k", "2")
				switch name {
				case "in a gap":
					loseHistory(t, b.Extension("other"))
				case "in one batch with the copy":
					syncPairs(t, o, b, c)
				}
				syncPairs(t, o, a, b, b, c)

				require.NoError(t, lease.Close(t.Context()))
				time.Sleep(5 * time.Second)
				syncPairs(t, o, a, b, b, c)
				wantContent(t, []*skiff.DB{a, b, c}, pairs{})
			})
		})
	}
}

func TestNewLeaseOfACopyOutlivesTheOldOne(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		old := newLease(t, dbs[0])
		put(t, old.DB(), "k", "1")
		syncPairs(t, link.Options{}, dbs...)
		put(t, newLease(t, dbs[1]).DB(), "k", "1")

		require.NoError(t, old.Close(ctx))
		syncPairs(t, link.Options{}, dbs...)
		wantContent(t, dbs, pairs{"k": "1"})
	})
}

// The origin is not the removed partner, but was reachable only through it.
func TestRemoveLetsCopiesFromAChainExpire(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 4, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		origin, removed, hub, other := dbs[0], dbs[1], dbs[2], dbs[3]
		put(t, origin.WithTTL(time.Minute), "session", "1")
		syncPairs(t, link.Options{}, origin, removed)
		rome := paris()
		rome.Name = "rome"
		require.NoError(t, addAndSync(t, hub, removed, paris()))
		require.NoError(t, addAndSync(t, hub, other, rome))

		require.NoError(t, link.RemovePartner(ctx, hub, "paris"))
		time.Sleep(2 * time.Minute)
		syncPairs(t, link.Options{}, hub, other)
		wantContent(t, dbs[2:], pairs{})
	})
}

func TestCopiesOfAReplacedPartnerExpire(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		old, here, reinstalled, p := dbs[0], dbs[1], dbs[2], paris()
		put(t, old.WithTTL(time.Minute), "session", "1")
		put(t, newLease(t, old).DB(), "leased", "1")
		require.NoError(t, addAndSync(t, here, old, p))

		p.Nodes = []string{"127.0.0.1:2"} // the same cluster has moved
		require.NoError(t, addAndSync(t, here, old, p))
		time.Sleep(5 * time.Second)
		wantContent(t, dbs[:2], pairs{"session": "1", "leased": "1"})

		for _, address := range []string{"127.0.0.1:3", "127.0.0.1:4"} {
			p.Nodes = []string{address}
			require.NoError(t, link.SetPartner(ctx, here, p))
		}
		require.NoError(t, link.SyncPartner(ctx, here, reinstalled, p))
		time.Sleep(2 * time.Minute)
		require.NoError(t, link.SyncPartner(ctx, here, reinstalled, p))
		wantContent(t, dbs[1:], pairs{})
	})
}

func TestPrefixCannotAbandonCopies(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		here, there, p := dbs[0], dbs[1], paris()
		put(t, there.WithTTL(time.Minute), "session/1", "1")
		for _, prefix := range []string{"other/", "session/", "s"} {
			p.Prefix = []byte(prefix)
			require.NoError(t, addAndSync(t, here, there, p))
		}

		p.Prefix = []byte("stock/")
		if err := link.SetPartner(ctx, here, p); err == nil || !strings.Contains(err.Error(), "remove the partner") {
			t.Errorf("got %v, want the advice to remove the partner", err)
		}
	})
}

// A clone has the original's site id as a former one, and leases that nobody renews.
func TestCloneEndsNoKeyOfItsOriginal(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ahead := skifftest.New(t, 1)
		ahead.SetClock(0, time.Hour)
		time.Sleep(61 * time.Second) // until the cluster's time follows
		original, clone, o := skifftest.New(t, 1).Client(), ahead.Client(), link.Options{}
		put(t, newLease(t, original).DB(), "leased", "1")
		syncPairs(t, o, original, skifftest.New(t, 1).Client())

		clonedLease := newLease(t, clone)
		put(t, clonedLease.DB(), "leased", "1")
		for key, value := range contentOf(t, original.Extension("link")) {
			if key == "site" || strings.HasPrefix(key, "record/") {
				put(t, clone.Extension("link"), key, value)
			}
		}
		require.NoError(t, link.Renew(t.Context(), clone))
		require.NoError(t, clonedLease.Close(t.Context()))

		put(t, original.WithTTL(time.Minute), "session", "1")
		for range 3 {
			syncPairs(t, o, original, clone)
			time.Sleep(5 * time.Second)
		}
		wantContent(t, []*skiff.DB{original, clone}, pairs{"leased": "1", "session": "1"})
	})
}

func TestExpiringKeysAtTheLimits(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		limits, err := dbs[0].Cluster().Limits(ctx)
		require.NoError(t, err)
		want := pairs{"": "1", "empty": "", strings.Repeat("k", limits.MaxKeySize): "1"}
		for _, db := range dbs { // a conflict, so that the link reads the keys from a snapshot
			for key, value := range want {
				put(t, db.WithTTL(time.Minute), key, value)
			}
			time.Sleep(time.Second)
		}
		p := paris()
		require.NoError(t, addAndSync(t, dbs[0], dbs[1], p))
		wantContent(t, dbs, want)

		require.NoError(t, link.RemovePartner(ctx, dbs[0], p.Name))
		time.Sleep(2 * time.Minute)
		wantContent(t, dbs, pairs{})
	})
}

// The later write would win, and its TTL would delete the permanent key.
func TestFirstLinkAsksBeforeAKeyGetsATTL(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		put(t, dbs[0], "k", "1")
		put(t, dbs[1].WithTTL(time.Minute), "k", "1")
		wantPlanError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))
		wantPlanError(t, link.Sync(ctx, dbs[1], dbs[0], link.Options{}))
	})
}

func TestTakeBackKeepsTheDeadline(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		syncPairs(t, link.Options{}, dbs...)
		put(t, dbs[0].WithTTL(time.Minute), "k", "lost")
		deadline := expiryOf(t, dbs[0], "k")
		time.Sleep(time.Second)
		put(t, dbs[1], "k", "kept")
		syncPairs(t, link.Options{}, dbs...)

		var lost link.Lost
		for entry, err := range link.Conflicts(ctx, dbs[0], false) {
			require.NoError(t, err)
			lost = entry
		}
		require.NoError(t, lost.TakeBack(ctx, dbs[0]))
		wantExpiry(t, dbs[:1], "k", deadline)

		time.Sleep(2 * time.Minute)
		if err := lost.TakeBack(ctx, dbs[0]); !errors.Is(err, skiff.ErrTTLUnspecified) {
			t.Errorf("after the deadline: got %v, want ErrTTLUnspecified", err)
		}
		require.NoError(t, lost.TakeBack(ctx, dbs[0].WithoutTTL()))
		wantContent(t, dbs[:1], pairs{"k": "lost"})
	})
}

// TakeBack of a value with a deadline first reads the cluster's time, and a read has no outcome.
func TestFailedTakeBackHasAnOutcome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		db, deadline := c.Node(0).DB(), skiff.ExpiresAt(time.Now().Add(time.Hour))
		err := link.Lost{Key: []byte("k"), Expiry: deadline}.TakeBack(t.Context(), db.As("unknown"))
		if !errors.Is(err, skiff.ErrRejected) || errors.Is(err, skiff.ErrNotApplied) {
			t.Errorf("without a permission: got %v, want ErrRejected", err)
		}

		c.Stop(0)
		for _, expiry := range []skiff.Expiry{skiff.ExpiryNone, deadline} {
			lost := link.Lost{Key: []byte("k"), Expiry: expiry}
			if err := lost.TakeBack(t.Context(), db); !errors.Is(err, skiff.ErrNotApplied) {
				t.Errorf("with the expiry %v: got %v, want ErrNotApplied", expiry, err)
			}
		}
	})
}

// Each removal is interrupted a little later than the one before, until one succeeds.
func TestInterruptedRemoveCanBeRepeated(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		slow := skifftest.New(t, 1)
		here, there := slow.Client(), skifftest.New(t, 1).Client()
		put(t, there, "permanent", "1")
		put(t, there.WithTTL(time.Minute), "session", "1")
		put(t, newLease(t, there).DB(), "leased", "1")
		require.NoError(t, addAndSync(t, here, there, paris()))

		slow.SetLinks(skifftest.Link{Delay: 5 * time.Millisecond})
		interrupted := 0
		for ; ; interrupted++ {
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(interrupted)*5*time.Millisecond)
			err := link.RemovePartner(ctx, here, "paris")
			cancel()
			if err == nil || errors.Is(err, link.ErrNoPartner) {
				break
			}
		}
		if interrupted < 10 {
			t.Errorf("only %d removals were interrupted", interrupted)
		}

		time.Sleep(2 * time.Minute)
		wantContent(t, []*skiff.DB{here}, pairs{"permanent": "1"})
	})
}

func TestIndexFindsLinkedRows(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		byValue := func(_, value string) []string { return []string{value} }
		index, err := table.OpenUnique(ctx, table.New[string, string](dbs[1], "t/"), "value", byValue)
		require.NoError(t, err)
		wantRow := func(value string, wantErr error) {
			t.Helper()
			if _, err := index.Get(ctx, value); err != wantErr {
				t.Errorf("%s: got %v, want %v", value, err, wantErr)
			}
		}

		rows := table.New[string, string](dbs[0].WithTTL(time.Minute), "t/")
		for _, value := range []string{"old", "new"} {
			require.NoError(t, rows.Put(ctx, "row", value))
			require.NoError(t, addAndSync(t, dbs[1], dbs[0], paris()))
			wantRow(value, nil)
		}
		wantRow("old", skiff.ErrNotFound)

		require.NoError(t, link.RemovePartner(ctx, dbs[1], "paris"))
		wantRow("new", nil)
		time.Sleep(2 * time.Minute)
		wantRow("new", skiff.ErrNotFound)
	})
}
