package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/link"
)

// linkResult is the replication lag between two linked clusters. Both run in one process.
type linkResult struct {
	Load          float64 `json:"load"`            // fraction of the combined throughput without a link
	PutsPerSecond float64 `json:"puts_per_second"` // both clusters combined
	P50Millis     float64 `json:"p50_millis"`      // from the call of put to the other cluster's watch
	P99Millis     float64 `json:"p99_millis"`
	MaxMillis     float64 `json:"max_millis"`
}

const (
	linkClients = 64 // per cluster
	linkKeys    = 10_000
)

// clusterPair holds the two linked clusters.
type clusterPair struct {
	dbs  [2]*skiff.DB
	took [2]delays // indexed by the receiving cluster
}

type delays struct {
	mu  sync.Mutex
	all []time.Duration
}

func measureLinks(ctx context.Context, c config, dir string, r *results) (err error) {
	var l clusterPair
	for i := range l.dbs {
		cluster := &cluster{}
		defer func() { err = errors.Join(err, cluster.close()) }()
		if err := openSkiff(skiff.Storage{}, inProcess)(
			filepath.Join(dir, fmt.Sprint("link", i)), cluster); err != nil {
			return err
		}
		leader, err := cluster.awaitLeader()
		if err != nil {
			return err
		}
		l.dbs[i] = cluster.members[leader].(skiffClient).db
	}

	most, err := l.write(ctx, c.period(), 0)
	if err != nil {
		return err
	}

	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	var failed atomic.Pointer[error]
	running.Go(func() {
		err := link.Run(ctx, l.dbs[0], l.dbs[1], link.Options{Accept: true})
		if ctx.Err() == nil {
			failed.Store(&err)
		}
	})
	for i := range l.dbs {
		running.Go(func() { l.receive(ctx, i) })
	}

	if err := l.settle(ctx); err != nil {
		return err
	}
	l.result(0, 0) // discard the delays of the initial copy

	for _, load := range []float64{0.1, 0.25, 0.5} {
		rate, err := l.write(ctx, 2*c.period(), most*load)
		if err == nil {
			err = l.settle(ctx)
		}
		if err != nil {
			return err
		}
		if err := failed.Load(); err != nil {
			return *err
		}

		r.Links = append(r.Links, l.result(load, rate))
	}
	return nil
}

// write writes to both clusters for the duration d, at a combined target rate, or as fast as
// possible if rate is 0. It returns the achieved rate.
func (l *clusterPair) write(ctx context.Context, d time.Duration, rate float64) (float64, error) {
	var writing sync.WaitGroup
	var puts atomic.Int64
	errs := make([]error, 2*linkClients)
	begun := time.Now()
	for w := range errs {
		writing.Go(func() {
			value := make([]byte, 256)
			for n := 0; ctx.Err() == nil; n++ {
				if rate > 0 {
					time.Sleep(time.Until(begun.Add(time.Duration((float64(n) + float64(w)/float64(len(errs))) *
						float64(len(errs)) / rate * float64(time.Second)))))
				}
				if time.Since(begun) >= d {
					return
				}

				// The clusters write disjoint keys, so every write is replicated unless a later
				// write supersedes it.
				key := fmt.Appendf(nil, "%d/%05d", w%2, rand.IntN(linkKeys))
				binary.BigEndian.PutUint64(value, uint64(time.Now().UnixNano()))
				if err := l.dbs[w%2].Put(key, value, nil); err != nil {
					errs[w] = err
					return
				}
				puts.Add(1)
			}
		})
	}
	writing.Wait()
	return float64(puts.Load()) / time.Since(begun).Seconds(), errors.Join(errs...)
}

// receive records the delays of the writes that cluster i receives from its partner.
func (l *clusterPair) receive(ctx context.Context, i int) {
	for commit, err := range l.dbs[i].Watch(ctx, util.BytesPrefix(fmt.Appendf(nil, "%d/", 1-i))) {
		if err != nil {
			return
		}

		now := time.Now()
		l.took[i].mu.Lock()
		for _, ch := range commit.Changes {
			l.took[i].all = append(l.took[i].all, now.Sub(time.Unix(0, int64(binary.BigEndian.Uint64(ch.Value)))))
		}
		l.took[i].mu.Unlock()
	}
}

// settle writes a final key to each cluster, and waits until the partner has received it.
func (l *clusterPair) settle(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	for i, db := range l.dbs {
		key := fmt.Appendf(nil, "%d/settled", i)
		value := binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixNano()))
		if err := db.Put(key, value, nil); err != nil {
			return err
		}

		for commit, err := range l.dbs[1-i].Watch(ctx, util.BytesPrefix(key), skiff.WithState()) {
			if err != nil {
				return err
			}
			if slices.ContainsFunc(commit.Changes, func(c skiff.Change) bool { return slices.Equal(c.Value, value) }) {
				break
			}
		}
	}
	return nil
}

// result summarizes and clears the delays recorded since the last call.
func (l *clusterPair) result(load, rate float64) linkResult {
	var took []time.Duration
	for i := range l.took {
		l.took[i].mu.Lock()
		took = append(took, l.took[i].all...)
		l.took[i].all = nil
		l.took[i].mu.Unlock()
	}

	slices.Sort(took)
	millis := func(d time.Duration) float64 { return micros(d) / 1000 }
	return linkResult{load, rate, millis(took[len(took)/2]), millis(took[len(took)*99/100]), millis(took[len(took)-1])}
}
