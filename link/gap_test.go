package link_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// withShortHistory returns a cluster whose history loseHistory can truncate.
func withShortHistory(t *testing.T) *skifftest.Cluster {
	return skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
		o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 50, time.Second, 50
	}))
}

func loseHistory(t *testing.T, dbs ...*skiff.DB) {
	for _, db := range dbs {
		for i := range 120 {
			put(t, db, "other", fmt.Sprint(i))
		}
	}
	time.Sleep(5 * time.Second) // until the snapshot
}

// runFor runs a link for some time.
func runFor(t *testing.T, d time.Duration, a, b *skiff.DB, o link.Options) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	err := link.Run(ctx, a, b, o)
	if ctx.Err() == nil {
		t.Fatal(err)
	}
}

// byFirstByte groups keys.
func byFirstByte(key []byte) []byte { return key[:1] }

// Both clusters delete a key during a gap in the history. A later write of that key replicates.
func TestWriteAfterBothDeletedDuringAGap(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, o := range map[string]link.Options{
		"key":   {Prefix: []byte("k")},
		"group": {Prefix: []byte("k"), Group: byFirstByte},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				dbs := []*skiff.DB{withShortHistory(t).Client(), withShortHistory(t).Client()}
				put(t, dbs[0], "k", "old")
				require.NoError(t, link.Sync(t.Context(), dbs[0], dbs[1], o))
				for _, db := range dbs {
					require.NoError(t, db.Delete([]byte("k"), nil))
				}
				loseHistory(t, dbs...)
				require.NoError(t, link.Sync(t.Context(), dbs[0], dbs[1], o))

				put(t, dbs[1], "k", "new")
				require.NoError(t, link.Sync(t.Context(), dbs[0], dbs[1], o))
				wantContent(t, dbs, map[string]string{"k": "new", "other": "119"})
			})
		})
	}
}

// Only a has a key when a comparison starts, and b writes it before the comparison gets there.
func TestWriteDuringComparison(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, linked := range map[string]bool{"initial sync": false, "after a gap": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				a, b := withShortHistory(t).Client(), withShortHistory(t).Client()
				o := link.Options{Prefix: []byte("k")}
				put(t, b, "k-in-b", "")
				if linked {
					require.NoError(t, link.Sync(t.Context(), a, b, o))
				}
				put(t, a, "k", "earlier")
				loseHistory(t, a)

				var written atomic.Bool
				o.Group = func(key []byte) []byte { // the comparison calls it for each key
					if string(key) == "k" && !written.Swap(true) {
						time.Sleep(time.Second) // the snapshot of b is read
						put(t, b, "k", "later")
						time.Sleep(time.Second) // a link that follows b has received the write
					}
					return nil
				}

				runFor(t, 10*time.Second, a, b, o)
				if x, y := value(t, a, "k"), value(t, b, "k"); string(x) != "later" || string(y) != "later" {
					t.Errorf("the clusters have %q and %q, want later in both", x, y)
				}
			})
		})
	}
}

// A deletion that is still in the feed keeps its time, and wins against an earlier write.
func TestPendingDeletionWins(t *testing.T) {
	testmode.OnlyFull(t)
	for name, group := range map[string]func([]byte) []byte{
		"key":   func([]byte) []byte { return nil },
		"group": byFirstByte,
	} {
		t.Run(name, func(t *testing.T) {
			clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
				put(t, dbs[0], "k", "old")
				require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{Group: group}))
				put(t, dbs[0], "k", "earlier")
				time.Sleep(time.Minute)
				put(t, dbs[1], "slow", "")
				require.NoError(t, dbs[1].Delete([]byte("k"), nil))

				var delayed atomic.Bool
				runFor(t, 10*time.Second, dbs[0], dbs[1], link.Options{Group: func(key []byte) []byte {
					if string(key) == "slow" && !delayed.Swap(true) {
						time.Sleep(5 * time.Second) // delays the changes of the second cluster
					}
					return group(key)
				}})
				wantContent(t, dbs, map[string]string{"slow": ""})
			})
		})
	}
}

// Sync delivers the initial state of a, even if b writes the same key during the comparison.
func TestSyncWithWriteDuringComparison(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		put(t, dbs[0], "k", "9")

		var written atomic.Bool
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{
			Resolve: link.Greatest,
			Group: func([]byte) []byte {
				if !written.Swap(true) {
					time.Sleep(time.Second) // the snapshot of b is read
					put(t, dbs[1], "k", "1")
				}
				return nil
			},
		}))

		wantContent(t, dbs, map[string]string{"k": "9"})
	})
}

// The link copies a key to b, and a overwrites it in a gap. The comparison does not skip it as the
// link's own write.
func TestOverwriteDuringAGap(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b := withShortHistory(t).Client(), withShortHistory(t).Client()
		put(t, a, "k", "old")
		for i := range 3 { // three parts of the snapshot, so that k is copied before the last one
			put(t, a, fmt.Sprint("k", i), string(payload.Incompressible(1<<20)))
		}

		var written atomic.Bool
		require.NoError(t, link.Sync(t.Context(), a, b, link.Options{
			Prefix: []byte("k"),
			Group: func(key []byte) []byte {
				if string(key) == "k2" && !written.Swap(true) {
					put(t, a, "k", "new")
					loseHistory(t, a)
				}
				return nil
			},
		}))

		if got := value(t, b, "k"); string(got) != "new" {
			t.Errorf("b has %q, want 'new'", got)
		}
	})
}

// A stored value has no record, since a link has missed it. A write of the other cluster does not
// wait for it.
func TestWriteMeetsMissedValue(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		put(t, dbs[0], "k", "missed")
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))

		require.NoError(t, dbs[0].Extension("link").Delete([]byte("record/k=k"), nil))
		time.Sleep(time.Minute)
		put(t, dbs[1], "k", "later")

		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))
		wantContent(t, dbs, map[string]string{"k": "later"})
	})
}

// a writes two keys of a new group, and deletes the second one in a gap. b never had the group, so
// it has not deleted it.
func TestNewGroupShrinksDuringAGap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b := withShortHistory(t).Client(), withShortHistory(t).Client()
		o := link.Options{Prefix: []byte("k"), Group: byFirstByte}
		require.NoError(t, link.Sync(t.Context(), a, b, o))
		put(t, a, "k1", "kept")

		run, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		var written atomic.Bool
		err := link.Run(run, a, b, link.Options{Prefix: o.Prefix, Group: func(key []byte) []byte {
			if string(key) == "k2" {
				stop()
			} else if !written.Swap(true) {
				time.Sleep(2 * time.Second)
				put(t, a, "k2", "temporary") // the group changes before the link has read it
			}
			return byFirstByte(key)
		}})
		if run.Err() == nil {
			t.Fatal(err)
		}

		require.NoError(t, a.Delete([]byte("k2"), nil))
		loseHistory(t, a)
		require.NoError(t, link.Sync(t.Context(), a, b, o))

		if x, y := contentOf(t, a)["k1"], contentOf(t, b)["k1"]; x != "kept" || y != "kept" {
			t.Errorf("the clusters have %q and %q, want kept in both", x, y)
		}
	})
}

// a changes a group while b deletes it, and b's tombstone expires. b never received that change, so
// the group counts as new.
func TestGroupShrinksAfterItsTombstoneExpired(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b, c := withShortHistory(t).Client(), withShortHistory(t).Client(), withShortHistory(t).Client()
		o := link.Options{Prefix: []byte("k"), Group: byFirstByte, KeepDeletions: 30 * time.Second}
		put(t, a, "k1", "kept")
		put(t, a, "k2", "temporary")
		for range 2 {
			require.NoError(t, link.Sync(t.Context(), a, b, o))
			require.NoError(t, link.Sync(t.Context(), b, c, o))
		}

		require.NoError(t, b.Delete([]byte("k1"), nil))
		require.NoError(t, b.Delete([]byte("k2"), nil))
		runFor(t, 70*time.Second, b, c, o)

		require.NoError(t, a.Delete([]byte("k2"), nil))
		loseHistory(t, a, b)

		require.NoError(t, link.Sync(t.Context(), a, b, o))
		if x, y := contentOf(t, a)["k1"], contentOf(t, b)["k1"]; x != "kept" || y != "kept" {
			t.Errorf("the clusters have %q and %q, want kept in both", x, y)
		}
	})
}

// b deletes a key before its first comparison with c, which misses it because c lacks the key too.
// When c then receives the key from a, equal records must not hide that b has deleted it.
func TestDeletionThatAComparisonMissed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b, c, o := skifftest.New(t, 1).DB(0), skifftest.New(t, 1).DB(0), skifftest.New(t, 1).DB(0),
			link.Options{Prefix: []byte("k")}
		put(t, a, "k", "v")
		syncPairs(t, o, a, b)

		require.NoError(t, b.Delete([]byte("k"), nil))
		syncPairs(t, o, b, c)
		require.NoError(t, c.Extension("link").Delete([]byte("knowledge/k"), nil)) // as if the key had arrived first
		syncPairs(t, o, a, c, c, b)

		clustertest.WantAbsent(t, c, "k")
	})
}
