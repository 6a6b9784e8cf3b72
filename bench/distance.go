package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"
)

const (
	distanceRate = 200 // requests per second; far below what any of the systems sustains
	distanceKeys = 1000

	betweenZones, betweenRegions = 2 * time.Millisecond, 20 * time.Millisecond // round trips
)

var (
	distanceSystems   = []string{"skiff", "etcd", "dragonboat"}
	distanceWorkloads = []string{"get, leader", "get, follower", "put, leader", "put, follower"}
)

// distanceResult is the latency of one workload in one system with distant members.
type distanceResult struct {
	System          string  `json:"system"`
	Workload        string  `json:"workload"`
	RoundTripMicros float64 `json:"round_trip_micros"`
	Requests        int     `json:"requests"`
	MeanMicros      float64 `json:"mean_micros"`
	P99Micros       float64 `json:"p99_micros"`
}

// measureDistance measures the latency of independent requests, with a delay between the members.
func measureDistance(ctx context.Context, c config, dir string, r *results) error {
	names := slices.DeleteFunc(slices.Clone(c.selectedOr(distanceSystems...)), func(name string) bool {
		return !slices.Contains(distanceSystems, name)
	})
	for _, roundTrip := range []time.Duration{betweenZones, betweenRegions} {
		run := distanceRun{schedule: c.schedule, roundTrip: roundTrip, names: names}
		err := run.open(dir)
		for _, workload := range distanceWorkloads {
			if err == nil && c.workloads.MatchString(workload) {
				progress("distance %v: %s", roundTrip, workload)
				err = run.measure(ctx, workload, r)
			}
		}
		if err = errors.Join(err, run.close()); err != nil {
			return err
		}
	}
	return nil
}

// distanceRun holds the clusters of all systems for one round trip.
type distanceRun struct {
	schedule  schedule
	roundTrip time.Duration
	names     []string
	clusters  []*cluster // in the order of names
	closers
}

// open starts and fills the clusters. The caller must close the run, even after an error.
func (d *distanceRun) open(parent string) error {
	for _, name := range d.names {
		s, err := systemNamed(name)
		if err != nil {
			return err
		}

		dir, err := os.MkdirTemp(parent, name)
		if err != nil {
			return err
		}
		c := &cluster{roundTrip: d.roundTrip}
		err = s.open(dir, c)
		d.add(c.close)
		d.clusters = append(d.clusters, c)

		leader := 0
		if err == nil {
			leader, err = c.awaitLeader()
		}
		if err == nil {
			err = fill(c.members[leader], distanceKeys)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// measure adds the results of one workload to r. The systems take turns, and get the same arrivals.
func (d *distanceRun) measure(ctx context.Context, name string, r *results) error {
	w, err := workloadNamed(name)
	if err != nil {
		return err
	}

	s := d.schedule
	s.Rounds++ // the first is a warm-up
	requests := max(1, int(4*s.Slice.Seconds()*distanceRate))
	took := make([][]time.Duration, len(d.clusters))

	for n, round := range s.turns(name, len(d.clusters)) {
		for _, i := range round {
			turn, err := openLoop(ctx, d.clusters[i], w, requests, rand.New(rand.NewPCG(s.Seed, uint64(n))))
			if err != nil {
				return fmt.Errorf("%s: %s: %w", d.names[i], name, err)
			}
			if n > 0 {
				took[i] = append(took[i], turn...)
			}
		}
	}

	for i, all := range took {
		var sum time.Duration
		for _, one := range all {
			sum += one
		}
		slices.Sort(all)
		r.Distance = append(r.Distance, distanceResult{
			System:          d.names[i],
			Workload:        name,
			RoundTripMicros: micros(d.roundTrip),
			Requests:        len(all),
			MeanMicros:      micros(sum / time.Duration(len(all))),
			P99Micros:       micros(all[len(all)*99/100]),
		})
	}
	return nil
}

// openLoop starts requests as a Poisson process, without waiting for earlier ones, and returns their
// latencies.
func openLoop(ctx context.Context, c *cluster, w workload, requests int, random *rand.Rand) ([]time.Duration, error) {
	leader, err := c.awaitLeader()
	if err != nil {
		return nil, err
	}

	s := newSetup(ctx, c, leader, requests)
	defer s.close()
	op, err := w.prepare(s)
	if err != nil {
		return nil, err
	}

	took, failures := make([]time.Duration, requests), make([]error, requests)
	var running sync.WaitGroup
	for i, next := 0, time.Now(); i < requests && ctx.Err() == nil; i++ {
		caller := newWorker(random.Int(), distanceKeys, w.name)
		next = next.Add(time.Duration(random.ExpFloat64() * float64(time.Second) / distanceRate))
		time.Sleep(time.Until(next))
		begun := time.Now()
		running.Go(func() {
			failures[i] = op(caller)
			took[i] = time.Since(begun)
		})
	}
	running.Wait()

	if w.writes {
		time.Sleep(c.flushInterval) // keeps this system's flush out of the next turn
	}
	return took, cmp.Or(ctx.Err(), cmp.Or(failures...))
}
