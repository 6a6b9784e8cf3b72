// Package codec implements the built-in codecs of package table, on top of encoding/json and
// go-msgpack. The comments of table.JSON and table.Msgpack have the rules that users rely on.
//
// It adds two things to those libraries:
//   - [Codec.Encode] refuses a value that would not read back. shape.go describes how a library
//     treats a type, and check.go applies that to a value.
//   - [Codec.KeepUnknown] carries the fields that a type lacks over to a row's next value. surplus.go
//     finds them, and merge.go adds them.
//
// The files json*.go and msgpack*.go have the rules of each library, and text.go those of keys with
// MarshalText. Everything is safe for concurrent use.
package codec

import (
	"fmt"
	"reflect"
)

// Codec is [JSON], [StrictJSON] or [Msgpack]. It has no type parameter, so that it also works for the
// parts of a value.
type Codec struct {
	*format
	marshal   func(pointer any) ([]byte, error)
	unmarshal func(b []byte, pointer any) error
	// findChanged returns a part of v that its encoding b does not preserve; may be nil.
	findChanged func(c Codec, v reflect.Value, b []byte) *badPart
	// isStrict means that unmarshal refuses the unknown fields that JSON ignores.
	isStrict bool
}

// Encode returns the encoding of *pointer, unless that would lose content or fail to decode.
func (c Codec) Encode(pointer any) ([]byte, error) {
	b, err := c.marshal(pointer)
	if err != nil {
		return nil, err
	}

	v := reflect.ValueOf(pointer).Elem()
	if bad := c.findBad(v, b); bad != nil {
		return nil, fmt.Errorf("%s: %s: %w%s", c.name, bad.path(v.Type()), bad.err, c.bypass)
	}
	return b, nil
}

// EncodeUnchecked returns the same bytes as Encode, also for a value that Encode refuses by its checks.
func (c Codec) EncodeUnchecked(pointer any) ([]byte, error) { return c.marshal(pointer) }

// Decode decodes b into *pointer, which must be zero.
func (c Codec) Decode(b []byte, pointer any) error { return c.unmarshal(b, pointer) }

// MayLackFields reports whether a stored value can have parts that type t lacks. If not, a rewrite
// needs no [Codec.KeepUnknown].
func (c Codec) MayLackFields(t reflect.Type) bool { return c.shapeOf(t).holds&c.losable() != 0 }
