package link

import "bytes"

// verdict is the result of a merge.
type verdict struct {
	state
	lost     []state // the inputs that lost a conflict
	combined bool    // the resolver combined both inputs
}

// merge returns the state that supersedes both x and y. It calls resolve only if they are
// concurrent and have different values. Like all of this file, it does no I/O and reads no clock.
func merge(x, y state, resolve func(a, b Version) (Version, error)) (verdict, error) {
	switch compareRecords(&x.record, &y.record) {
	case identical, newer:
		return verdict{state: x}, nil
	case older:
		return verdict{state: y}, nil
	}
	v := verdict{state: x}
	if !x.sameValue(&y.record) {
		kept, err := resolve(versionOf(x), versionOf(y))
		if err != nil {
			return verdict{}, err
		}
		v = verdict{state: stateOf(kept), combined: kept.Merged}
	}
	v.Writes, v.Time = x.Writes.union(y.Writes), max(x.Time, y.Time)
	for _, input := range []state{x, y} {
		if !v.combined && !input.sameValue(&v.record) {
			v.lost = append(v.lost, input)
		}
	}
	return v, nil
}

// versus returns the state with which h enters a merge with other. A cluster that has received the
// other state, and has neither value nor record now, has deleted it and removed the tombstone.
func (h *storedState) versus(other *storedState) state {
	if h.seen == nil || other.value == nil || !h.seen.includes(other.Writes) {
		return h.state
	}
	return other.next(h.site, nil, h.index, 0)
}

// has reports whether storing next would add nothing. Knowledge stands in for removed tombstones.
func (h *storedState) has(next *state) bool {
	if len(next.Writes) == 0 || next.Deleted && h.seen.includes(next.Writes) {
		return true
	}
	return !h.unstamped && compareRecords(&h.record, &next.record) == identical
}

// keepsValue reports whether storing next changes only the record.
func (h *storedState) keepsValue(next *state) bool {
	if next.Deleted {
		return h.version == 0
	}
	return h.value != nil && bytes.Equal(h.value, next.value)
}

// overwrote reports whether a link has written over a user's deletion that the record lacks. No
// compare-and-swap prevents that: a key that was put and deleted looks as absent as before.
func (h *storedState) overwrote(deletion *change) bool {
	return deletion != nil && max(h.Writes[h.site], h.Gone) < deletion.version && deletion.version < h.Version
}
