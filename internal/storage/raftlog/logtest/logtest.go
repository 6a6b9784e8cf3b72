// Package logtest provides helpers and fake stores for tests of Raft logs.
package logtest

import (
	"fmt"
	"sync"
	"testing"

	"github.com/hashicorp/raft"
)

// Span is a run of entries of one term: {first index, last index, term}.
type Span [3]uint64

// Last returns the index of the last entry.
func (s Span) Last() uint64 { return s[1] }

// Term returns the term of the entries.
func (s Span) Term() uint64 { return s[2] }

// Entries returns the entries of a span. Each entry has distinct data.
func (s Span) Entries() []*raft.Log {
	var logs []*raft.Log
	for i := s[0]; i <= s.Last(); i++ {
		logs = append(logs, &raft.Log{Index: i, Term: s.Term(), Data: fmt.Append(nil, i, s.Term())})
	}
	return logs
}

// Spans returns the content of a log as spans. It fails the test if the log has a gap.
func Spans(t testing.TB, l raft.LogStore) []Span {
	t.Helper()
	first, err := l.FirstIndex()
	if err != nil {
		t.Fatal(err)
	}
	last, err := l.LastIndex()
	if err != nil {
		t.Fatal(err)
	}

	var spans []Span
	for i := first; i <= last && last > 0; i++ {
		var e raft.Log
		if err := l.GetLog(i, &e); err != nil || e.Index != i {
			t.Fatalf("entry %d of %d to %d: %v, index %d", i, first, last, err, e.Index)
		}
		if n := len(spans); n > 0 && spans[n-1].Term() == e.Term {
			spans[n-1][1] = i // extend the span's last index
		} else {
			spans = append(spans, Span{i, i, e.Term})
		}
	}
	return spans
}

// Fill appends the entries of the spans to a log. It skips spans whose first index is 0.
func Fill(t testing.TB, l raft.LogStore, spans ...Span) {
	t.Helper()
	for _, s := range spans {
		if s[0] == 0 {
			continue
		}
		if err := l.StoreLogs(s.Entries()); err != nil {
			t.Fatal(err)
		}
	}
}

// Slow is a log store that simulates a slow disk: its writes block between Hold and Release.
type Slow struct {
	raft.LogStore

	mu     sync.Mutex
	gate   chan struct{} // closed by Release; nil if writes do not block
	broken error
}

// Hold makes writes block until Release is called.
func (s *Slow) Hold() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gate = make(chan struct{})
}

// Release unblocks writes. If broken is not nil, they and all later writes fail with it. Release
// does nothing unless Hold was called.
func (s *Slow) Release(broken error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.gate == nil {
		return
	}
	s.broken = broken
	close(s.gate)
	s.gate = nil
}

// StoreLogs implements raft.LogStore.
func (s *Slow) StoreLogs(logs []*raft.Log) error {
	s.mu.Lock()
	gate := s.gate
	s.mu.Unlock()

	if gate != nil {
		<-gate
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.broken != nil {
		return s.broken
	}
	return s.LogStore.StoreLogs(logs)
}
