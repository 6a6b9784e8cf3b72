package main

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/skiffdb/skiff/lock"
)

// lockResult is how often one lock changes hands.
type lockResult struct {
	System    string  `json:"system"`
	Clients   int     `json:"clients"` // who want the lock all the time
	PerSecond float64 `json:"per_second"`
}

// locker is a client with locks.
type locker interface {
	// newLocker returns a function that takes the lock and gives it back, for one caller.
	newLocker(name string) (func(context.Context) error, error)
}

func compareLocks(ctx context.Context, c config) (all []lockResult, err error) {
	for _, s := range c.asProcesses() {
		progress("locks: %s", s)
		var results []lockResult
		if err := measureInProcess(ctx, c, "locks", s, &results); err != nil {
			return nil, fmt.Errorf("%s: %w", s, err)
		}
		all = append(all, results...)
	}
	return all, nil
}

// locks measures the locks of one system, through its leader.
func locks(c config, cluster *cluster) (any, error) {
	stop, err := startProfile(c.profile)
	if err != nil {
		return nil, err
	}
	defer stop()
	var results []lockResult
	for _, n := range []int{1, 64} {
		rate, err := measureLock(cluster.leader.(locker), fmt.Sprint("lock-", n), n, c.once())
		if err != nil {
			return nil, err
		}
		results = append(results, lockResult{c.systems[0], n, rate})
	}
	return results, nil
}

func measureLock(at locker, name string, clients int, d time.Duration) (float64, error) {
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	var held atomic.Int64
	var running sync.WaitGroup
	begun := time.Now()
	for range clients {
		takeAndGive, err := at.newLocker(name)
		if err != nil {
			return 0, err
		}
		running.Go(func() {
			for time.Since(begun) < d {
				if err := takeAndGive(ctx); err != nil {
					cancel(err)
					return
				}
				held.Add(1)
			}
		})
	}
	running.Wait()
	return float64(held.Load()) / time.Since(begun).Seconds(), context.Cause(ctx)
}

func (c skiffClient) newLocker(name string) (func(context.Context) error, error) { //nolint:unparam // that of etcd has an error
	return func(ctx context.Context) error {
		l, err := lock.Take(ctx, c.db, name, lock.Options{})
		if err != nil {
			return err
		}
		return l.Close(ctx)
	}, nil
}

// newLocker opens a session for the caller, as etcd's users do: it has one lease for all locks.
func (c *etcdClient) newLocker(name string) (func(context.Context) error, error) {
	s, err := concurrency.NewSession(c.conns[c.next.Add(1)%uint32(len(c.conns))])
	if err != nil {
		return nil, err
	}
	m := concurrency.NewMutex(s, name)
	return func(ctx context.Context) error {
		if err := m.Lock(ctx); err != nil {
			return err
		}
		return m.Unlock(ctx)
	}, nil
}

func printLocks(t io.Writer, r results) {
	if len(r.Locks) == 0 {
		return
	}
	fmt.Fprintln(t, "\nlocks\tclients\ttaken and given back per second\t")
	for _, l := range r.Locks {
		fmt.Fprintf(t, "%s\t%d\t%.0f\t\n", l.System, l.Clients, l.PerSecond)
	}
}
