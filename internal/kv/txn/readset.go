package txn

import (
	"maps"
	"slices"
	"sort"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// readSet records a transaction's reads from its view: keys with their versions, and scanned
// intervals. Every key that exists in an interval is also recorded in versions.
type readSet struct {
	limit, size int // in bytes; beyond the limit, nothing is recorded
	versions    map[string]uint64
	intervals   []interval // ascending; they neither overlap nor touch
}

// interval is the half-open key range [lo, hi).
type interval struct {
	lo, hi string
}

func (s *readSet) tooLarge() bool { return s.size > s.limit }

// key records a key and its version, 0 meaning that it does not exist.
func (s *readSet) key(key string, version uint64) {
	if _, known := s.versions[key]; known || s.tooLarge() {
		return
	}
	s.grow(len(key) + session.ReadOverhead)
	if s.tooLarge() {
		return
	}
	if s.versions == nil {
		s.versions = map[string]uint64{}
	}
	s.versions[key] = version
}

// interval records that n was scanned, and merges it with adjacent intervals. The caller records
// the keys in n separately, before or after this call.
func (s *readSet) interval(n interval) {
	if s.tooLarge() || n.lo >= n.hi {
		return
	}
	// s.intervals[i:j] overlap or touch n.
	i := sort.Search(len(s.intervals), func(i int) bool { return s.intervals[i].hi >= n.lo })
	j := sort.Search(len(s.intervals), func(j int) bool { return s.intervals[j].lo > n.hi })
	grown := 0
	for _, old := range s.intervals[i:j] {
		grown -= old.cost()
		n = n.join(old)
	}
	s.grow(grown + n.cost())
	if !s.tooLarge() {
		s.intervals = slices.Replace(s.intervals, i, j, n)
	}
}

// join returns the smallest interval that contains both.
func (n interval) join(other interval) interval {
	return interval{lo: min(n.lo, other.lo), hi: max(n.hi, other.hi)}
}

// cost returns the size of the interval in the read set. Each bound counts like a key.
func (n interval) cost() int { return len(n.lo) + len(n.hi) + 2*session.ReadOverhead }

// grow adds to the size. If that exceeds the limit, it drops everything that was recorded.
func (s *readSet) grow(bytes int) {
	if s.size += bytes; s.tooLarge() {
		s.versions, s.intervals = nil, nil
	}
}

// conditions returns the conditions that hold as long as nothing in the read set has changed.
// version is the version of a view with which the read set is consistent. Keys inside an interval
// are covered by the interval's condition.
func (s *readSet) conditions(version uint64) []command.Condition {
	var cs []command.Condition
	keys := slices.Sorted(maps.Keys(s.versions))
	single := func(keys []string) {
		for _, key := range keys {
			cs = append(cs, command.Condition{Kind: command.CondVersion, Key: []byte(key), Version: s.versions[key]})
		}
	}
	for _, n := range s.intervals {
		before, _, after := n.split(keys)
		single(before)
		cs = append(cs, command.Condition{Kind: command.CondRange, Key: []byte(n.lo), Limit: []byte(n.hi), Version: version})
		keys = after
	}
	single(keys)
	return cs
}

// split divides sorted keys into the keys before, inside and after the interval.
func (n interval) split(keys []string) (before, inside, after []string) {
	from, _ := slices.BinarySearch(keys, n.lo)
	to, _ := slices.BinarySearch(keys, n.hi)
	return keys[:from], keys[from:to], keys[to:]
}

// beginsAt reports whether key was read, or is the start of a scanned interval.
func (s *readSet) beginsAt(key string) bool {
	_, read := s.versions[key]
	return read || slices.ContainsFunc(s.intervals, func(n interval) bool { return n.lo == key })
}

// has reports whether key was read, or lies in a scanned interval.
func (s *readSet) has(key string) bool {
	_, read := s.versions[key]
	return read || slices.ContainsFunc(s.intervals, func(n interval) bool { return n.lo <= key && key < n.hi })
}

// sameIn reports whether another view has the same keys and versions in all intervals.
func (s *readSet) sameIn(iterate func(*util.Range) VersionedIterator) (bool, error) {
	keys := slices.Sorted(maps.Keys(s.versions))
	for _, n := range s.intervals {
		_, inside, after := n.split(keys)
		keys = after
		inside = slices.DeleteFunc(slices.Clone(inside), func(key string) bool { return s.versions[key] == 0 })
		r := &util.Range{Start: []byte(n.lo), Limit: []byte(n.hi)}
		if same, err := s.same(inside, iterate(r)); !same || err != nil {
			return false, err
		}
	}
	return true, nil
}

// same reports whether an iterator returns exactly these keys, with the recorded versions. It
// releases the iterator.
func (s *readSet) same(keys []string, it VersionedIterator) (bool, error) {
	defer it.Release()
	for it.Next() {
		if len(keys) == 0 || keys[0] != string(it.Key()) || s.versions[keys[0]] != it.Version() {
			return false, nil
		}
		keys = keys[1:]
	}
	return len(keys) == 0, it.Error()
}
