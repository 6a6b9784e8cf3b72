package command

import (
	"slices"

	"github.com/vmihailenco/msgpack/v5"
)

// MaxAbandoned is the maximum number of abandoned writes in a command. They take at most 180 KiB, if
// each has its own proof, and about as long to apply as the writes of a full command.
const MaxAbandoned = MaxWrites

// Order is a command's place among the other writes of its sender. A write whose caller has stopped
// waiting is abandoned. Copies of it may still be under way, so the sender's later commands list it,
// and the state machine fences it: it gets [StatusFenced], unless it has already arrived.
type Order struct {
	// Abandoned is fenced before the command is applied, even if the command's own session is gone.
	Abandoned []Abandoned
	// Passes is for a retry with a token: the Outcome.Index of the fence that its previous attempt
	// has met, or 0. If the retry is abandoned too, a newer fence stops its late copies.
	Passes uint64
}

// Abandoned lists abandoned writes of one session.
type Abandoned struct {
	Session uint64
	Proof   Proof  // the session's secret, or the token of the only write if a retry was abandoned
	Writes  []Span // ascending, without overlap
}

// WithOrder returns a copy of a command from [EncodeWrites] or [EncodeSessionAccess] that has an
// order. It needs [LevelOrder].
func WithOrder(cmd []byte, o Order) []byte {
	header := encode(kindOrdered, func(e *msgpack.Encoder) error {
		must(e.EncodeArrayLen(len(o.Abandoned)))
		for _, a := range o.Abandoned {
			must(e.EncodeUint(a.Session))
			must(e.EncodeBytes(a.Proof[:]))
			encodeSpans(e, a.Writes)
		}
		return e.EncodeUint(o.Passes)
	})
	return slices.Concat(header, cmd[1:]) // without the second version byte
}

// kind reads a command's kind, and the order that may precede it.
func (d *decoder) kind() (Kind, *Order) {
	kind := Kind(d.uintUpTo(maxKind))
	if kind != kindOrdered {
		return kind, nil
	}

	order := &Order{Abandoned: d.abandoned(), Passes: d.uint()}
	kind = Kind(d.uintUpTo(maxKind))
	if kind != KindWrite && kind != KindSessionAccess {
		d.fail("a command of kind %d has an order", kind)
	}
	return kind, order
}

// abandoned reads a list of at most MaxAbandoned writes.
func (d *decoder) abandoned() (list []Abandoned) {
	room := uint64(MaxAbandoned)
	for sessions := d.arrayLen(); sessions > 0 && d.err == nil; sessions-- {
		a := Abandoned{Session: d.uint(), Proof: d.proof()}
		var prevEnd uint64
		for spans := d.arrayLen(); spans > 0 && d.err == nil; spans-- {
			s := d.span(prevEnd)
			if s.Count > room {
				d.fail("more than %d abandoned writes", MaxAbandoned)
			}
			room -= s.Count
			prevEnd = s.End()
			a.Writes = append(a.Writes, s)
		}

		if len(a.Writes) == 0 {
			d.fail("session %d is listed without abandoned writes", a.Session)
		}
		list = append(list, a)
	}
	return list
}

// NewestKind returns the kind that decides which feature level the command needs.
func (c *Command) NewestKind() Kind {
	if c.Order != nil {
		return max(c.Kind, kindOrdered)
	}
	return c.Kind
}

// Fence gives [StatusFenced] to the writes in span that have not arrived.
//
// The fence's Index is the session's LastIndex. A retry that learns of a fence raises LastIndex, so
// every later fence has a higher Index than the one that this retry may pass.
func (s *Session) Fence(span Span) {
	for span.Count > 0 {
		o, seen := s.Lookup(span)
		if !seen {
			o.Status = StatusFenced
			o.Index = s.LastIndex
			s.Record(o)
		}
		span = Span{First: o.End(), Count: span.Count - o.Count}
	}
}

// Unfence makes a fenced write new again, unless the fence's Index is above upTo.
func (s *Session) Unfence(seq, upTo uint64) {
	i, found := slices.BinarySearchFunc(s.outcomes, seq, func(o Outcome, seq uint64) int { return o.compare(seq) })
	if !found || s.outcomes[i].Status != StatusFenced || s.outcomes[i].Index > upTo {
		return
	}

	fence := s.outcomes[i]
	before := fence.Slice(Span{First: fence.First, Count: seq - fence.First})
	after := fence.Slice(Span{First: seq + 1, Count: fence.End() - seq - 1})
	rest := slices.DeleteFunc([]Outcome{before, after}, func(o Outcome) bool { return o.Count == 0 })
	s.outcomes = slices.Replace(s.outcomes, i, i+1, rest...)
}
