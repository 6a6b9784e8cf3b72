package link_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

func wantContent(t *testing.T, dbs []*skiff.DB, want map[string]string) {
	t.Helper()
	for i, db := range dbs {
		if got := contentOf(t, db); !maps.Equal(got, want) {
			t.Errorf("cluster %d has %.200q, want %.200q", i, got, want)
		}
	}
}

// shortened divides a duration by ten under the race detector, and by three unless tests are deep.
func shortened(d time.Duration) time.Duration {
	switch {
	case testmode.Race:
		return d / 10
	case !testmode.Deep():
		return d / 3
	}
	return d
}

func brief(err error) string { return fmt.Sprintf("%.300v", err) }

// A link does not remove the tombstones of another link's prefix.
func TestLinkKeepsTombstonesOfOtherPrefix(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		o := link.Options{Prefix: []byte("a/"), Resolve: link.Greatest}
		a, b, d := dbs[0], dbs[1], dbs[2]
		put(t, b, "a/x", "1")
		require.NoError(t, link.Sync(ctx, a, b, o))
		require.NoError(t, link.Sync(ctx, a, d, o))

		require.NoError(t, a.Delete([]byte("a/x"), nil))
		require.NoError(t, link.Sync(ctx, a, d, o)) // stamps the deletion
		run, stop := context.WithTimeout(ctx, 3*time.Minute)
		defer stop()
		_ = link.Run(run, a, b, link.Options{Prefix: []byte("b/")}) // the link for a/ is paused

		it := a.Extension("link").NewIterator(util.BytesPrefix([]byte("record/k=a/x")), nil)
		if !it.Next() {
			t.Error("the tombstone was removed, although b lacks it")
		}
		it.Release()

		require.NoError(t, link.Sync(ctx, a, b, o))
		wantContent(t, dbs[:2], map[string]string{})
	})
}

// A link resumes after its initial sync was interrupted and a copied key has changed.
func TestFirstCopyInterrupted(t *testing.T) {
	testmode.OnlyDeep(t)
	if testmode.Race {
		t.Skip("too slow with -race")
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		a, b := skifftest.New(t, 1), skifftest.New(t, 1)
		dbs := []*skiff.DB{a.Client(), b.Client()}
		for i := range 40 {
			put(t, dbs[0], fmt.Sprintf("k%03d", i), string(payload.Incompressible(1<<18)))
			put(t, dbs[1], fmt.Sprintf("l%03d", i), string(payload.Incompressible(1<<18)))
		}

		b.SetLinks(skifftest.Link{Delay: 20 * time.Millisecond, Bandwidth: 1 << 20})
		run, stop := context.WithTimeout(ctx, 17*time.Second)
		err := link.Run(run, dbs[0], dbs[1], link.Options{})
		stop()
		t.Log(brief(err), len(contentOf(t, dbs[1])))

		put(t, dbs[0], "k000", "changed")
		if err := link.Sync(ctx, dbs[0], dbs[1], link.Options{}); err != nil {
			t.Error("the link does not resume:", brief(err))
		}
	})
}

// A link resumes after a gap in both histories, even if the comparison is interrupted.
func TestComparisonInterrupted(t *testing.T) {
	testmode.OnlyDeep(t)
	if testmode.Race {
		t.Skip("too slow with -race")
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		little := skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 50, time.Second, 50
		})
		a, b := skifftest.New(t, 1, little), skifftest.New(t, 1, little)
		dbs := []*skiff.DB{a.Client(), b.Client()}
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))

		big := string(payload.Incompressible(1 << 14))
		for i := range 500 {
			put(t, dbs[0], fmt.Sprint("k", i), "a"+big)
			put(t, dbs[1], fmt.Sprint("k", i), "b"+big)
		}
		time.Sleep(time.Minute)

		b.SetLinks(skifftest.Link{Delay: 20 * time.Millisecond, Bandwidth: 1 << 20})
		for _, d := range []time.Duration{3 * time.Second, 5 * time.Minute} {
			run, stop := context.WithTimeout(ctx, d)
			err := link.Run(run, dbs[0], dbs[1], link.Options{})
			if run.Err() == nil {
				t.Fatalf("after an interruption, the link does not resume: %s", brief(err))
			}
			stop()
		}
	})
}

// A key is created and deleted during a partition. The deletion wins against an earlier write.
func TestDeletionOfNewKeyWins(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))

		for i := range 50 {
			put(t, dbs[1], fmt.Sprint("k", i), "b")
		}
		time.Sleep(time.Minute)
		for i := range 50 {
			put(t, dbs[0], fmt.Sprint("k", i), "a")
		}
		for i := range 50 {
			require.NoError(t, dbs[0].Delete([]byte(fmt.Sprint("k", i)), nil))
		}

		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))
		if n := len(contentOf(t, dbs[0])); n != 0 {
			t.Errorf("%d of 50 keys were restored, although their deletion was a minute later than the write", n)
		}
	})
}

// An idle link writes little.
func TestIdleLinkWritesLittle(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		commit := func() uint64 {
			s, err := dbs[0].NodeStats(ctx)
			require.NoError(t, err)
			return s.CommitIndex
		}

		before := commit()
		run, stop := context.WithTimeout(ctx, 10*time.Minute)
		defer stop()
		_ = link.Run(run, dbs[0], dbs[1], link.Options{})

		if n := commit() - before; n > 100 {
			t.Errorf("%d writes in ten minutes without any change, want at most 100", n)
		}
	})
}

// The index entry of an old deletion does not remove the tombstone of a newer one.
func TestSecondTombstoneIsKept(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 3, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		k := []byte("k")
		o := link.Options{KeepDeletions: 10 * time.Minute}
		put(t, dbs[0], "k", "1")
		syncAll(t, ctx, dbs, o)

		require.NoError(t, dbs[0].Delete(k, nil))
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], o))
		time.Sleep(11 * time.Minute)

		put(t, dbs[0], "k", "2")
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], o))
		require.NoError(t, dbs[0].Delete(k, nil))
		run, stop := context.WithTimeout(ctx, 2*time.Minute)
		defer stop()
		_ = link.Run(run, dbs[0], dbs[1], o)

		it := dbs[0].Extension("link").NewIterator(util.BytesPrefix([]byte("record/k=k")), nil)
		if !it.Next() {
			t.Error("a tombstone was removed after 2 of 10 minutes, although a partner lacks it")
		}
		it.Release()
	})
}

func TestSyncWithHotKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		a, b := skifftest.New(t, 1), skifftest.New(t, 1)
		dbs := []*skiff.DB{a.Client(), b.Client()}
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))

		b.SetLinks(skifftest.Link{Delay: 50 * time.Millisecond})
		writing, stop := context.WithCancel(ctx)
		ended := make(chan bool)
		go func() {
			for i := 0; writing.Err() == nil; i++ {
				put(t, dbs[0], "hot", fmt.Sprint(i))
				time.Sleep(10 * time.Millisecond)
			}
			close(ended)
		}()

		limited, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		begun := time.Now()
		if err := link.Sync(limited, dbs[0], dbs[1], link.Options{}); err != nil {
			t.Error("a hot key keeps Sync from returning:", brief(err))
		}
		t.Log(time.Since(begun))

		stop()
		<-ended
	})
}

// Sync delivers an acknowledged write even if the client reads from a lagging node.
func TestSyncWithLaggingNode(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		a, b := skifftest.New(t, 3), skifftest.New(t, 1)
		dbs := []*skiff.DB{a.Client(), b.Client()}
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))

		for i := range 30 {
			a.Transfer(i % 3)
			time.Sleep(time.Second)
			leader := a.WaitLeader()
			for n := range 3 {
				if n != leader {
					a.SetLink(leader, n, skifftest.Link{Delay: 50 * time.Millisecond})
				}
			}

			key := fmt.Sprint("k", i)
			put(t, dbs[0], key, "1")
			require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))
			if _, err := dbs[1].Get([]byte(key), nil); err != nil {
				t.Errorf("%s was acknowledged before Sync, and is missing: %v", key, err)
			}

			a.Heal()
		}
	})
}

// A cluster that is unresponsive while the link starts does not distort the measured clock offset.
func TestSlowStartKeepsClockOffset(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		a, b := skifftest.New(t, 1), skifftest.New(t, 1)
		dbs := []*skiff.DB{a.Client(), b.Client()}
		put(t, dbs[0], "k", "earlier")
		time.Sleep(4 * time.Second)
		put(t, dbs[1], "k", "later")
		time.Sleep(4 * time.Second)

		a.SetLinks(skifftest.Link{Delay: 200 * time.Millisecond})
		go func() {
			for c := range a.Client().Extension("link").Watch(ctx, util.BytesPrefix([]byte("met/"))) {
				if len(c.Changes) == 0 {
					continue
				}
				break // about when Sync's write to the first cluster returns
			}
			b.Pause(0)
			time.Sleep(9 * time.Second)
			b.Resume(0)
		}()
		time.Sleep(3 * time.Second)

		var status link.Status
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{
			Accept:     true,
			OnProgress: func(s link.Status) { status = s },
		}))
		if got := value(t, dbs[0], "k"); string(got) != "later" || status.Clocks.Abs() > time.Second {
			t.Errorf("%s wins; the reported clock offset is %v, want 'later' and at most 1s", got, status.Clocks)
		}
	})
}

// A link keeps reporting while its partner is unreachable for ten minutes.
func TestStatusDuringOutage(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		a, b := skifftest.New(t, 1), skifftest.New(t, 1)

		run, stop := context.WithCancel(ctx)
		ended := make(chan error, 1)
		var mu sync.Mutex
		var last time.Time
		go func() {
			ended <- link.Run(run, a.Client(), b.Client(), link.Options{OnProgress: func(link.Status) {
				mu.Lock()
				defer mu.Unlock()
				last = time.Now()
			}})
		}()

		time.Sleep(10 * time.Second)
		b.Pause(0)
		time.Sleep(10 * time.Minute)

		mu.Lock()
		if silent := time.Since(last); silent > time.Minute {
			t.Errorf("a running link has reported nothing for %v, want at most 1m", silent)
		}
		mu.Unlock()

		b.Resume(0)
		stop()
		<-ended
	})
}

// Two links between the same clusters, one from each side, restart repeatedly.
func TestBothDirections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		a, b := skifftest.New(t, 1), skifftest.New(t, 1)
		dbs := []*skiff.DB{a.Client(), b.Client()}
		id := func() (ids string) {
			for _, db := range dbs {
				v, err := db.Extension("link").Get([]byte("site"), nil)
				require.NoError(t, err)
				ids += string(v) + " "
			}
			return ids
		}

		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))
		before := id()

		a.SetLinks(skifftest.Link{Delay: 5 * time.Millisecond, Jitter: 50 * time.Millisecond})
		b.SetLinks(skifftest.Link{Delay: 5 * time.Millisecond, Jitter: 50 * time.Millisecond})
		run, stop := context.WithTimeout(ctx, shortened(30*time.Second))
		defer stop()

		var all sync.WaitGroup
		for i := range 2 {
			all.Go(func() {
				r := rand.New(rand.NewPCG(a.Seed(), uint64(i)))
				for run.Err() == nil {
					once, stop := context.WithTimeout(run, time.Duration(r.IntN(3000))*time.Millisecond)
					err := link.Run(once, dbs[i], dbs[1-i], link.Options{Accept: true})
					if once.Err() == nil {
						t.Errorf("link %d stopped: %s", i, brief(err))
					}
					stop()
				}
			})
		}

		want := map[string]string{}
		var mu sync.Mutex
		for i := range 2 {
			all.Go(func() {
				r := rand.New(rand.NewPCG(a.Seed(), uint64(i)+10))
				for n := 0; run.Err() == nil; n++ {
					key := fmt.Sprint("own", i, "-", r.IntN(50))
					mu.Lock()
					if r.IntN(3) == 0 {
						delete(want, key)
					} else {
						want[key] = fmt.Sprint(n)
					}
					v, ok := want[key]
					mu.Unlock()

					if ok {
						put(t, dbs[i], key, v)
					} else {
						require.NoError(t, dbs[i].Delete([]byte(key), nil))
					}
					time.Sleep(time.Duration(r.IntN(50)) * time.Millisecond)
				}
			})
		}
		all.Wait()

		for range 3 {
			require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{Accept: true}))
		}

		if after := id(); after != before {
			t.Errorf("a cluster that was never restored has a new identity: %s, before %s", after, before)
		}
		for i, db := range dbs {
			got := contentOf(t, db)
			for k := range want {
				if got[k] != want[k] {
					t.Errorf("cluster %d: %s is %q, want %q", i, k, got[k], want[k])
				}
			}
			for k := range got {
				if _, ok := want[k]; !ok {
					t.Errorf("cluster %d: %s=%q was deleted", i, k, got[k])
				}
			}
		}
	})
}

// Cleaning many tombstones over a slow network does not delay status reports.
func TestStatusWithManyTombstones(t *testing.T) {
	testmode.OnlyDeep(t)
	if testmode.Race {
		t.Skip("too slow with -race")
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		b := skifftest.New(t, 1)
		dbs := []*skiff.DB{skifftest.New(t, 1).Client(), b.Client(), skifftest.New(t, 1).Client()}
		for i := range 1200 {
			put(t, dbs[0], fmt.Sprint("k", i), "1")
		}
		syncAll(t, ctx, dbs, link.Options{})

		for i := range 1200 {
			require.NoError(t, dbs[0].Delete([]byte(fmt.Sprint("k", i)), nil))
		}
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))

		b.SetLinks(skifftest.Link{Delay: 100 * time.Millisecond})
		run, stop := context.WithTimeout(ctx, 8*time.Minute)
		defer stop()
		last, most := time.Now(), time.Duration(0)
		_ = link.Run(run, dbs[0], dbs[1], link.Options{OnProgress: func(link.Status) {
			most, last = max(most, time.Since(last)), time.Now()
		}})

		if most = max(most, time.Since(last)); most > 30*time.Second {
			t.Errorf("nothing is reported for %v, want at most 30s", most)
		}
	})
}

// With -race, this checks that replication and status reports share progress safely.
func TestProgressRace(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		a, b := skifftest.New(t, 1), skifftest.New(t, 1)
		for _, c := range []*skifftest.Cluster{a, b} {
			c.SetLinks(skifftest.Link{Delay: 100 * time.Millisecond, Jitter: 100 * time.Millisecond})
		}

		_ = link.Run(ctx, a.Client(), b.Client(), link.Options{OnProgress: func(link.Status) {}})
	})
}

// Three clusters in a ring have slow networks and restarting links. No new key is lost.
func TestRingKeepsNewKeys(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()

		var dbs []*skiff.DB
		var first *skifftest.Cluster
		for range 3 {
			c := skifftest.New(t, 1)
			first = c
			c.SetLinks(skifftest.Link{Delay: 5 * time.Millisecond, Jitter: 200 * time.Millisecond, Reorder: 0.1})
			dbs = append(dbs, c.Client())
		}

		run, stop := context.WithTimeout(ctx, shortened(30*time.Second))
		defer stop()
		var all sync.WaitGroup
		for i := range 6 { // two links for each pair
			all.Go(func() {
				r := rand.New(rand.NewPCG(first.Seed(), uint64(i)))
				for run.Err() == nil {
					once, stop := context.WithTimeout(run, time.Duration(r.IntN(20000))*time.Millisecond)
					err := link.Run(once, dbs[i%3], dbs[(i+1+i/3)%3], link.Options{Accept: true})
					if once.Err() == nil {
						t.Errorf("link %d stopped: %s", i, brief(err))
					}
					stop()
				}
			})
		}

		var written [3]int
		for i := range 3 {
			all.Go(func() {
				for n := 0; run.Err() == nil; n++ {
					put(t, dbs[i], fmt.Sprint(i, "-", n), "x")
					written[i] = n + 1
					time.Sleep(20 * time.Millisecond)
				}
			})
		}
		all.Wait()

		for i := range 6 {
			require.NoError(t, link.Sync(ctx, dbs[i%3], dbs[(i+1)%3], link.Options{Accept: true}))
		}

		for i, db := range dbs {
			if n := len(contentOf(t, db)); n != written[0]+written[1]+written[2] {
				t.Errorf("cluster %d has %d keys of %v, and none was deleted", i, n, written)
			}
		}
	})
}

// A link's deletion whose tombstone has expired is not taken for a user's, although it seems to be new.
func TestExpiredTombstoneWhileTheTimeStandsStill(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hub, o := skifftest.New(t, 1), link.Options{KeepDeletions: time.Minute}
		a, b, c := skifftest.New(t, 1).Client(), hub.Client(), skifftest.New(t, 1).Client()
		put(t, a, "k", "1")
		syncPairs(t, o, a, b, b, c)
		hub.SetClock(0, -time.Hour)
		time.Sleep(2 * time.Minute)

		require.NoError(t, a.Delete([]byte("k"), nil))
		syncPairs(t, o, a, b)
		put(t, a, "k", "2")
		time.Sleep(2 * time.Minute)
		require.NoError(t, link.CleanTombstones(t.Context(), b, o))

		syncPairs(t, o, b, c, a, b, b, c)
		wantContent(t, []*skiff.DB{a, b, c}, pairs{"k": "2"})
	})
}

// If a key is deleted twice, the time of the second deletion counts.
func TestSecondDeletionKeepsItsTime(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 2, func(t *testing.T, ctx context.Context, dbs []*skiff.DB) {
		put(t, dbs[0], "k", "0")
		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))

		require.NoError(t, dbs[0].Delete([]byte("k"), nil))
		for i := range 4 {
			put(t, dbs[0], fmt.Sprint("x", i), string(payload.Incompressible(1<<20)))
		}
		time.Sleep(time.Minute)
		put(t, dbs[1], "k", "second")
		time.Sleep(time.Minute)
		put(t, dbs[0], "k", "third")
		require.NoError(t, dbs[0].Delete([]byte("k"), nil))

		require.NoError(t, link.Sync(ctx, dbs[0], dbs[1], link.Options{}))
		if got, err := dbs[0].Get([]byte("k"), nil); err == nil {
			t.Errorf("%q was restored, although it is a minute older than the deletion", got)
		}
	})
}
