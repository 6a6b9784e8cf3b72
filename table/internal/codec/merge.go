package codec

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
)

// This file adds the surplus of a stored row to its new value; see surplus.go.

// KeepUnknown returns next with the fields of stored that type t lacks, or an error if it cannot
// keep them. A row that does not decode is replaced, unless such a field is the only reason.
func (c Codec) KeepUnknown(t reflect.Type, stored, next []byte) ([]byte, error) {
	stored = c.withCurrentNames(stored, t)
	if !c.mayHaveSurplus(stored, next, t, 0 /* depth */) {
		return next, nil
	}
	old, err := c.tryDecode(stored, t)
	if err != nil && c.isStrict {
		if _, errLenient := JSON.tryDecode(stored, t); errLenient == nil {
			return nil, fmt.Errorf("this change would lose a field that the table's type lacks: %w", err)
		}
	}
	if err != nil {
		return next, nil //nolint:nilerr // the write repairs the row
	}

	seen := c.reencode(old.Addr().Interface())
	if seen == nil { // the caller has repaired a value that does not encode
		seen = next
	}

	s, err := c.findSurplus(stored, seen, t, 0 /* depth */)
	if s == nil {
		return next, err
	}

	merged, err := c.merge(s, next)
	if err != nil {
		return nil, err
	}

	// An unmarshaler may read members that its marshaler never writes, such as a field's old name.
	if !c.decodeAlike(t, merged, next) {
		return nil, s.lost()
	}
	return merged, nil
}

// reencode returns the encoding of a decoded value, or nil if it has none.
func (c Codec) reencode(pointer any) (b []byte) {
	err := CatchPanic(func() (err error) {
		b, err = c.marshal(pointer)
		return err
	})
	if err != nil {
		return nil
	}
	return b
}

// decodeAlike reports whether two encodings are the same value of type t.
func (c Codec) decodeAlike(t reflect.Type, a, b []byte) bool {
	valueA, errA := c.tryDecode(a, t)
	valueB, errB := c.tryDecode(b, t)
	if errA != nil || errB != nil {
		return false
	}
	if reflect.DeepEqual(valueA.Interface(), valueB.Interface()) {
		return true
	}

	// A NaN differs from itself, and an unmarshaler may keep its input. But a field that is read and
	// never written, such as a password, must not return after the caller has cleared it.
	if !(exportedComparison{}).same(valueA, valueB) {
		return false
	}

	a, b = c.reencode(valueA.Addr().Interface()), c.reencode(valueB.Addr().Interface())
	return a != nil && bytes.Equal(c.syntax.canonical(a, 0 /* depth */), c.syntax.canonical(b, 0 /* depth */))
}

func (s *surplus) lost() error {
	return fmt.Errorf("this change could lose %s, which the table's type lacks", s.example)
}

// merge adds a surplus to next, the new encoding of its value. next is nil for an omitted struct.
func (f *format) merge(s *surplus, next []byte) ([]byte, error) {
	if s.kind == scalar {
		if bytes.Equal(next, s.seen) {
			return s.stored, nil
		}
		return next, nil
	}

	n, err := f.split(next, s.holder)
	if err != nil {
		return nil, err
	}
	if next == nil {
		n.kind = object
	}

	isStruct := s.holder.is(reflect.Struct)
	isNil := n.kind == scalar && s.holder.nullable
	switch {
	case n.kind != s.kind && (next == nil || isStruct && !isNil):
		return nil, s.lost()
	case n.kind != s.kind: // the caller has removed the value, and with it the surplus
		return next, nil
	case s.elements != nil:
		err = f.mergeElements(s, &n)
	default:
		err = f.mergeMembers(s, &n)
	}

	if err != nil {
		return nil, err
	}
	return f.syntax.join(n), nil
}

func (f *format) mergeMembers(s *surplus, n *node) (err error) {
	positions := make(map[string]int, len(n.members))
	for i, m := range n.members {
		positions[m.name] = i
	}

	for _, known := range s.known {
		i, exists := positions[known.name]
		if !exists && !known.omittable {
			continue // the caller has removed the member
		}
		if !exists {
			i, positions[known.name] = len(n.members), len(n.members)
			n.members = append(n.members, member{key: known.key})
		}

		if n.members[i].value, err = f.merge(known.surplus, n.members[i].value); err != nil {
			return err
		}
	}

	for _, m := range s.unknown {
		if _, isSet := positions[m.name]; !isSet { // a marshaler may write a member only sometimes
			n.members = append(n.members, m)
		}
	}
	return nil
}

// mergeElements restores the stored form of each unchanged element, wherever it is now. Elements
// have no identity, so it fails if it cannot tell which of them a surplus belongs to.
func (f *format) mergeElements(s *surplus, n *node) error {
	unmatched := map[string][]int{} // positions in s.elements, by their seen encoding
	differ := map[string]bool{}
	for i, e := range s.elements {
		if twins := unmatched[e.seen]; len(twins) > 0 && !bytes.Equal(s.elements[twins[0]].stored, e.stored) {
			differ[e.seen] = true
		}
		unmatched[e.seen] = append(unmatched[e.seen], i)
	}

	var added, surplusMoved bool
	remains := map[string]bool{}
	for i, m := range n.members {
		key := string(f.syntax.canonical(m.value, 0 /* depth */))
		if len(unmatched[key]) == 0 {
			added = true
			continue
		}

		from := unmatched[key][0]
		unmatched[key], remains[key] = unmatched[key][1:], true
		if stored := s.elements[from].stored; stored != nil {
			n.members[i].value = stored
			surplusMoved = surplusMoved || from != i
		}
	}

	for key, removed := range unmatched {
		hasSurplus := func(i int) bool { return s.elements[i].stored != nil }

		// A removed and an added element may be one that was changed.
		if added && len(removed) > 0 && (surplusMoved || slices.ContainsFunc(removed, hasSurplus)) {
			return s.lost()
		}
		// Of elements that differ only in their surplus, the caller may have meant to keep another.
		if remains[key] && len(removed) > 0 && differ[key] {
			return s.lost()
		}
	}
	return nil
}
