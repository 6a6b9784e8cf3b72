package link_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

func put(t testing.TB, db *skiff.DB, key, value string) {
	t.Helper()
	require.NoError(t, db.Put([]byte(key), []byte(value), nil))
}

func contentOf(t testing.TB, db *skiff.DB) map[string]string {
	t.Helper()
	it := db.NewIterator(nil, nil)
	defer it.Release()
	pairs := map[string]string{}
	for it.Next() {
		pairs[string(it.Key())] = string(it.Value())
	}
	require.NoError(t, it.Error())
	return pairs
}

func clusters(t *testing.T, n int, test func(t *testing.T, ctx context.Context, dbs []*skiff.DB)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		var dbs []*skiff.DB
		for range n {
			dbs = append(dbs, skifftest.New(t, 1).Client())
		}
		test(t, ctx, dbs)
	})
}

func TestSync(t *testing.T) {
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		sync := func() {
			t.Helper()
			for i := range 4 {
				require.NoError(t, link.Sync(ctx, dbs[i%3], dbs[(i+1)%3], link.Options{}))
			}
		}
		check := func(want map[string]string) {
			t.Helper()
			for i, db := range dbs {
				if got := contentOf(t, db); !maps.Equal(got, want) {
					t.Errorf("cluster %d has %q, want %q", i, got, want)
				}
			}
		}

		for i, db := range dbs {
			put(t, db, fmt.Sprint("own", i), "x")
		}
		put(t, dbs[0], "a", "1")
		sync()
		want := map[string]string{"own0": "x", "own1": "x", "own2": "x", "a": "1"}
		check(want)

		put(t, dbs[0], "a", "2")
		time.Sleep(time.Millisecond)
		put(t, dbs[1], "a", "3") // the later one
		require.NoError(t, dbs[2].Delete([]byte("own0"), nil))
		sync()
		want["a"] = "3"
		delete(want, "own0")
		check(want)

		put(t, dbs[0], "a", "4") // it follows the others causally
		sync()
		want["a"] = "4"
		check(want)
	})
}

// Sync returns although both clusters keep writing.
func TestSyncWhileOthersWrite(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		writing, stop := context.WithCancel(ctx)
		var all sync.WaitGroup
		for i, db := range dbs {
			all.Go(func() {
				for n := 0; writing.Err() == nil; n++ {
					key := fmt.Append(nil, n%3)
					if n%5 == 0 {
						require.NoError(t, db.Delete(key, nil))
					} else {
						require.NoError(t, db.Put(key, fmt.Append(nil, i, n), nil))
					}
					time.Sleep(time.Millisecond)
				}
			})
		}

		for range 20 {
			limited, cancel := context.WithTimeout(ctx, 10*time.Second)
			require.NoError(t, link.Sync(limited, dbs[0], dbs[1], link.Options{Accept: true}))
			cancel()
		}

		stop()
		all.Wait()
		syncAll(t, ctx, dbs, link.Options{})
	})
}

// syncAll syncs clusters in a ring, and checks that they are equal.
func syncAll(t *testing.T, ctx context.Context, dbs []*skiff.DB, o link.Options) {
	t.Helper()
	o.Accept = true
	for i := range 2 * len(dbs) {
		require.NoError(t, link.Sync(ctx, dbs[i%len(dbs)], dbs[(i+1)%len(dbs)], o))
	}

	want := contentOf(t, dbs[0])
	for i, db := range dbs {
		if got := contentOf(t, db); !maps.Equal(got, want) {
			t.Errorf("cluster %d has %q, cluster 0 %q", i, got, want)
		}
	}
}

func value(t *testing.T, db *skiff.DB, key string) []byte {
	t.Helper()
	v, err := db.Get([]byte(key), nil)
	require.NoError(t, err)
	return v
}

func TestCountersAndSets(t *testing.T) {
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		stock, tags := []byte("stock"), []byte("tags")
		for range 2 {
			for i, db := range dbs {
				_, err := link.Add(ctx, db, stock, int64(10*i-5))
				require.NoError(t, err)
			}
			syncAll(t, ctx, dbs, link.Options{Resolve: link.Counters})
		}
		if sum, err := link.Sum(value(t, dbs[0], "stock")); err != nil || sum != 30 {
			t.Errorf("the sum is %d, %v, want 30", sum, err)
		}

		require.NoError(t, dbs[0].Delete(stock, nil))
		require.NoError(t, link.AddTo(ctx, dbs[0], tags, "a", "b"))
		syncAll(t, ctx, dbs, link.Options{Resolve: link.Sets})
		require.NoError(t, link.RemoveFrom(ctx, dbs[0], tags, "a"))
		require.NoError(t, link.AddTo(ctx, dbs[1], tags, "c"))
		syncAll(t, ctx, dbs, link.Options{Resolve: link.Sets})
		if e, err := link.Elements(value(t, dbs[2], "tags")); err != nil || fmt.Sprint(e) != "[b c]" {
			t.Errorf("the set has %q, %v, want '[b c]'", e, err)
		}
	})
}

func TestKeepBoth(t *testing.T) {
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		for i, db := range dbs {
			put(t, db, "k", fmt.Sprint(i))
		}
		o := link.Options{Resolve: link.KeepBoth}
		syncAll(t, ctx, dbs, o)
		if got := link.Values(value(t, dbs[1], "k")); fmt.Sprintf("%s", got) != "[0 1 2]" {
			t.Errorf("got %q, want [0 1 2]", got)
		}

		put(t, dbs[1], "k", "decided")
		syncAll(t, ctx, dbs, o)
		if got := value(t, dbs[2], "k"); string(got) != "decided" {
			t.Errorf("got %q, want 'decided'", got)
		}
	})
}

// All keys of a group win or lose together.
func TestGroups(t *testing.T) {
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		o := link.Options{Group: func(key []byte) []byte {
			if i := strings.IndexByte(string(key), '/'); i > 0 {
				return key[:i+1]
			}
			return nil
		}}

		put(t, dbs[0], "order1/sum", "10")
		put(t, dbs[0], "single", "x")
		syncAll(t, ctx, dbs, o)

		put(t, dbs[0], "order1/sum", "20")
		put(t, dbs[0], "order1/item", "pear")
		time.Sleep(2 * time.Second)
		put(t, dbs[1], "order1/sum", "30")
		require.NoError(t, dbs[1].Delete([]byte("single"), nil))
		syncAll(t, ctx, dbs, o)
		if got, want := contentOf(t, dbs[2]), (map[string]string{"order1/sum": "30"}); !maps.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}

		for lost, err := range link.Conflicts(ctx, dbs[0], false) {
			require.NoError(t, err)
			if string(lost.Key) == "order1/" {
				require.NoError(t, lost.TakeBack(ctx, dbs[0]))
			}
		}
		syncAll(t, ctx, dbs, o)
		if got, want := contentOf(t, dbs[1]), (map[string]string{
			"order1/sum":  "20",
			"order1/item": "pear",
		}); !maps.Equal(got, want) {
			t.Errorf("after TakeBack: got %q, want %q", got, want)
		}
	})
}

// Both clusters log the loser of a conflict, and either can restore it.
func TestConflictLog(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		put(t, dbs[0], "k", "first")
		time.Sleep(2 * time.Second)
		put(t, dbs[1], "k", "second")
		syncAll(t, ctx, dbs, link.Options{})

		for i, db := range dbs {
			n := 0
			for lost, err := range link.Conflicts(ctx, db, false) {
				require.NoError(t, err)
				n++
				if string(lost.Lost.Value) != "first" || lost.Kept.Deleted ||
					lost.Kept.Time.Sub(lost.Lost.Time) < 500*time.Millisecond {
					t.Errorf("cluster %d: got conflict %+v, want the value first to lose against a later put", i, lost)
				}
				if i == 1 {
					require.NoError(t, lost.TakeBack(ctx, db))
				}
			}
			if n != 1 {
				t.Errorf("cluster %d lists %d conflicts, want 1", i, n)
			}
		}

		syncAll(t, ctx, dbs, link.Options{})
		if got := value(t, dbs[0], "k"); string(got) != "first" {
			t.Errorf("after TakeBack: got %q, want 'first'", got)
		}
	})
}

func TestFirstRunNeedsAccept(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		put(t, dbs[0], "a", "1")
		put(t, dbs[0], "b", "1")
		put(t, dbs[1], "b", "2")
		put(t, dbs[1], "c", "1")
		put(t, dbs[1], "d", "1")

		var p *link.PlanError
		if err := link.Sync(ctx, dbs[0], dbs[1], link.Options{}); !errors.As(err, &p) {
			t.Errorf("got %v, want a PlanError", err)
		} else if p.Plan.OnlyA != 1 || p.Plan.OnlyB != 2 || p.Plan.Different != 1 {
			t.Errorf("the plan is %+v, want OnlyA = 1, OnlyB = 2 and Different = 1", p.Plan)
		}
		if got := contentOf(t, dbs[0]); len(got) != 2 {
			t.Errorf("the cluster has %q, want 2 keys", got)
		}

		if err := link.Sync(ctx, dbs[0], dbs[0], link.Options{}); err == nil {
			t.Error("a cluster is linked with itself")
		}
	})
}

// A resolver that panics or hangs stops only its link.
func TestFaultyResolver(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		put(t, dbs[0], "k", "1")
		put(t, dbs[1], "k", "2")

		for name, r := range map[string]link.Resolver{
			"panics": func(context.Context, link.Conflict) (link.Version, error) { panic("oops") },
			"has not decided": func(ctx context.Context, _ link.Conflict) (link.Version, error) {
				<-ctx.Done()
				time.Sleep(time.Minute)
				return link.Version{}, nil
			},
		} {
			if err := link.Sync(ctx, dbs[0], dbs[1], link.Options{Accept: true, Resolve: r}); err == nil ||
				!strings.Contains(err.Error(), name) {
				t.Errorf("a resolver that %s: got %v, want an error that says so", name, err)
			}
		}

		time.Sleep(2 * time.Minute) // until both have returned
	})
}

// A cluster is offline for longer than a tombstone lives. It still loses the deleted key, and keeps
// its new ones.
func TestOfflineLongerThanKeepDeletions(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		for _, key := range []string{"deleted", "kept"} {
			put(t, dbs[0], key, "1")
		}
		syncAll(t, ctx, dbs, link.Options{})

		require.NoError(t, dbs[0].Delete([]byte("deleted"), nil))
		put(t, dbs[2], "new", "1")
		running, stop := context.WithTimeout(ctx, 10*time.Minute)
		defer stop()
		err := link.Run(running, dbs[0], dbs[1], link.Options{KeepDeletions: time.Minute})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want DeadlineExceeded", err)
		}

		it := dbs[0].Extension("link").NewIterator(util.BytesPrefix([]byte("deleted/")), nil)
		if it.Next() {
			t.Errorf("tombstone %q is still there", it.Key())
		}
		it.Release()

		syncAll(t, ctx, dbs, link.Options{})
		if got, want := contentOf(t, dbs[2]), (map[string]string{"kept": "1", "new": "1"}); !maps.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// A rolled-back cluster receives its missing keys again, and deletes nothing elsewhere.
func TestRestoredCluster(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		restored, other := skifftest.New(t, 1), skifftest.New(t, 1)
		dbs := []*skiff.DB{restored.Client(), other.Client()}
		put(t, dbs[0], "old", "1")
		for range 3 {
			syncAll(t, ctx, dbs, link.Options{})
		}

		restored.Stop(0)
		restored.CopyDisk(0)
		restored.Restart(0)

		put(t, dbs[0], "lost", "1")
		put(t, dbs[0], "old", "2")
		for range 3 {
			syncAll(t, ctx, dbs, link.Options{})
		}

		restored.Kill(0)
		restored.PutBackDisk(0)
		restored.Restart(0)
		put(t, dbs[0], "after", "1")

		syncAll(t, ctx, dbs, link.Options{})
		if got, want := contentOf(t, dbs[0]), (map[string]string{
			"old":   "2",
			"lost":  "1",
			"after": "1",
		}); !maps.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// The CRDT resolvers treat other values as last-writer-wins, and do not alter them.
func TestResolversWithPlainValues(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		for name, r := range link.Resolvers {
			for i, v := range []string{`{"name":{"first":"Ada"}}`, `null`, `7`, `["x"]`} {
				key := fmt.Sprint(name, i)
				put(t, dbs[0], key, v+" ")
				time.Sleep(5 * time.Second)
				put(t, dbs[1], key, v)

				var status link.Status
				require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{
					Accept:     true,
					Resolve:    r,
					OnProgress: func(s link.Status) { status = s },
				}))

				got := value(t, dbs[0], key)
				if string(got) != v && name != "greatest" && name != "both" {
					t.Errorf("%s: %q became %q, want no change", name, v, got)
				}
				if want := int64(1); status.Conflicts != want && name != "both" {
					t.Errorf("%s: %d conflicts are counted, want %d", name, status.Conflicts, want)
				}
			}
		}
	})
}

// After Renew, a link continues without Accept, and the cluster receives its missing keys.
func TestRenew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		restored, other := skifftest.New(t, 1), skifftest.New(t, 1)
		dbs := []*skiff.DB{restored.Client(), other.Client()}
		put(t, dbs[0], "k", "1")
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))

		restored.Stop(0)
		restored.CopyDisk(0)
		restored.Restart(0)

		put(t, dbs[0], "k", "2")
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))

		restored.Kill(0)
		restored.PutBackDisk(0)
		restored.Restart(0)

		require.NoError(t, link.Renew(ctx, dbs[0]))
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))
		wantContent(t, dbs, map[string]string{"k": "2"})
	})
}

// Both directions resolve one conflict at the same time, with opposite resolutions. Each resolution
// arrives before the other direction's write-back, and the clusters still converge.
func TestOppositeResolutions(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, dbs := t.Context(), []*skiff.DB{remoteCluster(t, wanDelay).Client(), remoteCluster(t, wanDelay).Client()}
		syncAll(t, ctx, dbs, link.Options{})

		put(t, dbs[0], "k", "a")
		put(t, dbs[1], "k", "b")

		var resolutions atomic.Int64
		syncAll(t, ctx, dbs, link.Options{Resolve: func(context.Context, link.Conflict) (link.Version, error) {
			n := resolutions.Add(1)
			time.Sleep(time.Until(time.Now().Truncate(5 * time.Second).Add(5 * time.Second))) // aligns both directions
			return link.Version{Value: fmt.Append(nil, "resolution ", n), Merged: true}, nil
		}})
	})
}

// b has resolved a conflict without changing its value, so no feed has told c. The next write in c
// loses at b, and only the write-back tells c.
func TestResolutionIsWrittenBack(t *testing.T) {
	clusters(t, 3, func(t *testing.T, _ context.Context, dbs []*skiff.DB) {
		a, b, c, o := dbs[0], dbs[1], dbs[2], link.Options{Resolve: link.Greatest}
		syncPairs(t, o, a, b, b, c)

		put(t, b, "k", "5")
		syncPairs(t, o, b, c)
		put(t, a, "k", "1")
		syncPairs(t, o, a, b)
		put(t, c, "k", "3")
		syncPairs(t, o, b, c, a, b)

		wantContent(t, dbs, contentOf(t, b))
	})
}

// A cluster's clock does not decide how recent its direction of the link looks.
func TestClockThatIsAheadHidesNoLag(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ahead, other := skifftest.New(t, 1), skifftest.New(t, 1)
		ahead.SetClock(0, time.Hour)
		ahead.Stop(0)
		ahead.Restart(0)
		stopWriting := keepWriting(t, 70*time.Millisecond, func(n int) { put(t, ahead.Client(), fmt.Sprint(n), "1") })
		defer stopWriting()

		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		reports := 0
		_ = link.Run(ctx, ahead.Client(), other.Client(), link.Options{OnProgress: func(s link.Status) { // until the timeout
			reports++
			if lead := time.Until(s.A.Current); lead > 0 {
				t.Errorf("the link reports writes as merged up to %v from now, want at most now", lead)
			}
		}})

		if reports < 19 {
			t.Errorf("got %d reports, want one each second", reports)
		}
	})
}
