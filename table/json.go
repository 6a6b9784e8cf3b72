package table

import "github.com/skiffdb/skiff/table/internal/codec"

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
//   - A field with content that another field of the same JSON name hides, such as Base.ID in
//     struct{ Base; ID string }. Rename one with a tag. The tag option embed counts as embedding.
//   - An entry of a map or jsontext.Value with the tag option embed that would read back as a field,
//     such as "role" beside Role.
//   - A string that is not valid UTF-8, also if a marshaler writes it. Use a []byte. To find one
//     behind MarshalJSON, Encode reads unexported fields too, except in a struct with a mutex.
//   - An integer in an interface that a float64 cannot hold, such as 9007199254740993. Use a concrete
//     type, a string, or [StrictJSON].
//
// Encode checks values, not types: a nil interface, or zero content, is valid. So test with all
// fields set. A type that contains an interface or a marshaler is decoded on each write. See also
// [UncheckedJSON].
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
//   - A time.Time keeps its instant and offset, but not the zone's name or the monotonic reading.
//     If the offset has seconds, as most zones had before 1900, the time reads back in UTC.
//   - An empty slice or map with omitempty reads back as nil, and an omitzero value whose IsZero
//     method returns true as zero.
//   - In an interface, a struct, a slice and a number read back as a map[string]any, an []any and a
//     float64.
//   - A json.RawMessage loses its white space, and U+2028 and U+2029 in it are escaped.
//   - A field that T does not have is ignored. A read-modify-write keeps it; see [Table].
//
// # Rows from older programs
//
// A program that was built with Go 1.26 or earlier ignores a tag's name with a symbol or a combining
// mark, such as `json:"temp_°C"`, and stores the field under its Go name. Decode reads that name if
// the tag's name is absent, and no other field has it. A read-modify-write drops it. This does not
// reach the unexported fields of a type with UnmarshalJSON, such as the value of an Optional[T].
type JSON[T any] struct{}

// Encode implements [Codec].
func (JSON[T]) Encode(v T) ([]byte, error) {
	return codec.JSON.Encode(&v)
}

// Decode implements [Codec].
func (JSON[T]) Decode(b []byte) (v T, err error) {
	err = codec.JSON.Decode(b, &v)
	return v, err
}

// StrictJSON is [JSON] with a decoder that refuses fields which T does not have, and reads a number
// in an interface as a [json.Number]. Use it if a program must not act on a row that it understands
// only in part. Neither rule reaches into a type with an UnmarshalJSON method. Both codecs write the
// same bytes, so a table can switch between them.
//
// Tag a new field omitzero, so that an older program can read rows until the field is set. Keep a
// retired field in the type while rows have it. [Table.CompareAndSwap] also refuses a row with an
// unknown field; [Table.Put] replaces it.
type StrictJSON[T any] struct{}

// Encode implements [Codec].
func (StrictJSON[T]) Encode(v T) ([]byte, error) {
	return codec.StrictJSON.Encode(&v)
}

// Decode implements [Codec].
func (StrictJSON[T]) Decode(b []byte) (v T, err error) {
	err = codec.StrictJSON.Decode(b, &v)
	return v, err
}

// UncheckedJSON is [JSON] without its checks: it stores what encoding/json writes, even if that
// loses content or does not decode as a T. Use it if readers have another type than the writer, such
// as a json.RawMessage in place of an interface. Both codecs write the same bytes.
type UncheckedJSON[T any] struct{}

// Encode implements [Codec].
func (UncheckedJSON[T]) Encode(v T) ([]byte, error) { return codec.JSON.EncodeUnchecked(&v) }

// Decode implements [Codec].
func (UncheckedJSON[T]) Decode(b []byte) (T, error) { return JSON[T]{}.Decode(b) }
