package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"
)

// failoverResult measures the loss of one leader, by kill -9, under load. All timeouts are the
// defaults of each system.
type failoverResult struct {
	// Seconds is the time from the kill until the first acknowledgement of a write that started
	// after the kill. These probe writes start at fixed intervals, without waiting for earlier
	// probes: a client that waits for a lost request would measure its own timeout, not the
	// cluster.
	Seconds float64 `json:"seconds"`
	// LoadGapSeconds is the longest time in which no load client got an acknowledgement.
	// LongestWriteSeconds is the longest time that a load client waited for a write, including
	// retries.
	LoadGapSeconds      float64 `json:"load_gap_seconds"`
	LongestWriteSeconds float64 `json:"longest_write_seconds"`
}

const (
	failoverClients = 16
	// failoverLead is the duration of the load before the kill.
	failoverLead = time.Second
	// probeInterval is the interval between probe writes after the kill, and thus the resolution of
	// the result.
	probeInterval = 10 * time.Millisecond
)

// failovers are the results of one system.
type failovers struct {
	System string           `json:"system"`
	Each   []failoverResult `json:"each"`
}

// times returns the Seconds and the LoadGapSeconds of each failover.
func (f failovers) times() (first, gaps []float64) {
	for _, one := range f.Each {
		first, gaps = append(first, one.Seconds), append(gaps, one.LoadGapSeconds)
	}
	return first, gaps
}

// measureFailovers repeatedly kills the leader of a three-member cluster, alternating between the
// systems. After each kill, the member is restarted, and all members catch up.
func measureFailovers(ctx context.Context, c config, dir string, r *results) error {
	var groups []*group
	for _, system := range c.asProcesses() {
		g, err := openGroup(system, filepath.Join(dir, system), 3, func(*memberOptions) {})
		if err != nil {
			return err
		}
		defer g.close()
		groups, r.Failovers = append(groups, g), append(r.Failovers, failovers{System: system})
	}
	for n, round := range (schedule{Seed: c.schedule.Seed, Rounds: c.failovers}).turns("failover", len(groups)) {
		progress("failover %d of %d", n+1, c.failovers)
		for _, i := range round {
			if err := ctx.Err(); err != nil {
				return err
			}
			f := &r.Failovers[i]
			one, err := measureFailoverOnce(groups[i])
			if err != nil {
				return fmt.Errorf("%s: failover %d: %w", f.System, n+1, err)
			}
			f.Each = append(f.Each, one)
		}
	}
	return nil
}

func measureFailoverOnce(g *group) (r failoverResult, err error) {
	leader, err := g.leader()
	if err != nil {
		return r, err
	}
	err = g.withClient(func(probe groupClient) error {
		r, err = killLeaderUnderLoad(g, g.members[leader], probe)
		return err
	})
	if err != nil {
		return r, err
	}
	if err := g.start(leader); err != nil {
		return r, err
	}
	if _, _, err := g.members[leader].awaitServing(); err != nil {
		return r, err
	}
	return r, g.withClient(g.sync)
}

func killLeaderUnderLoad(g *group, leader *process, probe groupClient) (r failoverResult, err error) {
	l, err := startLoad(g, failoverClients)
	if err != nil {
		return r, err
	}
	time.Sleep(failoverLead)
	leader.kill()
	killed := time.Now()
	acked, err := firstAck(probe)
	if err == nil {
		err = l.awaitEach(killed)
	}
	gap, longest := l.stop()
	return failoverResult{
		Seconds:        acked.Sub(killed).Seconds(),
		LoadGapSeconds: gap.Seconds(), LongestWriteSeconds: longest.Seconds(),
	}, err
}

// firstAck starts a write every probeInterval, without waiting for earlier writes, and returns the
// time of the first acknowledgement. All writes have finished when it returns.
func firstAck(c groupClient) (time.Time, error) {
	ctx, cancel := memberContext()
	defer cancel()
	var begun sync.WaitGroup
	defer begun.Wait()
	acked := make(chan time.Time, 1)
	tick := time.NewTicker(probeInterval)
	defer tick.Stop()
	for {
		begun.Go(func() {
			if c.put(ctx, []byte("probe"), []byte("x")) != nil {
				return
			}
			select {
			case acked <- time.Now():
			default: // another write was first
			}
		})
		select {
		case at := <-acked:
			cancel()
			return at, nil
		case <-ctx.Done():
			return time.Time{}, errors.New("no write is acknowledged any more")
		case <-tick.C:
		}
	}
}
