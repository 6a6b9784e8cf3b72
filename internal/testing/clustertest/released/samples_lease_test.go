package released_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/node/testhook"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/lock"
)

const (
	// leaseTTL is the TTL of the samples' leases, locks and keys, as in test/keepdata.
	leaseTTL = 5 * time.Minute
	// beforeExpiry is when nothing may have expired. It leaves time for the generator and the
	// start.
	beforeExpiry = leaseTTL - time.Minute
	// afterExpiry is when the TTL must be over. A new leader can add a minute to a lease, and a key
	// can outlive its TTL by a tenth.
	afterExpiry = leaseTTL + 2*time.Minute
)

// Leases keep their keys until they expire, and can be renewed and revoked by their IDs.
func checkLeases(t *testing.T, s *sample) {
	db := s.start(t, "node").DB()
	leases, renewed := db.Leases(), fact[uint64](t, s, "renewed")

	require.NoError(t, leases.Revoke(t.Context(), fact[uint64](t, s, "revoked")))
	clustertest.MustPut(t, leases.DB(renewed), "renewed/3", "v")

	time.Sleep(beforeExpiry)
	clustertest.WantPairs(t, db, nil,
		"expiring/1=v", "expiring/2=detached", "renewed/1=v", "renewed/2=v", "renewed/3=v")
	status, err := leases.Renew(t.Context(), renewed)
	require.NoError(t, err)
	wantEqual(t, "TTL of the renewed lease", status.TTL, leaseTTL)

	time.Sleep(afterExpiry - beforeExpiry)
	clustertest.WantPairs(t, db, nil, "expiring/2=detached", "renewed/1=v", "renewed/2=v", "renewed/3=v")
	_, err = leases.Renew(t.Context(), fact[uint64](t, s, "expiring"))
	wantError(t, "renew the expired lease", err, skiff.ErrLeaseEnded)

	time.Sleep(leaseTTL)
	clustertest.WantPairs(t, db, nil, "expiring/2=detached")
}

// The leader completes an interrupted revocation, without waiting for the lease's TTL.
func checkRevocation(t *testing.T, s *sample) {
	db := s.start(t, "node").DB()

	_, err := db.Leases().Renew(t.Context(), fact[uint64](t, s, "lease"))
	wantError(t, "renew the lease", err, skiff.ErrLeaseEnded)

	time.Sleep(leaseTTL / 5)
	wantEqual(t, "number of keys", len(clustertest.KeysOf(t, db, nil)), 0)
}

// Each key expires after its own TTL, which a new write restarts.
func checkTTLs(t *testing.T, s *sample) {
	db := s.start(t, "node").DB()

	time.Sleep(beforeExpiry)
	clustertest.WantPairs(t, db, nil, "extended=v", "long=v", "permanent=plain", "short=v")
	clustertest.MustPut(t, db.WithTTL(leaseTTL), "extended", "again")

	time.Sleep(afterExpiry - beforeExpiry)
	clustertest.WantPairs(t, db, nil, "extended=again", "long=v", "permanent=plain")

	time.Sleep(afterExpiry)
	clustertest.WantPairs(t, db, nil, "permanent=plain")
}

// Keys keep their expiries, and leases their kinds.
func checkExpiries(t *testing.T, s *sample) {
	ctx, db := t.Context(), s.start(t, "node").DB()
	deadline := fact[skiff.Expiry](t, s, "deadline")
	for key, want := range map[string]skiff.Expiry{"kept": deadline, "copied": deadline, "leased": skiff.ExpiryLeased} {
		got, version := wantLabel(t, db, key)
		wantEqual(t, "expiry of "+key, got, want)
		_, err := db.KeepTTL().CompareAndSwap(ctx, []byte(key), version, []byte("again"))
		require.NoError(t, err)
	}

	for l, err := range db.Leases().All(ctx) {
		require.NoError(t, err)
		wantEqual(t, "shared lease of "+l.Key, l.Shared, l.ID != fact[uint64](t, s, "lease"))
	}

	time.Sleep(beforeExpiry)
	clustertest.WantPairs(t, db, nil, "confirmed=new", "copied=again", "kept=again", "leased=again")
	time.Sleep(afterExpiry - beforeExpiry)
	clustertest.WantPairs(t, db, nil, "confirmed=new")
}

// wantLabel checks that a read-modify-write cannot make a key permanent. It returns the key's expiry
// and version.
func wantLabel(t *testing.T, db *skiff.DB, key string) (skiff.Expiry, uint64) {
	t.Helper()
	_, version, err := db.GetVersioned(t.Context(), []byte(key))
	require.NoError(t, err)
	_, err = db.CompareAndSwap(t.Context(), []byte(key), version, nil)
	wantError(t, "swap "+key, err, skiff.ErrTTLUnspecified)

	expiry, err := db.Expiry(t.Context(), []byte(key))
	require.NoError(t, err)
	return expiry, version
}

// Keys that a release without labels has written get theirs, also if the node crashes meanwhile.
// Their deadlines stay unknown.
func TestTTLsOfReleasesAreLabeled(t *testing.T) {
	t.Parallel()
	for _, archive := range keptFiles(t, "samples/ttl.tar.gz") {
		dir := filepath.Dir(archive)
		if _, err := os.Stat(filepath.Join(dir, "expiry.tar.gz")); err == nil {
			continue // the release has labels
		}

		t.Run(filepath.Base(filepath.Dir(dir)), func(t *testing.T) {
			t.Parallel()
			inBubble(checkLabeling)(t, openSample(t, archive))
		})
	}
}

func checkLabeling(t *testing.T, s *sample) {
	var version uint64
	for _, life := range []time.Duration{0, time.Millisecond, 300 * time.Millisecond} {
		node := s.start(t, "node")
		_, version, _ = node.DB().GetVersioned(t.Context(), []byte("short"))
		time.Sleep(life)
		_ = node.Stop(testhook.Crash())
	}

	db := s.start(t, "node").DB()
	time.Sleep(5 * time.Second)
	expiry, labeledVersion := wantLabel(t, db, "short")
	wantEqual(t, "expiry", expiry, skiff.ExpiryUnknown)
	wantEqual(t, "version", labeledVersion, version)
	clustertest.MustPut(t, db.KeepTTL(), "short", "kept")
	clustertest.MustPut(t, db.KeepTTL(), "permanent", "kept")

	time.Sleep(afterExpiry)
	clustertest.WantPairs(t, db, nil, "long=v", "permanent=kept")
}

// A lock stays with its crashed holder for the TTL. It then passes to the crashed waiter, and then
// to a new process, with a higher fencing token. A semaphore keeps its number of permits.
func checkLocks(t *testing.T, s *sample) {
	db := s.start(t, "node").DB()

	second, err := lock.Try(t.Context(), db, "pool", lock.Options{Places: 2, Value: []byte("second")})
	require.NoError(t, err)
	wantEqual(t, "holders of the semaphore", holdersOf(t, db, "pool"), []string{"first", "second"})
	_, err = lock.Try(t.Context(), db, "pool", lock.Options{Places: 3})
	wantError(t, "take a third permit", err, lock.ErrTaken)
	require.NoError(t, second.Close(t.Context()))

	time.Sleep(beforeExpiry)
	wantEqual(t, "holders before the expiry", holdersOf(t, db, "job"), []string{"holder"})
	_, err = lock.Try(t.Context(), db, "job", lock.Options{})
	wantError(t, "take the held lock", err, lock.ErrTaken)

	time.Sleep(afterExpiry - beforeExpiry)
	wantEqual(t, "holders after the expiry", holdersOf(t, db, "job"), []string{"waiter"})

	ctx, cancel := context.WithTimeout(t.Context(), afterExpiry)
	defer cancel()
	jobLock, err := lock.Take(ctx, db, "job", lock.Options{})
	require.NoError(t, err)
	if old := fact[uint64](t, s, "token"); jobLock.Token() <= old {
		t.Errorf("got the fencing token %d, want more than %d", jobLock.Token(), old)
	}
	require.NoError(t, jobLock.Close(ctx))
}

func holdersOf(t *testing.T, db *skiff.DB, name string) (values []string) {
	for holders, err := range lock.Holders(t.Context(), db, name) {
		require.NoError(t, err)
		for _, holder := range holders {
			values = append(values, string(holder.Value))
		}
		break // later lists follow changes
	}
	return values
}

// restore replaces the sample's node by its backup, and starts it.
func (s *sample) restore(t *testing.T) *skiff.DB {
	file, err := os.Open(s.path("backup.skiff"))
	require.NoError(t, err)
	defer func() { _ = file.Close() }()

	require.NoError(t, os.RemoveAll(s.path("node")))
	_, err = backup.Restore(t.Context(), file, fact[string](t, s, "node"), s.path("node"))
	require.NoError(t, err)
	return s.start(t, "node").DB()
}

// The leases of 0.20.0 have no time, so a restore counts their keys' TTLs from the backup.
func TestLateRestoreOfUndatedLeases(t *testing.T) {
	t.Parallel()
	inBubble(func(t *testing.T, s *sample) {
		time.Sleep(7 * 24 * time.Hour)
		db := s.restore(t)

		time.Sleep(time.Second)
		clustertest.WantPairs(t, db, nil, "leased=v", "permanent=v")
	})(t, openSample(t, filepath.Join(recordedReleases, "0.20.0", "samples", "backup.tar.gz")))
}

// TTLs, leases and locks survive a restore, and still expire.
func checkBackup(t *testing.T, s *sample) {
	db := s.restore(t)

	time.Sleep(beforeExpiry)
	clustertest.WantPairs(t, db, nil, "leased=v", "permanent=v", "ttl=v")
	wantEqual(t, "number of holders before the expiry", len(holdersOf(t, db, "job")), 1)

	time.Sleep(afterExpiry - beforeExpiry)
	clustertest.WantPairs(t, db, nil, "permanent=v")
	wantEqual(t, "number of holders after the expiry", len(holdersOf(t, db, "job")), 0)
}
