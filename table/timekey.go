package table

import (
	"bytes"
	"cmp"
	"encoding"
	"errors"
	"reflect"
	"time"
)

// A key such as struct{ time.Time } inherits MarshalText, so Ordered stores it as RFC 3339 with its
// zone and without trailing zeros. That does not sort by time: 12:00:00.5Z is before 12:00:00Z. The
// encoding is a stored format, so a table can only warn of it, and keep DeleteRange from deleting
// rows outside its bounds.

var errEmbeddedTime = errors.New(`the key embeds time.Time; declare it as "type Stamp time.Time" in new tables; ` +
	"that has another encoding, so existing rows must be copied")

// warnOfKeyOrder warns if the table's keys embed a time.
func (t *Table[K, V]) warnOfKeyOrder() {
	if t.keyEmbedsTime {
		hooks.WarnOnce(t.db, t.prefix, "the table's keys sort as text, not by time", errEmbeddedTime)
	}
}

// boundsFilter returns a function that reports whether a stored key decodes, and is within the
// bounds of r in time. It returns nil if the range of encoded keys is exact. The bounds must encode.
func (t *Table[K, V]) boundsFilter(r Range[K]) func(k []byte) bool {
	if !t.keyEmbedsTime || r.From == nil && r.To == nil {
		return nil
	}

	less := func(a, b *K) bool { return compareByTime(reflect.ValueOf(a).Elem(), reflect.ValueOf(b).Elem()) < 0 }
	return func(k []byte) bool {
		key, err := t.decodeKey(bytes.Clone(k))
		return err == nil && (r.From == nil || !less(&key, r.From)) && (r.To == nil || less(&key, r.To))
	}
}

// embedsTime reports whether Ordered stores a key of type t, or a part of it, by the MarshalText of
// an embedded time.Time.
func embedsTime(t reflect.Type) bool {
	if t.Kind() != reflect.Struct {
		return false
	}
	if !implements[encoding.TextMarshaler](t) {
		return isPair(t) && (embedsTime(t.Field(0).Type) || embedsTime(t.Field(1).Type))
	}
	origin := textFormat.shapeOf(t).byPointer.promotedFrom
	return origin != nil && indirect(origin.Type) == timeType
}

// compareByTime compares two keys like their encodings, but embedded times as instants. The keys
// must be addressable, and must encode.
func compareByTime(a, b reflect.Value) int {
	hasTime := embedsTime(a.Type())
	if hasTime && !implements[encoding.TextMarshaler](a.Type()) { // a pair
		return cmp.Or(compareByTime(a.Field(0), b.Field(0)), compareByTime(a.Field(1), b.Field(1)))
	}

	textA, _ := appendKey(nil, a)
	textB, _ := appendKey(nil, b)
	if !hasTime {
		return bytes.Compare(textA, textB)
	}

	timeA, _ := time.Parse(time.RFC3339, string(textA))
	timeB, _ := time.Parse(time.RFC3339, string(textB))
	return timeA.Compare(timeB)
}
