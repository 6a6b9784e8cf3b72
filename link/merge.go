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
	result := verdict{state: x}
	if !x.sameValue(&y.record) {
		kept, err := resolve(versionOf(x), versionOf(y))
		if err != nil {
			return verdict{}, err
		}
		result = verdict{state: stateOf(kept), combined: kept.Merged}
	}
	result.Writes, result.Time = x.Writes.union(y.Writes), max(x.Time, y.Time)
	for _, input := range []state{x, y} {
		if !result.combined && !input.sameValue(&result.record) {
			result.lost = append(result.lost, input)
		}
	}
	return result, nil
}

// mergeInput returns the state to merge with other. If the cluster has neither value nor record but
// has received other, it has deleted that state and removed the tombstone: the input is a deletion.
func (stored *storedState) mergeInput(other *storedState) state {
	if stored.seen == nil || other.value == nil || !stored.seen.includes(other.Writes) {
		return stored.state
	}
	return other.afterWrite(stored.site, nil, stored.index, 0)
}

// alreadyHas reports whether storing next adds nothing. A deletion that seen includes adds nothing.
func (stored *storedState) alreadyHas(next *state) bool {
	if len(next.Writes) == 0 || next.Deleted && stored.seen.includes(next.Writes) {
		return true
	}
	return !stored.unstamped && compareRecords(&stored.record, &next.record) == identical
}

// keepsValue reports whether storing next changes only the record.
func (stored *storedState) keepsValue(next *state) bool {
	if next.Deleted {
		return stored.version == 0
	}
	return stored.value != nil && bytes.Equal(stored.value, next.value)
}

// overwroteDeletion reports whether a link has written over a user's deletion that the record
// lacks. Compare-and-swap cannot prevent that: a key that was put and deleted is absent as before.
func (stored *storedState) overwroteDeletion(deletion *change) bool {
	return deletion != nil && max(stored.Writes[stored.site], stored.Gone) < deletion.version && deletion.version < stored.Version
}
