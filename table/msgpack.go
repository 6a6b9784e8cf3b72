package table

import "github.com/skiffdb/skiff/table/internal/codec"

// Msgpack is a codec for values in MessagePack. A struct is a map of its exported fields, named by
// their `codec` or `json` tags if they have any. Times decode as UTC. Types with MarshalBinary and
// UnmarshalBinary encode themselves.
//
// Encode refuses values that would not decode or would lose content, by the rules of [JSON], except
// that any string and any integer is valid. It also refuses:
//   - A value that is nested more than 256 levels deep, or is cyclic.
//   - A struct with unexported content that its MarshalText or MarshalJSON writes. Add MarshalBinary
//     and UnmarshalBinary, or use [JSON]. A type without exported fields, such as big.Int, is refused
//     even if it is zero.
//   - An omitempty struct with content whose IsZero method returns true. Remove omitempty.
//
// These values change without an error:
//   - Any other unexported field beside exported ones reads back as zero. That includes those of a
//     struct with a mutex, whose marshalers Encode does not call.
//   - A function, a complex number, or an embedded pointer to an unexported type reads back as
//     zero.
//   - An empty slice or map with omitempty reads back as nil.
//   - A pointer to a zero time, or to a nil slice or map, reads back as nil.
//   - A struct or a map in an interface reads back as a map[any]any.
//   - A number in an interface reads back as an int64, a uint64 or a float64.
//   - A field that T does not have is ignored. A read-modify-write keeps it; see [Table]. Unlike in
//     JSON, names that differ in case do not match.
//
// A CodecDecodeSelf method calls go-msgpack directly, which mixes up the entries of a map of
// structs. Such a method must decode a map of pointers instead.
type Msgpack[T any] struct{}

// Encode implements [Codec].
func (Msgpack[T]) Encode(v T) ([]byte, error) {
	return codec.Msgpack.Encode(&v)
}

// Decode implements [Codec].
func (Msgpack[T]) Decode(b []byte) (v T, err error) {
	err = codec.Msgpack.Decode(b, &v)
	return v, err
}
