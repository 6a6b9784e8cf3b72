package codec

import (
	"encoding"
	"math"
	"reflect"
)

// exportedComparison compares two values like reflect.DeepEqual, but skips unexported fields, and
// takes a NaN for equal to itself. It is the set of the references that it has followed.
type exportedComparison map[reference]bool

// reference identifies a pair of pointers, maps or slices.
type reference struct {
	t      reflect.Type
	a, b   uintptr
	length int // of a slice
}

// isCycle records two values, and reports whether they are references that were followed before. An
// unmarshaler may link a child to its parent or its siblings.
func (visited exportedComparison) isCycle(a, b reflect.Value) bool {
	r := reference{t: a.Type()}
	switch a.Kind() {
	case reflect.Slice:
		r.length = a.Len()
	case reflect.Pointer, reflect.Map:
	default:
		return false
	}

	r.a, r.b = a.Pointer(), b.Pointer()
	seen := visited[r]
	visited[r] = true
	return seen
}

func (visited exportedComparison) same(a, b reflect.Value) bool {
	if !a.IsValid() || !b.IsValid() || a.Type() != b.Type() {
		return !a.IsValid() && !b.IsValid()
	}
	if visited.isCycle(a, b) {
		return true
	}

	switch a.Kind() {
	case reflect.Pointer, reflect.Interface:
		return visited.same(a.Elem(), b.Elem())
	case reflect.Struct:
		return visited.sameFields(a, b)
	case reflect.Slice, reflect.Array:
		return visited.sameElements(a, b)
	case reflect.Map:
		return visited.sameEntries(a, b)
	case reflect.Float32, reflect.Float64:
		return math.Float64bits(a.Float()) == math.Float64bits(b.Float())
	case reflect.Func, reflect.Chan: // not data
		return true
	}
	return a.Equal(b)
}

func (visited exportedComparison) sameFields(a, b reflect.Value) bool {
	// The content of a value such as a time.Time or a big.Int is unexported.
	if a.CanInterface() && reflect.PointerTo(a.Type()).Implements(reflect.TypeFor[encoding.TextMarshaler]()) {
		return reflect.DeepEqual(a.Interface(), b.Interface())
	}

	for i := range a.NumField() {
		field := a.Type().Field(i)
		if (field.IsExported() || field.Anonymous) && !visited.same(a.Field(i), b.Field(i)) {
			return false
		}
	}
	return true
}

func (visited exportedComparison) sameElements(a, b reflect.Value) bool {
	if a.Len() != b.Len() {
		return false
	}
	for i := range a.Len() {
		if !visited.same(a.Index(i), b.Index(i)) {
			return false
		}
	}
	return true
}

func (visited exportedComparison) sameEntries(a, b reflect.Value) bool {
	if a.Len() != b.Len() {
		return false
	}
	for key, value := range a.Seq2() {
		// A key such as a pointer is in one map only. The caller's comparison of encodings covers it.
		if other := b.MapIndex(key); other.IsValid() && !visited.same(value, other) {
			return false
		}
	}
	return true
}
