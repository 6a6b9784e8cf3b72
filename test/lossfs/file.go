package lossfs

import (
	"maps"
	"math/rand/v2"
	"slices"
)

const pageSize = 4096

type page [pageSize]byte

// file is the content of a file. A missing page contains zeros.
type file struct {
	size     int64
	pages    map[int64]*page
	reserved int64 // end of the reserved space, with or without pages

	// The durable size, and the durable versions of changed pages.
	syncedSize int64
	before     map[int64]*page // nil: the page was missing
	// forgotten holds the durable versions of pages that a failed sync did not write. The kernel
	// considers these pages clean, so no sync writes them until they change again.
	forgotten map[int64]*page
}

func newFile() *file {
	return &file{pages: map[int64]*page{}, before: map[int64]*page{}, forgotten: map[int64]*page{}}
}

// read copies data from an offset, and returns its length.
func (f *file) read(b []byte, from int64) int {
	b = b[:max(0, min(int64(len(b)), f.size-from))]
	for done := 0; done < len(b); {
		at := from + int64(done)
		rest := b[done:min(len(b), done+int(pageSize-at%pageSize))]
		if p := f.pages[at/pageSize]; p != nil {
			copy(rest, p[at%pageSize:])
		} else {
			clear(rest)
		}
		done += len(rest)
	}
	return len(b)
}

func (f *file) write(b []byte, to int64) {
	for len(b) > 0 {
		n := copy(f.change(to / pageSize)[to%pageSize:], b)
		b, to = b[n:], to+int64(n)
		f.size = max(f.size, to)
	}
}

// needsSpace reports whether a write needs pages that neither exist nor are reserved.
func (f *file) needsSpace(n int, to int64) bool {
	end := to + int64(n)
	for i := to / pageSize; i*pageSize < end; i++ {
		if f.pages[i] == nil && (i+1)*pageSize > f.reserved {
			return true
		}
	}
	return false
}

// change returns a page for writing.
func (f *file) change(i int64) *page {
	f.remember(i)
	if f.pages[i] == nil {
		f.pages[i] = &page{}
	}
	return f.pages[i]
}

// remember saves the durable version of a page before its first change.
func (f *file) remember(i int64) {
	if _, changed := f.before[i]; changed {
		return
	}
	if old, forgotten := f.forgotten[i]; forgotten {
		f.before[i] = old
		delete(f.forgotten, i)
		return
	}
	f.before[i] = f.pages[i]
	if p := f.pages[i]; p != nil {
		copied := *p
		f.pages[i] = &copied
	}
}

func (f *file) truncate(size int64) {
	for i := range f.pages {
		switch start := i * pageSize; {
		case start >= size:
			f.remember(i)
			delete(f.pages, i)
		case start+pageSize > size:
			clear(f.change(i)[size-start:])
		}
	}
	f.size, f.reserved = size, min(f.reserved, size)
}

// reserve reserves space up to an offset.
func (f *file) reserve(end int64) { f.reserved = max(f.reserved, end) }

func (f *file) sync() {
	clear(f.before)
	f.syncedSize = f.size
}

// failSync writes some of the changed pages, and marks all as clean.
func (f *file) failSync(random *rand.Rand) {
	for _, i := range slices.Sorted(maps.Keys(f.before)) {
		if random.IntN(2) == 0 {
			f.forgotten[i] = f.before[i]
		}
	}
	clear(f.before)
}

// changed returns the pages that may differ from their durable versions.
func (f *file) changed() []int64 {
	return slices.Sorted(func(yield func(int64) bool) {
		for _, pages := range []map[int64]*page{f.before, f.forgotten} {
			for i := range pages {
				if !yield(i) {
					return
				}
			}
		}
	})
}

// durable returns the durable version of a changed page, or nil if it was missing.
func (f *file) durable(i int64) *page {
	if old, forgotten := f.forgotten[i]; forgotten {
		return old
	}
	return f.before[i]
}

// put replaces a page, or removes it if p is nil.
func (f *file) put(i int64, p *page) {
	if p == nil {
		delete(f.pages, i)
	} else {
		f.pages[i] = p
	}
}

// settle makes the current content durable.
func (f *file) settle() {
	f.truncate(f.size) // removes all data beyond the end
	clear(f.before)
	clear(f.forgotten)
	f.syncedSize = f.size
}
