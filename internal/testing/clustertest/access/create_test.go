package access_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/outbox"
)

// A role with only the Create permission can add keys, but cannot read, overwrite or delete them.
func TestRightToCreate(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 3, map[string]skiff.Rights{"till": {Create: clustertest.Prefixes("event/")}})
		member := c.Node(0).DB()
		clustertest.MustPut(t, member, "event/old", "v")
		ctx := clustertest.Context(t)
		batch := func(keys ...string) *leveldb.Batch {
			b := new(leveldb.Batch)
			for _, k := range keys {
				b.Put([]byte(k), []byte("v"))
			}
			return b
		}
		for name, db := range map[string]*skiff.DB{"client": c.As(a, "till"), "node": c.Node(1).DB().As("till")} {
			key := func(k string) []byte { return []byte("event/" + name + k) }
			lease, err := db.NewLease(ctx, time.Minute)
			require.NoError(t, err)
			for _, test := range []struct {
				what    string
				do      func() error
				missing string // text that the error must contain; empty: no error
			}{
				{"append", func() error { _, err := db.Append(ctx, []byte("event/"), nil); return err }, ""},
				{"put if absent", func() error { _, err := db.PutIfAbsent(ctx, key("1"), nil); return err }, ""},
				{"two puts if absent", func() error {
					_, err := db.WriteIf(ctx, batch(string(key("2")), string(key("3"))), skiff.IfAbsent(key("2")), skiff.IfAbsent(key("3")))
					return err
				}, ""},
				{"one of two puts", func() error {
					_, err := db.WriteIf(ctx, batch(string(key("4")), "event/old"), skiff.IfAbsent(key("4")))
					return err
				}, `may not write key "event/old"`},
				{
					"elsewhere",
					func() error { _, err := db.PutIfAbsent(ctx, []byte("price/1"), nil); return err },
					`may not create key "price/1"`,
				},
				{"put", func() error { return db.Put(key("5"), nil, nil) }, "may not write key"},
				{"delete", func() error { return db.Delete([]byte("event/old"), nil) }, `may not write key "event/old"`},
				{"get", func() error { _, err := db.Get([]byte("event/old"), nil); return err }, `may not read key "event/old"`},
				{"a condition on another key", func() error {
					_, err := db.WriteIf(ctx, batch(string(key("6"))),
						skiff.IfAbsent(key("6")), skiff.IfValue([]byte("event/old"), []byte("guess")))
					return err
				}, `may not read key "event/old"`},
				{"with a lease", func() error {
					_, err := lease.DB().PutIfAbsent(ctx, key("7"), nil)
					return err
				}, `7", which a lease or a TTL would delete`},
				{"with a TTL", func() error {
					_, err := db.WithTTL(time.Minute).PutIfAbsent(ctx, key("8"), nil)
					return err
				}, `8", which a lease or a TTL would delete`},
			} {
				err := test.do()
				switch denied := errors.Is(err, skiff.ErrDenied); {
				case test.missing == "" && err != nil:
					t.Errorf("%s, %s: %v", name, test.what, err)
				case test.missing != "" && (!denied || !strings.Contains(err.Error(), test.missing)):
					t.Errorf("%s, %s: %v, want one with %s", name, test.what, err, test.missing)
				}
			}
			if _, err := db.PutIfAbsent(ctx, []byte("event/old"), []byte("other")); !errors.Is(err, skiff.ErrConflict) {
				t.Errorf("%s overwrites: got %v, want ErrConflict", name, err)
			}
			require.NoError(t, lease.Close(ctx))
		}
		clustertest.WantValue(t, member, "event/old", "v")

		root := member.Cluster()
		require.NoError(t, root.Revoke(ctx, "till", skiff.Rights{Create: clustertest.Prefixes("event/")}))
		if _, err := c.As(a, "till").PutIfAbsent(ctx, []byte("event/late"), nil); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("without permission: %v, want ErrDenied", err)
		}
		roles, err := root.Roles(ctx)
		if err != nil || len(roles) != 2 || len(roles[1].Create) != 0 {
			t.Errorf("got roles %+v, %v, want two, the second without the create permission", roles, err)
		}
	})
}

// An outbox needs more than the Create permission, because it overwrites a key to record its
// delivery position.
func TestOutboxNeedsMoreThanCreatePermission(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"till": {Create: clustertest.Prefixes("event/")}})
		box, err := outbox.Open(t.TempDir(), func(ctx context.Context) (*skiff.DB, error) {
			return skiff.Dial(ctx, c.Addrs, skiff.DialOptions{Transport: c.Net.Host("till"), TLS: a.Files(a.Client("till", time.Hour))})
		}, outbox.Options{Prefix: []byte("event/")})
		require.NoError(t, err)
		defer box.Close() //nolint:errcheck // the test is over

		_, err = box.Put(clustertest.Context(t), []byte("v"))
		require.NoError(t, err)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := box.Flush(ctx); !errors.Is(err, skiff.ErrDenied) ||
			!strings.Contains(err.Error(), `needs write permission for all keys that begin with "event/"`) {
			t.Errorf("flush: got %v, want ErrDenied that names the missing write permission", err)
		}
	})
}
