//go:build !race

package process

// Race reports whether this program, and thus the result of Binary, uses the race detector.
const Race = false
