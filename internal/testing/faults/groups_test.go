package faults_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/faults"
	"github.com/skiffdb/skiff/internal/testing/nemesis"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// Two Raft groups share the ports of three machines. Faults in one group neither fail nor delay
// writes in the other group.
func TestWritesBesideFaultyGroup(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		faulty, healthy := twoGroups(t, faults.Seed())
		stop := keepWriting(t, healthy, 10*time.Millisecond)
		for _, f := range faultsOf(faulty) {
			t.Log(f.Name)
			end := f.Begin(nil)
			time.Sleep(300 * time.Millisecond)
			end()
		}
		stop()
		healthy.WantSame()
		faulty.WantSame()
	})
}

// All workloads run in one group, while the other group suffers faults and greedy clients.
func TestWorkloadsBesideFaultyGroup(t *testing.T) {
	t.Parallel()
	faults.OnlyForLong(t)
	synctest.Test(t, func(t *testing.T) {
		seed := faults.Seed()
		faulty, healthy := twoGroups(t, seed, skifftest.WithTLS())
		grantToClients(t, faulty.DB(0))
		grantToClients(t, healthy.DB(0))
		all := faultsOf(faulty)
		for _, f := range faults.Greedy() {
			begin := f.Begin
			f.Begin = func(s *nemesis.Scene) func() {
				s.System = faulty
				return begin(s)
			}
			if f.Kind != nemesis.OnNetwork { // the groups share their links
				all = append(all, f)
			}
		}
		stop := keepWriting(t, healthy, 10*time.Millisecond)
		defer stop()
		faults.Run(t, healthy, faults.RunOptions{
			Seed:     seed,
			Duration: faults.Duration(5 * time.Second),
			Faults:   all,
			Rest:     rest,
			Leases:   true,
			MaxWait:  maxWait,
		})
	})
}

// All workloads run in two groups at the same time, while all faults are injected into the shared
// machines, the network, and the nodes of one group.
func TestAllFaultsInTwoGroups(t *testing.T) {
	t.Parallel()
	faults.OnlyForLong(t)
	synctest.Test(t, func(t *testing.T) {
		seed, l := faults.Seed(), &logs{blocked: map[int]chan struct{}{}}
		groups := skifftest.NewGroups(t, 3, []string{"customers", "orders"}, l.options(seed, nil)...)
		customers := cluster{t: t, logs: l, Cluster: groups[0], Delay: faults.Delay()}
		customers.Heal()
		load := faults.Begin(t, groups[1], faults.LoadOptions{Seed: seed, Rest: rest, Leases: true})
		defer load.Stop()
		faults.Run(t, customers, faults.RunOptions{
			Seed:     seed,
			Duration: faults.Duration(5 * time.Second),
			Faults:   chosen(),
			Rest:     rest,
			Leases:   true,
			MaxWait:  maxWait,
		})
		load.End()
	})
}

// keepWriting writes through all nodes and a client until stop is called. No write may fail, or take longer than a limit.
func keepWriting(t *testing.T, c *skifftest.Cluster, limit time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	for i, db := range []*skiff.DB{c.DB(0), c.DB(1), c.DB(2), c.Client()} {
		writers.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				begun := time.Now()
				err := db.Put(fmt.Append(nil, "writer ", i), fmt.Append(nil, n), nil)
				if took := time.Since(begun); err != nil || took > limit {
					t.Errorf("write %d of writer %d took %v: %v, want success within %v", n, i, took, err, limit)
				}
				time.Sleep(20 * time.Millisecond)
			}
		})
	}
	return func() {
		cancel()
		writers.Wait()
	}
}

func twoGroups(t *testing.T, seed uint64, more ...skifftest.Option) (faulty, healthy *skifftest.Cluster) {
	options := append(more, skifftest.WithSeed(seed), skifftest.WithOptions(func(_ int, o *skiff.Options) {
		o.InactivityTimeout = 2 * time.Second
	}))
	groups := skifftest.NewGroups(t, 3, []string{"faulty", "healthy"}, options...)
	groups[0].SetLinks(skifftest.Link{Delay: 100 * time.Microsecond}) // lets time advance during retries
	return groups[0], groups[1]
}

// faultsOf returns faults that affect only one group, not the machines that it shares.
func faultsOf(c *skifftest.Cluster) (all []nemesis.Fault) {
	for _, f := range []struct {
		name  string
		begin func()
	}{
		{"the leader is stopped", func() { c.Stop(c.WaitLeader()) }},
		{"the quorum is lost", func() { c.Stop(0); c.Stop(1) }},
		{"a disk is full", func() { c.FillDisk(c.WaitLeader()) }},
		{"a disk is slow", func() { c.SlowDisk(c.WaitLeader(), time.Second) }},
	} {
		begin := func(*nemesis.Scene) (end func()) {
			f.begin()

			ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
			var crowd sync.WaitGroup
			for range 200 {
				crowd.Go(func() { _ = c.Client().WithContext(ctx).Put([]byte("k"), payload.Incompressible(10_000), nil) }) // may fail
			}

			return func() {
				crowd.Wait()
				cancel()
				for _, i := range c.Members() {
					c.HealDisk(i)
					c.Restart(i)
				}
				for _, i := range c.Members() {
					c.Settle(i)
				}
			}
		}

		all = append(all, nemesis.Fault{Name: f.name, Kind: nemesis.OnNodes, Spares: nemesis.AllClients, Begin: begin})
	}
	return all
}
