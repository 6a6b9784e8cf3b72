package txn_test

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// putEntries writes n keys, each with itself as its value, and returns them.
func putEntries(t testing.TB, db *skiff.DB, n int) (keys [][]byte) {
	batch := new(leveldb.Batch)
	for i := range n {
		keys = append(keys, fmt.Appendf(nil, "dir/entry-%07d", i))
		batch.Put(keys[i], keys[i])
	}
	require.NoError(t, db.Write(batch, nil))
	return keys
}

// wantValues tells nil from an empty value.
func wantValues(t *testing.T, got, want [][]byte, err error) {
	t.Helper()
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("got %d values and %v, want %d; the first are %.20q", len(got), err, len(want), got[:min(len(got), 6)])
	}
}

// The keys need several requests, and the values several replies.
func TestGetMany(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, _ *clustertest.Cluster, db *skiff.DB) {
		const empty, large, absent, repeated, deleted, written = 0, 1, 2, 3, 4, 5
		keys := putEntries(t, db, 5000)
		keys[repeated] = keys[len(keys)-1]
		want := slices.Clone(keys)
		want[empty], want[large], want[absent] = []byte{}, make([]byte, protocol.MaxScanBytes+1), nil
		require.NoError(t, errors.Join(db.Put(keys[empty], nil, nil), db.Put(keys[large], want[large], nil), db.Delete(keys[absent], nil)))
		got, err := db.GetMany(t.Context(), keys...)
		wantValues(t, got, want, err)

		tr := clustertest.MustOpen(t, db)
		require.NoError(t, errors.Join(tr.Delete(keys[deleted], nil), tr.Put(keys[written], nil, nil)))
		want[deleted], want[written] = nil, []byte{}
		require.NoError(t, db.Put(keys[absent], nil, nil)) // after the snapshot
		got, err = tr.GetMany(keys...)
		wantValues(t, got, want, err)
		if err := tr.Commit(); !errors.Is(err, skiff.ErrConflict) {
			t.Errorf("got %v, want a conflict on the absent key", err)
		}
		if _, err := tr.GetMany(keys...); !errors.Is(err, skiff.ErrTransactionDone) {
			t.Errorf("after the commit: got %v, want ErrTransactionDone", err)
		}
	})
}

func TestRoundTripsOfGetMany(t *testing.T) {
	t.Parallel()
	const roundTrip = 2 * time.Millisecond
	clustertest.Bubble(t, func(t *testing.T) {
		n, network := clustertest.StartSingleNode(t, t.Context(), nil)
		db, err := skiff.Dial(t.Context(), []string{n.Address()}, skiff.DialOptions{Transport: network.Host("app")})
		require.NoError(t, err)
		defer db.Close()
		keys := putEntries(t, db, 1000)
		network.SetLinks(memnet.Link{Delay: roundTrip / 2})

		begun := time.Now()
		got, err := db.GetMany(t.Context(), keys...)
		wantValues(t, got, keys, err)
		if time.Since(begun) > roundTrip {
			t.Errorf("got %d round trips, want 1", time.Since(begun)/roundTrip)
		}
	})
}

func getTogether(t testing.TB, db *skiff.DB, keys [][]byte) {
	if _, err := db.GetMany(t.Context(), keys...); err != nil {
		t.Fatal(err)
	}
}

func getEach(t testing.TB, db *skiff.DB, keys [][]byte) {
	for _, key := range keys {
		if _, err := db.Get(key, nil); err != nil {
			t.Fatal(err)
		}
	}
}

// Allocations stand for the CPU time, which is noisy.
func TestEmbeddedGetManyUsesTheValueCache(t *testing.T) { // not in parallel: it counts allocations
	clustertest.Bubble(t, func(t *testing.T) {
		db := skifftest.New(t, 1).DB(0).WithConsistency(skiff.StaleReads)
		keys := putEntries(t, db, 2000)
		require.NoError(t, db.CompactRange(util.Range{}))
		synctest.Wait() // for the node's own writes
		many := testing.AllocsPerRun(3, func() { getTogether(t, db, keys) })
		each := testing.AllocsPerRun(3, func() { getEach(t, db, keys) })
		if many > 3*each {
			t.Errorf("GetMany allocates %.0f times, want at most three times the %.0f of gets", many, each)
		}
	})
}

func TestGetManyNeedsPermissionForEachKey(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, authority := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"reader": {Read: clustertest.Prefixes("dir/")}})
		keys := putEntries(t, c.Node(0).DB(), 2)
		for _, db := range []*skiff.DB{c.As(authority, "reader"), c.Node(0).DB().As("reader")} {
			got, err := db.GetMany(t.Context(), keys...)
			wantValues(t, got, keys, err)
			if got, err := db.GetMany(t.Context(), keys[0], []byte("secret")); got != nil || !errors.Is(err, skiff.ErrDenied) {
				t.Errorf("got %q, %v, want only ErrDenied", got, err)
			}
		}
	})
}

// The nodes check one condition for a scan, however many keys it has passed. Each change is followed
// by more writes than they remember, so the transaction reads its range again.
func TestLongScanCanCommit(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		db := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.MaxReadSet = 1000 })).Client()
		keys := putEntries(t, db, 3000)

		for name, change := range map[string]func() error{
			"none":      func() error { return nil },
			"overwrite": func() error { return db.Put(keys[6], nil, nil) },
			"delete":    func() error { return db.Delete(keys[7], nil) },
			"replace":   func() error { return errors.Join(db.Delete(keys[8], nil), db.Put([]byte("dir/new"), nil, nil)) },
		} {
			tr := clustertest.MustOpen(t, db)
			it := tr.NewKeyIterator(util.BytesPrefix([]byte("dir/")), nil)
			for it.Next() {
				if len(it.Value()) > 0 {
					t.Fatalf("a key iterator has the value %q", it.Value())
				}
			}
			require.NoError(t, errors.Join(it.Error(), tr.Put([]byte("count"), nil, nil), change()))
			it.Release()

			const remembered, keySize = 2 * 4 << 20, 60_000 // bytes
			for i := range remembered/keySize + 10 {
				require.NoError(t, db.Delete(fmt.Appendf(nil, "other/%*d", keySize, i), nil))
			}

			if err := tr.Commit(); name == "none" && err != nil || name != "none" && !errors.Is(err, skiff.ErrConflict) {
				t.Errorf("change %q: got %v, want success without a change, and ErrConflict with one", name, err)
			}
		}
	})
}
