package codec

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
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

	var options []jsonv2.Options
	if holds&(times|interfaces) != 0 && hasZoneOffset(b) && hasPart(v, times, hasOffsetSeconds) {
		options = append(options, exactTimes)
	}
	if holds&(rawJSON|interfaces) != 0 && bytes.Contains(b, []byte(`\u`)) && hasPart(v, rawJSON, hasHTML) {
		options = append(options, jsontext.EscapeForHTML(false))
	}

	if options == nil {
		return b, nil
	}
	return jsonv2.Marshal(pointer, json.DefaultOptionsV1(), jsonv2.JoinOptions(options...))
}

// hasPart reports whether v has an encoded part of one kind that matches. It is false for a cyclic
// value.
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

// exactTimes writes a time in UTC if its offset has seconds. It matches all marshalers, because a
// struct that embeds a time.Time inherits its MarshalJSON.
var exactTimes = jsonv2.WithMarshalers(jsonv2.MarshalToFunc(func(e *jsontext.Encoder, m json.Marshaler) error {
	v := marshalerOrigin(reflect.ValueOf(m))
	if !v.IsValid() || !hasOffsetSeconds(v) {
		return errors.ErrUnsupported // selects the default encoding
	}

	at, _ := reflect.TypeAssert[time.Time](v)
	return jsonv2.MarshalEncode(e, at.UTC())
}))

// marshalerOrigin returns the part of v that declares v's marshaler. It is invalid if that part is
// behind a nil pointer.
func marshalerOrigin(v reflect.Value) reflect.Value {
	for v.IsValid() {
		switch origin := jsonFormat.shapeOf(v.Type()).byPointer.origin; {
		case v.Kind() == reflect.Pointer, v.Kind() == reflect.Interface:
			v = v.Elem()
		case origin != nil:
			v, _ = v.FieldByIndexErr(origin[0].index)
		default:
			return v
		}
	}
	return v
}
