// Package lease_test tests leases through the public API.
package lease_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// Revoking a lease deletes all keys written through it, by any method. Keys that were overwritten
// without the lease are kept.
func TestRevokeDeletesLeasedKeys(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		ctx := clustertest.Context(t)
		l, err := db.NewLease(ctx, time.Minute)
		require.NoError(t, err)
		leased := l.DB()
		var appended []byte

		for name, write := range map[string]func() error{
			"put": func() error { return leased.Put([]byte("put"), nil, nil) },
			"batch": func() error {
				var b leveldb.Batch
				b.Put([]byte("batch/1"), nil)
				b.Put([]byte("batch/2"), nil)
				b.Delete([]byte("old"))
				return leased.Write(&b, nil)
			},
			"append": func() (err error) {
				appended, err = leased.Append(ctx, []byte("append/"), nil)
				return err
			},
			"transaction": func() error {
				return leased.Update(ctx, func(tx *skiff.Tx) error { return tx.Put([]byte("transaction"), nil) })
			},
			"extension": func() error { return leased.Extension("x").Put([]byte("k"), nil, nil) },
			"overwritten": func() error {
				return errors.Join(leased.Put([]byte("stays"), nil, nil), db.Put([]byte("stays"), []byte("other"), nil))
			},
		} {
			if err := write(); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}

		if has, err := db.Has(appended, nil); !has || err != nil {
			t.Errorf("has the appended key %q: got %v, %v, want true", appended, has, err)
		}

		require.NoError(t, l.Close(ctx))
		clustertest.WantPairs(t, db, nil, "stays=other")
		if has, err := db.Extension("x").Has([]byte("k"), nil); has || err != nil {
			t.Errorf("has the extension's key after the revocation: got %v, %v, want false", has, err)
		}

		if err := leased.Put([]byte("late"), nil, nil); !errors.Is(err, skiff.ErrLeaseEnded) || !errors.Is(err, skiff.ErrRejected) {
			t.Errorf("a write through a revoked lease: got %v, want ErrLeaseEnded and ErrRejected", err)
		}

		if err := l.Close(ctx); err != nil {
			t.Errorf("closed again: %v", err)
		}
		if l.Context().Err() == nil {
			t.Error("the context of a closed lease is not canceled")
		}
	})
}

// A lease survives leader changes while its holder keeps it alive.
func TestLeaseSurvivesLeaderChanges(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		c.WaitReady()
		db := c.Client()
		ctx := t.Context()

		l, err := db.NewLease(ctx, 10*time.Second)
		require.NoError(t, err)
		require.NoError(t, l.DB().Put([]byte("here"), nil, nil))

		for range 3 {
			leader := c.WaitLeader()
			c.Kill(leader)
			time.Sleep(20 * time.Second)
			c.Restart(leader)
			c.WaitReady()
		}

		if l.Context().Err() != nil {
			t.Fatalf("the lease has expired: %v", l.Context().Err())
		}
		if has, err := db.Has([]byte("here"), nil); !has || err != nil {
			t.Fatalf("has the leased key: got %v, %v, want true", has, err)
		}
		if err := l.Close(ctx); err != nil {
			t.Error(err)
		}
	})
}

// A key written with a TTL lives for that time, and at most a tenth longer. Rewriting it with a TTL
// restarts the time, and rewriting it without a TTL makes it permanent.
func TestWithTTL(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		c.WaitReady()
		db := c.Client()
		short := db.WithTTL(10 * time.Minute)

		put := func(db *skiff.DB, keys ...string) {
			for _, key := range keys {
				clustertest.MustPut(t, db, key, "")
			}
		}

		put(short, "goes", "again", "stays")
		time.Sleep(9 * time.Minute)
		clustertest.WantPairs(t, db, nil, "again=", "goes=", "stays=")

		put(short, "again")
		put(db, "stays")
		time.Sleep(59 * time.Second)
		clustertest.WantPairs(t, db, nil, "again=", "goes=", "stays=")

		time.Sleep(time.Minute + 2*time.Second)
		clustertest.WantPairs(t, db, nil, "again=", "stays=")
		time.Sleep(10 * time.Minute)
		clustertest.WantPairs(t, db, nil, "stays=")

		c.Kill(0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := short.WithContext(ctx).Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrNotApplied) ||
			!errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a write without a leader that could give a lease: got %v, want ErrNotApplied and DeadlineExceeded", err)
		}
	})
}

// A TTL below a second is refused, even if an existing lease would expire at the right time.
func TestTooShortTTL(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		c.WaitReady()
		db := c.Client()
		clustertest.MustPut(t, db.WithTTL(time.Second), "k", "")
		time.Sleep(525 * time.Millisecond)
		if err := db.WithTTL(500*time.Millisecond).Put([]byte("k"), nil, nil); !errors.As(err, new(*skiff.OptionError)) {
			t.Errorf("half a second: got %v, want an OptionError", err)
		}
	})
}

// Keys that all expire at midnight share leases, although each has a different TTL. That matters
// because the number of leases in a cluster is limited.
func TestKeysUntilMidnight(t *testing.T) {
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		// Heartbeats would take nearly all the CPU time of this simulated day.
		c := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.HeartbeatTimeout = time.Minute }))
		c.WaitReady()
		db := c.Client()

		midnight := time.Now().Add(24 * time.Hour)
		written := 0
		for time.Until(midnight) > time.Minute {
			clustertest.MustPut(t, db.WithTTL(time.Until(midnight)), fmt.Sprintf("%04d", written), "")
			written++
			time.Sleep(5 * time.Minute)
		}

		leases := 0
		for _, err := range db.Leases().All(t.Context()) {
			require.NoError(t, err)
			leases++
		}
		if leases > 20 {
			t.Errorf("%d keys have %d leases, want at most 20", written, leases)
		}

		if n := len(clustertest.KeysOf(t, db, nil)); n != written {
			t.Errorf("before midnight %d keys are left, want all %d", n, written)
		}
	})
}

// To use a lease, a client needs permissions only for its keys. It can use a lease whose ID it
// knows, but cannot list leases.
func TestPermissions(t *testing.T) {
	c, authority := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{
		"root": {Administer: true}, "mail": {Write: clustertest.Prefixes("mail/")},
	})
	ctx := clustertest.Context(t)
	mail, root := c.As(authority, "mail"), c.As(authority, "root")
	l, err := mail.NewLease(ctx, time.Minute)
	require.NoError(t, err)
	defer l.Close(ctx) //nolint:errcheck // a second time

	if err := l.DB().Put([]byte("mail/1"), nil, nil); err != nil {
		t.Error(err)
	}
	if err := l.DB().Put([]byte("other"), nil, nil); !errors.Is(err, skiff.ErrDenied) {
		t.Errorf("another key: got %v, want ErrDenied", err)
	}
	for _, key := range []string{"x", "u12345678", "a12345678"} {
		if err := mail.Extension("skiff/leases").Put([]byte(key), []byte("much"), nil); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("%s, which is for the cluster: got %v, want ErrDenied", key, err)
		}
	}

	count := func(db *skiff.DB) (n int, failed error) {
		for _, err := range db.Leases().All(ctx) {
			if err != nil {
				return n, err
			}
			n++
		}
		return n, nil
	}
	if _, err := count(mail); !errors.Is(err, skiff.ErrDenied) {
		t.Errorf("listing leases without being an admin: got %v, want ErrDenied", err)
	}
	if n, err := count(root); n != 1 || err != nil {
		t.Errorf("an admin lists %d leases, %v, want 1", n, err)
	}

	if err := l.Close(ctx); err != nil {
		t.Error(err)
	}
	if _, err := mail.Leases().Renew(ctx, l.ID()); !errors.Is(err, skiff.ErrLeaseEnded) {
		t.Errorf("renewing a revoked lease: got %v, want ErrLeaseEnded", err)
	}
}
