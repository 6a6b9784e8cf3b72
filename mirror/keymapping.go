package mirror

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// keyMapping selects the source keys to mirror, and maps them and their values to the target.
type keyMapping struct {
	prefix, into []byte
	exclude      [][]byte // sorted; no element is a prefix of another
	mapKey       func(key []byte) []byte
	mapValue     func(key, value []byte) []byte
}

func newKeyMapping(o Options) (keyMapping, error) {
	m := keyMapping{prefix: o.Prefix, into: o.Into, mapKey: o.MapKey, mapValue: o.MapValue}

	sorted := slices.Clone(o.Exclude)
	slices.SortFunc(sorted, bytes.Compare)
	for _, e := range sorted {
		if !bytes.HasPrefix(e, m.prefix) {
			return m, fmt.Errorf("excluded prefix %q is outside the mirrored prefix %q", e, m.prefix)
		}
		if len(e) == len(m.prefix) {
			return m, fmt.Errorf("excluded prefix %q covers the whole mirrored range", e)
		}
		coveredByPrevious := len(m.exclude) > 0 && bytes.HasPrefix(e, m.exclude[len(m.exclude)-1])
		if !coveredByPrevious {
			m.exclude = append(m.exclude, e)
		}
	}

	return m, nil
}

func (m *keyMapping) hasMapFuncs() bool { return m.mapKey != nil || m.mapValue != nil }

func (m *keyMapping) excluded(key []byte) bool {
	return slices.ContainsFunc(m.exclude, func(e []byte) bool { return bytes.HasPrefix(key, e) })
}

// targetKey returns the target key for a source key, or nil if the key is not mirrored.
func (m *keyMapping) targetKey(key []byte) []byte {
	if m.excluded(key) {
		return nil
	}

	rest := key[len(m.prefix):]
	if m.mapKey != nil {
		rest = m.mapKey(bytes.Clone(rest))
		if rest == nil {
			return nil
		}
	}
	return append(append([]byte{}, m.into...), rest...) // never nil
}

// operation is a put or a deletion in the target.
type operation struct {
	key, value []byte
	deletes    bool

	// A comparison sets these if the target has the key.
	changesValue, changesExpiry bool

	// expiry is that of the source key, also if MapValue has turned its put into a deletion. A deletion
	// in the source has ExpiryKept, since a put in the same commit can keep the key's TTL.
	expiry skiff.Expiry
}

func (op operation) overwrites() bool { return op.changesValue || op.changesExpiry }

func (op operation) putsExpiring() bool { return !op.deletes && op.expiry != skiff.ExpiryNone }

// toOperation returns the target operation for a put or a deletion in the source. ok is false if
// the key is not mirrored.
func (m *keyMapping) toOperation(c skiff.Change) (op operation, ok bool) {
	key := m.targetKey(c.Key)
	if key == nil {
		return op, false
	}
	if c.Deleted {
		return operation{key: key, deletes: true, expiry: skiff.ExpiryKept}, true
	}

	op = operation{key: key, value: c.Value, expiry: c.Expiry}
	if m.mapValue != nil {
		// The function may work in place, and a change is mapped again after ErrNoSpace.
		op.value = m.mapValue(bytes.Clone(c.Key[len(m.prefix):]), bytes.Clone(c.Value))
		op.deletes = op.value == nil
	}
	return op, true
}

// size returns the bytes that the operation counts against the cluster's batch size limit.
func (op operation) size() int {
	const overheadPerOperation = 16
	size := len(op.key) + overheadPerOperation
	if op.putsExpiring() {
		size *= 2 // the expiry is a second operation on the key
	}
	return size + len(op.value)
}

// section is a subrange of the source's range that is either fully mirrored or fully excluded.
type section struct {
	keys     util.Range
	excluded bool
}

// sections splits the source's range at the excluded prefixes, in key order.
func (m *keyMapping) sections() (all []section) {
	rest := *m.sourceRange()
	for _, prefix := range m.exclude {
		excluded := util.BytesPrefix(prefix)
		before := util.Range{Start: rest.Start, Limit: prefix}
		all = append(all, section{keys: before}, section{keys: *excluded, excluded: true})
		rest.Start = excluded.Limit
		if rest.Start == nil {
			break // the exclusion extends to the end of the key space
		}
	}
	if rest.Start != nil || len(m.exclude) == 0 { // without exclusions, nil is the empty prefix
		all = append(all, section{keys: rest})
	}

	isEmpty := func(s section) bool { return s.keys.Limit != nil && bytes.Compare(s.keys.Start, s.keys.Limit) >= 0 }
	return slices.DeleteFunc(all, isEmpty)
}

// targetRange translates a source range to the target. It ignores MapKey.
func (m *keyMapping) targetRange(r util.Range) util.Range {
	target := util.Range{Start: slices.Concat(m.into, r.Start[len(m.prefix):]), Limit: util.BytesPrefix(m.into).Limit}
	if r.Limit != nil && bytes.HasPrefix(r.Limit, m.prefix) { // r ends inside the source prefix
		target.Limit = slices.Concat(m.into, r.Limit[len(m.prefix):])
	}
	return target
}

// copiedSections returns the sections that are not excluded.
func (m *keyMapping) copiedSections() []section {
	return slices.DeleteFunc(m.sections(), func(s section) bool { return s.excluded })
}

// sourceRange returns the range of Prefix, including the excluded keys.
func (m *keyMapping) sourceRange() *util.Range { return util.BytesPrefix(m.prefix) }
