package lock

import (
	"bytes"
	"slices"
)

// window is the part of a lock's queue directly ahead of a waiter. The waiter reads it once, and
// then follows it by a watch. New entries only join behind the waiter, so a window only shrinks.
//
// A waiter is blocked by as many entries as there are permits. The window has up to permits-1 more,
// so that it must be read again only after that many have left. A release thus costs a constant
// number of reads, whatever the number of permits.
type window struct {
	start   []byte        // the watch covers the keys from here up to the waiter's
	entries []windowEntry // the nearest first
}

// windowEntry is an entry of the queue without its value.
type windowEntry struct {
	key     []byte
	permits int
}

// windowSize returns the largest number of entries in a window.
func windowSize(permits int) int64 { return 2*int64(permits) - 1 }

// blocks reports whether the entries keep out a waiter with this number of permits. The smallest
// number among the waiter and the entries in between applies, so that each holder's limit is
// respected. For example, with the queue A B C D and two permits each, B and C block D.
func (w *window) blocks(permits int) bool {
	for i, e := range w.entries {
		permits = min(permits, e.permits)
		if i+1 >= permits {
			return true
		}
	}
	return false
}

// remove forgets the entry with this key, if the window has one.
func (w *window) remove(key []byte) {
	i, found := slices.BinarySearchFunc(w.entries, key, func(e windowEntry, key []byte) int {
		return bytes.Compare(key, e.key) // the entries are in descending order
	})
	if found {
		w.entries = slices.Delete(w.entries, i, i+1)
	}
}
