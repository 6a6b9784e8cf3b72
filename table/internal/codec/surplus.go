package codec

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// A read-modify-write must not drop the fields that the table's type lacks. It has three encodings:
//
//	stored  {"Name":"Ada","CIDRs":["10.0.0.0/8"]}  the row, from a newer program
//	seen    {"Name":"Ada"}                         the decoded row, encoded again
//	next    {"Name":"Eve"}                         the caller's new value
//
// This file finds the surplus of stored over seen, and merge.go adds it to next. Comparing encodings
// also works within a type that has its own marshaler. The Go type, where it is known, tells a
// struct from a map, and an unknown field from an omitted one.

// maxMergeDepth bounds the time of a merge, which scans a value once for each level above it.
const maxMergeDepth = 2 * maxDepth

var errTooDeep = errors.New("the row is nested too deeply")

// surplus is what a type lacks of a stored value. A nil surplus means that it lacks nothing.
type surplus struct {
	kind    nodeKind
	holder  holder
	example string // the name of one field that is lacking, or a rounded integer

	stored, seen []byte // of a scalar: an integer, and the float64 that it decodes as

	unknown []member // of an object: the members that the type lacks
	known   []knownMember

	elements []element // of an array
}

// knownMember is a member that the type has, with a surplus inside.
type knownMember struct {
	member
	*surplus
	// omittable means that it is a struct in a struct. It still exists if omitzero leaves it out.
	omittable bool
}

// element is an element of a stored array.
type element struct {
	seen   string // canonical
	stored []byte // nil unless it has a surplus
}

// holder is the Go type that an encoded value decodes into, without pointers. Its type is nil if
// that is unknown, because a marshaler has written the value.
type holder struct {
	typ      reflect.Type
	shape    *shape
	nullable bool // it is behind a pointer
}

func (f *format) holderOf(t reflect.Type) (h holder) {
	for seen := 0; t != nil && seen < maxDepth; seen++ { // a pointer type may point to itself
		h.typ, h.shape = t, f.shapeOf(t)
		switch origin := h.shape.byPointer.origin; {
		case t.Kind() == reflect.Pointer:
			t, h.nullable = t.Elem(), true
		case origin != nil:
			t = origin[0].typ
		default:
			return h
		}
	}
	return holder{}
}

// is reports whether the holder has one of the kinds, and the library itself encodes it.
func (h holder) is(kinds ...reflect.Kind) bool {
	return h.typ != nil && !h.shape.byPointer.isOpaque() && slices.Contains(kinds, h.typ.Kind())
}

// fields returns the fields of a struct. Most marshalers write them under their usual names.
func (h holder) fields() []field {
	if h.typ == nil {
		return nil
	}
	return h.shape.fields
}

// hasEmbeddedMap reports whether the holder is a struct whose fallback is a map.
func (h holder) hasEmbeddedMap() bool { return h.is(reflect.Struct) && h.shape.entryType != nil }

// isEntry reports whether the member of that name is an entry of a map, which the caller can delete.
func (h holder) isEntry(name string) bool {
	if !h.hasEmbeddedMap() {
		return h.is(reflect.Map, reflect.Interface)
	}
	_, isField := h.shape.fieldFor(name)
	return !isField
}

// memberType returns the type of the member at position i of an object or an array. It is nil if the
// holder has no such field, or is unknown.
func (h holder) memberType(kind nodeKind, i int, name string) reflect.Type {
	fields := h.fields()
	switch {
	case kind == object && h.hasEmbeddedMap():
		fld, _ := h.shape.fieldFor(name)
		return cmp.Or(fld.typ, h.shape.entryType)
	case kind == object:
		i = slices.IndexFunc(fields, func(fld field) bool { return fld.key == name })
	case !h.is(reflect.Struct):
		return h.elemType()
	}

	if i >= 0 && i < len(fields) {
		return fields[i].typ
	}
	return h.elemType()
}

// elemType returns the type of all elements or entries, or nil if that is unknown.
func (h holder) elemType() reflect.Type {
	switch {
	case h.is(reflect.Interface):
		return h.typ
	case h.is(reflect.Map, reflect.Slice, reflect.Array, reflect.Chan):
		return h.typ.Elem()
	}
	return nil
}

// split is syntax.split. A struct that is written as an array gets its positions as names.
func (f *format) split(b []byte, h holder) (node, error) {
	n, err := f.syntax.split(b)
	if n.kind == array && h.is(reflect.Struct) {
		for i := range n.members {
			n.members[i].name = strconv.Itoa(i)
		}
	}
	return n, err
}

// mayHaveSurplus reports whether stored has a member that neither type t nor next accounts for. It
// spares most writes the decoding and encoding of stored. next is nil if it lacks the value.
func (f *format) mayHaveSurplus(stored, next []byte, t reflect.Type, depth int) bool {
	if bytes.Equal(stored, next) {
		return false
	}
	h := f.holderOf(t)
	if f.holdsAll(h) {
		return false
	}

	old, errOld := f.split(stored, h)
	changed, errChanged := f.split(next, h)
	switch {
	case errOld != nil, errChanged != nil, depth > maxMergeDepth:
		return true
	case old.kind == scalar:
		return f.mayBeRounded(stored, h)
	case changed.kind != old.kind:
		changed.members = nil
	}

	nextValues := counterparts(old, changed)
	isList := old.kind == array && !h.is(reflect.Struct)
	for i, m := range old.members {
		t := h.memberType(old.kind, i, m.name)
		isUnaccounted := nextValues[i] == nil && !isList && (t == nil || f.hasStructKeys(h))
		if isUnaccounted || f.mayHaveSurplus(m.value, nextValues[i], t, depth+1) {
			return true
		}
	}
	return false
}

// counterparts returns, for each member of old, the value with its name or position in other, or nil.
func counterparts(old, other node) [][]byte {
	values := make([][]byte, len(old.members))
	var byName map[string][]byte // needed only if the order differs

	for i, m := range old.members {
		switch {
		case i < len(other.members) && other.members[i].name == m.name:
			values[i] = other.members[i].value
		case old.kind == object:
			if byName == nil {
				byName = valuesByName(other)
			}
			values[i] = byName[m.name]
		}
	}
	return values
}

// holdsAll reports whether a holder has no part that could lack anything.
func (f *format) holdsAll(h holder) bool { return h.typ != nil && h.shape.holds&f.losable() == 0 }

func (f *format) hasStructKeys(h holder) bool {
	return h.is(reflect.Map) && !f.holdsAll(f.holderOf(h.typ.Key()))
}

// findSurplus returns what type t lacks of stored. seen is nil if the encoder has omitted the value.
func (f *format) findSurplus(stored, seen []byte, t reflect.Type, depth int) (*surplus, error) {
	if bytes.Equal(stored, seen) {
		return nil, nil
	}
	if depth > maxMergeDepth {
		return nil, errTooDeep
	}

	h := f.holderOf(t)
	if f.holdsAll(h) {
		return nil, nil
	}

	old, errOld := f.split(stored, h)
	known, errKnown := f.split(seen, h)
	if err := errors.Join(errOld, errKnown); err != nil {
		return nil, err
	}
	if known.kind != old.kind {
		known.members = nil
	}

	s := &surplus{kind: old.kind, holder: h}
	var err error
	switch {
	case old.kind == scalar && f.mayBeRounded(stored, h):
		s.stored, s.seen = stored, seen
		s.example = fmt.Sprintf("the digits of %.50s", stored)
	case old.kind == scalar:
	case old.kind == object, h.is(reflect.Struct):
		err = f.compareMembers(s, old, known, depth)
	default:
		err = f.compareElements(s, old, known, depth)
	}

	if err != nil || s.example == "" {
		return nil, err
	}
	return s, nil
}

// losable returns the contents of which a type can lack a part.
func (f *format) losable() contents {
	if f.syntax.roundsNumbers {
		return namedFields | interfaces
	}
	return namedFields
}

// mayBeRounded reports whether a scalar is a long integer that may decode as a float64.
func (f *format) mayBeRounded(stored []byte, h holder) bool {
	digits := bytes.TrimPrefix(bytes.TrimSpace(stored), []byte("-"))
	isLongInteger := len(digits) >= digitsOfMaxExact && len(bytes.Trim(digits, "0123456789")) == 0
	return f.syntax.roundsNumbers && isLongInteger && (h.typ == nil || h.is(reflect.Interface))
}

// compareMembers records the surplus of an object, or of a struct that is written as an array.
func (f *format) compareMembers(s *surplus, old, known node, depth int) error {
	seen := valuesByName(known)
	if f.syntax.foldsCase && !s.holder.is(reflect.Map, reflect.Interface) {
		foldNames(old, known, s.holder.fields())
	}

	for i, m := range old.members {
		seenValue, isSeen := seen[m.name]
		t := s.holder.memberType(s.kind, i, m.name)
		omittable := t != nil && t.Kind() == reflect.Struct && !s.holder.isEntry(m.name)

		switch {
		case isSeen, omittable:
			inner, err := f.findSurplus(m.value, seenValue, t, depth+1)
			if err != nil {
				return err
			}
			if inner != nil {
				s.known = append(s.known, knownMember{member: m, surplus: inner, omittable: omittable})
				s.example = inner.example
			}
		case s.holder.is(reflect.Map): // the key has another encoding now, so nothing leads to its entry
			inKey, _ := f.findSurplus(m.key, nil, s.holder.typ.Key(), depth+1)
			inValue, _ := f.findSurplus(m.value, nil, t, depth+1)
			if inner := cmp.Or(inKey, inValue); inner != nil {
				return inner.lost()
			}
		case t == nil:
			s.unknown = append(s.unknown, m)
			s.example = fmt.Sprintf("the field %.100q", m.name)
		}
	}
	return nil
}

// foldNames gives each stored member the name of the field that it has decoded into, if that differs
// only in case, no other member has it, and the field does not have the option case:strict.
func foldNames(old, known node, fields []field) {
	names := make([]string, 0, len(known.members)+len(fields))
	for _, m := range known.members {
		names = append(names, m.name)
	}
	for _, fld := range fields {
		names = append(names, fld.key)
	}

	stored, seen := valuesByName(old), valuesByName(known)
	names = slices.DeleteFunc(names, func(name string) bool {
		needsExactCase := func(fld field) bool { return fld.key == name && fld.exactCase }
		return stored[name] != nil || slices.ContainsFunc(fields, needsExactCase)
	})

	for i, m := range old.members {
		isExact := seen[m.name] != nil || slices.ContainsFunc(fields, func(fld field) bool { return fld.key == m.name })
		if isExact {
			continue
		}
		if j := slices.IndexFunc(names, func(name string) bool { return strings.EqualFold(name, m.name) }); j >= 0 {
			old.members[i].name = names[j]
		}
	}
}

func valuesByName(n node) map[string][]byte {
	values := make(map[string][]byte, len(n.members))
	for _, m := range n.members {
		values[m.name] = m.value
	}
	return values
}

// compareElements records which elements of an array have a surplus.
func (f *format) compareElements(s *surplus, old, known node, depth int) error {
	inners := map[int]*surplus{}
	for i := range min(len(old.members), len(known.members)) {
		inner, err := f.findSurplus(old.members[i].value, known.members[i].value, s.holder.elemType(), depth+1)
		if err != nil {
			return err
		}
		if inner != nil {
			inners[i] = inner
		}
	}
	if len(inners) == 0 {
		return nil
	}

	isSeen := map[string]bool{}
	for _, m := range known.members {
		seen := string(f.syntax.canonical(m.value, depth))
		s.elements = append(s.elements, element{seen: seen})
		isSeen[seen] = true
	}

	// A marshaler, such as that of a set, may have put an element at another position.
	for i, m := range old.members {
		if inner := inners[i]; inner != nil && !isSeen[string(f.syntax.canonical(m.value, depth))] {
			s.elements[i].stored = m.value
			s.example = inner.example
		}
	}
	return nil
}
