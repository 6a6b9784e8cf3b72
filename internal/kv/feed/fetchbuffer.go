package feed

import (
	"context"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// fetchBuffer holds commits from another member, for entries that the local log no longer contains.
// The zero value is empty.
type fetchBuffer struct {
	from, next uint64 // the buffer covers the indexes [from, next)
	commits    []Commit
}

// get returns an entry's changes, or nil for an entry without changes. covered is false if the
// buffer does not cover the index. Indexes must be requested in ascending order.
func (f *fetchBuffer) get(index uint64) (c *Commit, covered bool) {
	for len(f.commits) > 0 && f.commits[0].Index < index { // drop the commits that were skipped
		f.commits[0] = Commit{}
		f.commits = f.commits[1:]
	}
	if index < f.from || index >= f.next {
		return nil, false
	}
	f.from = index + 1
	if len(f.commits) > 0 && f.commits[0].Index == index {
		first := f.commits[0] // a copy, because the caller may retain it
		f.commits[0] = Commit{}
		f.commits = f.commits[1:]
		return &first, true
	}
	return nil, true
}

// fetch refills the buffer from another member, with the changes in ranges from the log entry at
// index onwards. It returns the changes of that entry.
func (f *fetchBuffer) fetch(ctx context.Context, source Source, index uint64, ranges []util.Range) (*Commit, error) {
	commits, next, err := source.Fetch(ctx, index, ranges)
	if err != nil {
		return nil, err
	}
	*f = fetchBuffer{from: index, next: next, commits: commits}
	c, _ := f.get(index)
	return c, nil
}
