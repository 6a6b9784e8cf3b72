package command

import (
	"bytes"
	"math"
	"slices"

	"github.com/vmihailenco/msgpack/v5"
)

// Limits that must be the same on all nodes and clients.
const (
	// MaxWrites is the maximum number of writes in a command.
	MaxWrites = 4096
	// MaxAhead is the size of a sender's window: how many sequence numbers it may assign, counted
	// from its lowest outstanding write.
	MaxAhead = 4 * MaxWrites
	// MaxKept is the maximum number of spans below its low-water mark that a sender may ask to
	// retain.
	MaxKept = 64
	// MaxRemembered is the maximum weight of a session. An outcome weighs 1, or 1 per rejected
	// write if it has several. Above the limit, the outcomes with the lowest sequence numbers are
	// dropped. A sender that respects MaxAhead never loses an outcome at or above its low-water
	// mark.
	MaxRemembered = 2 * MaxAhead
)

// Session is the state machine's record of one writer. It deduplicates retried writes (Ongaro's
// thesis, section 6.3). It is not safe for concurrent use.
//
// For example, suppose that low is 10, kept contains only the number 4, and outcomes covers 4, 10
// and 11. A retry of write 4, 10 or 11 gets its stored outcome. Write 12 is new, and is applied.
// Write 7 gets StatusForgotten, and is not applied.
type Session struct {
	// LastIndex is the log index of the session's latest command. If there are too many sessions,
	// the one with the lowest LastIndex is deleted first.
	LastIndex uint64
	// Secret is known to the writer, and to anything that can read the log or the state store.
	Secret Proof

	// low is the low-water mark. The sender asks about no sequence number below it, except the
	// numbers in kept, so all other outcomes below low are dropped. Both lists are ascending and
	// free of overlaps.
	low      uint64
	kept     []Span
	outcomes []Outcome

	// These fields belong to the [Sessions] table that contains this session.
	id           uint64
	older, newer *Session // neighbors in the LRU list
	accounted    int      // the weight that is included in Sessions.weight
}

// Lookup deduplicates writes by their sequence numbers. It returns the outcome of the longest
// prefix of span whose writes share one outcome. If seen is true, these writes must not be applied:
// they have a stored outcome, or are so old that it may have been dropped. If seen is false, they
// are new, and only the span of o is set.
func (s *Session) Lookup(span Span) (o Outcome, seen bool) {
	i, found := slices.BinarySearchFunc(s.outcomes, span.First, func(o Outcome, seq uint64) int {
		return o.compare(seq)
	})
	if found {
		return s.outcomes[i].Slice(span), true
	}
	if i < len(s.outcomes) { // stop before the next stored outcome
		span.Count = min(span.Count, s.outcomes[i].First-span.First)
	}

	retained := s.retained() // the numbers for which no outcome was dropped
	i, found = slices.BinarySearchFunc(retained, span.First, Span.compare)
	if found { // an outcome would have been retained, so the writes are new
		span.Count = min(span.Count, retained[i].End()-span.First)
		return Outcome{Span: span}, false
	}

	// If these writes had an outcome, it was dropped. That holds up to the next retained number.
	if i < len(retained) {
		span.Count = min(span.Count, retained[i].First-span.First)
	}
	return Outcome{Span: span, Status: StatusForgotten}, true
}

// retained returns the sequence numbers that the sender may still ask about: all numbers from the
// low-water mark s.low on, and the older spans in s.kept.
func (s *Session) retained() []Span {
	return append(slices.Clone(s.kept), Span{First: s.low, Count: math.MaxUint64 - s.low})
}

// compare orders the span relative to seq, for binary search. It returns 0 if the span contains
// seq.
func (s Span) compare(seq uint64) int {
	switch {
	case s.End() <= seq:
		return -1
	case s.First > seq:
		return 1
	}
	return 0
}

// Record stores the outcome of new writes. The outcome may be dropped immediately if the session
// exceeds MaxRemembered.
func (s *Session) Record(o Outcome) {
	i, _ := slices.BinarySearchFunc(s.outcomes, o.First, func(o Outcome, seq uint64) int { return o.compare(seq) })
	s.outcomes = slices.Insert(s.outcomes, i, o)
	s.mergeCanceled(i)
	s.mergeCanceled(i - 1)
	s.trim(MaxRemembered)
}

// mergeCanceled merges the outcomes at i and i+1 if they are adjacent and both canceled. So
// canceling all writes of a command, one at a time, leaves a single outcome.
func (s *Session) mergeCanceled(i int) {
	if i < 0 || i+1 >= len(s.outcomes) {
		return
	}

	a := &s.outcomes[i]
	b := s.outcomes[i+1]
	if a.Status == StatusCancelled && b.Status == StatusCancelled && a.End() == b.First {
		a.Count += b.Count
		s.outcomes = slices.Delete(s.outcomes, i+1, i+2)
	}
}

// Advance drops the outcomes that the sender no longer needs: those with sequence numbers below
// low, the new low-water mark, except for the spans in kept. These spans must be ascending and
// below low. Advance does nothing if the mark is already higher. Dropped outcomes stay dropped.
func (s *Session) Advance(low uint64, kept []Span) {
	if low < s.low {
		return
	}

	// Only the numbers below low that were retained until now can be kept.
	retained := append(slices.Clone(s.kept), Span{First: s.low, Count: low - s.low})
	s.kept = nil
	for _, k := range kept {
		s.kept = append(s.kept, k.intersect(retained)...)
	}
	s.kept = s.kept[max(0, len(s.kept)-MaxKept):] // the highest MaxKept spans
	s.low = low

	s.dropUnretained()
	s.trim(MaxRemembered)
}

// dropUnretained drops the outcomes that the sender can no longer ask about.
func (s *Session) dropUnretained() {
	retained := s.retained()
	var outcomes []Outcome
	for _, o := range s.outcomes {
		for _, span := range o.intersect(retained) {
			outcomes = append(outcomes, o.Slice(span))
		}
	}
	s.outcomes = outcomes
}

// weight approximates the memory of the stored outcomes, for the limit MaxRemembered.
func (s *Session) weight() (weight int) {
	for _, o := range s.outcomes {
		weight += o.weight()
	}
	return weight
}

// trim limits the memory of a session. It drops the outcomes with the lowest sequence numbers until
// their weight is at most maxWeight. It then moves the low-water mark and the kept spans past them,
// so that a retry of those writes is not taken for a new write.
func (s *Session) trim(maxWeight int) {
	weight := s.weight()
	dropCount := 0
	for ; weight > maxWeight; dropCount++ {
		weight -= s.outcomes[dropCount].weight()
	}
	if dropCount == 0 {
		return
	}

	droppedEnd := s.outcomes[dropCount-1].End()
	s.low = max(s.low, droppedEnd)
	afterDropped := []Span{{First: droppedEnd, Count: math.MaxUint64 - droppedEnd}}
	var kept []Span
	for _, k := range s.kept {
		kept = append(kept, k.intersect(afterDropped)...)
	}
	s.kept = kept
	s.dropUnretained()
}

// weight approximates the memory of an outcome: 1 per rejected write, and at least 1.
func (o Outcome) weight() int { return max(1, len(o.Rejected)) }

// intersect returns the parts of s that are in spans, which are ascending.
func (s Span) intersect(spans []Span) (parts []Span) {
	for _, other := range spans {
		first := max(s.First, other.First)
		end := min(s.End(), other.End())
		if first < end {
			parts = append(parts, Span{First: first, Count: end - first})
		}
	}
	return parts
}

// Encode returns the session in its stored form.
func (s *Session) Encode() []byte {
	var buf bytes.Buffer
	e := encoderTo(&buf)
	defer msgpack.PutEncoder(e)

	must(e.EncodeUint(s.LastIndex))
	must(e.EncodeBytesLen(len(s.Secret)))
	buf.Write(s.Secret[:])
	must(e.EncodeUint(s.low))
	encodeSpans(e, s.kept)
	encodeOutcomes(e, s.outcomes, s.LastIndex)
	return buf.Bytes()
}

// DecodeSession is the inverse of Encode.
func DecodeSession(b []byte) (*Session, error) {
	d := newDecoder(b)
	s := &Session{LastIndex: d.uint(), Secret: d.proof(), low: d.uint()}
	s.kept = d.spansBelow(s.low)
	s.outcomes = d.outcomes(s.LastIndex)
	return s, d.end()
}

// encodeSpans encodes ascending spans. Each First is relative to the end of the previous span.
func encodeSpans(e *msgpack.Encoder, spans []Span) {
	must(e.EncodeArrayLen(len(spans)))
	var prevEnd uint64
	for _, s := range spans {
		must(e.EncodeUint(s.First - prevEnd))
		must(e.EncodeUint(s.Count))
		prevEnd = s.End()
	}
}

// spansBelow reads ascending ranges of sequence numbers, as encodeSpans writes them. It accepts at
// most MaxKept spans, all below low.
func (d *decoder) spansBelow(low uint64) (spans []Span) {
	var prevEnd uint64
	n := d.arrayLen()
	if n > MaxKept {
		d.fail("%d kept spans exceed the limit of %d", n, MaxKept)
	}

	for i := 0; i < n && d.err == nil; i++ {
		s := d.span(prevEnd)
		if s.End() > low {
			d.fail("the numbers %d to %d are not below %d", s.First, s.End(), low)
		}
		spans = append(spans, s)
		prevEnd = s.End()
	}
	return spans
}
