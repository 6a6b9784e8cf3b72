package snapshot_test

import (
	"context"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// These sizes model a large database. The writes during a transfer, 640 KiB, are more than 16 times
// TrailingBytes, and less than a quarter of the state.
const (
	modelState     = 4 << 20
	modelTrailing  = 16 << 10 // also SnapshotBytes
	modelWriteRate = 10 << 10 // bytes per second
	modelRate      = 64 << 10
	modelTransfer  = modelState / modelRate * time.Second

	shortLog     = 3 * modelTrailing // the most that a node has without a backlog
	outage       = 45 * time.Second  // 450 KiB of writes
	trimInterval = 11 * time.Second  // a little more than a node takes to notice an unneeded backlog
)

// largeCluster has three nodes, and steady writes through the one that is neither leader nor follower.
type largeCluster struct {
	*skifftest.Cluster
	t                *testing.T
	leader, follower int
	stopWrites       func()
}

func withLargeCluster(t *testing.T, test func(*testing.T, *largeCluster)) {
	t.Parallel()
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := &largeCluster{t: t, Cluster: skifftest.New(t, 3, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.HeartbeatTimeout = 2 * time.Second // saves CPU time
			o.SnapshotBytes, o.TrailingBytes = modelTrailing, modelTrailing
			o.TransferRate, o.TransferChunkSize = modelRate, 16<<10
		}))}
		c.leader = c.WaitLeader()
		c.follower = (c.leader + 1) % 3
		c.fill()

		ctx, cancel := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		db := c.DB((c.leader + 2) % 3)
		writer.Go(func() {
			for syncutil.Sleep(ctx, time.Second/2) {
				_ = db.Put([]byte("hot"), payload.Incompressible(modelWriteRate/2), nil) // some tests lose the quorum
			}
		})
		c.stopWrites = func() {
			cancel()
			writer.Wait()
		}
		defer c.stopWrites()

		test(t, c)
	})
}

// fill writes the state, and lets the disks report their free space.
func (c *largeCluster) fill() {
	// Three values fit into the trailing entries. With one, the slower follower could need a transfer.
	noise, value := rand.NewChaCha8([32]byte{}), make([]byte, modelTrailing/4)
	for i := range modelState / len(value) {
		_, _ = noise.Read(value) // never fails
		require.NoError(c.t, c.DB(c.leader).Put([]byte(strconv.Itoa(i)), value, nil))
		time.Sleep(10 * time.Millisecond) // no follower falls behind
	}
	for _, i := range c.Members() {
		require.NoError(c.t, c.DB(i).CompactRange(util.Range{}))
		c.SetDiskFree(i, 1<<40)
	}
}

// wantTransfers waits until a node that has just started is in sync, and counts its transfers.
func (c *largeCluster) wantTransfers(node, want int) {
	c.t.Helper()
	received := c.Node(node).Subscribe(8, skiff.KindSnapshotReceived)
	defer received.Close()
	deadline := time.Now().Add(3 * modelTransfer)
	for c.Node(node).Stats().AppliedIndex+2 < c.Node(c.WaitLeader()).Stats().AppliedIndex {
		if time.Now().After(deadline) {
			c.t.Fatalf("the node is not in sync after %d transfers", len(received.C))
		}
		time.Sleep(time.Second)
	}
	if got := len(received.C); got != want {
		c.t.Errorf("the node needed %d transfers, want %d", got, want)
	}
}

func (c *largeCluster) wantBacklog(want bool) {
	c.t.Helper()
	if size := c.Node(c.leader).Stats().LogSize; (size > shortLog) != want {
		c.t.Fatalf("the log has %d KiB; want a backlog: %v", size>>10, want)
	}
}

// buildBacklog stops the follower, and waits until the leader has kept a backlog for it.
func (c *largeCluster) buildBacklog() {
	c.t.Helper()
	c.Stop(c.follower)
	time.Sleep(outage)
	c.wantBacklog(true)
}

// wipeFollower restarts the follower with an empty disk. The result returns the leader's warnings
// about its transfers.
func (c *largeCluster) wipeFollower() (warnings func() []string) {
	events := c.Node(c.leader).Subscribe(64, skiff.KindWarning)
	c.t.Cleanup(func() { events.Close() })
	c.Stop(c.follower)
	c.Wipe(c.follower)
	c.Restart(c.follower)
	return func() []string { return outrunWarnings(events) }
}

// outrunWarnings returns the pending warnings which say that a member needs another transfer.
func outrunWarnings(warnings *skiff.Subscription) (texts []string) {
	for range len(warnings.C) {
		event := <-warnings.C
		if text := event.(skiff.Warning).Err.Error(); strings.Contains(text, "writes outrun a snapshot transfer") {
			texts = append(texts, text)
		}
	}
	return texts
}

func TestEmptyMemberNeedsOneTransferDuringWrites(t *testing.T) {
	withLargeCluster(t, func(t *testing.T, c *largeCluster) {
		warnings := c.wipeFollower()
		c.wantTransfers(c.follower, 1)
		time.Sleep(trimInterval)
		c.wantBacklog(false)
		if got := warnings(); len(got) > 0 {
			t.Errorf("got the warnings %q, want none", got)
		}
	})
}

func TestLeaderWarnsIfWritesOutrunATransfer(t *testing.T) {
	withLargeCluster(t, func(t *testing.T, c *largeCluster) {
		c.SetDiskFree(c.leader, 500<<20) // too little for a backlog
		warnings := c.wipeFollower()
		time.Sleep(modelTransfer)
		got := warnings()
		if len(got) != 1 || !strings.Contains(got[0], c.Address(c.follower)) || !strings.Contains(got[0], "--transfer-rate") {
			t.Errorf("got the warnings %q, want one with the member and the remedy", got)
		}
	})
}

func TestRebootNeedsNoTransfer(t *testing.T) {
	for _, role := range []string{"follower", "leader"} {
		for how, stop := range map[string]func(*largeCluster, int){"stopped": (*largeCluster).Stop, "killed": (*largeCluster).Kill} {
			t.Run(how+" "+role, func(t *testing.T) {
				withLargeCluster(t, func(_ *testing.T, c *largeCluster) {
					node := map[string]int{"follower": c.follower, "leader": c.leader}[role]
					stop(c, node)
					time.Sleep(outage)
					c.Restart(node)
					c.wantTransfers(node, 0)
					c.stopWrites()
					c.WantSame()
				})
			})
		}
	}
}

func TestBacklogIsAtMostAQuarterOfTheState(t *testing.T) {
	withLargeCluster(t, func(_ *testing.T, c *largeCluster) {
		const untilFull = modelState / 4 / modelWriteRate * time.Second
		c.Stop(c.follower)
		time.Sleep(untilFull * 9 / 10)
		c.wantBacklog(true)
		time.Sleep(untilFull * 3 / 10)
		c.wantBacklog(false)
	})
}

// An idle node takes no snapshot, so raft does not compact its log.
func TestIdleLeaderFreesItsBacklog(t *testing.T) {
	for name, cause := range map[string]func(*largeCluster){
		"the member returns":     func(c *largeCluster) { c.Restart(c.follower); c.wantTransfers(c.follower, 0) },
		"the member is removed":  func(c *largeCluster) { c.Remove(c.follower) },
		"another member leads":   func(c *largeCluster) { c.Transfer(3 - c.leader - c.follower) },
		"the leader has crashed": func(c *largeCluster) { c.Kill(c.leader); c.Restart(c.leader) },
		"space is short":         func(c *largeCluster) { c.SetDiskFree(c.leader, 1<<30) },
		"an hour has passed": func(c *largeCluster) {
			time.Sleep(58 * time.Minute)
			c.wantBacklog(true)
			time.Sleep(2 * time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withLargeCluster(t, func(_ *testing.T, c *largeCluster) {
				c.buildBacklog()
				c.stopWrites()
				cause(c)
				time.Sleep(trimInterval)
				c.wantBacklog(false)
			})
		})
	}
}

func TestCrashedLeaderFreesItsBacklogBeforeATransfer(t *testing.T) {
	withLargeCluster(t, func(t *testing.T, c *largeCluster) {
		c.buildBacklog()
		c.Kill(c.leader)
		c.Restart(c.follower)
		time.Sleep(4 * modelTransfer) // the follower's transfer, and then more writes than a backlog holds
		c.Partition([]int{c.leader}, []int{c.follower, 3 - c.leader - c.follower})
		c.Restart(c.leader)
		c.wantBacklog(true) // Start has not waited for the deletion
		c.Heal()
		clustertest.Until(t, "the transfer has begun", func() bool { return len(c.Node(c.leader).Stats().SnapshotTransfers) > 0 })
		c.wantBacklog(false)
		c.wantTransfers(c.leader, 1)
	})
}
