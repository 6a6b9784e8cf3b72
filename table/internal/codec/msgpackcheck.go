package codec

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// This file finds content that go-msgpack v2.1.5 drops, and encoding/json does not.

// resolveMsgpackNames returns the fields that the library stores, like rgetResolveSFI in its
// codec/helper.go. A less deeply embedded field replaces only the first of several with its name.
// The others are stored too, but only a struct with the tag option "toarray" tells them apart again.
func resolveMsgpackNames(t reflect.Type, fields []field) (stored, hidden []field) {
	holders := map[string]int{} // the index in fields, by name
	dropped := map[int]bool{}
	for i, fld := range fields {
		switch holder, taken := holders[fld.key]; {
		case !taken:
			holders[fld.key] = i
		case len(fld.index) < len(fields[holder].index):
			holders[fld.key], dropped[holder] = i, true
		case len(fld.index) > len(fields[holder].index):
			dropped[i] = true
		}
	}

	uses := map[string]int{}
	for i, fld := range fields {
		if dropped[i] {
			hidden = append(hidden, fld)
		} else {
			stored = append(stored, fld)
			uses[fld.key]++
		}
	}

	for _, fld := range stored {
		if uses[fld.key] > 1 && !hasStructOption(t, "toarray") {
			hidden = append(hidden, fld)
		}
	}
	return stored, hidden
}

// hasStructOption reports whether the field _struct, whose tag applies to the whole struct, has an
// option.
func hasStructOption(t reflect.Type, option string) bool {
	sf, _ := t.FieldByName("_struct")
	tag := cmp.Or(sf.Tag.Get("codec"), sf.Tag.Get("json"))
	return slices.Contains(strings.Split(tag, ",")[1:], option)
}

// msgpackChecksOf returns the checks that the values of struct t need.
func msgpackChecksOf(t reflect.Type, stored []field) (checks []structCheck) {
	for _, fld := range stored {
		omitEmpty := fld.omitEmpty || hasStructOption(t, "omitempty")
		if omitEmpty && fld.typ.Kind() == reflect.Struct && fld.typ != timeType && implements[zeroer](fld.typ) {
			checks = append(checks, fld.checkOmitted)
		}
	}

	// The marshalers of a struct with a lock may take that lock, while the table's caller holds it.
	hasText := implements[encoding.TextMarshaler](t) || implements[json.Marshaler](t)
	if hasText && hasField(t, isUnexported) && !hasField(t, isLock) {
		checks = append(checks, checkUnexported)
	}
	return checks
}

type zeroer interface{ IsZero() bool }

// checkOmitted refuses a field that the library omits because of its IsZero method, although it
// encodes differently from the zero value. See isEmptyStruct in codec/helper.go.
func (fld field) checkOmitted(c Codec, parent reflect.Value) *badPart {
	v, err := parent.FieldByIndexErr(fld.index)
	if err != nil || !v.CanInterface() || v.IsZero() {
		return nil
	}

	receiver := v
	if v.CanAddr() {
		receiver = v.Addr()
	}
	if z, ok := reflect.TypeAssert[zeroer](receiver); !ok || !z.IsZero() {
		return nil
	}

	if c.encodesAsZero(v) || EmbedsTime(v.Type()) && v.NumField() == 1 { // a time does not keep its zone
		return nil
	}
	return &badPart{
		steps: []step{{field: fld.name}},
		err:   errors.New("would be lost, because its IsZero method returns true; remove omitempty from its tag"),
	}
}

func (c Codec) encodesAsZero(v reflect.Value) bool {
	var b, zero []byte
	err := CatchPanic(func() (err error) {
		if b, err = c.marshal(addressable(v).Addr().Interface()); err == nil {
			zero, err = c.marshal(reflect.New(v.Type()).Interface())
		}
		return err
	})
	return err == nil && bytes.Equal(b, zero)
}

// hasField reports whether struct t, or a struct that it embeds, has a field that matches.
func hasField(t reflect.Type, matches func(reflect.StructField) bool) bool {
	return slices.ContainsFunc(reflect.VisibleFields(t), matches)
}

func isUnexported(sf reflect.StructField) bool { return !sf.IsExported() }

func isLock(sf reflect.StructField) bool { return implements[sync.Locker](Indirect(sf.Type)) }

// checkUnexported refuses struct v if its text or JSON would change without its unexported fields.
// Those are then content, not run-time state.
func checkUnexported(_ Codec, v reflect.Value) *badPart {
	if !v.CanInterface() || v.IsZero() {
		return nil
	}

	whole, err := ownText(addressable(v))
	if err != nil {
		return nil // the value has no text to lose
	}

	exported := reflect.New(v.Type()).Elem()
	copyExported(exported, v)
	if text, err := ownText(exported); err == nil && bytes.Equal(text, whole) {
		return nil
	}

	return &badPart{err: fmt.Errorf("would lose unexported content that only the MarshalText or MarshalJSON "+
		"of %v writes; add MarshalBinary and UnmarshalBinary, or use the JSON codec", v.Type())}
}

// copyExported copies the exported fields of a struct, and those of the structs that it embeds.
func copyExported(to, from reflect.Value) {
	for sf, part := range to.Fields() {
		source := from.FieldByIndex(sf.Index)
		inner := Indirect(sf.Type)
		isInlined := sf.Anonymous && inner.Kind() == reflect.Struct && !implements[binaryCodec](inner)

		switch {
		case isInlined && source.Kind() == reflect.Struct:
			copyExported(part, source)
		case !part.CanSet(): // unexported
		case isInlined && !source.IsNil():
			copyExported(allocate(part), source.Elem())
		default:
			part.Set(source)
		}
	}
}

// ownText returns what the MarshalText and the MarshalJSON of v write. v must be addressable.
func ownText(v reflect.Value) (text []byte, err error) {
	if implements[encoding.TextMarshaler](v.Type()) {
		if text, err = marshalText(v); err != nil {
			return nil, err
		}
	}

	var asJSON []byte
	if m, ok := reflect.TypeAssert[json.Marshaler](v.Addr()); ok {
		err = CatchPanic(func() (err error) {
			asJSON, err = m.MarshalJSON()
			return err
		})
	}
	return slices.Concat(text, asJSON), err
}
