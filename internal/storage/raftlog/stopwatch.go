package raftlog

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Stopwatch times batches of entries that are written to the log or applied to the state store, one
// batch at a time. It subtracts an allowance for a batch's size, so that a large batch does not
// look like a hung disk. It may be read concurrently.
type Stopwatch struct {
	since   atomic.Pointer[time.Time] // start of the current batch; nil if idle
	allowed atomic.Int64              // the current batch's allowance: its size at minDiskRate
	longest atomic.Int64              // duration of the longest completed batch
	latest  atomic.Int64              // duration of the last completed batch
	bytes   atomic.Int64              // size of all batches
}

// minDiskRate is the throughput of the slowest disk that still counts as working, in bytes per
// second.
const minDiskRate = 4 << 20

// Start starts timing a batch of entries. The batch's allowance, which does not count towards its
// duration, is the time that its size takes at minDiskRate.
func (s *Stopwatch) Start(logs []*raft.Log) {
	size := int64(sizeOfEntries(logs))
	s.bytes.Add(size)
	s.allowed.Store(size * int64(time.Second) / minDiskRate)
	now := time.Now()
	s.since.Store(&now)
}

// Stop ends the timing of the batch, and records its duration.
func (s *Stopwatch) Stop() {
	current, longest := s.Times()
	s.longest.Store(int64(max(current, longest)))
	s.latest.Store(int64(max(current, 0)))
	s.since.Store(nil)
}

// Times returns how long the current batch has been running, or 0 if no batch is, and the duration
// of the longest completed batch. Both exclude the allowance for the batch's size, so current can
// be negative.
func (s *Stopwatch) Times() (current, longest time.Duration) {
	if since := s.since.Load(); since != nil {
		current = time.Since(*since) - time.Duration(s.allowed.Load())
	}
	return current, time.Duration(s.longest.Load())
}
