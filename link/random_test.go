package link_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/multiformats/go-multiaddr"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

var (
	firstSeed = flag.Uint64("link.seed", 1, "first seed of the random tests")
	seedCount = flag.Uint64("link.seeds", 0, "number of seeds for the random tests (default 6, or 40 with SKIFF_TEST_DEEP)")
)

// Two to four clusters in a chain, a star or a ring accept writes and deletions, some to hot keys.
// Meanwhile links are partitioned and restarted, nodes crash, histories are truncated, and
// tombstones expire. In every fourth run, a cluster that is linked late then replaces one of them.
// The seed fixes that schedule, but not the order of concurrent goroutines.
//
// Whenever a link stores a cursor or knowledge, the test checks the invariant: the other cluster
// has merged every write up to it. In the end all clusters are equal, no write is lost, and no
// link has taken a cluster for rolled back.
func TestRandomHistories(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	forEachSeed(t, func(w *world) { w.run() })
}

func forEachSeed(t *testing.T, run func(*world)) {
	n := *seedCount
	if n == 0 {
		n = 6
		if testmode.Deep() {
			n = 40
		}
	}

	for seed := *firstSeed; seed < *firstSeed+n; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { run(newWorld(t, seed)) })
		})
	}
}

// The name of a unit has the prefix, its kind, and a digit. Only units with an odd digit are
// deleted. A unit of kind singleWriter is written by one cluster only.
const (
	randomPrefix = "k/"

	counter      = 'c'
	set          = 's'
	latest       = 'l'
	greatest     = 'm'
	latestGroup  = 'L'
	greatGroup   = 'M'
	singleWriter = 'w'
)

func kindOf(unit string) byte { return unit[len(randomPrefix)] }

func isDeletable(unit string) bool { return unit[len(unit)-1]%2 == 1 }

func isGroup(unit string) bool { return kindOf(unit) == latestGroup || kindOf(unit) == greatGroup }

func groupByKind(key []byte) []byte {
	if isGroup(string(key)) {
		return key[:len(randomPrefix)+2]
	}
	return nil
}

func resolveByKind(ctx context.Context, c link.Conflict) (link.Version, error) {
	switch kindOf(string(c.Key)) {
	case counter:
		return link.Counters(ctx, c)
	case set:
		return link.Sets(ctx, c)
	case greatest, greatGroup:
		return link.Greatest(ctx, c)
	}
	return link.Latest(ctx, c)
}

var randomOptions = link.Options{Prefix: []byte(randomPrefix), Group: groupByKind, Resolve: resolveByKind, Accept: true}

// world is one run of TestRandomHistories. Only the test's goroutine uses rand.
type world struct {
	t        *testing.T
	rand     *rand.Rand
	options  link.Options
	clusters []*skifftest.Cluster
	links    []*randomLink
	history  *history
	lossy    bool // histories are truncated and tombstones expire
	values   atomic.Int64

	linksLate bool // a new cluster replaces another one at the end; it needs lossy
	rollsBack bool // a cluster is rolled back, which can remove the session of a link's write
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{t: t, rand: rand.New(rand.NewPCG(seed, 0)), options: randomOptions, lossy: seed%4 != 0}
	w.linksLate = seed%4 == 1
	if w.lossy {
		w.options.KeepDeletions = 3 * time.Second
	}

	shortLog := skifftest.WithOptions(func(_ int, o *skiff.Options) { o.TrailingLogs = 2 })
	n, shape := 2+w.rand.IntN(3), w.rand.IntN(3)
	for i := range n {
		w.clusters = append(w.clusters, skifftest.New(t, 1, shortLog, skifftest.WithSeed(w.rand.Uint64())))
		w.setDelay(i, skifftest.Link{Delay: w.duration(5*time.Millisecond, 2*wanDelay), Jitter: 10 * time.Millisecond})
		if i > 0 {
			w.connect((i-1)*min(shape, 1), i) // shape 0 is a star, 1 a chain, 2 a ring
		}
	}
	if shape == 2 {
		w.connect(n-1, 0) // for two clusters, a second link between them
	}

	w.history = newHistory(t, w.clusters, w.lossy)
	return w
}

// setDelay delays all connections to a cluster except those of its Client.
func (w *world) setDelay(i int, delay skifftest.Link) {
	c := w.clusters[i]
	c.SetLinks(delay)
	c.SetLink(skifftest.Client, 0, skifftest.Link{})
	c.SetLink(0, skifftest.Client, skifftest.Link{})
}

func (w *world) duration(least, most time.Duration) time.Duration {
	return least + time.Duration(w.rand.Int64N(int64(most-least)))
}

func (w *world) run() {
	if !w.lossy || w.rand.IntN(2) == 0 {
		w.syncAll(1) // otherwise the first comparison meets the writes
	}

	var late *skifftest.Cluster
	if w.linksLate {
		late = skifftest.New(w.t, 1, skifftest.WithSeed(w.rand.Uint64()))
		w.history.addCluster(late)
	}

	ctx, cancel := context.WithCancel(w.t.Context())
	var background, writers sync.WaitGroup
	defer background.Wait()
	defer cancel()
	for i := range w.history.dbs {
		background.Go(func() { w.history.checkProgress(ctx, i) })
	}

	for _, l := range w.links {
		l.start(w, 0)
	}

	for end := time.Now().Add(15 * time.Second); time.Now().Before(end) && !w.t.Failed(); {
		time.Sleep(w.duration(0, 200*time.Millisecond))
		w.step(&writers)
	}
	writers.Wait()

	w.stopLinks()
	if w.linksLate {
		w.replaceCluster(1+w.rand.IntN(len(w.clusters)-1), late) // the history's result is that of cluster 0
	}
	w.syncAll(len(w.clusters) + 1)
	w.history.checkResult()
}

// replaceCluster syncs a new cluster with cluster i, and then makes it the hub of all others. Those
// still have keys that cluster i has deleted. A comparison copies no tombstones, so the new cluster
// knows of these deletions only by the knowledge that it has inherited.
func (w *world) replaceCluster(i int, replacement *skifftest.Cluster) {
	own := fmt.Sprintf("%s%c%d", randomPrefix, singleWriter, 2*i+1)
	w.write(w.rand, i, own, true /* remove */)
	require.NoError(w.t, link.Sync(w.t.Context(), replacement.Client(), w.clusters[i].Client(), w.options))

	w.clusters[i], w.links = replacement, nil
	for other := range w.clusters {
		if other != i {
			w.connect(other, i)
		}
	}
}

// stopLinks stops all links, and waits until their partitions have healed.
func (w *world) stopLinks() {
	for _, l := range w.links {
		l.stop()
		time.Sleep(time.Until(l.network.healsAt()))
	}
}

// step starts one random write or fault.
func (w *world) step(writers *sync.WaitGroup) {
	i, l := w.rand.IntN(len(w.clusters)), w.links[w.rand.IntN(len(w.links))]
	c, kind, digit := w.clusters[i], "cslmLMww"[w.rand.IntN(8)], w.rand.IntN(4)
	if kind == singleWriter {
		digit = 2*i + 1
	}
	unit := fmt.Sprintf("%s%c%d", randomPrefix, kind, digit)
	r := rand.New(rand.NewPCG(w.rand.Uint64(), 0))

	switch p := w.rand.IntN(100); {
	case p < 3:
		l.partition(w, w.duration(0, 6*time.Second))
	case p < 7:
		l.stop()
		l.start(w, w.duration(0, 6*time.Second)*time.Duration(w.rand.IntN(2)))
	case p < 8:
		c.Kill(0)
		c.Restart(0)
		c.WaitReady()
	case p < 12 && w.lossy:
		require.NoError(w.t, c.Node(0).Snapshot(w.t.Context()))
	case p < 30:
		require.NoError(w.t, link.CleanTombstones(w.t.Context(), c.Client(), w.expiry()))
	case p < 38 && kind != singleWriter:
		rival := (i + 1 + r.IntN(len(w.clusters)-1)) % len(w.clusters)
		writers.Go(func() { w.writeBurst(r, i, rival, unit) })
	default:
		for range 1 + r.IntN(2) {
			w.write(r, i, unit, isDeletable(unit) && r.IntN(5) < 2)
		}
	}
}

// writeBurst keeps a unit hot for some seconds. A rival cluster writes it once at the start, and
// the burst can end in a deletion. Half of the bursts on a counter or set take no offers.
func (w *world) writeBurst(r *rand.Rand, i, rival int, unit string) {
	db, kind := w.clusters[i].Client(), kindOf(unit)
	rewrite := (kind == counter || kind == set) && r.IntN(2) == 0
	w.write(r, i, unit, false)
	w.write(r, rival, unit, false)

	for range 20 + r.IntN(80) {
		time.Sleep(40 * time.Millisecond)
		if !rewrite {
			w.write(r, i, unit, false)
		} else if value, version, err := db.GetVersioned(w.t.Context(), []byte(unit)); err == nil {
			op := w.history.begin(i, unit, false)
			if version, err = db.CompareAndSwap(w.t.Context(), []byte(unit), version, value); err != nil {
				version = 0 // another write was faster
			}
			w.history.acknowledge(op, version, "", value)
		}
	}

	if isDeletable(unit) && r.IntN(2) == 0 {
		w.write(r, i, unit, true)
	}
}

// expiry returns the options for removing tombstones.
func (w *world) expiry() link.Options {
	o := w.options
	if !w.lossy {
		o.KeepDeletions = time.Hour
	}
	return o
}

// write changes or deletes a unit in a cluster, and adds that to the history.
func (w *world) write(r *rand.Rand, i int, unit string, remove bool) {
	ctx, db, batch := w.t.Context(), w.clusters[i].Client(), new(leveldb.Batch)
	op := w.history.begin(i, unit, remove)
	value := fmt.Sprintf("%d-%d", i, w.values.Add(1)) // under Greatest, the last cluster wins

	var version uint64
	var err error
	switch kind := kindOf(unit); {
	case remove && isGroup(unit):
		batch.Delete([]byte(unit + "a"))
		batch.Delete([]byte(unit + "b"))
	case remove:
		batch.Delete([]byte(unit))
	case kind == counter:
		_, err = link.Add(ctx, db, []byte(unit), 1)
	case kind == set:
		err = link.AddTo(ctx, db, []byte(unit), value)
	case isGroup(unit):
		batch.Put([]byte(unit+"a"), []byte(value))
		batch.Delete([]byte(unit + "b"))
		if r.IntN(2) == 0 {
			batch.Put([]byte(unit+"b"), []byte(value))
		}
	default:
		batch.Put([]byte(unit), []byte(value))
	}

	var crdt []byte
	if batch.Len() > 0 {
		version, err = db.WriteIf(ctx, batch)
	} else if err == nil {
		if crdt, version, err = db.GetVersioned(ctx, []byte(unit)); err == leveldb.ErrNotFound {
			err = nil // a deletion has followed
		}
	}
	if err != nil {
		w.t.Errorf("write %s in cluster %d: %v", unit, i, err)
	}

	w.history.acknowledge(op, version, value, crdt)
}

// syncAll syncs each link some times, and fails the test unless all clusters are equal then.
func (w *world) syncAll(rounds int) {
	ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Minute)
	defer cancel()
	for range rounds {
		for _, l := range w.links {
			require.NoError(w.t, link.Sync(ctx, l.near, w.clusters[l.farIndex].Client(), w.options))
		}
	}

	want := contentOf(w.t, w.clusters[0].Client())
	for i, c := range w.clusters {
		got := contentOf(w.t, c.Client())
		for key := range joinMaps(got, want) {
			if got[key] != want[key] {
				w.t.Errorf("the clusters differ: %s is %.200q in cluster %d, and %.200q in cluster 0",
					key, got[key], i, want[key])
			}
		}
	}
}

func joinMaps(a, b map[string]string) map[string]string {
	all := maps.Clone(a)
	maps.Copy(all, b)
	return all
}

// randomLink is a link that runs beside one cluster, and reaches the other over a slow network.
type randomLink struct {
	near, far *skiff.DB
	farIndex  int
	network   *stallingNetwork
	stop      func()
}

func (w *world) connect(i, j int) {
	if w.rand.IntN(2) == 0 {
		i, j = j, i
	}

	network := &stallingNetwork{Transport: w.clusters[j].Transport(fmt.Sprint("link", len(w.links)))}
	far, err := skiff.Dial(w.t.Context(), []string{w.clusters[j].Address(0)}, skiff.DialOptions{Transport: network})
	require.NoError(w.t, err)
	w.t.Cleanup(func() { _ = far.Close() })

	w.links = append(w.links, &randomLink{near: w.clusters[i].Client(), far: far, farIndex: j, network: network})
}

// start runs the link after a delay.
func (l *randomLink) start(w *world, delay time.Duration) {
	ctx, cancel := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	l.stop = func() { cancel(); running.Wait() }
	running.Go(func() {
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
		}

		for ctx.Err() == nil {
			// The crash of a node can fail a scan that a link does not resume.
			if err := link.Run(ctx, l.near, l.far, w.options); ctx.Err() == nil &&
				(!w.rollsBack || !errors.Is(err, skiff.ErrSessionExpired)) &&
				!strings.Contains(err.Error(), skiff.ErrViewLost.Error()) {
				w.t.Errorf("a link has stopped: %v", err)
				return
			}
		}
	})
}

// partition stalls the link's requests. Links assume that no request is delayed for as long as a
// tombstone lives, so the link restarts after a long partition if tombstones expire.
func (l *randomLink) partition(w *world, d time.Duration) {
	if w.lossy && (d > w.options.KeepDeletions/2 || time.Now().Before(l.network.healsAt())) {
		l.stop()
		l.start(w, d)
		return
	}
	l.network.until.Store(time.Now().Add(d).UnixNano())
}

// stallingNetwork delays all traffic of its connections until a partition heals.
type stallingNetwork struct {
	skiff.Transport
	until atomic.Int64
}

func (n *stallingNetwork) healsAt() time.Time { return time.Unix(0, n.until.Load()) }

func (n *stallingNetwork) Dial(ctx context.Context, address multiaddr.Multiaddr) (net.Conn, error) {
	conn, err := n.Transport.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return &stallingConn{conn, n}, nil
}

type stallingConn struct {
	net.Conn
	network *stallingNetwork
}

func (c *stallingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	time.Sleep(time.Until(c.network.healsAt()))
	return n, err
}

func (c *stallingConn) Write(p []byte) (int, error) {
	time.Sleep(time.Until(c.network.healsAt()))
	return c.Conn.Write(p)
}
