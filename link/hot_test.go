package link_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// wanDelay is the one-way delay between a link and a remote cluster.
const wanDelay = 40 * time.Millisecond

// remoteCluster returns a cluster whose Client is a delay away. Its DB is local.
func remoteCluster(t *testing.T, delay time.Duration) *skifftest.Cluster {
	c := skifftest.New(t, 1)
	c.SetLinks(skifftest.Link{Delay: delay})
	return c
}

// keepWriting calls write with 1, 2, and so on at an interval, until stop is called or the test
// ends.
func keepWriting(t *testing.T, interval time.Duration, write func(n int)) (stop func()) {
	var stopped atomic.Bool
	var writer sync.WaitGroup
	write(1)
	writer.Go(func() {
		for n := 2; ; n++ {
			time.Sleep(interval)
			if stopped.Load() {
				return
			}
			write(n)
		}
	})
	stop = func() { stopped.Store(true); writer.Wait() }
	t.Cleanup(stop)
	return stop
}

// keepPutting rewrites a key 20 times a second.
func keepPutting(t *testing.T, db *skiff.DB, key string) (stop func()) {
	return keepWriting(t, time.Second/20, func(n int) { put(t, db, key, fmt.Sprintf("%04d", n)) })
}

func add(t *testing.T, db *skiff.DB, key string, n int64) {
	t.Helper()
	_, err := link.Add(context.WithoutCancel(t.Context()), db, []byte(key), n)
	require.NoError(t, err)
}

func sumOf(t *testing.T, db *skiff.DB, key string) int64 {
	t.Helper()
	sum, err := link.Sum([]byte(contentOf(t, db)[key]))
	require.NoError(t, err)
	return sum
}

// million separates the additions of two clusters in one sum.
const million = 1_000_000

// Two clusters add to one counter without a pause, and each receives the other's additions.
func TestHotCounterInBothClusters(t *testing.T) {
	testmode.OnlyFull(t)
	for delay, interval := range map[time.Duration]time.Duration{
		wanDelay:               time.Second / 10,
		150 * time.Millisecond: time.Second / 2,
	} {
		t.Run(delay.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				a, b, o := skifftest.New(t, 1).DB(0), remoteCluster(t, delay), link.Options{Resolve: link.Counters}
				require.NoError(t, link.Sync(t.Context(), a, b.Client(), o))

				stopA := keepWriting(t, interval, func(int) { add(t, a, "k", 1) })
				stopB := keepWriting(t, interval, func(int) { add(t, b.DB(0), "k", million) })
				runFor(t, 20*time.Second, a, b.Client(), o)
				x, y := sumOf(t, a, "k"), sumOf(t, b.DB(0), "k")
				if fromA, fromB := y%million, x/million; 2*fromA < x%million || 2*fromB < y/million {
					t.Errorf("%d of %d additions have reached b, and %d of %d have reached a, want at least half of each",
						fromA, x%million, fromB, y/million)
				}

				stopA()
				stopB()
				want := sumOf(t, a, "k")%million + sumOf(t, b.DB(0), "k")/million*million
				require.NoError(t, link.Sync(t.Context(), a, b.Client(), o))
				if x, y := sumOf(t, a, "k"), sumOf(t, b.DB(0), "k"); x != want || y != want {
					t.Errorf("the sums are %d and %d, want %d", x, y, want)
				}
			})
		})
	}
}

// One cluster rewrites a group without a pause. The first Sync ends, and later writes arrive too.
func TestHotGroupInOneCluster(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b, o := skifftest.New(t, 1).DB(0), remoteCluster(t, wanDelay), link.Options{Group: byFirstByte}
		put(t, b.DB(0), "cold", "v")
		keepPutting(t, b.DB(0), "hot")

		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		require.NoError(t, link.Sync(ctx, a, b.Client(), o))
		synced := contentOf(t, a)
		runFor(t, 10*time.Second, a, b.Client(), o)

		if got := contentOf(t, a)["hot"]; synced["cold"] != "v" || synced["hot"] == "" || got < "0150" {
			t.Errorf("a has %q after Sync, and write %q ten seconds later, want cold and hot, and then 0150 or later",
				synced, got)
		}
	})
}

// a adds to a counter that is hot in b. Then b deletes the counter in a gap of its history, and
// passes its knowledge to c. The addition is concurrent with the deletion, so it survives.
func TestAdditionSurvivesDeletionOfHotCounter(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		remote := withShortHistory(t)
		remote.SetLinks(skifftest.Link{Delay: wanDelay})
		a, b, c := skifftest.New(t, 1).DB(0), remote.DB(0), skifftest.New(t, 1).DB(0)
		o := link.Options{Prefix: []byte("k"), Resolve: link.Counters}
		syncAll(t, t.Context(), []*skiff.DB{a, b, c}, o)

		add(t, b, "k", 1)
		counter := string(value(t, b, "k"))
		stop := keepWriting(t, time.Second/20, func(int) { put(t, b, "k", counter) }) // takes no offers
		add(t, a, "k", million)
		runFor(t, 5*time.Second, a, remote.Client(), o)

		stop()
		require.NoError(t, b.Delete([]byte("k"), nil))
		loseHistory(t, b)

		for _, pair := range [][2]*skiff.DB{{b, c}, {c, a}, {a, b}, {b, c}} {
			require.NoError(t, link.Sync(t.Context(), pair[0], pair[1], o))
		}

		for i, db := range []*skiff.DB{a, b, c} {
			if sum := sumOf(t, db, "k"); sum < million {
				t.Errorf("an acknowledged addition is lost: cluster %d has the sum %d", i, sum)
			}
		}
	})
}

// In a ring of four, a creates a group that is hot in b. The knowledge goes round the ring before
// the group does. Nobody has deleted the group, so no link may delete it.
func TestRingWithHotGroupDeletesNothing(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		remote := remoteCluster(t, wanDelay)
		a, b, c, d := skifftest.New(t, 1).DB(0), remote.DB(0), skifftest.New(t, 1).DB(0), skifftest.New(t, 1).DB(0)
		ring, o := []*skiff.DB{a, b, c, d}, link.Options{Resolve: link.Greatest, Group: byFirstByte}
		syncAll(t, t.Context(), ring, o)

		stop := keepPutting(t, b, "k")
		put(t, a, "k", "9999")
		runFor(t, 5*time.Second, a, remote.Client(), o)
		runFor(t, 5*time.Second, c, remote.Client(), o)
		require.NoError(t, link.Sync(t.Context(), c, d, o))
		require.NoError(t, link.Sync(t.Context(), d, a, o))

		if _, exists := contentOf(t, a)["k"]; !exists {
			t.Error("a link has deleted the group")
		}

		stop()
		syncAll(t, t.Context(), ring, o)
		wantContent(t, ring, map[string]string{"k": "9999"})
	})
}

// Both clusters write one unit 20 times a second, 40 ms apart. The first Sync ends, each direction
// lags by less than five seconds, and the reported lag is never less than the true one.
func TestLagOfHotUnits(t *testing.T) {
	testmode.OnlyFull(t)
	for name, kind := range map[string]byte{"counter": counter, "set": set, "key": latest, "group": latestGroup} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := &world{
					t:        t,
					options:  randomOptions,
					clusters: []*skifftest.Cluster{skifftest.New(t, 1), skifftest.New(t, 1)},
				}
				w.setDelay(1, skifftest.Link{Delay: wanDelay})
				w.history = newHistory(t, w.clusters, false)
				a, b, unit := w.clusters[0].Client(), handleOn(t, w.clusters[1]),
					fmt.Sprintf("%s%c0", randomPrefix, kind)

				for i := range 2 {
					r := rand.New(rand.NewPCG(uint64(i), 0))
					defer keepWriting(t, time.Second/20, func(int) { w.write(r, i, unit, false) })()
					time.Sleep(time.Second / 50)
				}

				synced := time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
				defer cancel()
				require.NoError(t, link.Sync(ctx, a, b, w.options))
				for i := range 2 {
					w.history.checkMerged("first Sync", i, 1-i, w.history.versionAt(i, synced))
				}

				var worst time.Duration
				begun := time.Now()
				w.options.OnProgress = func(s link.Status) {
					for i, p := range []link.Progress{s.A, s.B} {
						w.history.checkMerged("reported lag", i, 1-i, w.history.versionAt(i, p.Current))
						if time.Since(begun) > 5*time.Second { // until the link has caught up with Sync's own time
							worst = max(worst, time.Since(p.Current))
						}
					}
				}
				runFor(t, 20*time.Second, a, b, w.options)

				t.Log("the worst lag is", worst)
				if worst == 0 || worst >= 5*time.Second {
					t.Error("want a worst lag between 0 and 5s")
				}
			})
		})
	}
}

// A key that is rewritten without a pause is replicated meanwhile, in order and without conflicts.
func TestHotKeyIsReplicated(t *testing.T) {
	testmode.OnlyFull(t)
	for _, isNew := range []bool{true, false} {
		t.Run(fmt.Sprint("new=", isNew), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				source := skifftest.New(t, 1)
				source.SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})
				a, b := source.Client(), skifftest.New(t, 1).Client()
				if !isNew {
					put(t, a, "hot", "0")
				}
				require.NoError(t, link.Sync(t.Context(), a, b, link.Options{}))

				var running sync.WaitGroup
				defer running.Wait()
				running.Go(func() { runFor(t, 10*time.Second, a, b, link.Options{Resolve: noConflicts(t)}) })

				received := 0
				for written := 1; written <= 200; written++ {
					put(t, a, "hot", fmt.Sprint(written))
					n, _ := strconv.Atoi(contentOf(t, b)["hot"]) // 0 if it is missing
					if n < received || n < written-100 {
						t.Fatalf("after write %d, b has %d, and had %d, want no decrease, and a lag of at most 100",
							written, n, received)
					}
					received = n
				}

				running.Wait()
				wantContent(t, []*skiff.DB{a, b}, map[string]string{"hot": "200"})
			})
		})
	}
}

func noConflicts(t *testing.T) link.Resolver {
	return func(ctx context.Context, c link.Conflict) (link.Version, error) {
		t.Errorf("unexpected conflict on %q", c.Key)
		return link.Latest(ctx, c)
	}
}

// A hot group does not keep the tombstones of other keys.
func TestTombstonesExpireBesideAHotGroup(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		a, b, o := dbs[0], dbs[1], link.Options{Group: byFirstByte, KeepDeletions: time.Hour}
		put(t, a, "k", "v")
		syncPairs(t, o, a, b)

		defer keepPutting(t, a, "hot")()
		require.NoError(t, a.Delete([]byte("k"), nil))
		syncPairs(t, o, a, b, a, b, a, b)

		for i, db := range dbs {
			require.NoError(t, link.CleanTombstones(ctx, db, o))
			if left := metadata(t, db, "deleted/"); len(left) != 0 {
				t.Errorf("cluster %d still has %q, want none", i, left)
			}
		}
	})
}

// A hot key does not block a comparison of all keys, whichever cluster has it.
func TestComparisonWithAHotKey(t *testing.T) {
	testmode.OnlyFull(t)
	for _, hot := range []int{0, 1} {
		t.Run(fmt.Sprint("cluster=", hot), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				both := []*skifftest.Cluster{skifftest.New(t, 1), skifftest.New(t, 1)}
				both[hot].SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})
				dbs := []*skiff.DB{both[0].Client(), both[1].Client()}
				put(t, dbs[hot], "hot", "0")
				put(t, dbs[1-hot], "cold", "v")

				syncing, cancel := context.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				var writer sync.WaitGroup
				writer.Go(func() {
					for i := 1; syncing.Err() == nil; i++ {
						put(t, dbs[hot], "hot", fmt.Sprint(i))
					}
				})
				err := link.Sync(syncing, dbs[0], dbs[1], link.Options{Accept: true, Resolve: noConflicts(t)})
				cancel()
				writer.Wait()

				require.NoError(t, err)
				if x, y := contentOf(t, dbs[0]), contentOf(t, dbs[1]); len(x) != 2 || len(y) != 2 {
					t.Errorf("the clusters have %q and %q, want two keys each", x, y)
				}
			})
		})
	}
}

// A comparison resolves the conflict of a hot key only once.
func TestComparisonWithAHotConflict(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		source := skifftest.New(t, 1)
		source.SetLinks(skifftest.Link{Delay: 10 * time.Millisecond})
		a, b := source.Client(), skifftest.New(t, 1).Client()
		put(t, b, "hot", "earlier")
		put(t, a, "hot", "0")

		var writer sync.WaitGroup
		writer.Go(func() {
			for i := range 201 {
				put(t, a, "hot", fmt.Sprint(i))
			}
		})

		var conflicts atomic.Int64
		err := link.Sync(t.Context(), a, b, link.Options{
			Accept: true,
			Resolve: func(ctx context.Context, c link.Conflict) (link.Version, error) {
				conflicts.Add(1)
				return link.Latest(ctx, c)
			},
		})
		writer.Wait()
		require.NoError(t, err)

		require.NoError(t, link.Sync(t.Context(), a, b, link.Options{Resolve: noConflicts(t)}))
		wantContent(t, []*skiff.DB{a, b}, map[string]string{"hot": "200"})
		if conflicts.Load() != 1 {
			t.Errorf("the resolver was called %d times, want 1", conflicts.Load())
		}
	})
}

// A comparison starts from b, where the counter is too hot for the write-back. It must still
// deliver the addition of a, which no feed will name.
func TestComparisonDeliversBothDirections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b := skifftest.New(t, 1).DB(0), remoteCluster(t, wanDelay)
		add(t, a, "k", million)
		keepWriting(t, time.Second/20, func(int) { add(t, b.DB(0), "k", 1) })

		require.NoError(t, link.Sync(t.Context(), a, b.Client(), link.Options{Accept: true, Resolve: link.Counters}))
		if x, y := sumOf(t, a, "k"), sumOf(t, b.DB(0), "k"); x <= million || y <= million {
			t.Errorf("after Sync, the sums are %d and %d, want both above %d", x, y, million)
		}
	})
}

// A group is rewritten with the same content while a link replaces it. The rewrite is the later
// write.
func TestRewriteOfGroupIsNotOverwritten(t *testing.T) {
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		a, b := dbs[0], dbs[1]
		put(t, a, "g1", "a")
		time.Sleep(5 * time.Second)
		put(t, b, "g1", "b")
		time.Sleep(5 * time.Second)

		var once sync.Once
		syncAll(t, ctx, dbs, link.Options{
			Group: byFirstByte,
			Resolve: func(ctx context.Context, c link.Conflict) (link.Version, error) {
				once.Do(func() { put(t, a, "g1", "a") })
				return link.Latest(ctx, c)
			},
		})

		wantContent(t, dbs, map[string]string{"g1": "a"})
	})
}
