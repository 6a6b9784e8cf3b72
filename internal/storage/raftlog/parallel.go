package raftlog

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/latency"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// maxUnstored limits the entry data, in bytes, that is queued for the leader's own disk. One call
// of StoreLogs may exceed it.
const maxUnstored = 4 << 20

// parallelLog lets a leader replicate entries while it writes them to its own disk. A commit then
// takes as long as the slower of the two, not their sum (Ongaro's thesis, section 10.2.1).
//
// raft assumes that an entry is durable on this node when StoreLogs returns (raft.go,
// dispatchLogs). To keep raft from committing too early, the transport holds back a follower's
// acknowledgement until this node has stored the entry too, see [Log.AwaitStored]. So a committed
// entry is on the disks of a majority that includes this node. StoreLogs does wait for the disk in
// three cases: this node is not the leader, it is the only voter, or an entry changes the
// configuration. It also blocks while the queue is full, see maxUnstored.
//
// A leader may be deposed before an entry reaches its disk. It must not acknowledge that entry to
// the new leader. It must not apply the entry either: after a crash, its state store would be ahead
// of its log. In both cases raft reads the entry first (raft.go, appendEntries and processLogs), so
// on a follower GetLog waits until the entry is stored. The reply to an AppendEntries without
// entries acknowledges nothing (replication.go, updateLastAppended).
//
// raft calls StoreLogs from its main goroutine, and GetLog and DeleteRange from any goroutine.
type parallelLog struct {
	raft.LogStore

	leads, onlyVoter func() bool // see Config.Leads and Config.OnlyVoter
	failed           func(error) // called for a write that fails after StoreLogs has returned

	writing Stopwatch         // times the current write
	synced  latency.Histogram // durations of all successful writes
	wg      sync.WaitGroup

	mu       sync.Mutex
	unstored []*raft.Log   // queued entries that follow the last entry in LogStore, in order
	bytes    int           // size of their data
	running  bool          // whether the goroutine of writeQueued is active
	err      error         // the first write error; nothing is stored after it
	progress chan struct{} // closed and replaced after each background write
}

func newParallelLog(store raft.LogStore, leads, onlyVoter func() bool, failed func(error)) *parallelLog {
	return &parallelLog{
		LogStore:  store,
		leads:     leads,
		onlyVoter: onlyVoter,
		failed:    failed,
		progress:  make(chan struct{}),
	}
}

// StoreLog implements raft.LogStore.
func (l *parallelLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore. It queues the entries for a background write if
// mayReturnEarly allows that. Otherwise it waits for the queue, and writes them itself.
func (l *parallelLog) StoreLogs(logs []*raft.Log) error {
	if !l.mayReturnEarly(logs) {
		if err := l.flush(); err != nil {
			return err
		}
		return l.store(logs)
	}

	if err := l.waitUntil(nil, func() bool { return l.bytes < maxUnstored }); err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return l.err
	}

	l.unstored = append(l.unstored, logs...)
	l.bytes += sizeOfEntries(logs)
	if !l.running {
		l.running = true
		l.wg.Go(l.writeQueued)
	}
	return nil
}

// mayReturnEarly reports whether StoreLogs may return before the entries are on disk. Only a leader
// may, and only if a commit needs a follower's acknowledgement, which the transport holds back
// until the entries are stored here.
func (l *parallelLog) mayReturnEarly(logs []*raft.Log) bool {
	votersChange := func(entry *raft.Log) bool { return entry.Type == raft.LogConfiguration }
	return l.leads() && !l.onlyVoter() && !slices.ContainsFunc(logs, votersChange)
}

// writeQueued is the background writer. It stores queued entries until the queue is empty or a
// write fails.
func (l *parallelLog) writeQueued() {
	syncutil.GrowStack()
	for logs := l.nextBatch(); logs != nil; logs = l.nextBatch() {
		err := l.store(logs)
		if err != nil {
			l.failed(err) // report the error before waiters see it
		}
		l.finishBatch(logs, err)
	}
}

// nextBatch returns all queued entries, which stay in the queue until finishBatch. It returns nil,
// and marks the background writer as stopped, if the queue is empty or a write has failed.
func (l *parallelLog) nextBatch() []*raft.Log {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.running = len(l.unstored) > 0 && l.err == nil
	if !l.running {
		return nil
	}
	return slices.Clone(l.unstored)
}

// finishBatch removes written entries from the queue, or records the write error, and wakes all
// waiters.
func (l *parallelLog) finishBatch(logs []*raft.Log, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.err = err
	if err == nil {
		l.unstored = slices.Delete(l.unstored, 0, len(logs))
		l.bytes -= sizeOfEntries(logs)
	}

	close(l.progress)
	l.progress = make(chan struct{})
}

// store writes entries to the underlying store, and times the write. Only one goroutine may call it
// at a time.
func (l *parallelLog) store(logs []*raft.Log) error {
	l.writing.Start(logs)
	defer l.writing.Stop()

	begun := time.Now()
	err := l.LogStore.StoreLogs(logs)
	if err == nil {
		l.synced.Add(time.Since(begun), 1)
	}
	return err
}

// errWaitCanceled means that the wait was canceled before the entries were stored.
var errWaitCanceled = errors.New("not stored yet")

// awaitStored waits until the entries up to index are stored, or cancel is closed.
func (l *parallelLog) awaitStored(cancel <-chan struct{}, index uint64) error {
	return l.waitUntil(cancel, func() bool { return len(l.unstored) == 0 || l.unstored[0].Index > index })
}

// flush waits until all currently queued entries are stored.
func (l *parallelLog) flush() error {
	_, last := l.unstoredRange()
	return l.awaitStored(nil, last)
}

// unstoredRange returns the indexes of the first and the last queued entry, or zeros if the queue
// is empty.
func (l *parallelLog) unstoredRange() (first, last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := len(l.unstored); n > 0 {
		first, last = l.unstored[0].Index, l.unstored[n-1].Index
	}
	return first, last
}

// waitUntil waits until ok returns true. It calls ok with mu held. It returns an error if a write
// has failed or cancel is closed.
func (l *parallelLog) waitUntil(cancel <-chan struct{}, ok func() bool) error {
	for {
		l.mu.Lock()
		satisfied := ok()
		err := l.err
		progress := l.progress // closed after the next background write
		l.mu.Unlock()

		switch {
		case satisfied:
			return nil
		case err != nil:
			return err
		}
		select {
		case <-progress:
		case <-cancel:
			return errWaitCanceled
		}
	}
}

// queuedEntry returns the queued entry at index, or nil if that entry is not in the queue.
func (l *parallelLog) queuedEntry(index uint64) *raft.Log {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.unstored) == 0 || index < l.unstored[0].Index || index > l.unstored[len(l.unstored)-1].Index {
		return nil
	}
	return l.unstored[index-l.unstored[0].Index]
}

// GetLog implements raft.LogStore. A leader reads a queued entry from the queue. Any other node
// waits until the entry is on disk, because a deposed leader must neither acknowledge nor apply an
// entry that a crash could still lose.
func (l *parallelLog) GetLog(index uint64, out *raft.Log) error {
	if entry := l.queuedEntry(index); entry != nil {
		if l.leads() {
			*out = *entry
			return nil
		}
		if err := l.awaitStored(nil, index); err != nil {
			return err
		}
	}
	return l.LogStore.GetLog(index, out)
}

// FirstIndex implements raft.LogStore.
func (l *parallelLog) FirstIndex() (uint64, error) {
	// Read the queue first: the background writer may move entries from it to LogStore.
	firstQueued, _ := l.unstoredRange()
	first, err := l.LogStore.FirstIndex()
	if err == nil && first == 0 {
		first = firstQueued
	}
	return first, err
}

// LastIndex implements raft.LogStore.
func (l *parallelLog) LastIndex() (uint64, error) {
	if _, last := l.unstoredRange(); last > 0 {
		return last, nil
	}
	return l.LogStore.LastIndex()
}

// DeleteRange implements raft.LogStore.
func (l *parallelLog) DeleteRange(first, last uint64) error {
	if err := l.flush(); err != nil {
		return err
	}
	return l.LogStore.DeleteRange(first, last)
}

func sizeOfEntries(logs []*raft.Log) (bytes int) {
	for _, l := range logs {
		bytes += len(l.Data)
	}
	return bytes
}
