package link_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
)

func TestLargeConflict(t *testing.T) {
	testmode.OnlyDeep(t)
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		put(t, dbs[0], "k", strings.Repeat("x", 7<<20))
		put(t, dbs[1], "k", strings.Repeat("y", 7<<20))
		if err := link.Sync(ctx, dbs[0], dbs[1], link.Options{Accept: true}); err != nil {
			t.Error(brief(err))
		}
	})
}

func TestKeepBothTooLarge(t *testing.T) {
	testmode.OnlyDeep(t)
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		put(t, dbs[0], "k", strings.Repeat("x", 7<<19))
		put(t, dbs[1], "k", strings.Repeat("y", 7<<19))
		if err := link.Sync(ctx, dbs[0], dbs[1], link.Options{Accept: true, Resolve: link.KeepBoth}); err != nil {
			t.Error(brief(err))
		}
	})
}

func TestLongKey(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		put(t, dbs[0], strings.Repeat("k", 64<<10-4), "x")
		put(t, dbs[0], "other", "x")
		if err := link.Sync(ctx, dbs[0], dbs[1], link.Options{Accept: true}); err != nil {
			t.Error(brief(err))
		}
		if got := len(contentOf(t, dbs[1])); got != 2 {
			t.Errorf("%d keys have arrived, want 2", got)
		}
	})
}

// A plain value among counters does not stop the link.
func TestPlainValueAmongCounters(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		put(t, dbs[0], "k", "5")
		put(t, dbs[1], "k", "6")
		for i := range 4 {
			put(t, dbs[0], fmt.Sprint("l", i), string(payload.Incompressible(1<<20)))
		}
		put(t, dbs[0], "other", "x")

		for range 2 {
			run, stop := context.WithTimeout(ctx, time.Minute)
			err := link.Run(run, dbs[0], dbs[1], link.Options{Accept: true, Resolve: link.Counters})
			if run.Err() == nil {
				t.Log(brief(err))
			}
			stop()
			time.Sleep(5 * time.Second)
		}

		if _, err := dbs[1].Get([]byte("other"), nil); err != nil {
			t.Error("another key never arrives:", err)
		}
	})
}

func TestCounterDeletedAndAddedAgain(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		o := link.Options{Accept: true, Resolve: link.Counters}
		k := []byte("k")
		add := func(i int, n int64) {
			_, err := link.Add(ctx, dbs[i], k, n)
			require.NoError(t, err)
		}

		add(0, 5)
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], o))

		require.NoError(t, dbs[0].Delete(k, nil))
		add(0, 3)
		add(1, 1)
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], o))

		sum, err := link.Sum(value(t, dbs[0], "k"))
		require.NoError(t, err)
		if sum != 9 && sum != 4 {
			t.Errorf("the sum is %d, want 9 or 4: an addition of 3 is lost", sum)
		}
	})
}

// A resolver returns a deletion together with a value. The deletion counts.
func TestResolverReturnsDeletionWithValue(t *testing.T) {
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		o := link.Options{
			Resolve: func(_ context.Context, c link.Conflict) (link.Version, error) {
				v := c.A
				v.Deleted = true
				return v, nil
			},
			Group: func(key []byte) []byte {
				if key[0] == 'g' {
					return key[:1]
				}
				return nil
			},
		}

		for i, db := range dbs {
			put(t, db, "g1", fmt.Sprint(i))
			put(t, db, "k", fmt.Sprint(i))
		}
		syncAll(t, ctx, dbs, o)
		wantContent(t, dbs, map[string]string{})
	})
}

// A resolver merges two bitmaps into one of its arguments. Both clusters get the result.
func TestResolverMergesInPlace(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		for _, key := range []string{"into A", "into B"} {
			put(t, dbs[0], key, "1000")
			put(t, dbs[1], key, "0001")
		}

		syncAll(t, ctx, dbs, link.Options{Resolve: func(_ context.Context, c link.Conflict) (link.Version, error) {
			into, from := c.A, c.B
			if string(c.Key) == "into B" {
				into, from = from, into
			}
			for i := range into.Value {
				into.Value[i] |= from.Value[i]
			}
			into.Merged = true
			return into, nil
		}})
		wantContent(t, dbs, map[string]string{"into A": "1001", "into B": "1001"})
	})
}

func TestGroupOwnsItsKey(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		put(t, dbs[0], "k", "v")
		syncAll(t, ctx, dbs, link.Options{Group: func(key []byte) []byte {
			clear(key)
			return nil
		}})
		wantContent(t, dbs, map[string]string{"k": "v"})
	})
}

// KeepBoth does not mistake a user's JSON for siblings.
func TestKeepBothOfUsersJSON(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		put(t, dbs[0], "k", `{"Both":["left","gone"],"More":"x"}`)
		time.Sleep(time.Second)
		put(t, dbs[1], "k", "other")
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{Accept: true, Resolve: link.KeepBoth}))

		all := link.Values(value(t, dbs[0], "k"))
		for _, v := range all {
			if string(v) == `{"Both":["left","gone"],"More":"x"}` {
				return
			}
		}
		t.Errorf("a value is lost: %q", all)
	})
}

// A group gets the time of its last write, even if that is in a later batch than its first.
func TestGroupGetsTimeOfLastWrite(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		o := link.Options{Group: func(key []byte) []byte {
			if key[0] == 'g' {
				return key[:1]
			}
			return nil
		}}
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], o))

		put(t, dbs[0], "g1", "first")
		for i := range 4 {
			put(t, dbs[0], fmt.Sprint("x", i), string(payload.Incompressible(1<<20)))
		}
		time.Sleep(time.Minute)
		put(t, dbs[1], "g1", "second")
		time.Sleep(time.Minute)
		put(t, dbs[0], "g1", "third")

		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], o))
		if got := value(t, dbs[0], "g1"); string(got) != "third" {
			t.Errorf("%q has won against a write that was made a minute later", got)
		}
	})
}
