package link

import "bytes"

type mergeResult struct {
	state
	lost     []state // the inputs that lost a conflict
	combined bool    // the resolver combined both inputs
}

// merge returns the state that supersedes both inputs. It calls resolve only if they are concurrent
// and have different values. Like all of this file, it does no I/O and reads no clock.
func merge(first, second state, resolve func(a, b Version) (Version, error)) (mergeResult, error) {
	switch compareRecords(&first.record, &second.record) {
	case identical, newer:
		return superseding(first, second), nil
	case older:
		return superseding(second, first), nil
	}

	result := mergeResult{state: first}
	switch {
	case first.sameValue(&second.record):
	case first.Expired:
		result.state = againstExpiry(first, second)
	case second.Expired:
		result.state = againstExpiry(second, first)
	default:
		kept, err := resolve(versionOf(first), versionOf(second))
		if err != nil {
			return mergeResult{}, err
		}
		result = mergeResult{state: stateOf(kept), combined: kept.Merged}
	}
	result.takeLifetime(first.record, second.record)
	result.Writes = first.Writes.union(second.Writes)
	result.Time = max(first.Time, second.Time)

	for _, input := range []state{first, second} {
		if !result.combined && !input.sameValue(&result.record) && !input.Expired {
			result.lost = append(result.lost, input)
		}
	}
	return result, nil
}

// superseding returns the result of a merge without a conflict. After a rollback that a link has
// missed, an inferred deletion is wrong, and can remove the last copy of a value. So that counts as lost.
func superseding(next, previous state) mergeResult {
	if next.inferred {
		return mergeResult{state: next, lost: []state{previous}}
	}
	return mergeResult{state: next}
}

// mergeInput returns the state to merge with other. If the cluster has neither value nor record but
// has received other, it has deleted that state and removed the tombstone: the input is a deletion.
func (stored *storedState) mergeInput(other *storedState) state {
	if stored.mergedWrites == nil || other.value == nil || !stored.mergedWrites.includes(other.Writes) {
		return stored.state
	}

	deletion := other.afterWrite(stored.siteID, nil /* value */, stored.snapshotVersion, 0 /* timestamp */)
	deletion.inferred = true
	return deletion
}

// alreadyIncludes reports whether storing next would add nothing: it has no writes, it deletes an
// absent key with writes that the cluster has already merged, or it is the stored state.
func (stored *storedState) alreadyIncludes(next *state) bool {
	if len(next.Writes) == 0 || next.Deleted && stored.mergedWrites.includes(next.Writes) {
		return true
	}
	return !stored.unrecorded && compareRecords(&stored.record, &next.record) == identical
}

// keepsValue reports whether storing next changes only the record.
func (stored *storedState) keepsValue(next *state) bool {
	if next.Deleted {
		return stored.valueVersion == 0 // already absent
	}
	return stored.value != nil && bytes.Equal(stored.value, next.value) && stored.lifetime == next.lifetime
}

// overwroteDeletion reports whether a link has written over a user's deletion that the record
// lacks. Compare-and-swap cannot prevent that: a key that was put and deleted is absent as before.
func (stored *storedState) overwroteDeletion(deletion *keyChange) bool {
	lastRecorded := max(stored.Writes[stored.siteID], stored.Gone) // Gone: a link's last deletion
	return deletion != nil && lastRecorded < deletion.version && deletion.version < stored.Version
}
