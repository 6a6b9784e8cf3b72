package command

import (
	"cmp"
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

// Fence gives [StatusFenced] to the writes in spans that have not arrived. The spans may overlap, and
// Fence sorts them.
//
// The fence's Index is the session's LastIndex. A retry that learns of a fence raises LastIndex, so
// every later fence has a higher Index than the one that this retry may pass.
func (s *Session) Fence(spans []Span) {
	slices.SortStableFunc(spans, func(a, b Span) int { return cmp.Compare(a.First, b.First) })

	var fences []Outcome
	var next uint64 // the lowest number that no earlier span has covered
	for _, span := range spans {
		for next = max(next, span.First); next < span.End(); {
			o, seen := s.Lookup(Span{First: next, Count: span.End() - next})
			if !seen {
				fences = append(fences, Outcome{Span: o.Span, Status: StatusFenced, Index: s.LastIndex})
			}
			next = o.End()
		}
	}
	if len(fences) == 0 { // all commands in flight carry the same list
		return
	}

	s.outcomes = append(s.outcomes, fences...)
	slices.SortFunc(s.outcomes, func(a, b Outcome) int { return cmp.Compare(a.First, b.First) })
	s.trim(MaxRemembered)
}

// Unfence makes the fenced writes among seqs new again, unless their fence's Index is above upTo. It
// sorts seqs.
func (s *Session) Unfence(upTo uint64, seqs ...uint64) {
	if len(seqs) == 0 {
		return
	}
	slices.Sort(seqs)

	outcomes := make([]Outcome, 0, len(s.outcomes)+len(seqs))
	for _, o := range s.outcomes {
		for ; len(seqs) > 0 && seqs[0] < o.End(); seqs = seqs[1:] {
			if seq := seqs[0]; seq >= o.First && o.Status == StatusFenced && o.Index <= upTo {
				outcomes = append(outcomes, o.Slice(Span{First: o.First, Count: seq - o.First}))
				o.Span = Span{First: seq + 1, Count: o.End() - seq - 1}
			}
		}
		outcomes = append(outcomes, o)
	}
	s.outcomes = slices.DeleteFunc(outcomes, func(o Outcome) bool { return o.Count == 0 })
}
