package table

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"time"
)

// marshalJSON is json.Marshal, except for two kinds of values that would not read back from its
// output. All others keep their bytes, because programs compare those, and use JSON for keys.
//
// It takes a pointer, so that methods with a pointer receiver apply as they do in decoding.
func marshalJSON(pointer any) ([]byte, error) {
	b, err := json.Marshal(pointer)
	if err != nil {
		return nil, err
	}

	v := reflect.ValueOf(pointer).Elem()
	holds := jsonFormat.shapeOf(v.Type()).holds
	if holds&(times|interfaces) != 0 && hasZoneOffset(b) && hasPart(v, times, hasOffsetSeconds) {
		v = shallowCopy(v)
		moveToUTC(v)
		b, err = json.Marshal(v.Addr().Interface())
	}
	if holds&(rawJSON|interfaces) != 0 && bytes.Contains(b, []byte(`\u`)) && hasPart(v, rawJSON, hasHTML) {
		b, err = marshalUnescaped(v.Addr().Interface())
	}

	const maxDepth = 10_000             // of the decoder; the encoder has no limit
	mayBeTooDeep := len(b) > 2*maxDepth // each level takes two brackets
	if err == nil && mayBeTooDeep && !json.Valid(b) {
		return nil, errors.New("json: the value is nested too deeply to be decoded")
	}
	return b, err
}

// hasPart reports whether v has an encoded part of one kind that matches. It is false for a cyclic
// value, so moveToUTC never meets one.
func hasPart(v reflect.Value, kind contents, matches func(reflect.Value) bool) bool {
	p := partFinder{kind: kind, matches: matches}
	p.visit(v, 0 /* depth */)
	return p.found && !p.cyclic
}

// partFinder is the state of hasPart. It runs for each row with a local time, so unlike
// format.search it does not allocate.
type partFinder struct {
	kind          contents
	matches       func(reflect.Value) bool
	found, cyclic bool
}

func (p *partFinder) visit(v reflect.Value, depth int) {
	p.cyclic = p.cyclic || depth > maxWalkDepth
	if p.cyclic || !v.IsValid() || isScalar(v.Type()) {
		return
	}

	s := jsonFormat.shapeOf(v.Type())
	if s.holds&(p.kind|interfaces) == 0 {
		return
	}
	if s.byPointer.isOpaque() { // its contents are only its own kind
		p.found = p.found || p.matches(v)
		return
	}

	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		p.visit(v.Elem(), depth+1)
	case reflect.Slice, reflect.Array:
		for i := range v.Len() {
			p.visit(v.Index(i), depth+1)
		}
	case reflect.Map:
		for entry := v.MapRange(); entry.Next(); {
			p.visit(entry.Key(), depth+1)
			p.visit(entry.Value(), depth+1)
		}
	default:
		for _, fld := range s.byPointer.written() {
			part, _ := v.FieldByIndexErr(fld.index) // invalid behind a nil embedded pointer
			p.visit(part, depth+1)
		}
	}
}

// hasHTML reports whether raw JSON has a character that json.Marshal escapes. Other bytes with a
// MarshalJSON, such as a hash, are not JSON.
func hasHTML(raw reflect.Value) bool {
	return raw.Kind() == reflect.Slice && bytes.ContainsAny(raw.Bytes(), "<>&\u2028\u2029") && json.Valid(raw.Bytes())
}

func marshalUnescaped(pointer any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	err := e.Encode(pointer)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), err
}

// hasZoneOffset reports whether a string in b may end like a time that is not in UTC: +01:00".
func hasZoneOffset(b []byte) bool {
	for _, sign := range []byte("+-") {
		for rest, found := b, true; found; {
			_, rest, found = bytes.Cut(rest, []byte{sign})
			if len(rest) > 5 && rest[2] == ':' && rest[5] == '"' {
				return true
			}
		}
	}
	return false
}

// hasOffsetSeconds reports whether RFC 3339 cannot express the zone of a time. MarshalJSON then cuts
// off the offset's seconds, which changes the instant.
func hasOffsetSeconds(v reflect.Value) bool {
	if !v.CanInterface() {
		return false
	}

	at, _ := reflect.TypeAssert[time.Time](v)
	_, offset := at.Zone()
	return offset%60 != 0
}

// moveToUTC converts the times in v whose offsets have seconds. v is a shallow copy of the caller's
// value, so moveToUTC first copies each part that the two share.
func moveToUTC(v reflect.Value) {
	s := jsonFormat.shapeOf(v.Type())
	if s.holds&(times|interfaces) == 0 || !v.CanSet() || v.IsZero() {
		return
	}

	switch v.Kind() {
	case reflect.Pointer:
		v.Set(copyInUTC(v.Elem()).Addr())
	case reflect.Interface:
		v.Set(copyInUTC(v.Elem()))
	case reflect.Map:
		copied := reflect.MakeMap(v.Type())
		for key, value := range v.Seq2() {
			copied.SetMapIndex(copyInUTC(key), copyInUTC(value))
		}
		v.Set(copied)
	case reflect.Slice, reflect.Array:
		if v.Kind() == reflect.Slice {
			v.Set(reflect.AppendSlice(reflect.MakeSlice(v.Type(), 0, v.Len()), v))
		}
		for i := range v.Len() {
			moveToUTC(v.Index(i))
		}
	default: // a struct
		if v.Type() == timeType && hasOffsetSeconds(v) {
			at, _ := reflect.TypeAssert[time.Time](v)
			v.Set(reflect.ValueOf(at.UTC()))
		}
		for _, fld := range s.byPointer.written() {
			moveFieldToUTC(v, fld.index)
		}
	}
}

func copyInUTC(v reflect.Value) reflect.Value {
	copied := shallowCopy(v)
	moveToUTC(copied)
	return copied
}

// moveFieldToUTC is moveToUTC for a field, which may be behind embedded pointers.
func moveFieldToUTC(v reflect.Value, index []int) {
	for _, i := range index {
		if v.Kind() == reflect.Pointer {
			if v.IsNil() || !v.CanSet() {
				return
			}
			v.Set(shallowCopy(v.Elem()).Addr())
			v = v.Elem()
		}
		v = v.Field(i)
	}
	moveToUTC(v)
}
