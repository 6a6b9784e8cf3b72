package main

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"
	"syscall"
	"time"
)

// failoverResult measures the loss of one leader under load. The members' timeouts are the defaults
// of each system.
type failoverResult struct {
	// Seconds is the time from the signal until the first acknowledgement, under a new leader, of a
	// write that started after the signal. See firstAck.
	Seconds float64 `json:"seconds"`
	// LoadGapSeconds is the longest time in which no load client got an acknowledgement.
	// LongestWriteSeconds is the longest time that a load client waited for a write, including
	// retries.
	LoadGapSeconds      float64 `json:"load_gap_seconds"`
	LongestWriteSeconds float64 `json:"longest_write_seconds"`
}

const (
	failoverClients = 16
	// failoverLead is the duration of the load before the signal.
	failoverLead = time.Second
	// probeInterval is the interval between probe writes after the signal, and thus the resolution
	// of the result.
	probeInterval = 10 * time.Millisecond
)

// failovers are the results of one system, for one kind of failure.
type failovers struct {
	System string `json:"system"`
	// Frozen says that the leaders got SIGSTOP instead of SIGKILL. That stands for a dead machine,
	// which closes no connection.
	Frozen bool             `json:"frozen,omitempty"`
	Each   []failoverResult `json:"each"`
}

func (f failovers) signal() syscall.Signal {
	if f.Frozen {
		return syscall.SIGSTOP
	}
	return syscall.SIGKILL
}

func (f failovers) failure() string {
	if f.Frozen {
		return "frozen"
	}
	return "killed"
}

// times returns the Seconds and the LoadGapSeconds of each failover.
func (f failovers) times() (first, gaps []float64) {
	for _, one := range f.Each {
		first, gaps = append(first, one.Seconds), append(gaps, one.LoadGapSeconds)
	}
	return first, gaps
}

// measureFailovers repeatedly kills or freezes the leader of a three-member cluster. The systems
// and the kinds of failure take turns.
func measureFailovers(ctx context.Context, c config, dir string, r *results) error {
	groups := map[string]*group{}
	for _, system := range c.asProcesses() {
		g, err := openGroup(system, filepath.Join(dir, system), 3, func(*memberOptions) {})
		if err != nil {
			return err
		}
		defer g.close()
		groups[system] = g
		r.Failovers = append(r.Failovers, failovers{System: system}, failovers{System: system, Frozen: true})
	}

	for n, round := range (schedule{Seed: c.schedule.Seed, Rounds: c.failovers}).turns("failover", len(r.Failovers)) {
		progress("failover %d of %d", n+1, c.failovers)
		for _, i := range round {
			if err := ctx.Err(); err != nil {
				return err
			}
			f := &r.Failovers[i]
			one, err := measureFailoverOnce(ctx, groups[f.System], f.signal())
			if err != nil {
				return fmt.Errorf("%s, leader %s: failover %d: %w", f.System, f.failure(), n+1, err)
			}
			f.Each = append(f.Each, one)
		}
	}
	return nil
}

// measureFailoverOnce also restarts the former leader, and waits until all members have caught up.
func measureFailoverOnce(ctx context.Context, g *group, signal syscall.Signal) (failoverResult, error) {
	r, leader, err := failLeaderUnderLoad(ctx, g, signal)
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

// failLeaderUnderLoad sends a signal to the leader, and measures the failover. It returns the index
// of that member, whose process has exited by then.
func failLeaderUnderLoad(
	ctx context.Context, g *group, signal syscall.Signal,
) (r failoverResult, leader int, err error) {
	probes, err := dialProbes(g)
	defer closeProbes(probes)
	if err != nil {
		return r, 0, err
	}

	l, err := startLoad(g, failoverClients)
	if err != nil {
		return r, 0, err
	}
	defer l.stop()
	time.Sleep(failoverLead)

	leader, err = g.leader()
	if err != nil {
		return r, 0, err
	}
	defer g.members[leader].kill() // waits for the exit, which no write may wait for
	survivors := without(g.members, leader)

	l.resetTimes()
	signaled := time.Now()
	if err := g.members[leader].command.Process.Signal(signal); err != nil {
		return r, 0, err
	}
	acked, err := firstAck(ctx, without(probes, leader), func() (bool, error) { return anyLeads(survivors) })
	if err != nil {
		return r, 0, err
	}

	err = l.awaitEach(acked)
	gap, longest := l.stop()
	return failoverResult{
		Seconds:             acked.Sub(signaled).Seconds(),
		LoadGapSeconds:      gap.Seconds(),
		LongestWriteSeconds: longest.Seconds(),
	}, leader, err
}

// dialProbes returns a client for each member. Each has written once, because clients open their
// connections and sessions on demand. The caller must close them, also after an error.
func dialProbes(g *group) (probes []groupClient, err error) {
	for i := range g.members {
		c, err := g.dialOnly(i)
		if err != nil {
			return probes, err
		}
		probes = append(probes, c)
		if _, err := g.mark(c); err != nil {
			return probes, err
		}
	}
	return probes, nil
}

func closeProbes(probes []groupClient) {
	for _, c := range probes {
		_ = c.close() // only its writes matter
	}
}

func anyLeads(members []*process) (bool, error) {
	for _, m := range members {
		if leads, err := m.leads(); leads || err != nil {
			return leads, err
		}
	}
	return false, nil
}

// firstAck starts a write through each probe every probeInterval, and returns the time of the first
// acknowledgement under a new leader. A signal takes effect some time after it is sent, so the old
// leader can still acknowledge a write.
//
// No write waits for an earlier one, and the caller passes no probe of the old leader. Otherwise
// the result would be a client's timeout. All writes have finished when firstAck returns.
func firstAck(ctx context.Context, probes []groupClient, hasNewLeader func() (bool, error)) (time.Time, error) {
	var writes sync.WaitGroup
	defer writes.Wait()
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()

	acked := make(chan time.Time)
	startWrites := func() {
		for _, c := range probes {
			writes.Go(func() { writeProbe(ctx, c, acked) })
		}
	}

	tick := time.NewTicker(probeInterval)
	defer tick.Stop()
	startWrites()
	for {
		select {
		case at := <-acked:
			if replaced, err := hasNewLeader(); replaced || err != nil {
				return at, err
			}
		case <-ctx.Done():
			return time.Time{}, fmt.Errorf("wait for a write under a new leader: %w", ctx.Err())
		case <-tick.C:
			startWrites()
		}
	}
}

// writeProbe writes once, and sends the time of the acknowledgement, if there is one.
func writeProbe(ctx context.Context, c groupClient, acked chan<- time.Time) {
	if c.put(ctx, []byte("probe"), []byte("x")) != nil {
		return
	}
	select {
	case acked <- time.Now():
	case <-ctx.Done():
	}
}
