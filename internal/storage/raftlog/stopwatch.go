package raftlog

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Stopwatch measures how long entries take to be written to the log or applied to the state, one
// batch at a time. It may be read concurrently.
type Stopwatch struct {
	since   atomic.Pointer[time.Time] // when the current batch began; nil if there is none
	allowed atomic.Int64              // how long that batch may take for its size
	longest atomic.Int64              // the longest time of a batch that has ended
	latest  atomic.Int64              // the time of the last batch that has ended
}

// writeRate is the throughput of the slowest disk that still counts as working, in bytes per
// second.
const writeRate = 4 << 20

// Start is called before a batch of entries.
func (s *Stopwatch) Start(logs []*raft.Log) {
	s.allowed.Store(int64(sizeOfEntries(logs)) * int64(time.Second) / writeRate)
	now := time.Now()
	s.since.Store(&now)
}

// Stop is called after the batch.
func (s *Stopwatch) Stop() {
	now, longest := s.Times()
	s.longest.Store(int64(max(now, longest)))
	s.latest.Store(int64(max(now, 0)))
	s.since.Store(nil)
}

// Times returns how long the current batch has taken so far, 0 if there is none, and the longest
// time of one that has ended. Both exclude the time that a batch may take for its size.
func (s *Stopwatch) Times() (now, longest time.Duration) {
	if since := s.since.Load(); since != nil {
		now = time.Since(*since) - time.Duration(s.allowed.Load())
	}
	return now, time.Duration(s.longest.Load())
}
