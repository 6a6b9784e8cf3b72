package table

import (
	"errors"
	"reflect"

	"github.com/skiffdb/skiff/table/internal/codec"
)

// A key such as struct{ time.Time } inherits MarshalText, so Ordered stores it as RFC 3339 with its
// zone and without trailing zeros. That does not sort by time: 12:00:00.5Z is before 12:00:00Z. The
// encoding is a stored format, so a table refuses the ranges that depend on the order.

var errEmbeddedTime = errors.New("the key embeds time.Time, and does not sort by time, so only a full scan works; " +
	`declare it as "type Stamp time.Time", and copy the rows to a new table`)

// embedsTime reports whether Ordered stores a key of type t, or a part of it, by the MarshalText of
// an embedded time.Time.
func embedsTime(t reflect.Type) bool {
	if isPair(t) && !codec.HasText(t) {
		return embedsTime(t.Field(0).Type) || embedsTime(t.Field(1).Type)
	}
	return codec.EmbedsTime(t)
}
