package table

import (
	"bytes"
	"encoding"
	"encoding/json"
	"errors"
	"io"
	"reflect"
)

// JSON is the default codec for values. It follows the rules of encoding/json, so a []byte is
// base64; see [Raw].
//
// # Values that are refused
//
// Encode refuses a value, and names the field, if the value would not decode or would lose content:
//   - A non-nil interface with methods, such as an error or a protobuf oneof. Store a string or a
//     concrete type, or use your own codec.
//   - A type with MarshalText or MarshalJSON that cannot decode its own output. Add the unmarshal
//     method.
//   - A struct with content of which no field is stored, such as struct{ name string },
//     "type Day time.Time" or atomic.Int64. Export a field, or add marshal and unmarshal methods.
//   - An exported field with content next to an embedded type whose marshaler is promoted, such as
//     Name in struct{ time.Time; Name string }. Give the embedded field a name.
//
// Encode checks values, not types: a nil interface, or zero content, is valid. So test with all
// fields set. Structs of plain fields and times are not checked. A type that contains an interface
// or a marshaler is decoded on each write. See also [UncheckedJSON].
//
// To leave a field out on purpose, tag it with `json:"-"`. A type's own marshaler is trusted to
// store what matters. These need no tag:
//   - Unexported fields beside stored ones, also in an embedded struct. An exported embedded type
//     is still checked if it has a marshaler, or is defined from another package's struct, like Day
//     above.
//   - Mutexes, and structs named Logger without exported fields, such as slog.Logger. They read
//     back as zero structs, so set a logger again before you use it.
//   - A protobuf message without fields, an empty list.List, and time.UTC.
//
// # Values that change
//
// These rules of encoding/json apply without an error:
//   - An unexported field beside exported ones reads back as zero. So does an embedded atomic.Int64
//     or list.List.
//   - Two fields with the same JSON name at the same depth both read back as zero.
//   - Each byte of a string that is not valid UTF-8 becomes U+FFFD. Use a []byte.
//   - A time.Time keeps its instant and offset, but not the zone's name or the monotonic reading.
//   - An empty slice or map with omitempty reads back as nil.
//   - A struct or a slice in an interface reads back as a map[string]any or an []any.
//   - A number in an interface reads back as a float64, so [Table.Update] rewrites 9007199254740993
//     as 9007199254740992.
//   - A field that T does not have is ignored, so [Table.Update] erases it.
//
// [StrictJSON] avoids the last two.
type JSON[T any] struct{}

// Encode implements [Codec].
func (JSON[T]) Encode(v T) ([]byte, error) {
	return valueCodec{format: jsonFormat, marshal: marshalJSON, unmarshal: json.Unmarshal}.encode(&v)
}

// Decode implements [Codec].
func (JSON[T]) Decode(b []byte) (v T, err error) {
	err = json.Unmarshal(b, &v)
	return v, err
}

// StrictJSON is [JSON] with a decoder that refuses fields which T does not have, and reads a number
// in an interface as a [json.Number]. So [Table.Update] fails instead of erasing a field that a
// newer program has added, and does not round large integers. Neither rule reaches into a type with
// an UnmarshalJSON method. Both codecs write the same bytes, so a table can switch between them.
//
// Tag a new field omitzero, so that an older program can read rows until the field is set. Keep a
// retired field in the type while rows have it.
type StrictJSON[T any] struct{}

// Encode implements [Codec].
func (StrictJSON[T]) Encode(v T) ([]byte, error) {
	return valueCodec{format: jsonFormat, marshal: marshalJSON, unmarshal: unmarshalStrictJSON}.encode(&v)
}

// Decode implements [Codec].
func (StrictJSON[T]) Decode(b []byte) (v T, err error) {
	err = unmarshalStrictJSON(b, &v)
	return v, err
}

// UncheckedJSON is [JSON] without its checks: it stores what encoding/json writes, even if that
// loses content or does not decode as a T. Use it if readers have another type than the writer, such
// as a json.RawMessage in place of an interface. Both codecs write the same bytes.
type UncheckedJSON[T any] struct{}

// Encode implements [Codec].
func (UncheckedJSON[T]) Encode(v T) ([]byte, error) { return marshalJSON(&v) }

// Decode implements [Codec].
func (UncheckedJSON[T]) Decode(b []byte) (T, error) { return JSON[T]{}.Decode(b) }

var jsonMarshaler = marshaler{
	iface:  reflect.TypeFor[json.Marshaler](),
	method: func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("MarshalJSON") },
}

var textMarshaler = marshaler{
	iface:  reflect.TypeFor[encoding.TextMarshaler](),
	method: func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("MarshalText") },
}

// jsonFormat describes which tags and methods encoding/json uses, so that Encode can detect content
// that it would drop. json_v2.go adds methods.
var jsonFormat = &format{
	name:         "json",
	tags:         []string{"json"},
	marshalers:   []marshaler{jsonMarshaler, textMarshaler},
	unmarshalers: []reflect.Type{reflect.TypeFor[json.Unmarshaler](), reflect.TypeFor[encoding.TextUnmarshaler]()},
	needsAddress: true,
	bypass:       "; table.UncheckedJSON skips this check",
}

// marshalJSON takes a pointer, so that methods with a pointer receiver apply as they do in decoding.
func marshalJSON(pointer any) ([]byte, error) {
	const maxDepth = 10_000 // of the decoder; the encoder has no limit
	b, err := json.Marshal(pointer)
	mayBeTooDeep := len(b) > 2*maxDepth // each level takes two brackets
	if err == nil && mayBeTooDeep && !json.Valid(b) {
		return nil, errors.New("json: the value is nested too deeply to be decoded")
	}
	return b, err
}

func unmarshalStrictJSON(b []byte, pointer any) error {
	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	d.UseNumber()

	switch err := d.Decode(pointer); {
	case err == io.EOF:
		return errors.New("json: empty input")
	case err != nil:
		return err
	}
	if _, err := d.Token(); err != io.EOF {
		return errors.New("json: data after the value")
	}
	return nil
}
