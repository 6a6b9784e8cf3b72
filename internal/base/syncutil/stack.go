package syncutil

// GrowStack grows the calling goroutine's stack to 16 KiB in one step. A stack starts small, and is
// copied each time it doubles. The copy is slower the more frames are on the stack, and costs about
// 10 µs for each goroutine that a write starts. Call GrowStack first in a new goroutine, while
// there are few frames.
//
//go:noinline
func GrowStack() {
	var frame [10 << 10]byte
	keep(frame[:])
}

// keep prevents the compiler from optimizing GrowStack's frame away.
//
//go:noinline
func keep([]byte) {}
