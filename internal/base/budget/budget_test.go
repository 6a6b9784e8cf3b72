package budget

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// One client gets no more than its share, and small messages do not wait for large messages.
func TestMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(64<<20, 10<<20)
		greedy, other := m.NewShare(), m.NewShare()

		taken := 0
		for greedy.TryAcquire(1 << 20) {
			taken++
		}
		if taken < 5 || taken > 10 {
			t.Errorf("one client has %d MiB, want 5 to 10", taken)
		}

		if !other.TryAcquire(1<<20) || !greedy.TryAcquire(100) {
			t.Error("the greedy client blocks other clients, or its own small messages")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := greedy.Acquire(ctx, 1<<20); err != context.DeadlineExceeded {
			t.Errorf("more than the share: got %v, want context.DeadlineExceeded", err)
		}

		other.Release(1 << 20)
		greedy.Release(100)
		for range taken {
			greedy.Release(1 << 20)
		}

		if err := greedy.Acquire(t.Context(), 1<<30); err != nil { // is reduced to the whole share
			t.Error(err)
		}
		greedy.Release(1 << 30)
		if usage := m.Usage(); usage != 0 {
			t.Errorf("%d bytes are held, want 0", usage)
		}
	})
}

// Every client can hold one small message, however many clients there are.
func TestSmallMessagesDoNotWait(t *testing.T) {
	m := NewMemory(1<<20, 1<<20)
	shares := make([]*MemoryShare, 10_000)
	for i := range shares {
		shares[i] = m.NewShare()
		if !shares[i].TryAcquire(maxExempt) {
			t.Fatalf("client %d has to wait", i)
		}
	}

	second := 0
	for second < len(shares) && shares[second].TryAcquire(100) {
		second++
	}
	if second == 0 || second*perMessage > 1<<20 {
		t.Errorf("%d clients hold a second message, want 1 to %d", second, (1<<20)/perMessage)
	}

	for i, s := range shares {
		s.Release(maxExempt)
		if i < second {
			s.Release(100)
		}
		if !s.TryAcquire(1) {
			t.Fatalf("client %d cannot acquire after a release", i)
		}
	}
	if usage := m.Usage(); usage != 0 {
		t.Errorf("%d bytes are held, want 0", usage)
	}
}

// A node can use at most half of a shared budget, however many clients it has.
func TestHalf(t *testing.T) {
	const all = 64 << 20
	m := NewMemory(all, 1<<20)
	greedy, other := m.Half(1<<20), m.Half(1<<20)
	fill := func(node *Memory) {
		for range 100 {
			for share := node.NewShare(); share.TryAcquire(1 << 20); {
			}
			for share := node.NewShare(); share.TryAcquire(Small); {
			}
		}
	}

	fill(greedy)
	if usage := greedy.Usage(); usage > all/2 || usage < all/3 {
		t.Errorf("one node has %d MiB of %d, want a third to a half", usage>>20, all>>20)
	}

	fill(other)
	if usage := other.Usage(); usage < all/3 {
		t.Errorf("the other one gets %d MiB of %d, want at least a third", usage>>20, all>>20)
	}

	third := m.Half(1 << 20)
	fill(third)
	if usage := greedy.Usage() + other.Usage() + third.Usage(); usage > all {
		t.Errorf("together they have %d MiB, want at most %d", usage>>20, all>>20)
	}
}
