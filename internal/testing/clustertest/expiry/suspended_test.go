package expiry_test

import (
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/hook"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

var suspendedTTLs = hook.Get[hook.SuspendedTTLs[*skiff.DB, skiff.Change, skiff.Expiry, skiff.Condition]]()

// A key under an owned prefix outlives its lease. It can expire once the owner is gone.
func TestTTLOfOwnedKeyIsSuspended(t *testing.T) {
	onEachHandle(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		require.NoError(t, db.WithTTL(time.Second).Write(batchOf("free", "owned/k"), nil))
		clustertest.MustPut(t, db.Owners(), "owned/", "me")
		before := expiryOf(t, db, "owned/k")
		time.Sleep(5 * time.Second)

		require.NoError(t, suspendedTTLs.Release(db, t.Context(), []skiff.Change{{Key: []byte("owned/k")}}))
		clustertest.WantPairs(t, db, nil, "owned/k=new")
		wantExpiry(t, db, "owned/k", before)

		require.NoError(t, db.Owners().Delete([]byte("owned/"), nil))
		require.NoError(t, suspendedTTLs.Release(db, t.Context(), []skiff.Change{{Key: []byte("owned/k"), Expiry: before}}))
		time.Sleep(2 * time.Second)
		clustertest.WantPairs(t, db, nil)
	})
}

func TestReleaseChangesOnlySuspendedTTLs(t *testing.T) {
	onEachHandle(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		ctx, past := t.Context(), skiff.ExpiresAt(time.Now().Add(-time.Hour))
		expiries := map[string]skiff.Expiry{"suspended": past, "kept": past, "permanent": past, "renewed": past}
		_, err := suspendedTTLs.Write(db, ctx, batchOf("suspended", "kept", "permanent", "renewed"), expiries)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		wantExpiry(t, db, "suspended", past)

		clustertest.MustPut(t, db.KeepTTL(), "kept", "changed")
		clustertest.MustPut(t, db, "permanent", "changed")
		clustertest.MustPut(t, db.WithTTL(time.Hour), "renewed", "changed")
		keys := []skiff.Change{{Key: []byte("absent"), Expiry: past}}
		for key := range expiries {
			keys = append(keys, skiff.Change{Key: []byte(key), Expiry: past})
		}
		require.NoError(t, suspendedTTLs.Release(db, ctx, keys))

		time.Sleep(2 * time.Second)
		clustertest.WantPairs(t, db, nil, "permanent=changed", "renewed=changed")
	})
}
