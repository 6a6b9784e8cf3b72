package raftlog

import "github.com/hashicorp/raft"

// Observer is notified of changes to the log. Some entries, such as Raft configurations, take
// effect as soon as they are appended, before they are committed.
type Observer interface {
	// Appending is called before entries are stored, so that the log never contains an entry that
	// the observer has not seen.
	Appending(logs []*raft.Log)
	// Removed is called after the entries from first to last were removed, either because they
	// conflicted with a leader's log or because a snapshot covers them.
	Removed(first, last uint64)
}

// Replay calls Observer.Appending for the entries after index applied. It informs the observer of
// entries that were stored before this process started.
func (l *Log) Replay(applied uint64) error {
	last, err := l.LastIndex()
	if err != nil {
		return err
	}
	first, err := l.FirstIndex()
	if err != nil {
		return err
	}
	for i := max(first, applied+1); i <= last; i++ {
		var entry raft.Log
		if err := l.GetLog(i, &entry); err != nil {
			return err
		}
		l.config.Observer.Appending([]*raft.Log{&entry})
	}
	return nil
}

// observedLog reports changes to an [Observer].
type observedLog struct {
	raft.LogStore
	observer Observer
}

// StoreLog implements raft.LogStore.
func (l *observedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore.
func (l *observedLog) StoreLogs(logs []*raft.Log) error {
	l.observer.Appending(logs)
	return l.LogStore.StoreLogs(logs)
}

// DeleteRange implements raft.LogStore.
func (l *observedLog) DeleteRange(first, last uint64) error {
	if err := l.LogStore.DeleteRange(first, last); err != nil {
		return err
	}
	l.observer.Removed(first, last)
	return nil
}
