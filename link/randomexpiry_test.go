package link_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
)

// Clusters write keys with TTLs, renew them, keep them and take them over, under the faults of
// TestRandomHistories. In two of three runs, their clocks are hours apart. In the end all copies are
// released, and the clusters are linked again.
//
// A key must exist in the cluster that has last set its TTL, until that ends. It must then disappear
// from all clusters.
func TestRandomExpiries(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	forEachSeed(t, func(w *world) { (&expiryWorld{world: w}).run() })
}

const longTTL = 4 * time.Minute // it outlasts the faults and the syncs

type expiryWorld struct {
	*world
	wrongClocks bool
	keys        []*expiringKey
}

// expiringKey is the model of a key.
type expiringKey struct {
	name      string
	origin    int
	written   time.Time     // with its TTL
	rewritten time.Time     // at all
	ttl       time.Duration // 0 if it is permanent
	expiry    skiff.Expiry

	takenOver bool // it has had another origin
	// KeepTTL on a permanent copy looks like any put, and can win a conflict with a new TTL. So only
	// the origin uses it for such keys.
	wasPermanent bool
}

func (k *expiringKey) String() string {
	return fmt.Sprintf("the TTL %v of cluster %d, which gives the expiry %v", k.ttl, k.origin, k.expiry)
}

func (k *expiringKey) mustExist() bool { return k.ttl == 0 || time.Since(k.written) < k.ttl }

// mustBeGone allows for a tenth of the TTL, and for the restarts of nodes, which renew all leases.
func (k *expiringKey) mustBeGone() bool {
	return k.ttl != 0 && time.Since(k.written) > k.ttl+k.ttl/10+45*time.Second
}

func (w *expiryWorld) run() {
	if w.wrongClocks = w.rand.IntN(3) > 0; w.wrongClocks {
		for _, c := range w.clusters {
			c.SetClock(0, time.Duration(w.rand.IntN(5)-2)*time.Hour)
		}
		time.Sleep(61 * time.Second) // until the clusters' times follow
	}
	w.syncAll(1)
	for _, l := range w.links {
		l.start(w.world, 0)
	}

	for end := time.Now().Add(20 * time.Second); time.Now().Before(end) && !w.t.Failed(); {
		time.Sleep(w.duration(0, 300*time.Millisecond))
		w.step()
		w.checkOrigins()
	}
	w.stopLinks()
	time.Sleep(time.Minute)
	w.checkAll()

	for _, c := range w.clusters {
		for _, site := range w.history.sites {
			_, err := link.ExpireCopies(w.t.Context(), c.Client(), site, w.options.Prefix)
			require.NoError(w.t, err)
		}
	}
	time.Sleep(5 * time.Second)
	w.checkAll()

	time.Sleep(longTTL + time.Minute)
	w.checkAll()
}

// step makes one random write or fault.
func (w *expiryWorld) step() {
	i, l := w.rand.IntN(len(w.clusters)), w.links[w.rand.IntN(len(w.links))]
	c := w.clusters[i]

	switch p := w.rand.IntN(100); {
	case p < 3:
		l.partition(w.world, w.duration(0, 6*time.Second))
	case p < 8:
		l.stop()
		l.start(w.world, w.duration(0, 6*time.Second))
	case p < 9:
		c.Kill(0)
		c.Restart(0)
		c.WaitReady()
	case p < 14 && w.lossy:
		require.NoError(w.t, c.Node(0).Snapshot(w.t.Context()))
	case p < 24:
		require.NoError(w.t, link.CleanTombstones(w.t.Context(), c.Client(), w.expiry()))
	case p < 40 || len(w.keys) == 0:
		k := &expiringKey{name: fmt.Sprintf("%s%c%d", randomPrefix, latest, len(w.keys))}
		w.keys = append(w.keys, k)
		w.setTTL(i, k)
	default:
		w.rewrite(i, w.keys[w.rand.IntN(len(w.keys))])
	}
}

// rewrite changes a key in cluster i, or in its origin.
func (w *expiryWorld) rewrite(i int, k *expiringKey) {
	switch p := w.rand.IntN(6); {
	case p > 3 && !k.wasPermanent:
		w.keepTTL(i, k)
		k.rewritten = time.Now()
	case p == 0:
		w.keepTTL(k.origin, k)
		k.rewritten = time.Now()
	case p > 1 && !w.wrongClocks && time.Since(k.rewritten) > 3*time.Second: // so it wins a conflict
		w.setTTL(i, k)
	default:
		w.setTTL(k.origin, k)
	}
}

// setTTL writes one of two values, so that many renewals leave the value as it is.
func (w *expiryWorld) setTTL(i int, k *expiringKey) {
	db := w.clusters[i].Client()
	ttls := []time.Duration{0, longTTL, w.duration(time.Second, 8*time.Second)}
	if k.takenOver = k.takenOver || k.origin != i && !k.written.IsZero(); k.takenOver {
		ttls = ttls[:2] // a short TTL's expiry could lose to the earlier write of another cluster
	}
	if k.ttl = ttls[w.rand.IntN(len(ttls))]; k.ttl > 0 {
		db = db.WithTTL(k.ttl)
	}
	k.wasPermanent = k.wasPermanent || k.ttl == 0

	k.origin, k.written, k.rewritten = i, time.Now(), time.Now()
	put(w.t, db, k.name, fmt.Sprint(w.rand.IntN(2)))
	k.expiry = expiryOf(w.t, db, k.name)
}

func (w *expiryWorld) keepTTL(i int, k *expiringKey) {
	err := w.clusters[i].Client().KeepTTL().Put([]byte(k.name), fmt.Append(nil, w.values.Add(1)), nil)
	if !errors.Is(err, skiff.ErrTTLUnspecified) { // the key has expired, or has not arrived
		require.NoError(w.t, err)
	}
}

func (w *expiryWorld) checkOrigins() {
	for _, k := range w.keys {
		if _, exists := w.expiryIn(k.origin, k); !exists && k.mustExist() {
			w.t.Errorf("%s has ended early in its origin %d: after %v of %v",
				k.name, k.origin, time.Since(k.written), k.ttl)
		}
	}
}

// checkAll syncs the clusters, and compares each with the model.
func (w *expiryWorld) checkAll() {
	if w.lossy { // a copy that has outlived its tombstone returns to its origin, and expires again
		w.syncAll(len(w.clusters))
		time.Sleep(5 * time.Second)
	}
	w.syncAll(2 * len(w.clusters))

	for _, k := range w.keys {
		for i := range w.clusters {
			switch got, exists := w.expiryIn(i, k); {
			case k.mustExist() && (!exists || got != k.expiry):
				w.t.Errorf("%s in cluster %d: exists is %t and the expiry %v, want %v", k.name, i, exists, got, k)
			case k.mustBeGone() && exists:
				w.t.Errorf("%s is still in cluster %d with the expiry %v, want the end of %v", k.name, i, got, k)
			}
		}
	}
}

func (w *expiryWorld) expiryIn(i int, k *expiringKey) (expiry skiff.Expiry, exists bool) {
	expiry, err := w.clusters[i].Client().Expiry(w.t.Context(), []byte(k.name))
	if errors.Is(err, skiff.ErrNotFound) {
		return 0, false
	}
	require.NoError(w.t, err)
	return expiry, true
}
