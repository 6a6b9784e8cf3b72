package syncutil

import (
	"sync"
	"testing"
)

//go:noinline
func descend(depth int) byte {
	var frame [256]byte
	frame[depth%len(frame)] = 1
	if depth == 0 {
		return 0
	}
	return descend(depth-1) + frame[0]
}

// A new goroutine descends 10 KiB, about as deep as a write. If a Go release makes both cases equally
// fast, GrowStack can go.
func BenchmarkGrowStack(b *testing.B) {
	for name, prepare := range map[string]func(){"without": func() {}, "with": GrowStack} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				var wg sync.WaitGroup
				wg.Go(func() { prepare(); descend(35) })
				wg.Wait()
			}
		})
	}
}
