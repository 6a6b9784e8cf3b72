package budget

import "context"

// Slot is one read's place in a pool that limits concurrent reads. The node takes the slot only
// once its state is recent enough, so a read that waits for a leader does not hold a slot. It is
// not safe for concurrent use.
//
// The slot belongs to the request, like its deadline: it crosses the public API in the context, and
// applies to every derived context.
type Slot struct {
	share *Share
	taken bool
}

type slotKey struct{}

// WithSlot returns a context for one read, and its slot, which is not taken yet. The caller must
// call Release after the read.
func (p *Pool) WithSlot(ctx context.Context) (context.Context, *Slot) {
	s := &Slot{share: p.NewShare()}
	return context.WithValue(ctx, slotKey{}, s), s
}

// SlotOf returns the slot in ctx, or nil if the read needs no slot.
func SlotOf(ctx context.Context) *Slot {
	s, _ := ctx.Value(slotKey{}).(*Slot)
	return s
}

// Take waits until the slot is free, or ctx is done. It does nothing if s is nil or taken.
func (s *Slot) Take(ctx context.Context) error {
	if s == nil || s.taken {
		return nil
	}
	err := s.share.Acquire(ctx, 1)
	s.taken = err == nil
	return err
}

// Release returns the slot to its pool if it was taken.
func (s *Slot) Release() {
	if s.taken {
		s.share.Release(1)
		s.taken = false
	}
}
