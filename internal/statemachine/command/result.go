package command

import (
	"bytes"
	"math"
	"sort"

	"github.com/vmihailenco/msgpack/v5"
)

// Status is the outcome of a command, or of writes.
type Status uint8

// The statuses. The numbers are part of the format.
const (
	// StatusOK means that the command succeeded. Individual writes may still have been rejected,
	// see Outcome.Rejected.
	StatusOK Status = 0
	// StatusNoSession means that the session does not exist, or has expired. This entry had no
	// effect, and the outcomes of the session's earlier writes are lost.
	StatusNoSession Status = 1
	// StatusForgotten means that the sequence numbers are below the session's low-water mark, and
	// their outcomes were dropped. This entry did not apply the writes, and it is unknown whether
	// an earlier entry did.
	StatusForgotten Status = 2
	// StatusCancelled means that a KindResolve command arrived before the writes. They were not
	// applied, and never will be.
	StatusCancelled Status = 3
	// StatusTooManySessions means that no session was opened, because the maximum number of
	// sessions is in use.
	StatusTooManySessions Status = 4
	// StatusDenied means that the caller lacks the permission for a KindAccess or KindPrevious
	// command.
	StatusDenied Status = 5
	// StatusNoAdministrator means that a KindAccess command would leave no admin role.
	// StatusInvalid means that it was rejected for another reason.
	StatusNoAdministrator Status = 6
	StatusInvalid         Status = 7
	// StatusFenced means that a later command has overtaken abandoned writes, see [Order]. They were
	// not applied, and only a retry with a token can still apply them.
	StatusFenced Status = 8
)

// Result is the result of applying a command.
type Result struct {
	Status Status
	// Index is the log index of the entry. For KindRegister it is also the session's id.
	Index uint64
	// Outcomes covers all writes of the command, in order.
	Outcomes []Outcome
}

// Outcome is the outcome of a session's writes with consecutive sequence numbers. It is part of the
// replicated state, so that a retried write gets its original outcome.
type Outcome struct {
	Span
	Status Status
	// Index is the log index at which the writes were applied, and thus the version of the keys
	// that they wrote. It is 0 for canceled and forgotten writes. For fenced ones, see [Session.Fence].
	Index uint64
	// Rejected lists the rejected writes, by ascending sequence number.
	Rejected []Rejection
}

// Rejection gives the reason why a write was not applied, usually its first failed condition. The
// upper ranges of Condition encode other reasons: [Denied] counts down from MaxUint32, and
// [ReadOnly] from MaxUint32/2. No write has that many conditions.
type Rejection struct {
	Write     uint64 // the write's sequence number
	Condition uint32 // position in Write.Conditions; see also Denied and ReadOnly
	TooOld    bool   // the condition is a CondRange that is too old to decide
}

// Denied returns the Rejection for a write whose caller lacks a permission. missing is the position
// of that permission in the result of access.Needs. It is stored in the upper half of Condition's
// range, counting down from MaxUint32.
func Denied(missing int) *Rejection { return &Rejection{Condition: math.MaxUint32 - uint32(missing)} }

// MissingPermission reports whether r was created by [Denied], and if so returns the position of
// the missing permission in the result of access.Needs.
func (r Rejection) MissingPermission() (missing int, denied bool) {
	return int(math.MaxUint32 - r.Condition), r.Condition > math.MaxUint32/2
}

// ReadOnly returns the Rejection for a write to a key under a prefix that another writer owns, or
// for a write that would create too many owned prefixes. op is the position of the first such
// operation. It is stored in Condition, counting down from MaxUint32/2.
func ReadOnly(op int) *Rejection { return &Rejection{Condition: math.MaxUint32/2 - uint32(op)} }

// ReadOnlyOp reports whether r was created by [ReadOnly], and if so returns the position of the
// refused operation. Such rejections use the second quarter of Condition's range.
func (r Rejection) ReadOnlyOp() (op int, readOnly bool) {
	readOnly = math.MaxUint32/4 < r.Condition && r.Condition <= math.MaxUint32/2
	return int(math.MaxUint32/2 - r.Condition), readOnly
}

// NoExpiryChosen returns the Rejection for a put that fails [ExpiryCheck], or that has no expiry to
// keep. op is its position. It uses the lower half of the range of [ReadOnly].
func NoExpiryChosen(op int) *Rejection { return ReadOnly(noExpiryOffset + op) }

const noExpiryOffset = 1 << 29

// OpWithoutExpiry reports whether r was created by [NoExpiryChosen], and if so returns the position
// of the put. Call it before [Rejection.ReadOnlyOp].
func (r Rejection) OpWithoutExpiry() (op int, unchosen bool) {
	op, readOnly := r.ReadOnlyOp()
	return op - noExpiryOffset, readOnly && op >= noExpiryOffset
}

// RefusedByIndex returns the Rejection for a definition of an index beyond the limits, or for a
// declaration from another function than that of the row's entries. op is its position. It uses the
// second quarter of the range of [ReadOnly].
func RefusedByIndex(op int) *Rejection { return ReadOnly(indexOffset + op) }

const indexOffset = noExpiryOffset / 2

// OpRefusedByIndex reports whether r was created by [RefusedByIndex], and if so returns the position
// of the operation. Call it before [Rejection.ReadOnlyOp].
func (r Rejection) OpRefusedByIndex() (op int, refused bool) {
	op, readOnly := r.ReadOnlyOp()
	return op - indexOffset, readOnly && indexOffset <= op && op < noExpiryOffset
}

// TooMuchIndexWork returns the Rejection for a write that would change too many records of indexes. It
// is the last one in the range of [RefusedByIndex].
func TooMuchIndexWork() *Rejection { return RefusedByIndex(indexOffset - 1) }

// IsTooMuchIndexWork reports whether r was created by [TooMuchIndexWork]. Call it before
// [Rejection.OpRefusedByIndex].
func (r Rejection) IsTooMuchIndexWork() bool { return r.Condition == TooMuchIndexWork().Condition }

// Span is a range of sequence numbers.
type Span struct {
	First, Count uint64
}

// End returns the first sequence number after the span.
func (s Span) End() uint64 { return s.First + s.Count }

// RejectionOf returns the rejection of the write with sequence number seq, if that write was
// rejected.
func (o Outcome) RejectionOf(seq uint64) (Rejection, bool) {
	i := sort.Search(len(o.Rejected), func(i int) bool { return o.Rejected[i].Write >= seq })
	if i < len(o.Rejected) && o.Rejected[i].Write == seq {
		return o.Rejected[i], true
	}
	return Rejection{}, false
}

// Slice returns the part of o that lies in s. The two must overlap.
func (o Outcome) Slice(s Span) Outcome {
	part := o
	part.First = max(o.First, s.First)
	part.Count = min(o.End(), s.End()) - part.First
	if part.Span != o.Span {
		part.Rejected = nil
		for _, r := range o.Rejected {
			if r.Write >= part.First && r.Write < part.End() {
				part.Rejected = append(part.Rejected, r)
			}
		}
	}
	return part
}

// EncodeResult encodes r.
func EncodeResult(r Result) []byte {
	var buf bytes.Buffer
	e := encoderTo(&buf)
	defer msgpack.PutEncoder(e)
	must(e.EncodeUint(uint64(r.Status)))
	must(e.EncodeUint(r.Index))
	encodeOutcomes(e, r.Outcomes, r.Index)
	return buf.Bytes()
}

// DecodeResult is the inverse of EncodeResult.
func DecodeResult(b []byte) (Result, error) {
	d := newDecoder(b)
	r := Result{Status: Status(d.uintUpTo(math.MaxUint8)), Index: d.uint()}
	r.Outcomes = d.outcomes(r.Index)
	return r, d.end()
}

// encodeOutcomes encodes outcomes that are ascending and do not overlap. It uses deltas, which
// typically take one byte instead of five: First is relative to the end of the previous outcome,
// and Index is relative to maxIndex, which must be at least as high as every Index.
func encodeOutcomes(e *msgpack.Encoder, outcomes []Outcome, maxIndex uint64) {
	must(e.EncodeArrayLen(len(outcomes)))
	var prevEnd uint64
	for _, o := range outcomes {
		must(e.EncodeUint(o.First - prevEnd))
		must(e.EncodeUint(o.Count))
		must(e.EncodeUint(uint64(o.Status)))
		must(e.EncodeUint(maxIndex - o.Index))
		must(e.EncodeArrayLen(len(o.Rejected)))
		for _, r := range o.Rejected {
			must(e.EncodeUint(r.Write - o.First))
			must(e.EncodeUint(r.reason()))
		}
		prevEnd = o.End()
	}
}

// reason packs Condition and TooOld into one number, with TooOld in the lowest bit.
func (r Rejection) reason() uint64 {
	reason := uint64(r.Condition) << 1
	if r.TooOld {
		reason |= 1
	}
	return reason
}

// outcomes is the inverse of encodeOutcomes. Each outcome's sequence numbers are relative to the
// end of the previous outcome, and its log index is stored as the distance below maxIndex.
func (d *decoder) outcomes(maxIndex uint64) (outcomes []Outcome) {
	var prevEnd uint64
	n := d.arrayLen()
	for i := 0; i < n && d.err == nil; i++ {
		o := Outcome{Span: d.span(prevEnd)}
		o.Status = Status(d.uintUpTo(math.MaxUint8))
		o.Index = maxIndex - d.uintUpTo(maxIndex)
		o.Rejected = d.rejections(o.Span)
		outcomes = append(outcomes, o)
		prevEnd = o.End()
	}
	return outcomes
}

// rejections reads the rejections of an outcome. They must be ascending, and lie within span.
func (d *decoder) rejections(span Span) (rejected []Rejection) {
	n := d.arrayLen()
	for i := 0; i < n && d.err == nil; i++ {
		r := Rejection{Write: span.First + d.uintUpTo(span.Count)}
		reason := d.uintUpTo(math.MaxUint32<<1 | 1)
		r.Condition = uint32(reason >> 1) // see Rejection.reason
		r.TooOld = reason&1 != 0
		outOfOrder := i > 0 && r.Write <= rejected[i-1].Write
		if r.Write >= span.End() || outOfOrder {
			d.fail("rejected write %d of %d from %d", r.Write, span.Count, span.First)
		}
		rejected = append(rejected, r)
	}
	return rejected
}

// span reads a span whose first number is encoded relative to prevEnd. It rejects an empty span.
func (d *decoder) span(prevEnd uint64) Span {
	s := Span{First: prevEnd + d.uintUpTo(math.MaxUint64-prevEnd)}
	s.Count = d.uintUpTo(math.MaxUint64 - s.First)
	if s.Count == 0 {
		d.fail("empty span")
	}
	return s
}
