package snapshot_test

import (
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

const (
	returnTrailing = 32 << 10 // also SnapshotBytes
	returnRate     = 64 << 10
	putTime        = 40 * time.Millisecond // one fsync
)

// returnModel has the sizes of a cluster whose member returns after a long outage.
type returnModel struct {
	state, putSize    int   // bytes
	diskFree          int64 // bytes
	entriesPerRequest int   // a follower syncs once per request
	bandwidth         int   // bytes per second from the leader to the follower; 0 is unlimited
}

// The transfer takes 32 s, in which 800 puts are written. That is ten times TrailingBytes, and the
// leader keeps up to 16 times.
var withoutBacklog = returnModel{state: 2 << 20, putSize: 400, diskFree: 500 << 20, entriesPerRequest: 8}

// returningMember is a cluster in which a write is always in flight. raft then opens a pipeline to
// a follower right after its snapshot, long before the follower has caught up.
type returningMember struct {
	*skifftest.Cluster
	t                *testing.T
	leader, follower int
	transfers        *skiff.Subscription // of the follower
	warnings         *skiff.Subscription // of the leader
}

// afterFirstTransfer runs test when the follower has just received its first snapshot.
func afterFirstTransfer(t *testing.T, m returnModel, test func(*testing.T, *returningMember)) {
	t.Parallel()
	testmode.OnlyFull(t)
	clustertest.Bubble(t, func(t *testing.T) {
		c := newReturningMember(t, m)
		c.Stop(c.follower)

		ctx, stopWrites := context.WithCancel(t.Context())
		var writer sync.WaitGroup
		defer writer.Wait()
		defer stopWrites()
		db := c.DB(c.leader)
		writer.Go(func() {
			for ctx.Err() == nil {
				if err := db.Put([]byte("hot"), payload.Incompressible(m.putSize), nil); err != nil {
					t.Errorf("put: %v", err)
					return
				}
			}
		})
		time.Sleep(time.Minute) // longer than a backlog lasts

		c.Restart(c.follower)
		c.SlowDisk(c.follower, putTime)
		c.transfers = c.Node(c.follower).Subscribe(64, skiff.KindSnapshotReceived)
		defer c.transfers.Close()
		c.warnings = c.Node(c.leader).Subscribe(64, skiff.KindWarning)
		defer c.warnings.Close()
		clustertest.NextOf[skiff.SnapshotReceived](t, c.transfers)

		test(t, c)
	})
}

func newReturningMember(t *testing.T, m returnModel) *returningMember {
	cluster := skifftest.New(t, 3, skifftest.WithTLS(), skifftest.WithOptions(func(_ int, o *skiff.Options) {
		o.HeartbeatTimeout = 2 * time.Second // saves CPU time
		o.SnapshotBytes, o.TrailingBytes = returnTrailing, returnTrailing
		o.TransferRate, o.TransferChunkSize = returnRate, 16<<10
		o.MaxAppendEntries = m.entriesPerRequest
	}))
	c := &returningMember{Cluster: cluster, t: t, leader: cluster.WaitLeader()}
	c.follower = (c.leader + 1) % 3

	noise, value := rand.NewChaCha8([32]byte{}), make([]byte, returnTrailing/4)
	for i := range m.state / len(value) {
		_, _ = noise.Read(value) // never fails
		require.NoError(t, c.DB(c.leader).Put([]byte(strconv.Itoa(i)), value, nil))
		time.Sleep(10 * time.Millisecond) // no follower falls behind
	}

	for _, i := range c.Members() {
		require.NoError(t, c.DB(i).CompactRange(util.Range{}))
		c.SetDiskFree(i, m.diskFree)
		c.SlowDisk(i, putTime)
	}
	c.SetLink(c.leader, c.follower, skifftest.Link{Bandwidth: m.bandwidth})
	return c
}

// lag returns how many of the leader's entries the follower has not applied.
func (c *returningMember) lag() int {
	return int(c.Node(c.leader).Stats().AppliedIndex) - int(c.Node(c.follower).Stats().AppliedIndex)
}

// wantSyncWithoutTransfer checks that the follower catches up from the log.
func (c *returningMember) wantSyncWithoutTransfer() {
	c.t.Helper()
	const inFlight = 8 // entries
	for deadline := time.Now().Add(time.Minute); c.lag() > inFlight; time.Sleep(time.Second) {
		if time.Now().After(deadline) {
			c.t.Fatalf("the member lacks %d entries after %d further transfers", c.lag(), len(c.transfers.C))
		}
	}

	if got := len(c.transfers.C); got > 0 {
		c.t.Errorf("the member needed %d further transfers, want none", got)
	}
	if got := outrunWarnings(c.warnings); len(got) > 0 {
		c.t.Errorf("got the warnings %q, want none", got)
	}
}

func TestMemberNeedsOneTransferUnderSteadyWrites(t *testing.T) {
	withBacklog := withoutBacklog
	withBacklog.diskFree = 1 << 40

	for name, model := range map[string]returnModel{
		"without a backlog":  withoutBacklog,
		"beyond the backlog": withBacklog,
		// The link carries 1.4 times the writes. So more than TrailingBytes are written while it
		// carries the request that reaches the commit index.
		"large requests": {
			state:             192 << 10,
			putSize:           2000,
			diskFree:          withoutBacklog.diskFree,
			entriesPerRequest: 64,
			bandwidth:         70_000,
		},
	} {
		t.Run(name, func(t *testing.T) {
			afterFirstTransfer(t, model, func(t *testing.T, c *returningMember) {
				c.wantSyncWithoutTransfer()

				time.Sleep(trimInterval)
				if size := c.Node(c.leader).Stats().LogSize; size > 3*returnTrailing {
					t.Errorf("the member is in sync, but the leader's log has %d KiB, want at most %d",
						size>>10, 3*returnTrailing>>10)
				}
			})
		})
	}
}

// requestTimeAtPace is the sync time at which the follower is exactly as fast as the writes.
var requestTimeAtPace = time.Duration(withoutBacklog.entriesPerRequest) * putTime

func TestMemberThatKeepsPaceNeedsNoFurtherTransfer(t *testing.T) {
	afterFirstTransfer(t, withoutBacklog, func(t *testing.T, c *returningMember) {
		c.SlowDisk(c.follower, requestTimeAtPace)
		time.Sleep(3 * time.Minute) // longer than an unused hold lasts
		if size := c.lag() * withoutBacklog.putSize; size < 4*returnTrailing {
			t.Fatalf("the member lacks only %d KiB, want far more than TrailingBytes", size>>10)
		}

		c.SlowDisk(c.follower, putTime)
		c.wantSyncWithoutTransfer()
	})
}

func TestLeaderWarnsIfWritesOutrunACatchUp(t *testing.T) {
	afterFirstTransfer(t, withoutBacklog, func(t *testing.T, c *returningMember) {
		c.SlowDisk(c.follower, 3*requestTimeAtPace) // a third of the writes' pace
		time.Sleep(40 * time.Second)

		if got := outrunWarnings(c.warnings); len(got) != 1 {
			t.Errorf("got the warnings %q, want one", got)
		}
	})
}
