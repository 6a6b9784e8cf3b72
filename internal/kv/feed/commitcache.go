package feed

import (
	"cmp"
	"slices"
)

// maxRecent is the size of a scanner's commit cache, in bytes. Watchers read older commits from the
// log.
const maxRecent = 16 << 20

// commitCache holds the latest commits of a scanner. The zero value is empty.
type commitCache struct {
	commits []*Commit // ascending
	bytes   int
}

func (r *commitCache) add(c *Commit) {
	r.commits = append(r.commits, c)
	r.bytes += c.Size()
	for r.bytes > maxRecent && len(r.commits) > 1 {
		r.bytes -= r.commits[0].Size()
		r.commits[0] = nil
		r.commits = r.commits[1:]
	}
}

func (r *commitCache) get(index uint64) *Commit {
	i, found := slices.BinarySearchFunc(r.commits, index, func(c *Commit, index uint64) int { return cmp.Compare(c.Index, index) })
	if !found {
		return nil
	}
	return r.commits[i]
}
