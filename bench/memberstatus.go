package main

import (
	"encoding/json"
	"sync"
	"time"
)

// memberStatus is a Skiff member's reply to the command "status".
type memberStatus struct {
	Term         uint64
	CommitIndex  uint64
	AppliedIndex uint64
	LogBytes     int64
	Sent         sentTransfers
}

// sentTransfers describes the snapshots that a process has begun to send. The sender counts them,
// because a receiver takes no commands until it has caught up.
type sentTransfers struct {
	Count        int
	LastProgress time.Time
}

// transferCounter counts transfers by their progress events, which come once per MiB. It assumes
// one transfer at a time. It is safe for concurrent use.
type transferCounter struct {
	mu    sync.Mutex
	sent  sentTransfers
	index uint64 // of the latest event
	bytes int64  // of the latest event
}

func (c *transferCounter) addProgress(at time.Time, index uint64, bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if index != c.index || bytes <= c.bytes { // without writes, a retry has the same index
		c.sent.Count++
	}
	c.sent.LastProgress = at
	c.index = index
	c.bytes = bytes
}

func (c *transferCounter) total() sentTransfers {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sent
}

func execStatus(m member) (string, error) {
	s, ok := m.(skiffMember)
	if !ok {
		return "", errUnsupported
	}
	stats := s.node.Stats()
	encoded, err := json.Marshal(memberStatus{
		Term:         stats.Term,
		CommitIndex:  stats.CommitIndex,
		AppliedIndex: stats.AppliedIndex,
		LogBytes:     stats.LogSize,
		Sent:         s.transfers.total(),
	})
	return string(encoded), err
}

func (p *process) status() (s memberStatus, err error) {
	err = p.askJSON("status", nil, &s)
	return s, err
}

// combinedStatus returns the highest term, commit index and log size of the members, and all their
// transfers. So it covers the leader even after an election.
func combinedStatus(members []*process) (all memberStatus, err error) {
	for _, p := range members {
		s, err := p.status()
		if err != nil {
			return all, err
		}
		all.Term = max(all.Term, s.Term)
		all.CommitIndex = max(all.CommitIndex, s.CommitIndex)
		all.LogBytes = max(all.LogBytes, s.LogBytes)
		all.Sent.Count += s.Sent.Count
		if s.Sent.LastProgress.After(all.Sent.LastProgress) {
			all.Sent.LastProgress = s.Sent.LastProgress
		}
	}
	return all, nil
}
