package faults

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skiffdb/skiff"
)

// versionedWrite is an acknowledged write of a number to two keys.
type versionedWrite struct {
	keys    [2]int
	number  int
	version uint64
}

// staleSession is the sequence of reads of one client through one handle.
type staleSession struct {
	db     *skiff.DB
	client int
	reads  []staleRead
}

// staleRead is the result of reading a key. The version is 0 if the key was absent.
type staleRead struct {
	key     int
	version uint64
	number  int
}

// checkStale returns the reads that went back in time, or found a value that was not written. Once
// a session has seen a version, its node has applied the log at least up to that index, so later
// reads must find all writes up to there.
func checkStale(writes []versionedWrite, sessions []*staleSession) (wrong []string) {
	var history [staleKeys][]versionedWrite
	numbers := map[staleRead]int{}
	for _, w := range writes {
		for _, key := range w.keys {
			numbers[staleRead{key: key, version: w.version}] = w.number
			history[key] = append(history[key], w)
		}
	}
	for _, h := range history {
		slices.SortFunc(h, func(a, b versionedWrite) int { return cmp.Compare(a.version, b.version) })
	}

	for _, s := range sessions {
		at := uint64(0)
		for _, r := range s.reads {
			if n, known := numbers[staleRead{key: r.key, version: r.version}]; known && n != r.number {
				wrong = append(wrong, fmt.Sprintf("key %d has %d, and version %d is %d", r.key, r.number, r.version, n))
			}
			if want := latest(history[r.key], at); r.version < want {
				wrong = append(wrong, fmt.Sprintf("client %d saw version %d, and then key %d of version %d and not %d",
					s.client, at, r.key, r.version, want))
			}
			at = max(at, r.version)
		}
	}
	return wrong
}

// latest returns the version of the last write up to an index, or 0.
func latest(history []versionedWrite, index uint64) uint64 {
	n, found := slices.BinarySearchFunc(history, index, func(w versionedWrite, index uint64) int {
		return cmp.Compare(w.version, index)
	})
	switch {
	case found:
		return index
	case n == 0:
		return 0
	}
	return history[n-1].version
}
