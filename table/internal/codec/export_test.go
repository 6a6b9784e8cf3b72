package codec

import (
	"reflect"
	"slices"
)

// RoundTripJSON encodes and decodes an addressable value as the codec does. Its type may be made at
// run time, which a type parameter cannot be.
func RoundTripJSON(v reflect.Value) (reflect.Value, error) {
	return JSON.encodeAndDecode(v)
}

// RoundTripMsgpack is RoundTripJSON for MessagePack.
func RoundTripMsgpack(v reflect.Value) (reflect.Value, error) {
	return Msgpack.encodeAndDecode(v)
}

func (c Codec) encodeAndDecode(v reflect.Value) (reflect.Value, error) {
	b, err := c.Encode(v.Addr().Interface())
	if err != nil {
		return reflect.Value{}, err
	}
	return c.tryDecode(b, v.Type())
}

// Rewrite returns what a read-modify-write stores, if it replaces the stored row by next. next is
// addressable, and its type may be made at run time.
func Rewrite(format string, stored []byte, next reflect.Value) ([]byte, error) {
	b, err := Encode(format, next)
	if err != nil {
		return nil, err
	}
	return codecs[format].KeepUnknown(next.Type(), stored, b)
}

// Encode and Decode are those of the named codec, for types that are made at run time.
func Encode(format string, v reflect.Value) ([]byte, error) {
	return codecs[format].Encode(v.Addr().Interface())
}

func Decode(format string, b []byte, t reflect.Type) (reflect.Value, error) {
	return codecs[format].tryDecode(b, t)
}

// JSONField is a field that this package expects encoding/json to write.
type JSONField struct {
	Index              []int
	Key                string
	Quoted, IsFallback bool
}

// JSONFields returns the stored fields of a struct without a marshaler.
func JSONFields(t reflect.Type) (fields []JSONField) {
	for _, fld := range jsonFormat.shapeOf(t).byPointer.stored {
		fields = append(fields, JSONField{Index: fld.index, Key: fld.key, Quoted: fld.quoted, IsFallback: fld.isFallback})
	}
	return fields
}

// HasJSONMember reports whether this package expects a name to decode into a part of struct t.
func HasJSONMember(t reflect.Type, name string) bool {
	s := jsonFormat.shapeOf(t)
	_, isField := s.fieldFor(name)
	return isField || slices.ContainsFunc(s.byPointer.stored, field.isFallbackField)
}

var codecs = map[string]Codec{"JSON": JSON, "Msgpack": Msgpack}
