package web

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// In any order of steps and aborts, bodies stay within the budget, and one of them can proceed.
func TestBodyMemoryNeverDeadlocks(t *testing.T) {
	const total = 1 << 20

	type body struct {
		*allocation
		size, length, claim int64
		granted             <-chan struct{}
	}
	waits := func(b *body) bool {
		select {
		case <-b.granted:
			return false
		default:
			return b.granted != nil
		}
	}

	for seed := range uint64(200) {
		random, m := rand.New(rand.NewPCG(seed, 0)), newBodyMemory(total)
		var bodies []*body
		for range 30 {
			claim := 1 + random.Int64N(total/2)
			bodies = append(bodies, &body{
				allocation: &allocation{memory: m, small: random.IntN(2) == 0},
				length:     1 + random.Int64N(claim),
				claim:      claim,
			})
		}

		for len(bodies) > 0 {
			if !slices.ContainsFunc(bodies, func(b *body) bool { return !waits(b) }) {
				t.Fatalf("seed %d: deadlock: all %d bodies wait", seed, len(bodies))
			}

			i := random.IntN(len(bodies))
			switch b := bodies[i]; {
			case random.IntN(200) == 0, !waits(b) && b.size >= b.length:
				b.release()
				bodies = slices.Delete(bodies, i, i+1)
			case !waits(b):
				b.size = min(max(2*b.size, initialBufferSize), b.claim)
				b.granted, _ = b.grow(b.size, b.claim)
			}

			var used int64
			for _, b := range bodies {
				if b.size > initialBufferSize && !waits(b) {
					used += b.size
				}
			}
			if used > total || m.free < 0 || m.reserve < 0 {
				t.Fatalf("seed %d: %d bytes in use, %d and %d free, want at most %d in use, and no negative count",
					seed, used, m.free, m.reserve, total)
			}
		}

		if m.free+m.reserve != total || len(m.queue) > 0 {
			t.Fatalf("seed %d: %d bytes are free at the end, and %d bodies wait, want %d and 0",
				seed, m.free+m.reserve, len(m.queue), total)
		}
	}
}
