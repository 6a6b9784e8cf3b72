package txn_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// readSets lists reads, and whether they fit a read set of 100 bytes. The keys a/0 to a/9 exist.
var readSets = []struct {
	name string
	read func(tx *skiff.Tx) error
	fits bool
}{
	{"nothing", readKeys(), true},
	{"below", readKeys("a/0", "a/1", "a/2", "a/3", "longer"), true}, // 98 bytes
	{"at the limit, of keys", readKeys("a/0", "a/1", "a/2", "a/3", "absent 8"), true},
	{"above the limit, of keys", readKeys("a/0", "a/1", "a/2", "a/3", "absent  9"), false},
	{"one key, many times", readKeys(strings.Split(strings.Repeat("a/0 ", 100), " ")...), true},
	{"at the limit, of a range", readRange("a/", "a/2"+strings.Repeat("0", 63)), true}, // only its bounds count
	{"above the limit, of a range", readRange("a/", "a/2"+strings.Repeat("0", 64)), false},
	{"one range, many times", clustertest.InOrder(readRange("a/0", "a/3"), readRange("a/0", "a/3"), readRange("a/1", "a/2")), true},
	{"all", readRange("", "z"), true},
}

func readKeys(keys ...string) func(*skiff.Tx) error {
	return func(tx *skiff.Tx) error {
		for _, key := range keys {
			if _, err := tx.Get([]byte(key)); err != nil && err != leveldb.ErrNotFound {
				return err
			}
		}
		return nil
	}
}

func readRange(start, limit string) func(*skiff.Tx) error {
	return func(tx *skiff.Tx) error {
		it := tx.NewIterator(&util.Range{Start: []byte(start), Limit: []byte(limit)})
		defer it.Release()
		for it.Next() {
		}
		return it.Error()
	}
}

// TestReadSetLimit checks that a transaction whose read set is too large can still read, but not
// commit writes. Without writes there is no limit.
func TestReadSetLimit(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.InMemory, o.MaxReadSet = true, 100 })
		local, client := c.Node(0).DB(), dialWithReadSet(t, c, 100)
		for i := range 10 {
			clustertest.MustPut(t, local, fmt.Sprintf("a/%d", i), "v")
		}

		for name, db := range map[string]*skiff.DB{"local": local, "client": client} {
			for _, r := range readSets {
				option := "100 bytes (MaxReadSet)"
				if r.fits {
					option = ""
				}

				err := db.Update(clustertest.Context(t), func(tx *skiff.Tx) error {
					return errors.Join(r.read(tx), tx.Put([]byte("written"), nil))
				})
				clustertest.WantTooLarge(t, name+", "+r.name, err, option)
				if has, err := local.Has([]byte("written"), nil); has != r.fits || err != nil {
					t.Errorf("%s, %s: the key was written: %v, %v, want %v", name, r.name, has, err, r.fits)
				}
				require.NoError(t, local.Delete([]byte("written"), nil))
			}

			for op, run := range map[string]func(context.Context, func(*skiff.Tx) error) error{"Update": db.Update, "View": db.View} {
				for range 3 {
					err := run(clustertest.Context(t), func(tx *skiff.Tx) error {
						if n, err := countKeys(tx, "a/"); n != 10 || err != nil {
							t.Errorf("%s, %s: %d keys, %v, want 10", name, op, n, err)
						}
						return readKeys("a/0", "a/5", "x", "yy", "zzz", "a/9")(tx)
					})
					if err != nil {
						t.Errorf("%s, %s that writes nothing: %v", name, op, err)
					}
				}
			}
		}
	})
}

// TestNodeChecksReadSetLimit checks that the node enforces its own limit on a client with a higher
// limit, both for transactions and for conditional writes.
func TestNodeChecksReadSetLimit(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(o *skiff.Options) { o.InMemory, o.MaxReadSet = true, 100 })
		client := dialWithReadSet(t, c, 1<<20)
		for i := range 10 {
			clustertest.MustPut(t, client, fmt.Sprintf("a/%d", i), "v")
		}

		for name, read := range map[string]func(*skiff.Tx) error{
			"many keys":              readKeys("1", "2", "3", "4", "5", "6"),
			"a range with long ends": readRange(strings.Repeat("a", 50), strings.Repeat("b", 50)),
			"one long key":           readKeys(strings.Repeat("a", 100)),
		} {
			err := client.Update(clustertest.Context(t), func(tx *skiff.Tx) error {
				return errors.Join(read(tx), tx.Put([]byte("written"), nil))
			})
			clustertest.WantTooLarge(t, name, err, "100 bytes (MaxReadSet)")
		}

		var conditions []skiff.Condition
		for i := range 6 {
			conditions = append(conditions, skiff.IfPresent(fmt.Appendf(nil, "a/%d", i)))
		}
		for _, db := range []*skiff.DB{c.Node(0).DB(), client} {
			_, err := db.WriteIf(clustertest.Context(t), nil, conditions...)
			clustertest.WantTooLarge(t, "WriteIf", err, "100 bytes (MaxReadSet)")
			if _, err := db.WriteIf(clustertest.Context(t), nil, conditions[:5]...); err != nil {
				t.Error(err)
			}
		}

		clustertest.WantAbsent(t, client, "written")
	})
}

func dialWithReadSet(t *testing.T, c *clustertest.Cluster, max int) *skiff.DB {
	t.Helper()
	o := clustertest.ClientOptions(c)
	o.MaxReadSet = max
	db, err := skiff.Dial(clustertest.Context(t), c.Addrs, o)
	require.NoError(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}
