package expiry_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

var key = []byte("session/1")

// onEachHandle runs a test with a follower's handle, and with a client's.
func onEachHandle(t *testing.T, test func(*testing.T, *skifftest.Cluster, *skiff.DB)) {
	for _, kind := range []string{"follower", "client"} {
		t.Run(kind, func(t *testing.T) {
			if kind == "follower" {
				testmode.OnlyFull(t)
			}
			clustertest.Bubble(t, func(t *testing.T) {
				c := skifftest.New(t, 3)
				db := c.DB((c.WaitLeader() + 1) % 3)
				if kind == "client" {
					db = c.Client()
				}

				test(t, c, db)
				c.WantSame()
			})
		})
	}
}

func wantError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func expiryOf(t *testing.T, db *skiff.DB, key string) skiff.Expiry {
	t.Helper()
	e, err := db.Expiry(t.Context(), []byte(key))
	require.NoError(t, err)
	return e
}

func wantExpiry(t *testing.T, db *skiff.DB, key string, want skiff.Expiry) {
	t.Helper()
	if got := expiryOf(t, db, key); got != want {
		t.Fatalf("%s expires: got %v, want %v", key, got, want)
	}
}

func batchOf(keys ...string) *leveldb.Batch {
	b := new(leveldb.Batch)
	for _, key := range keys {
		b.Put([]byte(key), []byte("new"))
	}
	return b
}

var readModifyWrites = map[string]func(*testing.T, *skiff.DB) error{
	"get": func(t *testing.T, db *skiff.DB) error {
		return db.Update(t.Context(), func(tx *skiff.Tx) error {
			_, err := tx.Get(key)
			return errors.Join(err, tx.Put(key, []byte("new")))
		})
	},
	"scan": func(t *testing.T, db *skiff.DB) error {
		return db.Update(t.Context(), func(tx *skiff.Tx) error {
			for i := range 10 { // many conditions are searched, and not looped over
				_, _ = tx.Has(fmt.Append(nil, "absent/", i))
			}
			it := tx.NewIterator(util.BytesPrefix([]byte("session/")))
			for it.Next() {
			}
			return errors.Join(it.Error(), tx.Put(key, []byte("new")))
		})
	},
	"swap": func(t *testing.T, db *skiff.DB) error {
		_, version, _ := db.GetVersioned(t.Context(), key)
		_, err := db.CompareAndSwap(t.Context(), key, version, []byte("new"))
		return err
	},
	"value": func(t *testing.T, db *skiff.DB) error {
		_, err := db.WriteIf(t.Context(), batchOf(string(key)), skiff.IfValue(key, []byte("old")))
		return err
	},
	"while": func(_ *testing.T, db *skiff.DB) error {
		return db.While(skiff.IfPresent(key)).Put(key, []byte("new"), nil)
	},
}

// A read-modify-write of an expiring key fails until its handle chooses.
func TestReadModifyWrite(t *testing.T) {
	onEachHandle(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		for name, change := range readModifyWrites {
			clustertest.MustPut(t, db.WithTTL(10*time.Second), string(key), "old")
			before := expiryOf(t, db, string(key))
			err := change(t, db)
			wantError(t, name, err, skiff.ErrTTLUnspecified)
			if !errors.Is(err, skiff.ErrRejected) || !strings.Contains(err.Error(), "KeepTTL, WithTTL, WithoutTTL") {
				t.Fatalf("%s: got %v, want a rejection that names the choices", name, err)
			}
			clustertest.WantPairs(t, db, nil, "session/1=old")

			time.Sleep(8 * time.Second)
			require.NoError(t, change(t, db.KeepTTL()))
			wantExpiry(t, db, string(key), before)
			clustertest.WantPairs(t, db, nil, "session/1=new")
			time.Sleep(3 * time.Second)
			clustertest.WantPairs(t, db, nil)

			clustertest.MustPut(t, db.WithTTL(time.Second), string(key), "old")
			require.NoError(t, change(t, db.WithTTL(time.Hour)))
			time.Sleep(2 * time.Second)
			clustertest.WantPairs(t, db, nil, "session/1=new")

			clustertest.MustPut(t, db.WithTTL(time.Second), string(key), "old")
			require.NoError(t, change(t, db.WithoutTTL()))
			time.Sleep(2 * time.Second)
			wantExpiry(t, db, string(key), skiff.ExpiryNone)
		}
	})
}

func TestOtherWritesReplaceTheTTL(t *testing.T) {
	onEachHandle(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		ctx := t.Context()
		clustertest.MustPut(t, db.WithTTL(5*time.Second).Extension("user/x"), "read", "v")
		require.NoError(t, db.WithTTL(5*time.Second).Write(batchOf("put", "conditional", "blind", "deleted"), nil))

		clustertest.MustPut(t, db, "put", "new")
		_, err := db.WriteIf(ctx, batchOf("conditional"), skiff.IfPresent([]byte("blind")))
		require.NoError(t, err)
		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			_, err := tx.Get([]byte("deleted"))
			_, otherErr := tx.Extension("user/x").Get([]byte("read"))
			return errors.Join(err, otherErr, tx.Delete([]byte("deleted")), tx.Put([]byte("blind"), []byte("new")))
		}))

		time.Sleep(7 * time.Second)
		clustertest.WantPairs(t, db, nil, "blind=new", "conditional=new", "put=new")
	})
}

func TestKeepTTLRefusesAbsentKeys(t *testing.T) {
	onEachHandle(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		keep := db.KeepTTL()
		clustertest.MustPut(t, db, "permanent", "old")
		clustertest.MustPut(t, db.WithTTL(time.Minute), "expiring", "old")
		before := expiryOf(t, db, "expiring")

		wantError(t, "batch", keep.Write(batchOf("permanent", "absent"), nil), skiff.ErrTTLUnspecified)
		_, err := keep.Append(t.Context(), []byte("log/"), nil)
		wantError(t, "append", err, skiff.ErrTTLUnspecified)
		_, err = db.Expiry(t.Context(), []byte("absent"))
		wantError(t, "expiry", err, skiff.ErrNotFound)
		require.NoError(t, keep.Delete([]byte("absent"), nil))

		replace := new(leveldb.Batch)
		replace.Delete([]byte("expiring"))
		require.NoError(t, batchOf("expiring", "permanent").Replay(replace))
		require.NoError(t, keep.Write(replace, nil))
		wantExpiry(t, db, "expiring", before)
		wantExpiry(t, db, "permanent", skiff.ExpiryNone)
	})
}

// A counter that is rewritten all the time must expire, and must not delay the others of its lease.
func TestHotKeyExpires(t *testing.T) {
	testmode.OnlyFull(t)
	onEachHandle(t, func(t *testing.T, c *skifftest.Cluster, db *skiff.DB) {
		c.SetLinks(skifftest.Link{Delay: 5 * time.Millisecond})
		require.NoError(t, db.WithTTL(time.Second).Write(batchOf("cold", string(key)), nil))

		var writers sync.WaitGroup
		defer writers.Wait()
		for range 1000 {
			writers.Go(func() { _ = db.KeepTTL().Put(key, nil, nil) })
			time.Sleep(2 * time.Millisecond)
		}
		clustertest.WantPairs(t, db, nil)
	})
}

func TestKeysOfALease(t *testing.T) {
	onEachHandle(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		lease, appended, err := db.AppendLeased(t.Context(), 15*time.Second, []byte("log/"), nil)
		require.NoError(t, err)
		clustertest.MustPut(t, lease.DB(), string(key), "old")

		wantError(t, "update", readModifyWrites["get"](t, db), skiff.ErrTTLUnspecified)
		require.NoError(t, readModifyWrites["get"](t, lease.DB()))
		require.NoError(t, readModifyWrites["get"](t, db.KeepTTL()))
		time.Sleep(time.Minute)
		wantExpiry(t, db, string(key), skiff.ExpiryLeased)
		wantExpiry(t, db, string(appended), skiff.ExpiryLeased)

		require.NoError(t, lease.Close(t.Context()))
		clustertest.WantPairs(t, db, nil)
	})
}

// The record of a lease keeps its kind through checkpoints and a change of the leader.
func TestSharedLeaseCannotBeRevoked(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 3)
		ctx, db := t.Context(), c.Client()
		clustertest.MustPut(t, db.WithTTL(time.Hour), "session", "v")
		explicit, err := db.Leases().Grant(ctx, time.Hour)
		require.NoError(t, err)
		clustertest.MustPut(t, db.Leases().DB(explicit.ID), "service", "v")

		time.Sleep(time.Minute)
		c.Transfer((c.WaitLeader() + 1) % 3)
		for l, err := range db.Leases().All(ctx) {
			require.NoError(t, err)
			err = db.Leases().Revoke(ctx, l.ID)
			if shared := l.ID != explicit.ID; l.Shared != shared || errors.Is(err, skiff.ErrRejected) != shared {
				t.Errorf("%+v: revoke: %v; want only the lease of the TTL to be shared and refused", l, err)
			}
		}
		clustertest.WantPairs(t, db, nil, "session=v")
	})
}

// The caller's clock differs from the cluster's. Deadlines are by the cluster's, and a copy of one
// ends neither early nor late.
func TestWrongClockOfTheCaller(t *testing.T) {
	for _, ahead := range []time.Duration{-time.Hour, time.Hour} {
		t.Run(fmt.Sprint("cluster ahead by ", ahead), func(t *testing.T) {
			onEachHandle(t, func(t *testing.T, c *skifftest.Cluster, db *skiff.DB) {
				for _, i := range c.Members() {
					c.SetClock(i, ahead)
				}
				time.Sleep(61 * time.Second) // the leader reads the clocks once a minute

				clustertest.MustPut(t, db.WithTTL(20*time.Second), "first", "new")
				time.Sleep(500 * time.Millisecond)
				clustertest.MustPut(t, db.WithTTL(20*time.Second), "original", "new") // it reuses the lease
				expiry := expiryOf(t, db, "original")
				deadline, _ := expiry.Deadline()
				if want := time.Now().Add(ahead + 20*time.Second); deadline.Sub(want).Abs() > 100*time.Millisecond {
					t.Fatalf("got the deadline %v, want %v", deadline, want)
				}

				_, err := db.WriteIf(t.Context(), batchOf("copy"), skiff.SetExpiry([]byte("copy"), expiry))
				require.NoError(t, err)
				wantExpiry(t, db, "copy", expiry)
				now, err := db.Now(t.Context())
				require.NoError(t, err)

				time.Sleep(deadline.Sub(now) - 100*time.Millisecond)
				clustertest.WantPairs(t, db, nil, "copy=new", "first=new", "original=new")
				time.Sleep(3 * time.Second)
				clustertest.WantPairs(t, db, nil)
			})
		})
	}
}

func TestSetExpiry(t *testing.T) {
	onEachHandle(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		ctx, a, b := t.Context(), []byte("a"), []byte("b")
		require.NoError(t, db.WithTTL(time.Hour).Write(batchOf("a", "b"), nil))
		before := expiryOf(t, db, "b")

		// One key's choice does not exempt another key of the write.
		conditions := []skiff.Condition{skiff.IfPresent(a), skiff.IfPresent(b), skiff.SetExpiry(a, skiff.ExpiryNone)}
		_, err := db.WriteIf(ctx, batchOf("a", "b"), conditions...)
		if !errors.Is(err, skiff.ErrTTLUnspecified) || !strings.Contains(err.Error(), `key "b"`) {
			t.Fatalf("got %v, want ErrTTLUnspecified for b", err)
		}

		_, err = db.KeepTTL().WriteIf(ctx, batchOf("a", "b"), conditions...)
		require.NoError(t, err)
		wantExpiry(t, db, "a", skiff.ExpiryNone)
		wantExpiry(t, db, "b", before)

		_, err = db.WriteIf(ctx, batchOf("a"), skiff.SetExpiry(a, skiff.ExpiryLeased))
		wantError(t, "copy a lease", err, skiff.ErrRejected)
		wantError(t, "While", db.While(skiff.SetExpiry(a, before)).Put(a, nil, nil), skiff.ErrRejected)
	})
}

func cursorOf(t *testing.T, db *skiff.DB) skiff.Cursor {
	snapshot, err := db.GetSnapshot()
	require.NoError(t, err)
	defer snapshot.Release()

	cursor, err := snapshot.Cursor(t.Context())
	require.NoError(t, err)
	return cursor
}

func TestScansAndWatchesReportExpiries(t *testing.T) {
	onEachHandle(t, func(t *testing.T, _ *skifftest.Cluster, db *skiff.DB) {
		ctx := t.Context()
		soon, late := skiff.ExpiresAt(time.Now().Add(3*time.Second)), skiff.ExpiresAt(time.Now().Add(time.Hour))
		start := cursorOf(t, db)
		_, err := db.WriteIf(ctx, batchOf("a", "b", "c", "d"),
			skiff.SetExpiry([]byte("b"), soon), skiff.SetExpiry([]byte("c"), late))
		require.NoError(t, err)
		clustertest.MustPut(t, db.KeepTTL(), "b", "kept")

		var got []string
		add := func(c skiff.Change) { got = append(got, fmt.Sprint(string(c.Key), " ", c.Expiry, c.Expired)) }
		snapshot, err := db.GetSnapshot()
		require.NoError(t, err)
		for c, err := range snapshot.ScanVersioned(ctx, nil) {
			require.NoError(t, err)
			add(c)
		}
		snapshot.Release()

		require.NoError(t, db.Delete([]byte("c"), nil))
		written := []string{
			"a never false", fmt.Sprint("b ", soon, false), fmt.Sprint("c ", late, false), "d never false",
		}
		want := slices.Concat(written, written, []string{"b kept false", "c never false", "b never true"})
		for commit, err := range db.Watch(ctx, nil, skiff.After(start)) {
			require.NoError(t, err)
			for _, c := range commit.Changes {
				add(c)
			}
			if len(got) >= len(want) {
				break
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("got %q, want %q", got, want)
		}
	})
}

// A role needs no permission beyond those for its keys.
func TestRolesNeedOnlyTheirKeys(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1, skifftest.WithTLS())
		admin := c.DB(0)
		require.NoError(t, admin.Cluster().Grant(t.Context(), "root", skiff.Rights{Administer: true}))
		sessions := [][]byte{[]byte("session/")}
		require.NoError(t, admin.Cluster().Grant(t.Context(), "app", skiff.Rights{Read: sessions, Write: sessions}))

		db := admin.As("app")
		clustertest.MustPut(t, db.WithTTL(time.Hour), string(key), "old")
		wantError(t, "update", readModifyWrites["get"](t, db), skiff.ErrTTLUnspecified)
		require.NoError(t, readModifyWrites["get"](t, db.KeepTTL()))
		wantExpiry(t, db, string(key), expiryOf(t, admin, string(key)))

		clustertest.MustPut(t, admin, "secret", "v")
		_, err := db.Expiry(t.Context(), []byte("secret"))
		wantError(t, "expiry of another key", err, skiff.ErrDenied)
	})
}
