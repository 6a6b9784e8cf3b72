package codec

import (
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"

	gomsgpack "github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// This file works around a bug of go-msgpack v2.1.5; see docs/internals/upstream.md. Its kMap
// (codec/decode.go) decodes all keys of a map into one variable, and all values into another, if
// they are structs or scalars. It does not clear these variables, so an entry inherits the fields
// that it omits, and overwrites the slices, maps and pointers of earlier entries. kSlice does the
// same with the elements of a channel. No option or hook of the library changes that.

// maxDecodeDepth is the library's limit for nesting, which keeps a corrupt row from overflowing the
// stack.
const maxDecodeDepth = 1024

// decodeMsgpack decodes the first value in b into *pointer, and returns the rest of b.
func decodeMsgpack(b []byte, pointer any) (rest []byte, err error) {
	library := gomsgpack.NewDecoderBytes(b, msgpackHandle)
	if _, isContainer := parseContainerHeader(b); !isContainer || !decodePlanOf(reflect.TypeOf(pointer)).affected {
		if err := library.Decode(pointer); err != nil {
			return nil, err
		}
		return b[library.NumBytesRead():], nil
	}

	d := containerDecoder{library: library, rest: b}
	err = d.decode(reflect.ValueOf(pointer).Elem())
	return d.rest, err
}

// decodePlan describes how a containerDecoder treats a type.
type decodePlan struct {
	// affected means that the type is or contains a container that the library would mix up.
	affected bool
	// fields are the index paths of a struct's stored fields, in the order of their declaration.
	fields [][]int
	// fieldsByName has the same paths by encoded name.
	fieldsByName map[string][]int
}

var decodePlans sync.Map // of *decodePlan, by reflect.Type

// decodePlanOf returns the plan for t. The result is cached.
func decodePlanOf(t reflect.Type) *decodePlan {
	cached, _ := decodePlans.Load(t)
	if plan, ok := cached.(*decodePlan); ok {
		return plan
	}

	plan := &decodePlan{affected: isAffected(t, map[reflect.Type]bool{}), fieldsByName: map[string][]int{}}
	for _, fld := range msgpackFormat.shapeOf(t).byPointer.stored {
		sf := t.FieldByIndex(fld.index)
		if !sf.IsExported() {
			continue // the library ignores an unexported embedded struct that a tag names
		}

		plan.fields = append(plan.fields, fld.index)
		if other := plan.fieldsByName[fld.key]; other == nil || len(fld.index) < len(other) {
			plan.fieldsByName[fld.key] = fld.index
		}
	}

	decodePlans.Store(t, plan)
	return plan
}

// isAffected reports whether the library would mix up entries anywhere in a t. seen holds the types
// visited so far, which stops the recursion in a recursive type.
func isAffected(t reflect.Type, seen map[reflect.Type]bool) bool {
	l := msgpackFormat.shapeOf(t).byPointer
	if seen[t] || l.marshaler != nil {
		return false
	}
	seen[t] = true

	entryIsAffected := func(t reflect.Type) bool { return keepsPreviousEntry(t) || isAffected(t, seen) }
	switch t.Kind() {
	case reflect.Map:
		return entryIsAffected(t.Key()) || entryIsAffected(t.Elem())
	case reflect.Chan:
		return t.ChanDir() == reflect.BothDir && entryIsAffected(t.Elem()) // the library refuses the others
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return isAffected(t.Elem(), seen)
	case reflect.Struct:
		return slices.ContainsFunc(l.stored, func(fld field) bool { return isAffected(fld.typ, seen) })
	}
	return false // a scalar, or an interface, whose maps decode as map[any]any
}

// keepsPreviousEntry reports whether the library reuses a variable of type t, and may overwrite
// only a part of it. A scalar's own unmarshaler may do that too, for example by setting bits.
func keepsPreviousEntry(t reflect.Type) bool {
	if t.Kind() == reflect.Struct {
		return t != timeType && t.Size() > 0
	}
	return isScalar(t) && msgpackFormat.shapeOf(t).byPointer.marshaler != nil
}

// containerDecoder decodes the affected containers of a value, and those that enclose them, with a
// new variable for each entry. It passes all other parts to the library.
type containerDecoder struct {
	library *gomsgpack.Decoder
	rest    []byte // the unread input
	depth   int
}

// decode reads the next value into v, which is addressable.
func (d *containerDecoder) decode(v reflect.Value) error {
	if d.nextIsNil() {
		d.rest = d.rest[1:]
		v.SetZero()
		return nil
	}

	header, isContainer := parseContainerHeader(d.rest)
	if !isContainer || !decodePlanOf(v.Type()).affected {
		return d.delegate(v.Addr().Interface())
	}

	for v.Kind() == reflect.Pointer {
		v = allocate(v)
	}
	return d.decodeContainer(v, header)
}

func (d *containerDecoder) decodeContainer(v reflect.Value, header containerHeader) error {
	d.depth++
	defer func() { d.depth-- }()
	if d.depth >= maxDecodeDepth {
		return errors.New("msgpack: maximum decoding depth exceeded")
	}

	// Each element takes at least a byte, so a longer container is corrupt.
	d.rest = d.rest[header.size:]
	if header.elements > uint64(len(d.rest)) {
		return fmt.Errorf("msgpack: %d elements announced, but %d bytes remain", header.elements, len(d.rest))
	}
	elements := int(header.elements)

	// As in the library, an array, a slice or a channel takes a map's keys and values in turn.
	switch kind := v.Kind(); {
	case kind == reflect.Map && header.isMap:
		return d.decodeMap(v, elements/2)
	case kind == reflect.Map:
		return fmt.Errorf("msgpack: cannot decode an array into %v", v.Type())
	case kind == reflect.Struct && header.isMap:
		return d.decodeFieldsByName(v, elements/2)
	case kind == reflect.Struct:
		return d.decodeFieldsInOrder(v, elements)
	case kind == reflect.Array:
		return d.decodeArray(v, elements)
	case kind == reflect.Chan:
		return d.decodeChannel(v, elements)
	default:
		return d.decodeSlice(v, elements)
	}
}

func (d *containerDecoder) decodeMap(m reflect.Value, entries int) error {
	if m.IsNil() {
		m.Set(reflect.MakeMap(m.Type()))
	}

	for range entries {
		key, err := d.decodeKey(m.Type())
		if err != nil {
			return err
		}

		value := reflect.New(m.Type().Elem()).Elem()
		if err := d.decode(value); err != nil {
			return err
		}
		m.SetMapIndex(key, value)
	}
	return nil
}

func (d *containerDecoder) decodeKey(mapType reflect.Type) (reflect.Value, error) {
	if d.nextIsNil() || mapType.Key().Kind() == reflect.Interface {
		return d.delegateKey(mapType)
	}

	key := reflect.New(mapType.Key()).Elem()
	if err := d.decode(key); err != nil {
		return key, err
	}
	if !key.Comparable() { // an interface in it holds a map or a slice
		return key, fmt.Errorf("msgpack: a key of %v is not hashable", mapType)
	}
	return key, nil
}

// delegateKey lets the library decode the next value as the only key of a map. It has special rules
// for keys: bytes in an interface become a string, and an unmarshaler is called even for nil.
func (d *containerDecoder) delegateKey(mapType reflect.Type) (reflect.Value, error) {
	start := d.rest
	if err := d.skip(); err != nil {
		return reflect.Value{}, err
	}

	m := reflect.New(mapType)
	if err := d.delegateEntry(d.readSince(start), []byte{msgpcode.Nil}, m); err != nil {
		return reflect.Value{}, err
	}
	return m.Elem().MapKeys()[0], nil
}

func (d *containerDecoder) decodeFieldsByName(v reflect.Value, entries int) error {
	plan := decodePlanOf(v.Type())
	for range entries {
		start := d.rest
		name, err := d.decodeFieldName()
		if err != nil {
			return err
		}

		if index, known := plan.fieldsByName[name]; known {
			err = d.decodeField(v, index)
		} else {
			err = d.delegateUnknownField(v, d.readSince(start))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// decodeFieldName also accepts numbers, which a struct with the tag option "int" has as names.
func (d *containerDecoder) decodeFieldName() (string, error) {
	var name any
	err := d.delegate(&name)
	switch name := name.(type) {
	case string:
		return name, err
	case []byte:
		return string(name), err
	default:
		return fmt.Sprint(name), err
	}
}

// delegateUnknownField leaves a field that struct v lacks to the library, which ignores it, passes
// it to a [gomsgpack.MissingFielder], or refuses its name.
func (d *containerDecoder) delegateUnknownField(v reflect.Value, encodedName []byte) error {
	start := d.rest
	if err := d.skip(); err != nil {
		return err
	}
	return d.delegateEntry(encodedName, d.readSince(start), v.Addr())
}

// decodeFieldsInOrder decodes a struct with the tag option "toarray".
func (d *containerDecoder) decodeFieldsInOrder(v reflect.Value, elements int) (err error) {
	plan := decodePlanOf(v.Type())
	for i := 0; i < elements && err == nil; i++ {
		if i < len(plan.fields) {
			err = d.decodeField(v, plan.fields[i])
		} else {
			err = d.skip()
		}
	}
	return err
}

func (d *containerDecoder) decodeField(v reflect.Value, index []int) error {
	// The encoder writes nil for each field behind a nil embedded pointer, which must stay nil.
	if _, err := v.FieldByIndexErr(index); err != nil && d.nextIsNil() {
		return d.skip()
	}

	for _, i := range index {
		if v.Kind() == reflect.Pointer {
			v = allocate(v)
		}
		v = v.Field(i)
	}
	return d.decode(v)
}

func (d *containerDecoder) decodeArray(v reflect.Value, elements int) (err error) {
	for i := 0; i < elements && err == nil; i++ {
		if i < v.Len() {
			err = d.decode(v.Index(i))
		} else {
			err = d.skip()
		}
	}
	return err
}

// decodeSlice grows the slice as it reads, so that a corrupt length cannot exhaust the memory.
func (d *containerDecoder) decodeSlice(v reflect.Value, elements int) error {
	v.Set(reflect.MakeSlice(v.Type(), 0, 0))
	for i := range elements {
		v.Grow(1)
		v.SetLen(i + 1)
		if err := d.decode(v.Index(i)); err != nil {
			return err
		}
	}
	return nil
}

func (d *containerDecoder) decodeChannel(v reflect.Value, elements int) error {
	buffered := reflect.New(reflect.SliceOf(v.Type().Elem())).Elem()
	if err := d.decodeSlice(buffered, elements); err != nil {
		return err
	}

	v.Set(reflect.MakeChan(v.Type(), elements))
	for i := range elements {
		v.Send(buffered.Index(i))
	}
	return nil
}

// delegate lets the library decode the next value into *pointer.
func (d *containerDecoder) delegate(pointer any) error {
	d.library.ResetBytes(d.rest)
	if err := d.library.Decode(pointer); err != nil {
		return err
	}

	d.rest = d.rest[d.library.NumBytesRead():]
	return nil
}

// delegateEntry lets the library decode a map of one entry, which it cannot mix up with another.
func (d *containerDecoder) delegateEntry(key, value []byte, pointer reflect.Value) error {
	d.library.ResetBytes(slices.Concat([]byte{msgpcode.FixedMapLow + 1}, key, value))
	return d.library.Decode(pointer.Interface())
}

func (d *containerDecoder) skip() error { return d.delegate(new(gomsgpack.Raw)) }

func (d *containerDecoder) nextIsNil() bool { return len(d.rest) > 0 && d.rest[0] == msgpcode.Nil }

// readSince returns the input that was read since d.rest was start.
func (d *containerDecoder) readSince(start []byte) []byte { return start[:len(start)-len(d.rest)] }

// allocate returns what a pointer points to, and first allocates that if the pointer is nil.
func allocate(pointer reflect.Value) reflect.Value {
	if pointer.IsNil() {
		pointer.Set(reflect.New(pointer.Type().Elem()))
	}
	return pointer.Elem()
}

// containerHeader is the start of a MessagePack array or map.
type containerHeader struct {
	isMap    bool
	elements uint64 // a map has two for each entry
	size     int    // of the header, in bytes
}

// parseContainerHeader parses the start of b, such as 92 for an array of 2 elements, or de 00 10
// for a map of 16 entries. It returns false for other values, and for a truncated header.
func parseContainerHeader(b []byte) (h containerHeader, ok bool) {
	if len(b) == 0 {
		return h, false
	}

	code := b[0]
	switch {
	case msgpcode.IsFixedMap(code), msgpcode.IsFixedArray(code):
		h = containerHeader{elements: uint64(code & msgpcode.FixedMapMask), size: 1}
	case (code == msgpcode.Map16 || code == msgpcode.Array16) && len(b) >= 3:
		h = containerHeader{elements: uint64(binary.BigEndian.Uint16(b[1:])), size: 3}
	case (code == msgpcode.Map32 || code == msgpcode.Array32) && len(b) >= 5:
		h = containerHeader{elements: uint64(binary.BigEndian.Uint32(b[1:])), size: 5}
	default:
		return h, false
	}

	if msgpcode.IsFixedMap(code) || code == msgpcode.Map16 || code == msgpcode.Map32 {
		h.isMap = true
		h.elements *= 2
	}
	return h, true
}
