package codec

import (
	"bytes"
	"encoding"
	"fmt"
	"reflect"
)

// This file encodes the keys that have a MarshalText method, for table.Ordered.

// HasText reports whether t or *t has a MarshalText method.
func HasText(t reflect.Type) bool { return implements[encoding.TextMarshaler](t) }

// EmbedsTime reports whether t is a struct that has the MarshalText of an embedded time.Time.
func EmbedsTime(t reflect.Type) bool {
	origin := textFormat.shapeOf(t).byPointer.promotedFrom
	return origin != nil && Indirect(origin.Type) == timeType
}

// textFormat finds fields of a key that a promoted MarshalText leaves out.
var textFormat = &format{name: "text", marshalers: []marshaler{textMarshaler}, ruleOf: plainRuleOf, forKeys: true}

// AppendText appends the MarshalText encoding of a key. It returns an error if the text omits part
// of the key, or does not decode back to the same key. v must be addressable; see also [HasText].
func AppendText(dst []byte, v reflect.Value) ([]byte, error) {
	// A MarshalText that is promoted from an embedded field ignores the struct's other fields.
	if l := textFormat.layoutOfValue(v); l.promotedFrom != nil && (v.NumField() > 1 || len(l.dropped) > 0) {
		return nil, fmt.Errorf("%v has only the MarshalText of its embedded %s, so different keys would collide; use a Pair",
			v.Type(), l.promotedFrom.Name)
	}

	text, err := marshalText(v)
	if err != nil {
		return nil, err
	}

	decoded := reflect.New(v.Type()).Elem()
	if err := ParseText(bytes.Clone(text), decoded); err != nil {
		return nil, fmt.Errorf("key %.200q could not be read back: %w", text, err)
	}
	if reencoded, err := marshalText(decoded); err != nil || !bytes.Equal(reencoded, text) {
		return nil, fmt.Errorf("key %.200q could not be read back: %v decodes it to %.200q", text, v.Type(), reencoded)
	}
	return append(dst, text...), nil
}

func marshalText(v reflect.Value) (text []byte, err error) {
	m, _ := reflect.TypeAssert[encoding.TextMarshaler](v.Addr())
	err = CatchPanic(func() (err error) {
		text, err = m.MarshalText()
		return err
	})
	return text, err
}

// ParseText calls the UnmarshalText of v, which must be addressable.
func ParseText(b []byte, v reflect.Value) error {
	u, ok := reflect.TypeAssert[encoding.TextUnmarshaler](v.Addr())
	if !ok {
		return fmt.Errorf("%v has MarshalText but no UnmarshalText; add it, or give the table a codec with WithKeys", v.Type())
	}
	return CatchPanic(func() error { return u.UnmarshalText(b) })
}
