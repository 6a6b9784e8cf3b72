package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// watchResult is what watchers of one member cost, and how soon they get a change.
type watchResult struct {
	System   string `json:"system"`
	Leader   bool   `json:"leader"` // whether they are at the leader
	Watchers int    `json:"watchers"`

	// All watch one key, which is written a hundred times a second, or ten times if there are 10,000 watchers. The
	// times are from the call of put.
	P50Micros float64 `json:"p50_micros"`
	P99Micros float64 `json:"p99_micros"`
	PutMicros float64 `json:"put_micros"` // the median time that put took itself

	// Each watches another key. Puts go to all of these keys at the same rate.
	BytesEach     float64 `json:"bytes_each"` // memory of the process for each idle watcher
	PutsPerSecond float64 `json:"puts_per_second"`
}

// watchable is a client with watches.
type watchable interface {
	client
	// watch calls see for each value that is written to a key, until ctx ends. It returns when the watch has
	// begun.
	watch(ctx context.Context, key []byte, see func(value []byte)) error
}

var watcherCounts = []int{0, 1, 100, 10_000}

func compareWatches(ctx context.Context, c config) (all []watchResult, err error) {
	for _, s := range c.asProcesses() {
		progress("watches: %s", s)
		var results []watchResult
		if err := measureInProcess(ctx, c, "watch", s, &results); err != nil {
			return nil, fmt.Errorf("%s: %w", s, err)
		}
		all = append(all, results...)
	}
	return all, nil
}

// watches measures the watchers of one system.
func watches(c config, cluster *cluster) (any, error) {
	var results []watchResult
	for _, leader := range []bool{true, false} {
		at := cluster.leader
		if !leader {
			at = cluster.followers[0]
		}
		for _, n := range watcherCounts {
			r := watchResult{System: c.systems[0], Leader: leader, Watchers: n}
			if err := errors.Join(r.measureDelivery(cluster.leader, at.(watchable)), r.measureCost(cluster.leader, at.(watchable), c.once())); err != nil {
				return nil, err
			}
			results = append(results, r)
		}
	}
	return results, nil
}

func watchedKey(i int) []byte { return fmt.Appendf(nil, "watched/%05d", i) }

// measureDelivery measures the time from a put to each of the watchers of its key.
func (r *watchResult) measureDelivery(writer client, at watchable) error {
	if r.Watchers == 0 {
		return nil
	}
	// With a hundred, the p99 of one watcher would be the maximum.
	puts := min(1000, 1_000_000/r.Watchers)
	pause := max(10*time.Millisecond, time.Duration(r.Watchers)*10*time.Microsecond) // more deliveries would only queue
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var mu sync.Mutex
	var took []time.Duration
	var left atomic.Int64
	left.Store(int64(r.Watchers * puts))
	done := make(chan struct{})
	begun := time.Now()
	for range r.Watchers {
		err := at.watch(ctx, watchedKey(0), func(value []byte) {
			d := time.Since(begun) - time.Duration(binary.BigEndian.Uint64(value))
			mu.Lock()
			took = append(took, d)
			mu.Unlock()
			if left.Add(-1) == 0 {
				close(done)
			}
		})
		if err != nil {
			return err
		}
	}
	var own []time.Duration
	for range puts {
		called := time.Since(begun)
		if err := writer.put(watchedKey(0), binary.BigEndian.AppendUint64(nil, uint64(called))); err != nil {
			return err
		}
		own = append(own, time.Since(begun)-called)
		time.Sleep(pause)
	}
	select {
	case <-done:
	case <-time.After(time.Minute):
		return fmt.Errorf("%d changes have not arrived after a minute", left.Load())
	}
	slices.Sort(took)
	slices.Sort(own)
	r.P50Micros, r.P99Micros, r.PutMicros = micros(took[len(took)/2]), micros(took[len(took)*99/100]), micros(own[len(own)/2])
	return nil
}

// measureCost measures what watchers of different keys cost, and how fast puts to these keys are.
func (r *watchResult) measureCost(writer client, at watchable, d time.Duration) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	before := memoryInUse()
	for i := range r.Watchers {
		if err := at.watch(ctx, watchedKey(i), func([]byte) {}); err != nil {
			return err
		}
	}
	if r.Watchers > 0 {
		r.BytesEach = float64(memoryInUse()-before) / float64(r.Watchers)
	}
	var puts atomic.Int64
	var writing sync.WaitGroup
	var failed atomic.Pointer[error]
	begun := time.Now()
	for w := range 64 {
		writing.Go(func() {
			for i := w; time.Since(begun) < d; i += 64 {
				if err := writer.put(watchedKey(i%10_000), make([]byte, 256)); err != nil {
					failed.Store(&err)
					return
				}
				puts.Add(1)
			}
		})
	}
	writing.Wait()
	if err := failed.Load(); err != nil {
		return *err
	}
	r.PutsPerSecond = float64(puts.Load()) / time.Since(begun).Seconds()
	return nil
}

// memoryInUse returns the memory of live objects and of stacks.
func memoryInUse() int64 {
	time.Sleep(100 * time.Millisecond) // what was needed only to begin may end
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc + m.StackInuse)
}

func (c skiffClient) watch(ctx context.Context, key []byte, see func(value []byte)) error {
	begun := make(chan error, 1)
	go func() {
		first := true
		for commit, err := range c.db.Watch(ctx, util.BytesPrefix(key)) {
			if first {
				begun <- err
				first = false
			}
			if err != nil {
				return
			}
			for _, change := range commit.Changes {
				see(change.Value)
			}
		}
	}()
	return <-begun
}

func (c *etcdClient) watch(ctx context.Context, key []byte, see func(value []byte)) error {
	events := c.conns[c.next.Add(1)%uint32(len(c.conns))].Watch(ctx, string(key), clientv3.WithCreatedNotify())
	if r, ok := <-events; !ok || r.Err() != nil {
		return fmt.Errorf("etcd: watch: %w", r.Err())
	}
	go func() {
		for r := range events {
			for _, e := range r.Events {
				see(e.Kv.Value)
			}
		}
	}()
	return nil
}

func printWatches(t io.Writer, r results) {
	if len(r.Watches) == 0 {
		return
	}
	fmt.Fprintln(t, "\nwatches\tat\twatchers\tdelivery p50 µs\tp99 µs\tput itself µs\tB per watcher\tputs/s, 64 clients\t")
	for _, w := range r.Watches {
		at := map[bool]string{true: "leader", false: "follower"}[w.Leader]
		fmt.Fprintf(t, "%s\t%s\t%d\t%.0f\t%.0f\t%.0f\t%.0f\t%.0f\t\n", w.System, at, w.Watchers, w.P50Micros, w.P99Micros, w.PutMicros, w.BytesEach, w.PutsPerSecond)
	}
}
