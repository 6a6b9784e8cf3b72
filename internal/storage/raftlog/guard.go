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

// Why this file ends goroutines of raft with runtime.Goexit: raft v1.7.3 panics when it cannot
// store its term (raft.go, setCurrentTerm; hashicorp/raft issue 717) or read an entry that it is
// about to apply (raft.go, processLogs). That is on purpose (issue 163), but ends the host program,
// which cannot recover from a panic on raft's goroutines. Hiding the error from raft would be
// worse: it would continue with a vote that is not durable, or without an entry. Goexit runs the
// deferred calls of the goroutine, so that raft's Shutdown still works. There is no cleaner way
// until raft itself stops when a store returns an error.

// StartRaft calls start, which starts raft on the two stores. Where raft would panic on an error,
// the stores call Config.Muted and end the goroutine instead.
//
// Until start returns, errors of the log are returned to it. raft converts some to text, so
// StartRaft reads the log again to return the cause.
func (l *Log) StartRaft(start func(raft.LogStore, raft.StableStore) error) error {
	err := errors.New("term or vote cannot be stored")
	done := make(chan struct{})
	go func() { // a goroutine that the stable store may end
		defer close(done)
		err = errs.CatchCorruption(func() error { return start(l.raft, newGuardedStable(l.stable, l.config.Muted)) })
	}()
	<-done
	if err == nil {
		l.raft.running.Store(true)
		return nil
	}
	if cause := l.readEnds(); cause != nil {
		return cause
	}
	return err
}

// readEnds reads the term, and the first and the last entry. It returns the first error.
func (l *Log) readEnds() error {
	_, err := l.Term()
	if err != nil {
		return err
	}
	for _, end := range []func() (uint64, error){l.FirstIndex, l.LastIndex} {
		index, err := end()
		if err == nil && index > 0 {
			err = l.raft.GetLog(index, new(raft.Log))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// guardedLog is the log as raft gets it.
type guardedLog struct {
	*basedLog
	config Config
	// running is set when raft has started. From then on, only raft's goroutines read this log.
	running atomic.Bool
	// refused is the error of the first write that failed. No write is tried after it.
	refused atomic.Pointer[error]
}

// GetLog implements raft.LogStore. On an error it ends the calling goroutine, see above, except
// where raft reads for a follower (replication.go, setupAppendEntries). There raft handles the
// error, and if the goroutine ended, pipelineDecode would never end, and Shutdown would wait for
// it.
//
// The stack trace is the only way to distinguish the two: raft does not pass the purpose of a read,
// and reads the same entries for both. It is taken after an error only.
func (g *guardedLog) GetLog(index uint64, out *raft.Log) error {
	err := errs.CatchCorruption(func() error { return g.basedLog.GetLog(index, out) })
	if errors.Is(err, raft.ErrLogNotFound) && g.lacks(index) {
		err = errs.Corruptf("an entry in the middle is missing")
	}
	if err != nil && !errors.Is(err, raft.ErrLogNotFound) && g.running.Load() {
		err := fmt.Errorf("read log entry %d: %w", index, err)
		if bytes.Contains(debug.Stack(), []byte("raft.(*Raft).setupAppendEntries")) {
			g.config.Failed(err)
			return err
		}
		g.config.Muted(err)
		runtime.Goexit()
	}
	return err
}

// lacks reports whether an entry in the middle of the log is missing, on which raft would panic. It
// reads the entry again, since it may have been stored meanwhile.
func (g *guardedLog) lacks(index uint64) bool {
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

// DeleteRange implements raft.LogStore. A removal that reaches the end of the log makes
// room for another leader's entries, see retainedLog. If that is not allowed, raft rejects these
// entries and continues.
func (g *guardedLog) DeleteRange(first, last uint64) error {
	if end, err := g.LastIndex(); err == nil && end > 0 && last >= end {
		if err := g.config.MayTruncate(first); err != nil {
			return err
		}
	}
	return g.write("truncate the log", func() error { return g.basedLog.DeleteRange(first, last) })
}

func (g *guardedLog) write(what string, do func() error) error {
	if err := g.refused.Load(); err != nil {
		return *err
	}
	if err := errs.CatchCorruption(do); err != nil {
		return g.refuse(what, err)
	}
	return nil
}

// writeFailed is called for a write that fails after StoreLogs has returned.
func (g *guardedLog) writeFailed(err error) { _ = g.refuse("write to the log", err) }

// refuse reports an error, and refuses all later writes.
func (g *guardedLog) refuse(what string, err error) error {
	err = fmt.Errorf("%s: %w", what, err)
	g.refused.CompareAndSwap(nil, &err)
	g.config.Failed(err)
	return err
}

// guardedStable is the stable store as raft gets it. It ends the calling goroutine when term
// or vote cannot be stored, see above. That is raft's main goroutine, or one that serves a
// heartbeat.
type guardedStable struct {
	raft.StableStore
	failed func(error)

	storing chan struct{} // has a token while a term is stored, which a disk can make long
	term    uint64        // the latest, 0 before there is one; guarded by storing
}

func newGuardedStable(store raft.StableStore, failed func(error)) *guardedStable {
	return &guardedStable{StableStore: store, failed: failed, storing: make(chan struct{}, 1)}
}

// Set implements raft.StableStore.
func (s *guardedStable) Set(key, value []byte) error {
	return s.check(s.StableStore.Set(key, value))
}

// SetUint64 implements raft.StableStore. It also ends the calling goroutine if the term would
// decrease. raft handles heartbeats outside its main goroutine. One that arrives while the node
// becomes a candidate would restore the term before (raft.go, appendEntries).
func (s *guardedStable) SetUint64(key []byte, value uint64) error {
	if bytes.Equal(key, keyCurrentTerm) {
		s.storing <- struct{}{}
		defer func() { <-s.storing }()
		if value < s.term {
			runtime.Goexit()
		}
		if value == s.term && value != 0 { // a heartbeat for a candidate must not wait for the disk
			return nil
		}
		s.term = value
	}
	return s.check(s.StableStore.SetUint64(key, value))
}

func (s *guardedStable) check(err error) error {
	if err != nil {
		s.failed(fmt.Errorf("store term or vote: %w", err))
		runtime.Goexit()
	}
	return nil
}
