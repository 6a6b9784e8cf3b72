package faults_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// backlogCluster is a cluster whose leader keeps a backlog of about 1,000 entries for lagging
// members. For that, its state has 4 MiB, and its healthy disks report free space.
type backlogCluster struct{ cluster }

func newBacklogCluster(t *testing.T, seed uint64) backlogCluster {
	c := backlogCluster{newBubbleCluster(t, seed)}
	noise, value := rand.NewChaCha8([32]byte{}), make([]byte, 32<<10)
	for i := range 128 {
		_, _ = noise.Read(value) // never fails
		require.NoError(t, c.DB(0).Put(fmt.Appendf(nil, "~ballast/%03d", i), value, nil))
	}
	for _, i := range c.Members() {
		require.NoError(t, c.DB(i).CompactRange(util.Range{}))
		c.HealDisk(i)
	}
	return c
}

// HealDisk implements nemesis.Disks.
func (c backlogCluster) HealDisk(i int) {
	c.cluster.HealDisk(i)
	c.SetDiskFree(i, 1<<40)
}

// Add implements nemesis.Resizer.
func (c backlogCluster) Add() int {
	i := c.cluster.Add()
	c.HealDisk(i)
	return i
}

// partitionFollowerDuringWrites lets a follower miss 400 entries, and waits until it has caught up.
func (c backlogCluster) partitionFollowerDuringWrites() {
	leader := c.WaitLeader()
	follower, other := (leader+1)%3, (leader+2)%3
	c.Partition([]int{follower}, []int{leader, other})
	for range 400 {
		require.NoError(c.t, c.DB(leader).Put([]byte("~ballast"), nil, nil))
		time.Sleep(5 * time.Millisecond)
	}
	require.NoError(c.t, c.Node(leader).Snapshot(c.t.Context()))
	require.NoError(c.t, c.DB(leader).Delete([]byte("~ballast"), nil))
	c.Heal()
	c.WantSame()
	time.Sleep(2 * sampleInterval)
}

// sampleInterval is how often a replayCounter looks at the nodes.
const sampleInterval = 50 * time.Millisecond

// replayCounter counts how often a node has caught up from a leader's backlog.
type replayCounter struct {
	replays int
	laggers map[*skiff.Node]lagger
}

// lagger is a node whose log has ended far before the leader's snapshot.
type lagger struct {
	leader    *skiff.Node
	snapshot  uint64
	transfers *skiff.Subscription
}

// sample looks for nodes that have fallen behind, and for those that have caught up.
func (r *replayCounter) sample(c backlogCluster) {
	const farBehind = 2 * 64 // twice TrailingLogs
	at := c.Leader()
	if at < 0 {
		return
	}
	leader := c.Node(at)
	for _, i := range c.Members() {
		n := c.Node(i)
		if n == nil || leader == nil {
			continue
		}
		snapshot, stats := leader.Stats().SnapshotIndex, n.Stats()
		l, lags := r.laggers[n]
		switch {
		case !lags && stats.LastIndex > 0 && stats.LastIndex+farBehind < snapshot && stats.AppliedIndex <= stats.LastIndex:
			r.laggers[n] = lagger{leader: leader, snapshot: snapshot, transfers: n.Subscribe(1, skiff.KindSnapshotReceived)}
		case lags && stats.LastIndex > l.snapshot:
			if l.leader == leader && len(l.transfers.C) == 0 {
				r.replays++
			}
			l.transfers.Close()
			delete(r.laggers, n)
		}
	}
}

// All workloads tolerate all faults while leaders keep a backlog. Most faults are too short to need
// one, so a long partition comes first.
func TestAllFaultsWithABacklog(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	synctest.Test(t, func(t *testing.T) {
		seed := faults.Seed()
		c := newBacklogCluster(t, seed)

		counter := replayCounter{laggers: map[*skiff.Node]lagger{}}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var sampler sync.WaitGroup
		t.Cleanup(sampler.Wait)
		sampler.Go(func() {
			for syncutil.Sleep(ctx, sampleInterval) {
				counter.sample(c)
			}
		})

		c.partitionFollowerDuringWrites()
		faults.Run(t, c, faults.RunOptions{
			Seed:     seed,
			Duration: faults.Duration(2 * time.Second),
			Faults:   chosen(),
			Rest:     rest,
			Leases:   true,
		})
		cancel()
		sampler.Wait()

		t.Logf("nodes have caught up from a backlog %d times", counter.replays)
		if counter.replays == 0 {
			t.Error("no node has caught up from a backlog, so nothing was tested")
		}
	})
}
