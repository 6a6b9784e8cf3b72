package faults_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cache"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// operatorError is an operator's mistake that affects a whole cluster, and may leave it unable to
// continue. If acknowledged writes are lost, the nodes must report that.
type operatorError struct {
	name string
	do   func(t *testing.T, c *skifftest.Cluster)
	// undetectable means that no node can detect the loss, so the cluster continues without the
	// lost writes.
	undetectable bool
}

var operatorErrors = []operatorError{
	{name: "older copies of two disks are put back", do: func(t *testing.T, c *skifftest.Cluster) {
		replaceDisks(c, c.PutBackDisk, 0, 1)
	}},
	{
		name: "older copies of two disks are put back, and are written to before the third node comes",
		do: func(t *testing.T, c *skifftest.Cluster) {
			for i := range 3 {
				c.Stop(i)
			}
			for i := range 2 {
				c.PutBackDisk(i)
				c.Restart(i)
			}
			for i := range 20 {
				_ = c.Client().Put(fmt.Append(nil, "later", i), nil, nil) // may be refused
			}
			c.Restart(2)
		},
	},
	{name: "an older copy is put back, and goes on with a node that was away", do: func(t *testing.T, c *skifftest.Cluster) {
		c.Kill(0)
		put(t, c, "new")
		c.Stop(1)
		c.Stop(2)
		c.PutBackDisk(1)
		c.Restart(0)
		c.Restart(1)
		time.Sleep(time.Second)
		c.Restart(2)
	}},
	{name: "older copies of all disks are put back", undetectable: true, do: func(t *testing.T, c *skifftest.Cluster) {
		replaceDisks(c, c.PutBackDisk, 0, 1, 2)
	}},
	{name: "two disks are emptied", do: func(t *testing.T, c *skifftest.Cluster) {
		replaceDisks(c, c.Wipe, 0, 1)
	}},
	{name: "an older copy is put back, and another disk is emptied", do: func(t *testing.T, c *skifftest.Cluster) {
		replaceDisks(c, c.PutBackDisk, 0)
		replaceDisks(c, c.Wipe, 1)
	}},
	{name: "all disks are emptied, and a client goes on", undetectable: true, do: func(t *testing.T, c *skifftest.Cluster) {
		time.Sleep(time.Second) // lets the client learn the ID of the new cluster
		replaceDisks(c, func(i int) { wipeAndBootstrap(c, i) }, 0, 1, 2)
		if _, err := c.Client().Get([]byte("old0"), nil); !errors.Is(err, skiff.ErrPeerRefused) {
			t.Errorf("a client takes another cluster for its own: %v", err)
		}
	}},
	{name: "all followers are weakened, and the leader dies", do: func(t *testing.T, c *skifftest.Cluster) {
		leader := c.WaitLeader()
		for _, i := range c.Members() {
			if i != leader {
				c.Weaken(i, time.Hour)
			}
		}
		c.Kill(leader)
		put(t, c, "without it")
		c.Restart(leader)
	}},
	{name: "each node founds a cluster of its own, and gets the others as peers later", do: func(t *testing.T, c *skifftest.Cluster) {
		start := func(i int, peers []string) {
			c.Kill(i)
			if err := c.RestartWith(i, func(o *skiff.Options) { o.Peers, o.Join = peers, nil }); err != nil {
				t.Logf("start node %d: %v", i, err)
			}
		}
		for _, i := range c.Members() {
			c.Kill(i)
		}
		for _, i := range c.Members() {
			c.Wipe(i)
			start(i, nil)
		}
		c.WaitReady()
		time.Sleep(time.Second)
		for _, i := range c.Members() {
			start(i, others(c, i))
		}
	}},
	{name: "clocks that are hours ahead are mended", do: func(t *testing.T, c *skifftest.Cluster) {
		setClocks(c, 3*time.Hour)
		put(t, c, "ahead")
		setClocks(c, 0)
		for commit, err := range c.Client().Watch(t.Context(), nil) {
			require.NoError(t, err)
			if len(commit.Changes) == 0 {
				put(t, c, "mended")
				continue
			}
			written, err := c.Client().TimeOf(t.Context(), commit.Version)
			if off := commit.Time.Sub(written); err != nil || off.Abs() > 2*time.Second {
				t.Errorf("the watch says %v, and TimeOf %v, %v, want at most 2s between them",
					commit.Time, written, err)
			}
			return
		}
	}},
	{name: "two nodes without data found a cluster with the third", do: func(t *testing.T, c *skifftest.Cluster) {
		replaceDisks(c, func(i int) { wipeAndBootstrap(c, i) }, 0, 1)
	}},
}

// replaceDisks stops all nodes, calls how for some of them, and starts those that are still down.
func replaceDisks(c *skifftest.Cluster, how func(i int), nodes ...int) {
	for _, i := range c.Members() {
		c.Stop(i)
	}
	for _, i := range nodes {
		how(i)
	}
	for _, i := range c.Members() {
		c.Restart(i)
	}
}

// wipeAndBootstrap wipes a node's disk, and starts the node with options to bootstrap a cluster
// with the other nodes.
func wipeAndBootstrap(c *skifftest.Cluster, i int) {
	c.Wipe(i)
	// The start may fail.
	_ = c.RestartWith(i, func(o *skiff.Options) { o.Peers, o.Join = others(c, i), nil })
}

// setClocks sets the clocks of all nodes, and does a rolling restart, as an operator would after
// correcting a clock.
func setClocks(c *skifftest.Cluster, ahead time.Duration) {
	for _, i := range c.Members() {
		c.SetClock(i, ahead)
	}
	for _, i := range c.Members() {
		c.Stop(i)
		c.Restart(i)
		c.Settle(i)
	}
}

func others(c *skifftest.Cluster, i int) (addresses []string) {
	for _, j := range c.Members() {
		if j != i {
			addresses = append(addresses, c.Address(j))
		}
	}
	return addresses
}

// After an operator's mistake, the nodes that are ready have one common state, and a loss of
// acknowledged writes is reported.
func TestOperatorMistakes(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()

	for _, b := range operatorErrors {
		t.Run(b.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				said := &divergenceLog{}
				c := skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) { o.Logger = slog.New(said) }))

				put(t, c, "old")
				for _, i := range c.Members() {
					c.CopyDisk(i)
				}
				put(t, c, "new")

				b.do(t, c)
				lost := wantOneState(t, c)
				if lost && !b.undetectable && !said.any() {
					t.Error("acknowledged writes are lost, and no node reports that")
				}
			})
		})
	}
}

// divergenceLog is a log handler that records whether any node has logged ErrDiverged or
// ErrPeersDisagree.
type divergenceLog struct {
	slog.Handler
	found atomic.Bool
}

func (c *divergenceLog) any() bool                                    { return c.found.Load() }
func (c *divergenceLog) Enabled(_ context.Context, l slog.Level) bool { return l >= slog.LevelWarn }
func (c *divergenceLog) WithAttrs([]slog.Attr) slog.Handler           { return c }
func (c *divergenceLog) WithGroup(string) slog.Handler                { return c }

func (c *divergenceLog) Handle(_ context.Context, r slog.Record) error {
	r.Attrs(func(a slog.Attr) bool {
		err, _ := a.Value.Any().(error)
		if errors.Is(err, skiff.ErrDiverged) || errors.Is(err, skiff.ErrPeersDisagree) {
			c.found.Store(true)
		}
		return true
	})
	return nil
}

func put(t *testing.T, c *skifftest.Cluster, key string) {
	t.Helper()
	for n := range 10 {
		require.NoError(t, c.Client().Put(fmt.Append(nil, key, n), nil, nil))
	}
}

// wantOneState checks that the nodes that are ready after a while form one cluster with one state.
// It reports whether they have lost acknowledged writes.
func wantOneState(t *testing.T, c *skifftest.Cluster) (lost bool) {
	t.Helper()
	time.Sleep(10 * time.Second)

	clusters, ready := map[string]bool{}, 0
	for _, i := range c.Members() {
		n := c.Node(i)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		err := n.WaitReady(ctx)
		cancel()
		if err != nil {
			t.Logf("node %d: %v", i, err)
			c.Kill(i)
			continue
		}

		_, err = c.DB(i).Get([]byte("new9"), nil)
		if err != nil && err != leveldb.ErrNotFound {
			t.Errorf("node %d is ready, and cannot be read: %v", i, err)
		}
		lost = lost || err != nil
		ready++
		clusters[n.Stats().ClusterID] = true
	}

	if len(clusters) > 1 {
		t.Errorf("there are %d clusters, want at most 1", len(clusters))
	}
	if ready > 0 && !t.Failed() {
		c.WantSame()
	}
	return lost
}

// After all disks are rolled back, the cluster continues with a different history. Watches, caches
// and mirrors detect that, even if the cluster has since accepted more writes than it lost. A mirror
// keeps the lost writes until it is told to replace them.
func TestFollowersOfClusterWithOlderDisks(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for _, nodes := range []int{1, 3} {
		for _, later := range []int{5, 40} {
			t.Run(fmt.Sprintf("%d nodes lose 20 writes and take %d", nodes, later), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
					defer cancel()
					c, target := skifftest.New(t, nodes), mirror.Cluster(skifftest.New(t, 1).Client())
					db := c.Client().WithContext(ctx)
					write := func(prefix string, n int) {
						for i := range n {
							require.NoError(t, db.Put(fmt.Appendf(nil, "%s/%d", prefix, i), []byte(prefix), nil))
						}
					}
					copyOnce := func(into string, choice mirror.Choice) error {
						return mirror.Run(ctx, db, target, mirror.Options{Into: []byte(into), Once: true, OnDifference: choice})
					}

					write("old", 300)
					for _, i := range c.Members() {
						c.CopyDisk(i)
					}
					write("lost", 20)
					snapshot, err := db.GetSnapshot()
					require.NoError(t, err)
					place, err := snapshot.Cursor(ctx)
					require.NoError(t, err)
					snapshot.Release()

					var others sync.WaitGroup
					defer others.Wait()
					running, stop := context.WithCancel(ctx)
					defer stop()
					mirrored := make(chan error, 1)
					others.Go(func() { mirrored <- mirror.Run(running, db, target, mirror.Options{Into: []byte("running/")}) })
					require.NoError(t, copyOnce("once/", mirror.Stop))
					cached, err := cache.Open(ctx, db, nil)
					require.NoError(t, err)
					defer cached.Close()

					var cursor skiff.Cursor
					watched := make(chan error, 1)
					others.Go(func() {
						for commit, err := range db.Watch(running, nil, skiff.ProgressEvery(time.Second)) {
							if err != nil {
								watched <- err
								return
							}
							cursor = commit.Cursor
						}
					})
					time.Sleep(5 * time.Second)

					replaceDisks(c, c.PutBackDisk, c.Members()...)
					c.WaitReady()
					write("later", later)

					if err := <-watched; !errors.Is(err, skiff.ErrCursor) {
						t.Errorf("a watch through all this ends with %v, want ErrCursor", err)
					}
					for _, after := range []skiff.Cursor{cursor, place} {
						for _, err := range db.Watch(ctx, nil, skiff.After(after)) {
							if !errors.Is(err, skiff.ErrCursor) {
								t.Errorf("a watch after %s begins with %v, want ErrCursor", after, err)
							}
							break
						}
					}

					for into, err := range map[string]error{"once/": copyOnce("once/", mirror.Stop), "running/": <-mirrored} {
						if _, stopped := errors.AsType[*mirror.DifferenceError](err); !stopped {
							t.Errorf("the mirror into %s ends with %v, want a DifferenceError", into, err)
						}
						require.NoError(t, copyOnce(into, mirror.Replace))
					}

					time.Sleep(30 * time.Second)
					if got := len(cached.All()); got != 300+later || cached.Status().Err != nil {
						t.Errorf("the cache has %d keys, want %d; %v", got, 300+later, cached.Status().Err)
					}
					for _, into := range []string{"once/", "running/"} {
						r, err := mirror.Verify(ctx, db, target, mirror.Options{Into: []byte(into)})
						if err != nil || r.Keys != int64(300+later) || r.Wrong+r.Extra+r.Changing > 0 {
							t.Errorf("the copy in %s: %+v, %v, want %d keys and no difference", into, r, err, 300+later)
						}
					}
				})
			})
		}
	}
}
