package recovery_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func startedOnDisks(t *testing.T, n int, seed uint64) *clustertest.Cluster {
	t.Helper()
	c := clustertest.OnDisks(t, n, seed)
	for i := range n {
		c.Start(i)
	}
	c.WaitReady()
	return c
}

// acknowledged records the keys of successful writes.
type acknowledged struct {
	mu   sync.Mutex
	keys []string
	more chan struct{} // signaled when there are new keys
}

func (a *acknowledged) add(key string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.keys = append(a.keys, key)
	select {
	case a.more <- struct{}{}:
	default:
	}
}

func (a *acknowledged) all() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.keys
}

// write writes new keys in a loop, round-robin over all nodes, until ctx is canceled.
func (a *acknowledged) write(ctx context.Context, c *clustertest.Cluster, writer int) {
	for n := 0; ctx.Err() == nil; n++ {
		node := c.Node((writer + n) % len(c.Disks))
		if node == nil {
			continue
		}
		key := fmt.Sprintf("%d/%d", writer, n)
		if node.DB().WithContext(ctx).Put([]byte(key), make([]byte, 200), nil) == nil {
			a.add(key)
		}
	}
}

// Power losses of one, two or all nodes under write load lose no acknowledged write. No node
// mistakes a peer's power loss for a rollback.
func TestCrashesLoseNothingAcknowledged(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	seed := clustertest.Seed(t)
	r := rand.New(rand.NewPCG(seed, 0))
	c := clustertest.OnDisks(t, 3, seed)

	older := &clustertest.AwaitedText{Text: skiff.ErrRolledBack.Error(), Seen: make(chan struct{})}
	c.Options.Logger = slog.New(slog.NewTextHandler(older, &slog.HandlerOptions{Level: slog.LevelWarn}))
	defer func() {
		select {
		case <-older.Seen:
			t.Error("a power loss was mistaken for a rollback")
		default:
		}
	}()

	for i := range c.Disks {
		c.Start(i)
	}
	c.WaitReady()

	ctx, stop := context.WithCancel(clustertest.Context(t))
	written := &acknowledged{more: make(chan struct{}, 1)}
	var writers sync.WaitGroup
	for i := range 4 {
		writers.Go(func() { written.write(ctx, c, i) })
	}
	defer writers.Wait()
	defer stop()

	for range 10 {
		for enough := len(written.all()) + r.IntN(40); len(written.all()) < enough; {
			select {
			case <-written.more:
			case <-ctx.Done():
				t.Fatal("writes are no longer acknowledged")
			}
		}
		down := r.Perm(3)[:1+r.IntN(3)]
		for _, i := range down {
			c.Crash(i)
		}
		for _, i := range down {
			c.Start(i)
		}
	}

	stop()
	writers.Wait()
	for i := range c.Disks { // finally, all at once
		c.Crash(i)
	}
	for i := range c.Disks {
		c.Start(i)
	}
	c.WaitReady()

	for i := range c.Disks {
		for _, key := range written.all() {
			if _, err := c.Node(i).DB().Get([]byte(key), nil); err != nil {
				t.Fatalf("node %d: %s was acknowledged: %v", i, key, err)
			}
		}
	}
	c.WantSameState()
}

// diskFault is an injectable disk failure, and the error that it causes.
type diskFault struct {
	begin, end func(*simdisk.Disk)
	err        error
}

func failing(ops simdisk.Op) diskFault {
	return diskFault{
		begin: func(d *simdisk.Disk) { d.Fail(ops, syscall.EIO) },
		end:   func(d *simdisk.Disk) { d.Fail(ops, nil) },
		err:   syscall.EIO,
	}
}

var diskFaults = map[string]diskFault{
	"full":         {begin: (*simdisk.Disk).Fill, end: (*simdisk.Disk).Free, err: syscall.ENOSPC},
	"syncs fail":   failing(simdisk.Sync),
	"writes fail":  failing(simdisk.Write),
	"it is broken": failing(simdisk.Read | simdisk.Write | simdisk.Sync),
}

// A node whose disk fails writes stops itself with an error. The other nodes elect a new leader and
// continue. The node can be restarted once its disk works again.
func TestDiskWithFailingWrites(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, fault := range diskFaults {
		for _, role := range []string{"leader", "follower"} {
			t.Run(name+", "+role, func(t *testing.T) {
				t.Parallel()
				clustertest.Bubble(t, func(t *testing.T) {
					c := startedOnDisks(t, 3, clustertest.Seed(t))
					sick := c.WaitLeader()
					if role == "follower" {
						sick = c.Follower()
					}
					other := (sick + 1) % 3
					before := c.Put(other, "before")
					n := c.Node(sick)
					events := n.Subscribe(100, skiff.KindWarning)

					fault.begin(c.Disks[sick])
					c.Put(other, "meanwhile")
					select {
					case <-n.Done():
					case <-clustertest.Context(t).Done():
						t.Fatal("the node is still running")
					}

					warning := clustertest.NextOf[skiff.Warning](t, events).Err
					for !errors.Is(warning, skiff.ErrFailed) { // storing a record about the peers may fail first
						warning = clustertest.NextOf[skiff.Warning](t, events).Err
					}
					for what, err := range map[string]error{
						"Err":         n.Err(),
						"the warning": warning,
						"a put":       n.DB().Put([]byte("k"), nil, nil),
					} {
						if !errors.Is(err, skiff.ErrFailed) || !errors.Is(err, fault.err) {
							t.Errorf("%s: %v, want ErrFailed and %v", what, err, fault.err)
						}
					}
					if s := n.State(); s != skiff.StateFailed {
						t.Errorf("got state %s, want failed", s)
					}
					during := c.Put(other, "during")

					_ = n.Stop(clustertest.Context(t)) // it may fail to close its files
					c.Forget(sick)
					again := c.NewNode(sick)
					if err := again.Start(c.OnDisk(sick, clustertest.Context(t))); err == nil {
						_ = again.Stop(clustertest.Context(t))
					} else if !errors.Is(err, fault.err) {
						t.Errorf("a start on this disk: %v, want %v", err, fault.err)
					}

					fault.end(c.Disks[sick])
					c.Start(sick)
					c.WantEverywhere("before", before)
					c.WantEverywhere("during", during)
					c.WantSameState()
				})
			})
		}
	}
}

// A node does not start on a full disk, and changes nothing there. When there is space, it starts
// with all its data.
func TestStartOnFullDisk(t *testing.T) {
	t.Parallel()
	for _, fresh := range []bool{true, false} {
		t.Run(fmt.Sprintf("fresh %v", fresh), func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.OnDisks(t, 1, clustertest.Seed(t))
				var value string
				if !fresh {
					c.Start(0)
					c.WaitReady()
					value = c.Put(0, "k")
					c.Crash(0)
				}

				d := c.Disks[0]
				d.Fill()
				for range 3 {
					if err := c.NewNode(0).Start(c.OnDisk(0, clustertest.Context(t))); !errors.Is(err, syscall.ENOSPC) {
						t.Errorf("start: %v, want ENOSPC", err)
					}
				}

				d.Free()
				c.Start(0)
				c.WaitReady()
				if !fresh {
					c.WantEverywhere("k", value)
				}
				c.WantEverywhere("later", c.Put(0, "later"))
			})
		})
	}
}

// After a power loss at any moment of a start, the node can be started again.
func TestCrashDuringStart(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.OnDisks(t, 1, clustertest.Seed(t))
		c.Start(0)
		c.WaitReady()
		value := c.Put(0, "k")
		c.Crash(0)

		d, started := c.Disks[0], false
		for n := 1; !started; n++ {
			d.CrashAfter(n)
			node := c.NewNode(0)
			err := node.Start(c.OnDisk(0, clustertest.Context(t)))
			d.CrashAfter(0)
			switch {
			case err == nil:
				started = true
				_ = node.Stop(clustertest.Context(t)) // the crash may have happened during Stop
			case !errors.Is(err, simdisk.ErrCrashed):
				t.Fatalf("crash instead of operation %d: got %v, want nil or ErrCrashed", n, err)
			}
		}

		c.Start(0)
		c.WaitReady()
		c.WantEverywhere("k", value)
	})
}

// A slow disk causes no errors.
func TestSlowDisk(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := startedOnDisks(t, 3, clustertest.Seed(t))
		slow := c.WaitLeader()
		c.Disks[slow].Slow(20 * time.Millisecond)
		for range 10 {
			c.WantEverywhere("k", c.Put(slow, "k"))
		}
		c.Disks[slow].Slow(0)
		c.WantSameState()
	})
}

// A leader whose disk hangs transfers its leadership, and emits a Warning. When the disk works
// again, the node continues as a follower.
func TestLeaderWithHangingDisk(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := startedOnDisks(t, 3, clustertest.Seed(t))
		sick := c.WaitLeader()
		other := (sick + 1) % 3
		before := c.Put(other, "before")

		events := c.Node(sick).Subscribe(100, skiff.KindWarning)
		c.Disks[sick].Freeze()
		thaw := sync.OnceFunc(c.Disks[sick].Thaw)
		t.Cleanup(thaw) // otherwise the node could not stop
		during := "during"
		if err := c.Node(other).DB().WithContext(clustertest.Context(t)).Put([]byte(during), []byte(during), nil); err != nil {
			t.Fatalf("while the disk hangs: %v", err)
		}
		if leader := c.Node(other).Leader(); leader == c.Addrs[sick] {
			t.Error("the node is still the leader")
		}
		clustertest.NextOf[skiff.Warning](t, events)

		thaw()
		c.WantEverywhere("before", before)
		c.WantEverywhere(during, during)
		c.WantSameState()
	})
}
