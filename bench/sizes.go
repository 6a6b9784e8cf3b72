package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
)

// sizeResult holds the costs that should not grow with the amount of data. Where data is copied,
// the memory usage should not grow.
type sizeResult struct {
	System string `json:"system"`
	Keys   int    `json:"keys"`

	Snapshot         snapshotResult `json:"snapshot"`
	RestartInOrder   restartResult  `json:"restart_in_order"`
	RestartAfterKill restartResult  `json:"restart_after_kill"`
	SnapshotTransfer transferResult `json:"snapshot_transfer,omitzero"` // only at the largest size
}

// snapshotResult measures a snapshot of a single-node cluster, after 1,000 further writes.
//
// The systems' snapshots differ. Skiff's snapshot makes the state durable and truncates the log.
// etcd does the same automatically while it writes, but has no request for it. For etcd, this
// measures the snapshot that can be requested: a copy of the whole database, as for a backup.
type snapshotResult struct {
	CopiesData     bool    `json:"copies_data"`
	Seconds        float64 `json:"seconds"`
	BytesWritten   uint64  `json:"bytes_written"` // only files, since no sockets are in use
	GrowthRSSBytes uint64  `json:"growth_rss_bytes"`
}

// restartResult measures a restart of a single-node cluster, from the exec of its process, after
// 1,000 writes since the previous start. Both reads are in-process, as in a program that embeds the
// node. A linearizable read needs a leader, so most of its time is the election timeout.
type restartResult struct {
	LocalReadSeconds        float64 `json:"local_read_seconds"`
	LinearizableReadSeconds float64 `json:"linearizable_read_seconds"`
	PeakRSSBytes            uint64  `json:"peak_rss_bytes"`
	BytesWritten            uint64  `json:"bytes_written"`
}

const (
	sizeRuns      = 3
	sizeRunWrites = 1000
)

// measureSizes measures each number of keys in a separate directory, which it removes afterwards.
// It repeats each measurement sizeRuns times, and reports the medians.
func measureSizes(ctx context.Context, c config, dir string, r *results) error {
	for _, system := range c.asProcesses() {
		for _, keys := range c.sizes {
			if err := ctx.Err(); err != nil {
				return err
			}

			progress("sizes: %s, %d keys", system, keys)
			s, err := measureSize(keys, system, filepath.Join(dir, strconv.Itoa(keys)), keys == slices.Max(c.sizes))
			if err != nil {
				return fmt.Errorf("%s at %d keys: %w", system, keys, err)
			}
			r.Sizes = append(r.Sizes, s)
		}
	}
	return nil
}

func measureSize(keys int, system, dir string, transfer bool) (r sizeResult, err error) {
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	r.System, r.Keys = system, keys
	if err := measureSingleNode(&r, filepath.Join(dir, "one")); err != nil || !transfer {
		return r, err
	}
	r.SnapshotTransfer, err = measureTransfer(keys, system, filepath.Join(dir, "three"))
	return r, err
}

// measureSingleNode measures snapshots and restarts on a single-node cluster.
func measureSingleNode(r *sizeResult, dir string) error {
	g, err := openGroup(r.System, dir, 1, func(*memberOptions) {})
	if err != nil {
		return err
	}
	defer g.close()
	if err := g.withClient(func(c groupClient) error { return g.fill(c, r.Keys) }); err != nil {
		return err
	}

	write := func() error {
		return g.withClient(func(c groupClient) error { return writeSingly(c, r.Keys, sizeRunWrites) })
	}

	if r.Snapshot, err = measureSnapshots(g, write); err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}

	if r.RestartInOrder, err = measureRestarts(g, write, (*process).stop); err != nil {
		return fmt.Errorf("graceful restart: %w", err)
	}

	kill := func(p *process) error { p.kill(); return nil }
	if r.RestartAfterKill, err = measureRestarts(g, write, kill); err != nil {
		return fmt.Errorf("restart after kill: %w", err)
	}
	return nil
}

func measureSnapshots(g *group, write func() error) (snapshotResult, error) {
	runs, err := repeat(func() (snapshotResult, error) { return measureSnapshot(g, write) })
	if err != nil {
		return snapshotResult{}, err
	}
	return snapshotResult{
		CopiesData:     g.options[0].system == "etcd",
		Seconds:        medianOf(runs, func(r snapshotResult) float64 { return r.Seconds }),
		BytesWritten:   medianOf(runs, func(r snapshotResult) uint64 { return r.BytesWritten }),
		GrowthRSSBytes: medianOf(runs, func(r snapshotResult) uint64 { return r.GrowthRSSBytes }),
	}, nil
}

func measureSnapshot(g *group, write func() error) (r snapshotResult, err error) {
	if err := write(); err != nil {
		return r, err
	}

	m := g.members[0]
	if err := m.resetPeak(); err != nil {
		return r, err
	}
	before, err := m.use()
	if err != nil {
		return r, err
	}

	if r.Seconds, err = m.exec("snapshot"); err != nil {
		return r, err
	}
	after, err := m.use()
	r.BytesWritten = after.written - before.written
	r.GrowthRSSBytes = max(after.peakRSS, before.rss) - before.rss
	return r, err
}

func measureRestarts(g *group, write func() error, end func(*process) error) (restartResult, error) {
	runs, err := repeat(func() (restartResult, error) { return measureRestart(g, write, end) })
	if err != nil {
		return restartResult{}, err
	}
	return restartResult{
		LocalReadSeconds:        medianOf(runs, func(r restartResult) float64 { return r.LocalReadSeconds }),
		LinearizableReadSeconds: medianOf(runs, func(r restartResult) float64 { return r.LinearizableReadSeconds }),
		PeakRSSBytes:            medianOf(runs, func(r restartResult) uint64 { return r.PeakRSSBytes }),
		BytesWritten:            medianOf(runs, func(r restartResult) uint64 { return r.BytesWritten }),
	}, nil
}

func measureRestart(g *group, write func() error, end func(*process) error) (r restartResult, err error) {
	if err := write(); err != nil {
		return r, err
	}
	if err := end(g.members[0]); err != nil {
		return r, err
	}

	g.options[0].await = string(fillKey(0))
	if err := g.start(0); err != nil {
		return r, err
	}
	local, linearizable, err := g.members[0].awaitServing()
	if err != nil {
		return r, err
	}

	use, err := g.members[0].use()
	r.LocalReadSeconds, r.LinearizableReadSeconds = local.Seconds(), linearizable.Seconds()
	r.PeakRSSBytes, r.BytesWritten = use.peakRSS, use.written
	return r, err
}

// withClient calls do with a temporary client, so that no client is connected when a member's usage
// is measured.
func (g *group) withClient(do func(groupClient) error) error {
	c, err := g.dial()
	if err != nil {
		return err
	}
	return errors.Join(do(c), c.close())
}

// repeat calls run sizeRuns times.
func repeat[T any](run func() (T, error)) ([]T, error) {
	var runs []T
	for range sizeRuns {
		r, err := run()
		if err != nil {
			return nil, err
		}
		runs = append(runs, r)
	}
	return runs, nil
}

func medianOf[T any, N cmp.Ordered](runs []T, figure func(T) N) N {
	var figures []N
	for _, r := range runs {
		figures = append(figures, figure(r))
	}
	slices.Sort(figures)
	return figures[len(figures)/2]
}
