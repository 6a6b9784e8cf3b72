package session

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"time"

	"github.com/skiffdb/skiff/internal/statemachine/command"
)

const (
	// resultRetention is how long a writer asks the cluster to retain a result that a caller can
	// still look up with a token.
	resultRetention = 10 * time.Minute
	// maxOvertaking limits how many later groups may be sent while an earlier group has no result.
	// The state machine must retain their results until the earlier group is retired.
	maxOvertaking = 256
	// maxSeq is the sequence number after which a writer opens a new session. It leaves far more
	// numbers than the groups in flight can use, so sequence numbers never overflow.
	maxSeq = 1 << 63
)

// sequencer assigns the sequence numbers of one session, and tracks which results the state machine
// must retain for deduplication. Writer.mu guards it.
//
// Each group gets a span of consecutive numbers. The span is outstanding as long as the group may
// be sent again, and is then retired. Each command carries a low-water mark and a list of kept
// spans. The state machine may drop the results below the mark, except for the kept spans.
//
// A random gap precedes each span, because a process can be cloned with its memory: a VM snapshot
// can be resumed twice, or rolled back to. The clones share the session and its last number.
// Without the gap they would pick the same numbers, and the state machine would drop one clone's
// writes as duplicates.
//
// For example, a writer sends three groups (real gaps are up to 2^32):
//
//	group  gap  span   start of the gap
//	A      1-4  5-6    1
//	B      7-9  10     7
//	C      11   12-14  11
//
// Then:
//   - While A is outstanding, the low-water mark is 1, even after B has got its result.
//   - A's callers time out, and get tokens. A is retired, and its span becomes a kept span.
//   - C is now the oldest outstanding group. The next command carries the mark 11 and the kept span
//     5-6. The state machine may drop B's result, but can still answer A's tokens.
//   - After resultRetention, commands no longer list 5-6, and A's results may be dropped too.
type sequencer struct {
	session     uint64            // session ID; 0 if no session is open
	secret      command.Proof     // the session's secret
	last        uint64            // highest sequence number assigned
	groupCount  int               // number of groups numbered so far
	writeCount  int               // number of writes numbered so far
	outstanding []outstandingSpan // spans that may still be sent, ascending
	spanRetired chan struct{}     // closed when a span is retired; nil without a waiter
	kept        []keptSpan        // retired spans that tokens refer to, ascending
}

// outstandingSpan holds the sequence numbers of a group that may still be sent or resent.
type outstandingSpan struct {
	command.Span
	gapStart     uint64 // first of the unused numbers before the span; see [sequencer]
	ordinal      int    // position of the group in the session, from 1
	writesBefore int    // number of writes numbered before this group
}

// keptSpan is a retired span whose results the state machine must retain, because a caller holds a
// retry token for one of its writes.
type keptSpan struct {
	command.Span
	retiredAt time.Time
	delivered bool // all callers have their results, so this span is evicted first
}

// assign returns consecutive sequence numbers for a group of n writes. It first skips gap numbers,
// so that clones of this process pick different numbers. The span is outstanding (it may be resent)
// until retire is called. ok is false if the group would be more than maxOvertaking groups or
// command.MaxAhead writes ahead of the oldest outstanding group.
func (s *sequencer) assign(n int, gap uint32) (span command.Span, ok bool) {
	gapStart := s.last + 1
	span = command.Span{First: gapStart + uint64(gap), Count: uint64(n)}
	// Keys from DB.Append sort by the low 32 bits of the sequence number, so those must not wrap
	// within a span. Move a span that would cross a multiple of 2^32 up to that multiple.
	if boundary := (span.End() - 1) >> 32 << 32; span.First < boundary {
		span.First = boundary
	}
	if len(s.outstanding) > 0 {
		oldest := s.outstanding[0]
		groupsAhead := s.groupCount - oldest.ordinal
		writesAhead := s.writeCount + n - oldest.writesBefore
		if groupsAhead >= maxOvertaking || writesAhead > command.MaxAhead {
			return span, false
		}
	}
	s.last = span.End() - 1
	s.groupCount++
	s.outstanding = append(s.outstanding, outstandingSpan{
		Span:         span,
		gapStart:     gapStart,
		ordinal:      s.groupCount,
		writesBefore: s.writeCount,
	})
	s.writeCount += n
	return span, true
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// randomGap returns how many sequence numbers to skip before a group of writes. The gap keeps
// clones of a process, such as a VM snapshot that is resumed twice, from using the same numbers.
// Clones may draw the same random numbers, so the gap also depends on the time and on the encoded
// writes.
func randomGap(writes [][]byte) uint32 {
	var seed [16]byte
	_, _ = rand.Read(seed[:8]) // never fails
	binary.LittleEndian.PutUint64(seed[8:], uint64(time.Now().UnixNano()))
	sum := crc32.Checksum(seed[:], castagnoli)
	for _, w := range writes {
		sum = crc32.Update(sum, castagnoli, w)
	}
	return sum
}

// available returns a channel that is closed when assign may succeed again.
func (s *sequencer) available() <-chan struct{} {
	if s.spanRetired == nil {
		s.spanRetired = make(chan struct{})
	}
	return s.spanRetired
}

// wakeWaiters closes the channel that available has returned, if any.
func (s *sequencer) wakeWaiters() {
	if s.spanRetired != nil {
		close(s.spanRetired)
		s.spanRetired = nil
	}
}

// retire records that the writes with the sequence numbers in span will never be sent again. Spans
// of an earlier session are ignored.
//
// If keep is true, a caller holds a retry token for one of these writes. The span is then added to
// s.kept, so that the state machine retains its results. delivered means that all callers have
// received their results anyway. If s.kept is full, the first delivered span is evicted, or else
// the first span.
func (s *sequencer) retire(session uint64, span command.Span, keep, delivered bool) {
	if session != s.session {
		return
	}
	s.wakeWaiters()
	s.outstanding = slices.DeleteFunc(s.outstanding, func(o outstandingSpan) bool { return o.Span == span })
	if !keep {
		return
	}
	now := time.Now()
	s.kept = slices.DeleteFunc(s.kept, func(k keptSpan) bool { return now.Sub(k.retiredAt) > resultRetention })
	if len(s.kept) >= command.MaxKept {
		firstDelivered := slices.IndexFunc(s.kept, func(k keptSpan) bool { return k.delivered })
		victim := max(0, firstDelivered)
		s.kept = slices.Delete(s.kept, victim, victim+1)
	}
	position, _ := slices.BinarySearchFunc(s.kept, span.First, func(k keptSpan, first uint64) int {
		return cmp.Compare(k.First, first)
	})
	s.kept = slices.Insert(s.kept, position, keptSpan{Span: span, retiredAt: now, delivered: delivered})
}

// forget lets the state machine drop the results of a span, because no caller will ask for them.
func (s *sequencer) forget(session uint64, span command.Span) {
	if session == s.session {
		s.kept = slices.DeleteFunc(s.kept, func(k keptSpan) bool { return k.Span == span })
	}
}

// retention returns which write results the state machine must retain to deduplicate retries: the
// results of all sequence numbers from low on, and of the kept spans (runs of sequence numbers)
// below low, for which callers hold retry tokens.
//
// Unused numbers precede each span; see [sequencer]. low includes the unused numbers before the
// oldest unanswered span, because a copy of this process, such as a resumed VM snapshot, may still
// use them.
func (s *sequencer) retention() (low uint64, kept []command.Span) {
	low = s.last + 1
	if len(s.outstanding) > 0 {
		low = s.outstanding[0].gapStart
	}
	for _, k := range s.kept {
		if k.First < low && time.Since(k.retiredAt) <= resultRetention {
			kept = append(kept, k.Span)
		}
	}
	return low, kept
}
