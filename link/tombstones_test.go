package link_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// syncPairs syncs the first cluster with the second, the third with the fourth, and so on.
func syncPairs(t *testing.T, o link.Options, dbs ...*skiff.DB) {
	t.Helper()
	for i := 0; i < len(dbs); i += 2 {
		require.NoError(t, link.Sync(t.Context(), dbs[i], dbs[i+1], o))
	}
}

// A refused key holds back the knowledge of b. So b keeps a tombstone however old it is, or the
// copy of the key in c would look new.
func TestTombstoneOutlivesItsAge(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b, c, o := skifftest.New(t, 1).DB(0), withShortHistory(t).DB(0), skifftest.New(t, 1).DB(0),
			link.Options{Prefix: []byte("k")}
		syncPairs(t, o, a, b, b, c)

		put(t, b.Owners(), "k-refused", "a mirror")
		put(t, a, "k-refused", "v")
		put(t, a, "k", "v")
		if err := link.Sync(t.Context(), a, b, o); !errors.Is(err, link.ErrRefused) {
			t.Fatalf("got %v, want ErrRefused", err)
		}
		syncPairs(t, o, b, c)

		require.NoError(t, b.Delete([]byte("k"), nil))
		if err := link.Sync(t.Context(), a, b, o); !errors.Is(err, link.ErrRefused) {
			t.Fatalf("got %v, want ErrRefused", err)
		}

		require.NoError(t, link.CleanTombstones(t.Context(), b, link.Options{Prefix: o.Prefix}))
		loseHistory(t, b)
		syncPairs(t, o, b, c)

		clustertest.WantAbsent(t, b, "k")
		clustertest.WantAbsent(t, c, "k")
	})
}

// More tombstones must be retained than one pass reads. A later one is removed all the same.
func TestRetainedTombstonesDoNotBlockOthers(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const retained = 10_500
		a, b, batch := skifftest.New(t, 1).DB(0), skifftest.New(t, 1).DB(0), new(leveldb.Batch)
		for i := range retained {
			name := fmt.Sprint("old", i)
			batch.Put([]byte("record/k="+name), []byte(`{"Writes":{"X":5},"Deleted":true}`))
			batch.Put(fmt.Append(binary.BigEndian.AppendUint64([]byte("deleted/"), uint64(i)), "k="+name), []byte(name))
		}
		require.NoError(t, a.Extension("link").Write(batch, nil))

		put(t, a, "k", "v")
		syncPairs(t, link.Options{}, a, b)
		require.NoError(t, a.Delete([]byte("k"), nil))

		stop := runLink(t, a, b, link.Options{KeepDeletions: time.Second})
		time.Sleep(125 * time.Second)
		if s := stop(); s.A.Deletions != retained || len(metadata(t, a, "record/")) != retained {
			t.Errorf("%d tombstones are left, want %d", s.A.Deletions, retained)
		}
	})
}

// b has removed a tombstone. It does not store it again when the link with c finds the deletion in
// both feeds.
func TestRemovedTombstoneIsNotStoredAgain(t *testing.T) {
	testmode.OnlyFull(t)
	for name, keep := range map[string]time.Duration{"expired": time.Second, "received by all": time.Hour} {
		t.Run(name, func(t *testing.T) {
			clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
				a, b, c, o := dbs[0], dbs[1], dbs[2], link.Options{KeepDeletions: keep}
				put(t, a, "k", "v")
				syncAll(t, ctx, dbs, o)

				require.NoError(t, a.Delete([]byte("k"), nil))
				syncPairs(t, o, a, b, a, c)
				if keep == time.Hour {
					syncPairs(t, o, a, b, a, c, a, c, a, b)
				}

				time.Sleep(2 * time.Second)
				require.NoError(t, link.CleanTombstones(ctx, b, o))
				syncPairs(t, o, c, b)

				if records := metadata(t, b, "record/"); len(records) != 0 {
					t.Errorf("b has %q, want none", records)
				}
			})
		})
	}
}

// A link deletes a key in b, later than c has rewritten it. The link with c finds that deletion in
// the feed of b. It must not count as a new deletion, so b keeps the tombstone until then.
func TestReplayedDeletionIsNotNew(t *testing.T) {
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		a, b, c, o := dbs[0], dbs[1], dbs[2], link.Options{}
		put(t, a, "k", "old")
		syncAll(t, ctx, dbs, o)

		require.NoError(t, a.Delete([]byte("k"), nil))
		syncPairs(t, o, a, c, a, c)
		put(t, c, "k", "new")
		time.Sleep(5 * time.Second)

		syncPairs(t, o, a, b)
		require.NoError(t, link.CleanTombstones(ctx, b, link.Options{KeepDeletions: time.Hour}))
		syncPairs(t, o, b, c, a, b)
		wantContent(t, dbs, map[string]string{"k": "new"})
	})
}

// b receives a key through c, deletes it, and removes the tombstone. Only then does the direct link
// find the key in the feed of a. The knowledge of b shows that the key is not new.
func TestLateCopyDoesNotRestoreKey(t *testing.T) {
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		a, b, c, o := dbs[0], dbs[1], dbs[2], link.Options{}
		syncAll(t, ctx, dbs, o)

		resume := make(chan struct{})
		defer runLink(t, a, b, link.Options{
			KeepDeletions: time.Second,
			Group:         func([]byte) []byte { <-resume; return nil },
		})()
		time.Sleep(time.Second) // until the link has read the knowledge of b

		put(t, a, "k", "v")
		syncPairs(t, o, a, c, c, b)
		require.NoError(t, b.Delete([]byte("k"), nil))
		syncPairs(t, o, b, c)
		time.Sleep(2 * time.Second)
		require.NoError(t, link.CleanTombstones(ctx, b, link.Options{KeepDeletions: time.Second}))

		close(resume)
		time.Sleep(2 * time.Second)
		wantContent(t, dbs, map[string]string{})
	})
}

// A new cluster replaces the hub while a ship is away. The comparison copies no tombstones, so only
// the inherited knowledge shows that the ship's key was deleted.
func TestNewClusterKnowsEarlierDeletions(t *testing.T) {
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		hub, ship, newHub, o := dbs[0], dbs[1], dbs[2], link.Options{}
		put(t, hub, "k", "v")
		syncPairs(t, o, hub, ship)

		require.NoError(t, hub.Delete([]byte("k"), nil))
		syncPairs(t, o, hub, newHub)
		wantPlanError(t, link.Sync(ctx, ship, newHub, o))
		syncPairs(t, link.Options{Accept: true}, ship, newHub)
		wantContent(t, dbs, map[string]string{})
	})
}

// A cluster may have a stored placeholder, where its knowledge has passed a postponed write. The
// placeholder keeps that knowledge from reading as a deletion.
func TestPlaceholdersOfReleasedLinks(t *testing.T) {
	testmode.OnlyFull(t)
	for name, placeholder := range map[string]string{
		"tombstone without writes": `{"Writes":null,"Deleted":true,"Version":1}`,
		"record without a hash":    `{"Writes":null,"Version":1}`,
	} {
		t.Run(name, func(t *testing.T) {
			clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
				a, b := dbs[0], dbs[1]
				put(t, a, "k", "v")
				syncAll(t, ctx, dbs, link.Options{})

				require.NoError(t, b.Delete([]byte("k"), nil))
				put(t, b.Extension("link"), "record/k=k", placeholder)
				require.NoError(t, b.Extension("link").Delete([]byte(metadata(t, b, "progress/")[0]), nil))

				syncAll(t, ctx, dbs, link.Options{})
				wantContent(t, dbs, map[string]string{"k": "v"})
			})
		})
	}
}
