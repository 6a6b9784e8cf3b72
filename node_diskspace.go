package skiff

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/node/diskspace"
)

// spaceCheckInterval is how often a node checks its free space, in addition to the checks that the
// leader requests.
const spaceCheckInterval = 10 * time.Second

// spaceMonitor reports a node's free disk space, warns when it is low, and truncates the log when
// it is below the reserve. It is safe for concurrent use.
type spaceMonitor struct {
	node         *Node
	share        *diskspace.Share // adds the reserves of this process's other nodes on the same file system
	low          atomic.Bool      // DiskLow was emitted, and the disk has not recovered since
	belowReserve chan struct{}    // signaled when the free space is below the reserve

	// trimming is canceled when Stop begins. A leader that has handed over leaves its backlog in place.
	trimming     context.Context
	stopTrimming context.CancelFunc
}

// newSpaceMonitor returns the monitor of a node whose state is open. The caller must close it.
func newSpaceMonitor(n *Node) *spaceMonitor {
	dir := n.stateRoot.Path("")
	if _, known := n.stateRoot.Free(); !known {
		dir = "" // the node then shares its reserve with no other node
	}
	m := &spaceMonitor{node: n, share: diskspace.NewShare(dir), belowReserve: make(chan struct{}, 1)}
	m.trimming, m.stopTrimming = context.WithCancel(n.life.Context)
	return m
}

func (m *spaceMonitor) close() error {
	m.share.Close()
	return nil
}

// report returns the node's free disk space, and its reserve: the free space below which the node
// counts as full. Both are 0 if the free space is unknown, and the reserve is 0 if it is disabled.
func (m *spaceMonitor) report() diskspace.Report {
	n := m.node
	free, known := n.stateRoot.Free()
	if !known || n.options.DiskReserve < 0 {
		return diskspace.Report{Free: free}
	}

	state := n.fsm.Store()
	logGrowth, logGrowthWhenFull := n.log.NextGrowth()
	// Floor is the free space below which the next writes could fail: the log's next growth plus
	// the unflushed writes. Compaction is the additional space for reclaiming deleted keys.
	r := diskspace.Report{
		Free:       free,
		Reserve:    diskspace.Reserve(logGrowth, state.DiskUsage()),
		Floor:      diskspace.Floor(logGrowth, state.Unflushed()),
		Compaction: state.CompactionSpace(),
	}

	if configured := n.options.DiskReserve; configured > 0 {
		// A small reserve must still leave space for deletions. So Floor gets at most half of it,
		// and Floor and Compaction together get at most three quarters.
		r.Reserve = configured
		r.Floor = min(r.Floor, configured/2)
		r.Compaction = min(r.Compaction, configured*3/4-r.Floor)
	}

	// Add the needs of this process's other nodes on the same file system. They in turn count this
	// node with the floor that it would have on a nearly full disk.
	floorWhenFull := min(r.Floor, diskspace.Floor(logGrowthWhenFull, state.Unflushed()))
	return m.share.Total(r, floorWhenFull)
}

// check is like report, but also warns, and lets the log and the state store free space.
//
// It warns when the free space falls below twice the reserve. It warns again only after the free
// space has recovered to three times the reserve, because compactions make both values fluctuate.
func (m *spaceMonitor) check() diskspace.Report {
	r := m.report()
	switch {
	case r.Low() && m.low.CompareAndSwap(false, true):
		m.node.warn(fmt.Errorf("it has %v; %s", r, r.Remedies()),
			"disk space is low; writes are refused while a majority is below its reserve")
		m.node.emit(DiskLow{Free: r.Free, Reserve: r.Reserve})
	case r.Free >= 3*r.Reserve:
		m.low.Store(false)
	}

	if r.Free < r.Reserve {
		syncutil.Signal(m.belowReserve)
	}
	m.node.fsm.Store().Reclaim(r.Free < r.Reserve)
	return r
}

// run checks the free space periodically, and truncates the log when the space is below the
// reserve. Before either, it frees the log that is no longer kept for lagging members. It returns
// when the node stops.
func (m *spaceMonitor) run() {
	ctx := m.node.life.Context
	ticker := time.NewTicker(spaceCheckInterval)
	defer ticker.Stop()

	m.check()
	for {
		select {
		case <-ticker.C:
			m.node.log.Trim(m.trimming)
			m.check()
		case <-m.belowReserve:
			m.node.log.Trim(m.trimming)
			m.truncateLog(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// minKeptLogBytes is how many bytes of the log are kept on a full disk, for watches that lag slightly.
const minKeptLogBytes = 1 << 20

// snapshotMarkerSpace is the free space that a snapshot needs: a few blocks for its marker.
const snapshotMarkerSpace = 16 << 10

// truncateLog removes the oldest log entries to get back above the reserve. Deletions grow the log,
// and the normal retention could be larger than the disk.
//
// It keeps the entries that reachable members lack. Their disks are probably full too, without
// space for the second copy of the state that a snapshot transfer needs.
func (m *spaceMonitor) truncateLog(ctx context.Context) {
	n := m.node
	space := m.report()
	if space.Free >= space.Reserve {
		return
	}

	// Files are removed whole, so a small deficit needs a larger step to free anything.
	bytesToRemove := max(space.Reserve-space.Free, n.log.Size()/8)
	bytesToKeep := min(minKeptLogBytes, space.Free/4)
	upTo := n.log.OldestEntries(bytesToRemove, bytesToKeep)
	if upTo == 0 {
		return
	}

	for _, a := range n.askMembers(ctx, n.memberList()) {
		if a.status != nil && a.member.Address != n.address {
			defer n.log.Hold(a.status.Stats.AppliedIndex).Release()
		}
	}

	err := n.log.Shed(upTo, func() error {
		if m.report().Free < snapshotMarkerSpace {
			return ErrNoSpace // a failed write would stop the node
		}
		return n.raft.Snapshot(ctx)
	})
	n.log.Trim(m.trimming) // the snapshot removes only one step
	if err != nil && ctx.Err() == nil {
		n.logger.Debug("the log was not truncated to free disk space", "err", err)
	}
}
