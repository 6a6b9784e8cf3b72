package leveldb

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
)

// A call is reported after stallTicks whole ticks. Overlapping shorter calls never are.
func TestStallDetector(t *testing.T) {
	var d stallDetector
	for range 3 {
		slot := d.begin()
		for i := range stallTicks {
			if d.tick() {
				t.Fatalf("a stall was reported at tick %d of %d", i+1, stallTicks)
			}
		}
		d.end(slot)
	}

	d.begin()
	ticks := 1
	for ; !d.tick() && ticks < 3*stallTicks; ticks++ {
	}
	if ticks != stallTicks+1 {
		t.Errorf("a stall was reported at tick %d, want %d", ticks, stallTicks+1)
	}
}

// The active machine gives up the database once a call has waited for twice Config.Failover, and at
// least 30 s.
func TestHungDiskLosesDatabase(t *testing.T) {
	testmode.OnlyFull(t)
	for failover, want := range map[time.Duration]time.Duration{
		5 * time.Second:  30 * time.Second,
		25 * time.Second: 50 * time.Second,
	} {
		t.Run(fmt.Sprint("failover=", failover), func(t *testing.T) {
			prepare := func(c *trio, i int) {
				c.simulateDisk(i)
				c.replicas[i].lockTTL = failover
			}

			onTrio(t, prepare, func(t *testing.T, c *trio, p activeProcess) {
				require.NoError(t, p.node.Weaken(t.Context(), time.Hour)) // so that no election endangers the lock
				c.disks[p.machine].Freeze()
				defer c.disks[p.machine].Thaw()
				require.NoError(t, p.Put([]byte("k"), []byte("v"), nil))

				begun := time.Now()
				time.AfterFunc(2*want, c.disks[p.machine].Thaw)
				_, err := p.Get([]byte("k"), nil)
				if took := time.Since(begun) - exitGrace; err != ErrClosed || took < want || took > want+time.Second {
					t.Fatalf("got %v and a loss after %v, want ErrClosed and %v", err, took, want)
				}

				clustertest.WantValue(t, c.nextActive(time.Second), "k", "v")
			})
		})
	}
}

// A write that stalls counts too, although the lock is still renewed.
func TestStalledWriteLosesDatabase(t *testing.T) {
	testmode.OnlyFull(t)
	onTrio(t, nil, func(t *testing.T, _ *trio, p activeProcess) {
		a := p.backend.(*activeMember)
		err := a.write(func() error {
			syncutil.Sleep(a.ctx, 2*minStallLimit)
			return a.ctx.Err()
		})
		if err != ErrClosed || !p.isLost() {
			t.Errorf("got %v and lost=%v, want ErrClosed and true", err, p.isLost())
		}
	})
}

// No other machine could continue without the only voter.
func TestOnlyVoterOutwaitsHungDisk(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		m, d := newMachinesOn(t, memnet.New(), 1), simdisk.New(1)
		d.OnlyLogWaits()
		m.replicas[0].startContext = disk.With(context.Background(), d)
		m.restart(0)
		db := m.openOne(0, nil)
		defer db.backend.(*activeMember).stop()

		d.Freeze()
		time.AfterFunc(3*minStallLimit, d.Thaw)
		require.NoError(t, db.Put([]byte("k"), nil, nil))
	})
}

// A passive machine with a hung disk does not notice its turn. It must not block the next machine,
// and queues again once it has recovered.
func TestHungPassiveMachineGivesWay(t *testing.T) {
	testmode.OnlyFull(t)
	onTrio(t, (*trio).simulateDisk, func(t *testing.T, c *trio, p activeProcess) {
		hung, healthy := c.queueBehind(p)

		c.disks[hung].Freeze()
		defer c.disks[hung].Thaw()

		require.NoError(t, p.Close())
		c.launch(p.machine)
		if p = c.nextActive(minStallLimit + 5*time.Second); p.machine != healthy {
			t.Fatalf("machine %d is active, want %d", p.machine, healthy)
		}

		c.disks[hung].Thaw()
		clustertest.Until(t, "the recovered machine has queued", func() bool {
			return len(c.lockQueue(p.machine)) == 3
		})

		for range 2 { // the restarted machine is ahead of it
			require.NoError(t, p.Close())
			c.launch(p.machine)
			p = c.nextActive(defaultLockTTL / 2)
		}
		if p.machine != hung {
			t.Errorf("machine %d is active, want the recovered machine %d", p.machine, hung)
		}
	})
}

// A machine that has inherited the lock, and is blocked in a call that no context ends, cannot
// release the lock. It stops renewing it after a stall, and also if WaitActive is canceled.
func TestBlockedHolderGivesWay(t *testing.T) {
	testmode.OnlyFull(t)
	for name, test := range map[string]struct{ cancelAfter, wantAfter time.Duration }{
		"stall":        {cancelAfter: time.Hour, wantAfter: minStallLimit},
		"cancellation": {cancelAfter: time.Second, wantAfter: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			onTrio(t, nil, func(t *testing.T, c *trio, p activeProcess) {
				m := c.member(p.passive(1))
				ctx, cancel := context.WithTimeout(t.Context(), test.cancelAfter)
				defer cancel()
				locks := m.node.DB()
				defer locks.Close()
				otherLock, err := lock.Take(ctx, locks, "other", lock.Options{})
				require.NoError(t, err)

				var stalls stallDetector
				stalls.begin() // the blocked call
				_, stop := m.watchReplica(ctx, &stalls, locks)
				defer stop()

				limit := test.wantAfter + 2*releaseTimeout + defaultLockTTL
				if syncutil.Sleep(otherLock.Context(), limit) {
					t.Errorf("the lock is still renewed after %v", limit)
				}
			})
		})
	}
}

// A blocked log keeps a machine neither from becoming active, nor from noticing its loss.
func TestBlockedLog(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		log := blockedLog{Handler: slog.NewTextHandler(io.Discard, nil), unblock: make(chan struct{})}
		unblock := sync.OnceFunc(func() { close(log.unblock) })
		defer unblock()
		deadline := time.AfterFunc(time.Minute, func() { t.Error("a machine waits for its log"); unblock() })
		defer deadline.Stop()

		prepare := func(c *trio, i int) { c.replicas[i].options.Logger = slog.New(log) }
		runTrio(t, prepare, func(t *testing.T, c *trio, p activeProcess) {
			require.NoError(t, p.Close())
			c.launch(p.machine)
			p = c.nextActive(5 * time.Second)

			c.split()
			<-p.backend.(*activeMember).ctx.Done()
			begun := time.Now()
			<-p.lost
			if took := time.Since(begun); took > flushTimeout {
				t.Errorf("Lost came %v after the loss, want at most %v", took, flushTimeout)
			}
		})
	})
}

// blockedLog is a slog.Handler that blocks on each record, until unblock is closed.
type blockedLog struct {
	slog.Handler
	unblock chan struct{}
}

func (l blockedLog) WithAttrs([]slog.Attr) slog.Handler { return l }

func (l blockedLog) Handle(context.Context, slog.Record) error {
	<-l.unblock
	return nil
}

// The program may exit as soon as Lost is closed, so the reason is in the log by then.
func TestReasonIsLoggedBeforeLost(t *testing.T) {
	onMachines(t, 1, func(t *testing.T, m *machines, _ *memnet.Network) {
		var log slowLog
		m.replicas[0].options.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		m.restart(0)
		a := m.openOne(0, nil).backend.(*activeMember)
		defer a.stop()

		a.end(errRepairable)
		<-a.replica.lost
		if !log.hasLoss.Load() {
			t.Error("Lost is closed, and the log does not have the reason")
		}
	})
}

// slowLog is an io.Writer that takes some time for the record of a loss.
type slowLog struct{ hasLoss atomic.Bool }

func (l *slowLog) Write(p []byte) (int, error) {
	if strings.Contains(string(p), "has lost the database") {
		time.Sleep(flushTimeout / 2)
		l.hasLoss.Store(true)
	}
	return len(p), nil
}

// queueBehind returns the passive machines in the order of the lock's queue. It makes the second
// the leader: a hung machine cannot vote, and so could not renew its entry after an election.
func (c *trio) queueBehind(p activeProcess) (first, second int) {
	clustertest.Until(c.t, "all machines have queued", func() bool { return len(c.lockQueue(p.machine)) == 3 })

	c.kill(p.passive(2))
	before := c.lockQueue(p.machine)
	c.launch(p.passive(2))
	clustertest.Until(c.t, "the machine has queued again", func() bool {
		queue := c.lockQueue(p.machine)
		return len(queue) == 3 && queue[2] != before[len(before)-1]
	})

	require.NoError(c.t, p.node.Weaken(c.t.Context(), time.Hour))
	leader := c.nodes[p.passive(2)].Load()
	require.NoError(c.t, errors.Join(
		leader.WaitReady(c.t.Context()),
		leader.TransferLeadership(c.t.Context(), leader.Address()),
	))
	require.NoError(c.t, c.nodes[p.passive(1)].Load().ReadConsensus(c.t.Context()))
	return p.passive(1), p.passive(2)
}

// onFreezableTrio is onTrio with disks on which Freeze also blocks reads, as in the kernel. That
// needs the real clock; see simdisk.Disk.OnlyLogWaits.
func onFreezableTrio(t *testing.T, test func(*testing.T, *trio, activeProcess)) {
	testmode.OnlyDeep(t)
	t.Parallel()
	runTrio(t, func(c *trio, i int) {
		c.disks[i] = simdisk.New(uint64(i))
		c.replicas[i].startContext = disk.With(context.Background(), c.disks[i])
	}, test)
}

// No context can end a read that is blocked on the disk. It counts as a stall anyway.
func TestBlockedIteratorLosesDatabase(t *testing.T) {
	onFreezableTrio(t, func(t *testing.T, c *trio, p activeProcess) {
		storeCold(t, p.DB, p.node)
		it := p.NewIterator(nil, nil)
		defer it.Release()

		c.disks[p.machine].Freeze()
		defer c.disks[p.machine].Thaw()
		results := startCalls(map[string]func() error{
			"seek": func() error { it.Seek([]byte(coldKey)); return it.Error() },
		})

		c.nextActive(5 * minStallLimit)
		<-p.lost

		c.disks[p.machine].Thaw()
		wantEnded(t, "seek", results()["seek"].err)
	})
}

func TestSlowCompactionKeepsDatabase(t *testing.T) {
	onFreezableTrio(t, func(t *testing.T, c *trio, p activeProcess) {
		require.NoError(t, p.node.Weaken(t.Context(), time.Hour)) // a leader would read its disk for each renewal
		require.NoError(t, p.Put([]byte("k"), nil, nil))
		require.NoError(t, p.node.ReadConsensus(t.Context()))

		c.disks[p.machine].Freeze()
		begun := time.Now()
		time.AfterFunc(2*minStallLimit, c.disks[p.machine].Thaw)
		if err := p.CompactRange(util.Range{}); err != nil || time.Since(begun) < 2*minStallLimit {
			t.Errorf("got %v after %v, want success after %v", err, time.Since(begun), 2*minStallLimit)
		}
	})
}

// Giving way does not need the disk, not even for reading.
func TestBlockedPassiveMachineGivesWay(t *testing.T) {
	onFreezableTrio(t, func(t *testing.T, c *trio, p activeProcess) {
		blocked, healthy := c.queueBehind(p)
		node := c.nodes[blocked].Load()
		require.NoError(t, node.DB().CompactRange(util.Range{})) // moves the queue into a table

		c.disks[blocked].Freeze()
		defer c.disks[blocked].Thaw()
		require.NoError(t, p.Close())
		c.launch(p.machine)

		if p = c.nextActive(5 * minStallLimit); p.machine != healthy {
			t.Errorf("machine %d is active, want %d", p.machine, healthy)
		}
	})
}
