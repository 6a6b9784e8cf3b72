package data_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// versionOf returns the version of a key, 0 if it does not exist.
func versionOf(t testing.TB, db *skiff.DB, key string) uint64 {
	t.Helper()
	_, version, err := db.GetVersioned(clustertest.Context(t), []byte(key))
	if err != nil && err != leveldb.ErrNotFound {
		t.Fatal(err)
	}
	return version
}

// TestConditions checks that a batch is applied only if all its conditions hold, and otherwise not
// at all. The database has a=1 and b=2; conditions gets the version of a.
func TestConditions(t *testing.T) {
	a, b, x := []byte("a"), []byte("b"), []byte("x")
	one, two := []byte("1"), []byte("2")
	tests := []struct {
		name       string
		conditions func(version uint64) []skiff.Condition
		violated   string // text in the error; empty if all conditions hold
	}{
		{"none", all(), ""},
		{"absent", all(skiff.IfAbsent(x)), ""},
		{"absent, and it is there", all(skiff.IfAbsent(a)), `key "a" exists`},
		{"present", all(skiff.IfPresent(a)), ""},
		{"present, and it is not there", all(skiff.IfPresent(x)), `key "x" does not exist`},
		{"value", all(skiff.IfValue(a, one)), ""},
		{"another value", all(skiff.IfValue(a, two)), `key "a" has another value`},
		{"the value of a key that is not there", all(skiff.IfValue(x, nil)), `key "x" has another value or none`},
		{"version", func(v uint64) []skiff.Condition { return []skiff.Condition{skiff.IfVersion(a, v)} }, ""},
		{
			"another version",
			func(v uint64) []skiff.Condition { return []skiff.Condition{skiff.IfVersion(a, v+1)} },
			`key "a" is not of version`,
		},
		{"several", all(skiff.IfValue(b, two), skiff.IfAbsent(x), skiff.IfPresent(a)), ""},
		{
			"several, and the last does not hold",
			all(skiff.IfValue(b, two), skiff.IfPresent(a), skiff.IfPresent(x)),
			`key "x" does not exist`,
		},
	}

	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		for _, test := range tests {
			require.NoError(t, errors.Join(clustertest.Wipe(db), clustertest.PutKey("a", "1")(db), clustertest.PutKey("b", "2")(db)))

			var batch leveldb.Batch
			batch.Put([]byte("done"), []byte("v"))
			batch.Delete(b)
			version, err := db.WriteIf(clustertest.Context(t), &batch, test.conditions(versionOf(t, db, "a"))...)

			if test.violated == "" {
				if err != nil || version == 0 || versionOf(t, c.Node(0).DB(), "done") != version {
					t.Errorf("%s: got version %d, %v, want success and the nonzero version of the key done", test.name, version, err)
				}
				clustertest.WantPairs(t, db, nil, "a=1", "done=v")
				continue
			}
			if !errors.Is(err, skiff.ErrConflict) || !strings.Contains(err.Error(), test.violated) || version != 0 {
				t.Errorf("%s: got %d, %v; want a conflict that says: %s", test.name, version, err, test.violated)
			}
			clustertest.WantPairs(t, db, nil, "a=1", "b=2")
		}
	})
}

func all(conditions ...skiff.Condition) func(uint64) []skiff.Condition {
	return func(uint64) []skiff.Condition { return conditions }
}

func TestCompareAndSwap(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		ctx, key := clustertest.Context(t), []byte("k")
		if value, version, err := db.GetVersioned(ctx, key); value != nil || version != 0 || err != leveldb.ErrNotFound {
			t.Fatalf("absent key: got %q, %d, %v, want version 0 and ErrNotFound", value, version, err)
		}

		first, err := db.CompareAndSwap(ctx, key, 0, []byte("1"))
		require.NoError(t, err)
		if _, err := db.PutIfAbsent(ctx, key, []byte("x")); !errors.Is(err, skiff.ErrConflict) {
			t.Errorf("put if absent: got %v, want ErrConflict", err)
		}
		if _, err := db.CompareAndSwap(ctx, key, 0, []byte("x")); !errors.Is(err, skiff.ErrConflict) {
			t.Errorf("absent: got %v, want ErrConflict", err)
		}

		second, err := db.CompareAndSwap(ctx, key, first, []byte("1")) // writing the same value changes the version too
		if err != nil || second <= first {
			t.Fatalf("got version %d, want more than %d; error: %v", second, first, err)
		}
		if _, err := db.CompareAndSwap(ctx, key, first, []byte("x")); !errors.Is(err, skiff.ErrConflict) {
			t.Errorf("an old version: got %v, want ErrConflict", err)
		}

		for i := range c.Nodes {
			if value, version, err := c.Node(i).DB().GetVersioned(ctx, key); string(value) != "1" || version != second || err != nil {
				t.Errorf("node %d: got %q at version %d, %v, want \"1\" at version %d", i, value, version, err, second)
			}
		}

		require.NoError(t, db.Delete(key, nil))
		third, err := db.PutIfAbsent(ctx, key, nil)
		if err != nil || third <= second {
			t.Errorf("got version %d, want more than %d; error: %v", third, second, err)
		}
	})
}

// TestConditionsCopyTheirKeys changes the caller's slices after the call.
func TestConditionsCopyTheirKeys(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, clustertest.InMemory)
		key, value := []byte("a"), []byte("1")
		conditions := []skiff.Condition{skiff.IfAbsent(key), skiff.IfVersion(key, 0)}
		key[0] = 'b'
		clustertest.MustPut(t, c.Node(0).DB(), "b", "2")
		if _, err := c.Node(0).DB().WriteIf(clustertest.Context(t), nil, conditions...); err != nil {
			t.Error(err)
		}

		conditions = []skiff.Condition{skiff.IfPresent(key), skiff.IfValue(key, append(value[:0], '2'))}
		key[0], value[0] = 'x', 'x'
		if _, err := c.Node(0).DB().WriteIf(clustertest.Context(t), nil, conditions...); err != nil {
			t.Error(err)
		}
	})
}

// TestAppendOrder checks that an Append which starts after another Append has returned, on any
// node, gets a greater key. Concurrent Appends get distinct keys.
func TestAppendOrder(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		prefix := []byte("events/")
		var last []byte
		for i, db := range append(clustertest.Handles(c), clustertest.Handles(c)...) {
			key, err := db.Append(clustertest.Context(t), prefix, fmt.Append(nil, i))
			require.NoError(t, err)
			if !bytes.HasPrefix(key, prefix) || len(key) != len(prefix)+20 || bytes.Compare(key, last) <= 0 {
				t.Errorf("got key %q, want the prefix and 20 digits, after %q", key, last)
			}
			clustertest.WantValue(t, db, string(key), fmt.Sprint(i))
			last = key
		}

		var mu sync.Mutex
		var want []string
		var writers sync.WaitGroup
		for i := range 24 {
			db := clustertest.Handles(c)[i%3]
			writers.Go(func() {
				var last []byte
				for j := range 20 {
					value := fmt.Sprintf("%d-%d", i, j)
					key, err := db.Append(clustertest.Context(t), prefix, []byte(value))
					if err != nil || bytes.Compare(key, last) <= 0 {
						t.Errorf("got key %q, want one after %q; error: %v", key, last, err)
					}
					last = key
					mu.Lock()
					want = append(want, fmt.Sprintf("%s=%s", key, value))
					mu.Unlock()
				}
			})
		}

		writers.Wait()
		slices.Sort(want)
		after := &util.Range{Start: append(last, 0), Limit: util.BytesPrefix(prefix).Limit}
		clustertest.WantPairs(t, clustertest.Handles(c)[0], after, want...)
	})
}
