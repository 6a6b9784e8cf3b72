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
// intervals. Every key that exists in an interval is either in versions, or counted in passed.
type readSet struct {
	limit, size int // in bytes; beyond the limit, nothing is recorded
	versions    map[string]uint64
	intervals   []interval // ascending; they neither overlap nor touch
	passed      int        // keys that a scan has moved past; their interval stands for them
	newest      uint64     // the greatest version read
}

// interval is the half-open key range [lo, hi).
type interval struct {
	lo, hi string
}

// tooLarge reports whether the read set has exceeded its size limit. It then records nothing more,
// and the transaction cannot commit writes.
func (s *readSet) tooLarge() bool { return s.size > s.limit }

// addKey records a key and its version, 0 meaning that it does not exist.
func (s *readSet) addKey(key string, version uint64) {
	if s.tooLarge() || s.has(key) {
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
	s.newest = max(s.newest, version)
}

// addInterval records that span was scanned, and merges it with adjacent intervals. The caller
// has recorded the keys in span before. One move of an iterator covers at most one, at span.lo.
func (s *readSet) addInterval(span interval) {
	if s.tooLarge() || span.lo >= span.hi {
		return
	}

	if s.versions[span.lo] != 0 {
		delete(s.versions, span.lo)
		s.size -= len(span.lo) + session.ReadOverhead
		s.passed++
	}

	// s.intervals[i:j] overlap or touch span.
	i := sort.Search(len(s.intervals), func(i int) bool { return s.intervals[i].hi >= span.lo })
	j := sort.Search(len(s.intervals), func(j int) bool { return s.intervals[j].lo > span.hi })
	replacedCost := 0
	for _, old := range s.intervals[i:j] {
		replacedCost += old.cost()
		span = span.join(old)
	}

	s.grow(span.cost() - replacedCost)
	if !s.tooLarge() {
		s.intervals = slices.Replace(s.intervals, i, j, span)
	}
}

// join returns the smallest interval that contains both.
func (span interval) join(other interval) interval {
	return interval{lo: min(span.lo, other.lo), hi: max(span.hi, other.hi)}
}

// reaches reports whether key lies in the interval, or is the key at which its scan has stopped.
func (span interval) reaches(key string) bool { return span.lo <= key && key <= span.hi }

// cost returns the size of the interval in the read set. Each bound counts like a key.
func (span interval) cost() int { return len(span.lo) + len(span.hi) + 2*session.ReadOverhead }

// grow adds to the size. If that exceeds the limit, it drops everything that was recorded.
func (s *readSet) grow(bytes int) {
	s.size += bytes
	if s.tooLarge() {
		s.versions, s.intervals = nil, nil
	}
}

// conditions returns the conditions that hold as long as nothing in the read set has changed.
// version is the version of a view with which the read set is consistent. Keys inside an interval
// are covered by the interval's condition.
func (s *readSet) conditions(version uint64) []command.Condition {
	cs := make([]command.Condition, 0, len(s.versions)+len(s.intervals))
	keys := slices.Sorted(maps.Keys(s.versions))
	addKeyConditions := func(keys []string) {
		for _, key := range keys {
			cs = append(cs, command.Condition{Kind: command.CondVersion, Key: []byte(key), Version: s.versions[key]})
		}
	}

	for _, span := range s.intervals {
		before, after := span.split(keys)
		addKeyConditions(before)
		cs = append(cs, command.Condition{
			Kind:    command.CondRange,
			Key:     []byte(span.lo),
			Limit:   []byte(span.hi),
			Version: version,
		})
		keys = after
	}
	addKeyConditions(keys)
	return cs
}

// split divides sorted keys into the keys before and after the interval.
func (span interval) split(keys []string) (before, after []string) {
	from, _ := slices.BinarySearch(keys, span.lo)
	to, _ := slices.BinarySearch(keys, span.hi)
	return keys[:from], keys[to:]
}

// has reports whether key was read, or lies in a scanned interval.
func (s *readSet) has(key string) bool {
	_, read := s.versions[key]
	return read || s.scanned(key)
}

// scanned reports whether key lies in a scanned interval.
func (s *readSet) scanned(key string) bool {
	i := sort.Search(len(s.intervals), func(i int) bool { return s.intervals[i].hi > key })
	return i < len(s.intervals) && s.intervals[i].lo <= key
}

// unchangedIn reports whether a later snapshot has the same keys and versions in all scanned
// intervals. iterate opens an iterator over a range of that snapshot. A key that was written since
// has a greater version than any that was read. If there is none, a deletion lowers the count.
func (s *readSet) unchangedIn(iterate func(*util.Range) VersionedIterator) (bool, error) {
	missing := s.passed
	for key, version := range s.versions {
		if version != 0 && s.scanned(key) {
			missing++
		}
	}

	for _, span := range s.intervals {
		it := iterate(&util.Range{Start: []byte(span.lo), Limit: []byte(span.hi)})
		for it.Next() && it.Version() <= s.newest {
			missing--
		}
		written, err := it.Valid(), it.Error()
		it.Release()
		if written || err != nil {
			return false, err
		}
	}
	return missing == 0, nil
}
