package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"runtime/debug"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// This file terminates raft's goroutines with runtime.Goexit when a store fails.
//
// raft v1.8.0 panics when it cannot store its term (raft.go, setCurrentTerm; hashicorp/raft issue
// 717), or cannot read an entry that it is about to apply (raft.go, processLogs). That is
// intentional (issue 163), but it kills the host program, which cannot recover a panic on raft's
// goroutines. Hiding the error from raft would be worse: raft would continue with a vote that is
// not durable, or skip an entry. Goexit runs the goroutine's deferred calls, so raft's Shutdown
// still works. There is no cleaner way until raft itself stops when a store returns an error.

// StartRaft calls start, which must start raft on the two given stores. Where raft would panic on
// an error, these stores call Config.GoroutineExited and terminate the calling goroutine instead.
//
// Until start returns, the log returns its errors normally. raft flattens some of them to text, so
// after a failure StartRaft reads the log again to return the original error.
func (l *Log) StartRaft(start func(raft.LogStore, raft.StableStore) error) error {
	err := errors.New("term or vote cannot be stored") // the result if Goexit interrupts start
	done := make(chan struct{})
	go func() { // separate goroutine, because the stable store may call Goexit
		defer close(done)
		err = errs.CatchCorruption(func() error {
			return start(l.raft, newGuardedStable(l.stable, l.config.GoroutineExited))
		})
	}()
	<-done

	if err == nil {
		l.raft.running.Store(true)
		return nil
	}

	if cause := l.probeReads(); cause != nil {
		return cause
	}
	return err
}

// probeReads reads the term, and the first and the last entry. It returns the first error.
func (l *Log) probeReads() error {
	_, err := l.Term()
	if err != nil {
		return err
	}

	for _, readIndex := range []func() (uint64, error){l.FirstIndex, l.LastIndex} {
		index, err := readIndex()
		if err == nil && index > 0 {
			err = l.raft.GetLog(index, new(raft.Log))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// guardedLog is the log store that raft uses. It keeps raft from panicking on read errors, and
// makes the first write error sticky.
type guardedLog struct {
	*basedLog
	config Config
	// running is set when raft has started. From then on, only raft's goroutines read this log.
	running atomic.Bool
	// writeErr is the error of the first failed write. No write is attempted after it.
	writeErr atomic.Pointer[error]
}

// GetLog implements raft.LogStore. On an error it terminates the calling goroutine, because raft
// would panic. The exception is when raft reads entries to replicate them (replication.go,
// setupAppendEntries). raft handles the error there. If that goroutine exited, pipelineDecode would
// never return, and Shutdown would wait for it forever.
//
// Only the stack trace distinguishes the two cases: raft does not pass the purpose of a read, and
// reads the same entries for both. The trace is taken only after an error.
func (g *guardedLog) GetLog(index uint64, out *raft.Log) error {
	err := errs.CatchCorruption(func() error { return g.basedLog.GetLog(index, out) })
	if errors.Is(err, raft.ErrLogNotFound) && g.hasGapAt(index) {
		err = errs.Corruptf("an entry in the middle of the Raft log is missing")
	}

	if err != nil && !errors.Is(err, raft.ErrLogNotFound) && g.running.Load() {
		err := fmt.Errorf("read log entry %d: %w", index, err)
		if bytes.Contains(debug.Stack(), []byte("raft.(*Raft).setupAppendEntries")) {
			g.config.Failed(err)
			return err
		}
		g.config.GoroutineExited(err)
		runtime.Goexit()
	}
	return err
}

// hasGapAt reports whether the entry at index is missing although index is within the log's bounds.
// raft would panic on that. It reads the entry again, since the entry may have been stored after
// the failed read.
func (g *guardedLog) hasGapAt(index uint64) bool {
	first, err := g.FirstIndex()
	if err != nil || index < first {
		return false
	}

	last, err := g.LastIndex()
	if err != nil || index > last {
		return false
	}
	return errors.Is(g.basedLog.GetLog(index, new(raft.Log)), raft.ErrLogNotFound)
}

// StoreLog implements raft.LogStore.
func (g *guardedLog) StoreLog(l *raft.Log) error { return g.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (g *guardedLog) StoreLogs(logs []*raft.Log) error {
	err := g.write("write to the log", func() error { return g.basedLog.StoreLogs(logs) })
	if err == nil {
		g.config.Stored()
	}
	return err
}

// DeleteRange implements raft.LogStore. A range that reaches the end of the log means that raft is
// replacing conflicting entries with a new leader's entries: compaction always keeps the last
// entry. If Config.MayTruncate forbids the replacement, raft rejects the leader's entries and keeps
// running.
func (g *guardedLog) DeleteRange(first, last uint64) error {
	if logEnd, err := g.LastIndex(); err == nil && logEnd > 0 && last >= logEnd {
		if err := g.config.MayTruncate(first); err != nil {
			return err
		}
	}
	return g.write("truncate the log", func() error { return g.basedLog.DeleteRange(first, last) })
}

// write calls do, unless an earlier write has failed. what names the operation in errors.
func (g *guardedLog) write(what string, do func() error) error {
	if err := g.writeErr.Load(); err != nil {
		return *err
	}
	if err := errs.CatchCorruption(do); err != nil {
		return g.fail(what, err)
	}
	return nil
}

// writeFailed is called for a write that fails after StoreLogs has returned.
func (g *guardedLog) writeFailed(err error) { _ = g.fail("write to the log", err) }

// fail reports a write error to Config.Failed, and makes all later writes fail.
func (g *guardedLog) fail(what string, err error) error {
	err = fmt.Errorf("%s: %w", what, err)
	g.writeErr.CompareAndSwap(nil, &err)
	g.config.Failed(err)
	return err
}

// guardedStable is the stable store that raft uses. When the term or the vote cannot be stored, it
// terminates the calling goroutine, because raft would panic (see the top of this file). The caller
// is raft's main goroutine, or a goroutine that handles a heartbeat.
type guardedStable struct {
	raft.StableStore
	failed func(error)

	storing chan struct{} // a mutex, held while a term is stored, which a slow disk can prolong
	term    uint64        // the latest stored term, initially 0; guarded by storing
}

func newGuardedStable(store raft.StableStore, failed func(error)) *guardedStable {
	return &guardedStable{StableStore: store, failed: failed, storing: make(chan struct{}, 1)}
}

// Set implements raft.StableStore.
func (s *guardedStable) Set(key, value []byte) error {
	return s.exitOnError(s.StableStore.Set(key, value))
}

// SetUint64 implements raft.StableStore. It also terminates the calling goroutine if the term would
// decrease. raft handles heartbeats outside its main goroutine, so a heartbeat that arrives while
// the node becomes a candidate would restore the previous term (raft.go, appendEntries).
func (s *guardedStable) SetUint64(key []byte, value uint64) error {
	if bytes.Equal(key, keyCurrentTerm) {
		s.storing <- struct{}{} // locks s.term
		defer func() { <-s.storing }()
		if value < s.term {
			runtime.Goexit()
		}
		if value == s.term && value != 0 { // a heartbeat for a candidate must not wait for the disk
			return nil
		}
		s.term = value
	}
	return s.exitOnError(s.StableStore.SetUint64(key, value))
}

// exitOnError returns nil if err is nil. Otherwise it reports err, and terminates the calling
// goroutine: raft panics if it cannot store its term, which would kill the host program.
func (s *guardedStable) exitOnError(err error) error {
	if err != nil {
		s.failed(fmt.Errorf("store term or vote: %w", err))
		runtime.Goexit()
	}
	return nil
}
