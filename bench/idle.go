package main

import (
	"context"
	"fmt"
	"path/filepath"
	"time"
)

// idleResult is the resource usage of three idle members with idleKeys keys.
type idleResult struct {
	System string `json:"system"`
	Keys   int    `json:"keys"`
	// AfterFill is measured in the processes that stored the keys, whose heaps have grown.
	// FreshlyStarted is measured after each member was restarted.
	AfterFill      []idleMember `json:"after_fill"`
	FreshlyStarted []idleMember `json:"freshly_started"`
}

// idleMember is one of the three members. RSSBytes includes mapped files, such as etcd's database.
// AnonymousRSSBytes does not.
type idleMember struct {
	Leader            bool    `json:"leader"`
	CPUPercent        float64 `json:"cpu_percent"` // of one core
	RSSBytes          uint64  `json:"rss_bytes"`
	AnonymousRSSBytes uint64  `json:"anonymous_rss_bytes"`
}

const (
	idleKeys   = 100_000
	idleSettle = 3 * time.Second // for connections and elections
	idlePeriod = 10 * time.Second
)

func measureIdle(ctx context.Context, c config, dir string, r *results) error {
	for _, system := range c.asProcesses() {
		if err := ctx.Err(); err != nil {
			return err
		}

		progress("idle: %s", system)
		one, err := measureIdleSystem(system, filepath.Join(dir, system))
		if err != nil {
			return err
		}
		r.Idle = append(r.Idle, one)
	}
	return nil
}

func measureIdleSystem(system, dir string) (r idleResult, err error) {
	r.System, r.Keys = system, idleKeys
	g, err := openGroup(system, dir, 3, func(*memberOptions) {})
	if err != nil {
		return r, err
	}
	defer g.close()

	if err := g.withClient(func(c groupClient) error { return g.fill(c, idleKeys) }); err != nil {
		return r, fmt.Errorf("idle %s: %w", system, err)
	}
	if r.AfterFill, err = g.idle(); err != nil {
		return r, fmt.Errorf("idle %s after a fill: %w", system, err)
	}

	for i := range g.members {
		if err := g.restart(i); err != nil {
			return r, fmt.Errorf("idle %s: restart member %d: %w", system, i, err)
		}
	}
	if err := g.withClient(g.sync); err != nil {
		return r, fmt.Errorf("idle %s: %w", system, err)
	}
	if r.FreshlyStarted, err = g.idle(); err != nil {
		return r, fmt.Errorf("idle %s freshly started: %w", system, err)
	}
	return r, nil
}

// idle measures the members for idlePeriod.
func (g *group) idle() ([]idleMember, error) {
	leader, err := g.leader()
	if err != nil {
		return nil, err
	}
	time.Sleep(idleSettle)

	before, begun := make([]procUse, len(g.members)), time.Now()
	for i, m := range g.members {
		if before[i], err = m.use(); err != nil {
			return nil, err
		}
	}

	time.Sleep(idlePeriod)
	var result []idleMember
	for i, m := range g.members {
		u, err := m.use()
		if err != nil {
			return nil, err
		}
		result = append(result, idleMember{
			Leader:            i == leader,
			CPUPercent:        100 * float64(u.cpu-before[i].cpu) / float64(time.Since(begun)),
			RSSBytes:          u.rss,
			AnonymousRSSBytes: u.anonymousRSS,
		})
	}
	return result, nil
}
