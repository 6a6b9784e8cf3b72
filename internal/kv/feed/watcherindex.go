package feed

import (
	"bytes"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// watcherIndex finds the watchers of a key, with one map lookup per distinct prefix length. Each
// range is indexed by the common prefix of its keys. That also works for ranges that are not prefix
// ranges, such as the ranges that the waiters of a lock watch. The zero value is empty.
type watcherIndex struct {
	all      map[*Watcher]struct{}
	prefixes map[string]map[*Watcher]struct{} // by the CommonPrefix of each range
	lengths  map[int]int                      // number of prefixes, by length
}

// add indexes a watcher under the common key prefix of each of its ranges. x.lengths counts the
// prefixes by length, so that a lookup knows which prefixes of a key to try.
func (x *watcherIndex) add(w *Watcher) {
	if x.all == nil {
		*x = watcherIndex{
			all:      map[*Watcher]struct{}{},
			prefixes: map[string]map[*Watcher]struct{}{},
			lengths:  map[int]int{},
		}
	}
	x.all[w] = struct{}{}
	for _, r := range w.ranges {
		prefix := CommonPrefix(r)
		watchers := x.prefixes[string(prefix)]
		if watchers == nil {
			watchers = map[*Watcher]struct{}{}
			x.prefixes[string(prefix)] = watchers
			x.lengths[len(prefix)]++
		}
		watchers[w] = struct{}{}
	}
}

// remove drops a watcher from the index, together with the prefixes and prefix lengths that no
// other watcher uses.
func (x *watcherIndex) remove(w *Watcher) {
	delete(x.all, w)
	for _, r := range w.ranges {
		prefix := CommonPrefix(r)
		watchers := x.prefixes[string(prefix)]
		if watchers == nil {
			continue
		}
		delete(watchers, w)
		if len(watchers) > 0 {
			continue
		}
		delete(x.prefixes, string(prefix))
		x.lengths[len(prefix)]--
		if x.lengths[len(prefix)] == 0 {
			delete(x.lengths, len(prefix))
		}
	}
}

// forEachWatcher calls fn for each watcher whose ranges contain the internal key, possibly
// more than once. fn may remove the watcher.
func (x *watcherIndex) forEachWatcher(key []byte, fn func(*Watcher)) {
	for length := range x.lengths {
		if length > len(key) {
			continue
		}
		for w := range x.prefixes[string(key[:length])] {
			if containsAny(w.ranges, key) {
				fn(w)
			}
		}
	}
}

func containsAny(ranges []util.Range, key []byte) bool {
	return slices.ContainsFunc(ranges, func(r util.Range) bool { return contains(r, key) })
}

func contains(r util.Range, key []byte) bool {
	return bytes.Compare(key, r.Start) >= 0 && (r.Limit == nil || bytes.Compare(key, r.Limit) < 0)
}

// CommonPrefix returns a prefix that all keys in a range share.
func CommonPrefix(r util.Range) []byte {
	n := 0
	for n < len(r.Start) && n < len(r.Limit) && r.Start[n] == r.Limit[n] {
		n++
	}
	isPrefixRange := n < len(r.Start) && bytes.Equal(util.BytesPrefix(r.Start[:n+1]).Limit, r.Limit)
	if isPrefixRange {
		n++ // the limit is the prefix with the last byte incremented
	}
	return r.Start[:n]
}
