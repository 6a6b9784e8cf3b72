package link_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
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

// The rolled-back cluster first syncs with a partner that has seen nothing of the lost period, and
// so cannot detect the rollback. Without Renew, the reused versions would delete the lost key.
func TestRenewBeforeAPartnerThatMissesTheRollback(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		restored, o := skifftest.New(t, 1), link.Options{}
		a, b, c := restored.Client(), skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client()
		put(t, a, "deleted", "1")
		syncPairs(t, o, a, b, a, c, b, c)

		restored.CopyDisk(0)
		put(t, a, "lost", "1")
		require.NoError(t, a.Delete([]byte("deleted"), nil))
		syncPairs(t, o, a, b)
		rollBack(restored)
		require.NoError(t, link.Renew(t.Context(), a))

		for i := range 50 {
			put(t, a, "after", fmt.Sprint(i))
		}
		syncPairs(t, o, a, c, c, b, b, a, a, c, c, b)
		wantContent(t, []*skiff.DB{a, b, c}, map[string]string{"lost": "1", "after": "49"})
	})
}

// A rolled-back cluster has a key again whose tombstones are gone. That key stays deleted.
func TestRollbackRestoresNoKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		restored, o := skifftest.New(t, 1), link.Options{}
		a, b := restored.Client(), skifftest.New(t, 1).Client()
		put(t, a, "k", "1")
		syncPairs(t, o, a, b)

		restored.CopyDisk(0)
		require.NoError(t, b.Delete([]byte("k"), nil))
		syncPairs(t, o, a, b, a, b, a, b)
		require.NoError(t, link.CleanTombstones(t.Context(), b, link.Options{KeepDeletions: time.Hour}))
		if records := metadata(t, b, "record/"); len(records) > 0 {
			t.Fatalf("the tombstone is still there: %q", records)
		}

		rollBack(restored)
		syncPairs(t, o, a, b)
		wantContent(t, []*skiff.DB{a, b}, map[string]string{})
	})
}

// The cluster is rolled back at each step of an exchange. The link has read a write that is lost,
// and must not take the missing key for a deletion of the partner's write.
func TestRollbackDuringExchange(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const delay = 100 * time.Millisecond
	for step := range 10 {
		synctest.Test(t, func(t *testing.T) {
			restored, b := skifftest.New(t, 1), skifftest.New(t, 1).Client()
			restored.SetLinks(skifftest.Link{Delay: delay})
			a, o := restored.Client(), link.Options{Group: func(key []byte) []byte { return key }} // no fast path
			ctx, stop := context.WithCancel(t.Context())
			var running sync.WaitGroup
			running.Go(func() { _ = link.Run(ctx, b, a, o) })
			time.Sleep(30 * time.Second)

			restored.CopyDisk(0)
			put(t, b, "earlier", "1")
			time.Sleep(15 * time.Second) // a link can miss a rollback that undoes less than ten seconds

			put(t, b, "k", "1")
			put(t, restored.DB(0), "k", "1")
			time.Sleep(time.Duration(step) * 2 * delay)
			rollBack(restored)
			time.Sleep(10 * time.Second)

			stop()
			running.Wait()
			require.NoError(t, link.Renew(t.Context(), a))
			syncPairs(t, o, a, b)
			wantContent(t, []*skiff.DB{a, b}, map[string]string{"earlier": "1", "k": "1"})
		})
	}
}

// With a backlog, a link merges puts of the lost period before its feed notices the rollback.
func TestRollbackWithQueuedPut(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		restored, b := skifftest.New(t, 1), skifftest.New(t, 1).Client()
		a, o := restored.Client(), link.Options{Prefix: []byte("k")}
		writeOtherKeys := func(n int) {
			for range n {
				put(t, a, "unlinked", "1")
			}
		}

		// The link calls Group for each change when it merges it, and for a deletion when it queues it.
		var backlog atomic.Bool
		merging, queueing := make(chan struct{}), make(chan struct{})
		defer runLink(t, b, a, link.Options{Prefix: o.Prefix, Group: func(key []byte) []byte {
			if string(key) == "k-deleted" {
				<-queueing
			} else if backlog.Load() {
				<-merging
			}
			return nil
		}})()
		time.Sleep(15 * time.Second)

		restored.CopyDisk(0)
		put(t, a, "k", "1")
		time.Sleep(20 * time.Second)

		backlog.Store(true)
		writeOtherKeys(100)
		put(t, a, "k", "2")
		time.Sleep(time.Second)
		put(t, a, "k-deleted", "1")
		require.NoError(t, a.Delete([]byte("k-deleted"), nil))
		time.Sleep(time.Second)

		rollBack(restored)
		writeOtherKeys(50) // passes the version of the first put, but not that of the second
		close(merging)
		time.Sleep(time.Second)
		close(queueing)
		time.Sleep(time.Minute)
		if got := contentOf(t, b); got["k"] == "" {
			t.Errorf("the partner has %q, and nobody has deleted k", got)
		}
	})
}

// A link starts, and the cluster is rolled back before the link has first stored its knowledge.
func TestRollbackJustAfterTheLinkStarts(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const delay = 100 * time.Millisecond
	for step := range 12 {
		synctest.Test(t, func(t *testing.T) {
			restored, b := skifftest.New(t, 1), skifftest.New(t, 1).Client()
			a, o := restored.Client(), link.Options{}
			syncPairs(t, o, a, b)
			restored.CopyDisk(0)
			put(t, b, "k", "1")
			syncPairs(t, o, a, b)

			restored.SetLinks(skifftest.Link{Delay: delay})
			ctx, stop := context.WithCancel(t.Context())
			var running sync.WaitGroup
			started := make(chan struct{})
			onStart := sync.OnceFunc(func() { close(started) })
			running.Go(func() { _ = link.Run(ctx, b, a, link.Options{OnProgress: func(link.Status) { onStart() }}) })
			<-started
			time.Sleep(time.Duration(step) * delay)
			rollBack(restored)
			time.Sleep(30 * time.Second)

			stop()
			running.Wait()
			syncPairs(t, o, a, b)
			wantContent(t, []*skiff.DB{a, b}, map[string]string{"k": "1"})
		})
	}
}

// On a slow network, a link can merge a key and store no knowledge for a minute. Its next write of
// the knowledge waits during the outage, and finds that key as it was before the copy of the disk.
func TestRollbackThatKeepsTheKnowledge(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	const delay = 120 * time.Millisecond
	for step := range 6 {
		synctest.Test(t, func(t *testing.T) {
			restored, partner := skifftest.New(t, 1), skifftest.New(t, 1)
			restored.SetLinks(skifftest.Link{Delay: delay})
			partner.SetLinks(skifftest.Link{Delay: delay})
			a, b := restored.Client(), partner.Client()
			defer runLink(t, b, a, link.Options{})()
			time.Sleep(30 * time.Second)

			put(t, restored.DB(0), "a", "1")
			put(t, partner.DB(0), "b", "1")
			time.Sleep(9 * delay)
			put(t, partner.DB(0), "k", "1")
			time.Sleep(time.Duration(8+2*step) * delay)
			restored.CopyDisk(0)
			time.Sleep(15 * time.Second)

			restored.Kill(0)
			time.Sleep(2 * time.Minute)
			restored.PutBackDisk(0)
			restored.Restart(0)
			time.Sleep(time.Minute)
			wantContent(t, []*skiff.DB{a, b}, map[string]string{"a": "1", "b": "1", "k": "1"})
		})
	}
}

func rollBack(c *skifftest.Cluster) {
	c.Kill(0)
	c.PutBackDisk(0)
	c.Restart(0)
	c.WaitReady()
}

// One cluster of a chain, a star or a ring is rolled back while users write and links run. Each link
// has run since the copy of the disk, so it must detect the rollback, without Renew. No key that has
// survived the rollback in some cluster may disappear, unless a user deletes it.
func TestRandomRollbacks(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	forEachSeed(t, func(w *world) {
		w.options.KeepDeletions, w.rollsBack = time.Hour, true
		(&rollbackWorld{world: w, want: map[string]bool{}, deleted: map[string]bool{}, down: -1}).run()
	})
}

type rollbackWorld struct {
	*world
	keys          []string // all that were written
	want, deleted map[string]bool
	down          int // the cluster that takes no writes, or -1
}

func (w *rollbackWorld) run() {
	w.syncAll(1)
	for _, l := range w.links {
		l.start(w.world, 0)
	}
	w.work(w.duration(0, 10*time.Second))

	victim := w.rand.IntN(len(w.clusters))
	c := w.clusters[victim]
	c.CopyDisk(0)
	w.work(w.oneOf(300*time.Millisecond, 3*time.Second))

	w.stopLinks()
	for _, l := range w.links {
		l.start(w.world, 0)
	}
	time.Sleep(15 * time.Second) // until each link has checked for a rollback, and stored its cursors
	w.work(w.oneOf(300*time.Millisecond, 3*time.Second, 30*time.Second))

	c.Kill(0)
	w.down = victim
	w.work(w.oneOf(time.Millisecond, time.Second, 15*time.Second, 3*time.Minute))
	c.PutBackDisk(0)
	w.want = map[string]bool{} // writes that no other cluster has received are lost
	w.wantKeysOfRunningClusters()

	c.Restart(0)
	c.WaitReady()
	w.down = -1
	w.wantKeysOfRunningClusters()
	w.work(w.duration(0, 20*time.Second))

	w.stopLinks()
	w.syncAll(len(w.clusters))

	got := contentOf(w.t, c.Client())
	for _, key := range slices.Sorted(maps.Keys(w.want)) {
		if _, exists := got[key]; !exists && !w.deleted[key] {
			w.t.Errorf("a link has deleted %s after the rollback of cluster %d", key, victim)
		}
	}
}

// oneOf returns a duration below one of the limits.
func (w *rollbackWorld) oneOf(limits ...time.Duration) time.Duration {
	return w.duration(0, limits[w.rand.IntN(len(limits))])
}

func (w *rollbackWorld) wantKeysOfRunningClusters() {
	for i, c := range w.clusters {
		if i != w.down {
			for key := range contentOf(w.t, c.Client()) {
				w.want[key] = true
			}
		}
	}
}

// work makes about 40 random writes and faults, within d.
func (w *rollbackWorld) work(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(w.duration(0, d/20+time.Millisecond)) {
		i, l := w.rand.IntN(len(w.clusters)), w.links[w.rand.IntN(len(w.links))]
		db := w.clusters[i].Client()

		switch p := w.rand.IntN(100); {
		case p < 2:
			// Never shorten a partition: stalled requests would outlast it, and stopLinks would not wait.
			until := time.Now().Add(w.oneOf(5*time.Second, time.Minute)).UnixNano()
			l.network.until.Store(max(until, l.network.until.Load()))
		case p < 6:
			go l.stop() // it can take until the partition heals
			l.start(w.world, w.oneOf(time.Millisecond, 5*time.Second, time.Minute))
		case i == w.down:
		case p < 16:
			require.NoError(w.t, link.CleanTombstones(w.t.Context(), db, w.options))
		case p < 30 && len(w.keys) > 0:
			key := w.keys[w.rand.IntN(len(w.keys))]
			require.NoError(w.t, db.Delete([]byte(key), nil))
			w.deleted[key] = true
		default:
			key := fmt.Sprintf("%s%c%03d-from-%d", randomPrefix, latest, len(w.keys), i)
			w.keys = append(w.keys, key)
			for range 1 + w.rand.IntN(2) { // a second write can send the link down its slow path
				put(w.t, db, key, fmt.Sprint(w.values.Add(1)))
				time.Sleep(w.duration(0, 50*time.Millisecond))
			}
			w.want[key] = true
		}
	}
}

// Without Renew, a link that misses the rollback makes the lost key look deleted. Its value must remain
// in the conflict log.
func TestMissedRollbackLogsTheDeletedValue(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		restored, hub, idle, o := skifftest.New(t, 1), skifftest.New(t, 1), skifftest.New(t, 1), link.Options{}
		a, b, c := restored.Client(), hub.Client(), idle.Client()
		syncPairs(t, o, a, b, a, c, b, c)
		restored.CopyDisk(0)
		put(t, a, "lost", "the only copy")
		syncPairs(t, o, a, b)
		rollBack(restored)
		for i := range 50 {
			put(t, a, "after", fmt.Sprint(i))
		}
		syncPairs(t, o, a, c)

		var log bytes.Buffer
		p := link.Partner{Name: "c", Nodes: []string{idle.Address(0)}, Accept: true}
		require.NoError(t, link.SetPartner(t.Context(), b, p))
		stop := serveWithLogger(t, hub, idle, slog.New(slog.NewTextHandler(&log, nil)))
		time.Sleep(time.Minute)
		stop()

		wantContent(t, []*skiff.DB{a, b, c}, map[string]string{"after": "49"})
		if !strings.Contains(log.String(), "skiff link conflicts") {
			t.Errorf("the log is %q, want a warning", log.String())
		}
		for lost, err := range link.Conflicts(t.Context(), b, false) {
			require.NoError(t, err)
			if !lost.Inferred {
				t.Errorf("got %+v, want an inferred deletion", lost)
			}
			require.NoError(t, lost.TakeBack(t.Context(), b))
		}
		syncPairs(t, o, b, c)
		wantContent(t, []*skiff.DB{b, c}, map[string]string{"after": "49", "lost": "the only copy"})
	})
}

// A link misses the rollback, so a later write gets a version that an earlier one has passed.
func TestMissedRollbackKeepsTheLaterWrite(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		restored, o := skifftest.New(t, 1), link.Options{}
		a, b, c := restored.Client(), skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client()
		syncPairs(t, o, a, b, a, c, b, c)
		restored.CopyDisk(0)
		for range 50 {
			put(t, a, "k", "older")
		}
		syncPairs(t, o, a, b)

		rollBack(restored)
		time.Sleep(time.Minute)
		put(t, a, "k", "later")
		syncPairs(t, o, a, c, c, b, b, a)

		wantContent(t, []*skiff.DB{a, b, c}, pairs{"k": "later"})
		var losers []string
		for lost, err := range link.Conflicts(t.Context(), b, false) {
			require.NoError(t, err)
			losers = append(losers, string(lost.Lost.Value))
		}
		if !slices.Contains(losers, "older") {
			t.Errorf("the conflict log has %q, want the older value", losers)
		}
	})
}
