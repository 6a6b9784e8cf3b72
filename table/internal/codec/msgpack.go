package codec

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	gomsgpack "github.com/hashicorp/go-msgpack/v2/codec"
)

// msgpackHandle configures the encoding, so its settings are part of the stored format. This
// library, unlike the one for Skiff's own messages, limits nesting and does not trust announced
// lengths, so a corrupt row cannot crash its reader.
var msgpackHandle = &gomsgpack.MsgpackHandle{WriteExt: true}

// maxDepth limits the nesting of a value that Msgpack encodes. It is well below the decoder's limit
// of 1,024.
const maxDepth = 256

// Msgpack implements table.Msgpack.
var Msgpack = Codec{format: msgpackFormat, marshal: marshalMsgpack, unmarshal: unmarshalMsgpack}

// msgpackFormat describes which tags, methods and fields the library uses, so that Encode can
// detect content that the library would drop.
var msgpackFormat = &format{
	name: "msgpack",
	tags: []string{"codec", "json"},
	marshalers: []marshaler{{
		iface:  reflect.TypeFor[gomsgpack.Selfer](),
		method: func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("CodecEncodeSelf") },
	}, {
		iface:        reflect.TypeFor[binaryCodec](),
		method:       func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("MarshalBinary") },
		writesScalar: true,
	}},
	resolve:  resolveMsgpackNames,
	syntax:   &msgpackSyntax,
	checksOf: msgpackChecksOf,
	ruleOf:   msgpackRuleOf,
}

func msgpackRuleOf(f *format, sf reflect.StructField) (fieldRole, naming) {
	switch kind := sf.Type.Kind(); {
	case kind == reflect.Func, kind == reflect.Complex64, kind == reflect.Complex128, kind == reflect.UnsafePointer:
		return ignoredField, naming{}
	case kind == reflect.Pointer && !sf.IsExported():
		return ignoredField, naming{}
	}
	return plainRuleOf(f, sf)
}

func marshalMsgpack(pointer any) (b []byte, err error) {
	if err := checkEncodable(reflect.ValueOf(pointer).Elem(), 0 /* depth */); err != nil {
		return nil, err
	}
	err = gomsgpack.NewEncoderBytes(&b, msgpackHandle).Encode(pointer)
	return b, err
}

func unmarshalMsgpack(b []byte, pointer any) error {
	if len(b) == 0 {
		return errors.New("msgpack: empty input")
	}

	rest, err := decodeMsgpack(b, pointer)
	if err == nil && len(rest) > 0 {
		return fmt.Errorf("msgpack: %d bytes after the value", len(rest))
	}
	return err
}

// checkEncodable visits the same parts of v as the encoder, and returns an error for two cases that
// the library mishandles: it overflows the stack on a cyclic map or slice, and it encodes a type
// such as big.Int as an empty struct.
func checkEncodable(v reflect.Value, depth int) error {
	if depth > maxDepth {
		return fmt.Errorf("msgpack: the value is cyclic, or nested more than %d levels deep", maxDepth)
	}
	if !v.IsValid() || isScalar(v.Type()) || implements[binaryCodec](v.Type()) {
		return nil
	}

	var err error
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		err = checkEncodable(v.Elem(), depth+1)
	case reflect.Slice, reflect.Array:
		for i := 0; err == nil && !isScalar(v.Type().Elem()) && i < v.Len(); i++ {
			err = checkEncodable(v.Index(i), depth+1)
		}
	case reflect.Map:
		for entry := v.MapRange(); err == nil && entry.Next(); {
			if err = checkEncodable(entry.Key(), depth+1); err == nil {
				err = checkEncodable(entry.Value(), depth+1)
			}
		}
	case reflect.Struct:
		err = checkFields(v, depth)
	default: // the encoder decides
	}
	return err
}

// checkFields is checkEncodable for a struct: it checks each field that the encoder stores. It
// refuses a type such as big.Int, which stores no field and has its content only as text or JSON.
func checkFields(v reflect.Value, depth int) error {
	t := v.Type()
	hasStoredField := false
	for i := range t.NumField() {
		f := t.Field(i)
		tag, ok := f.Tag.Lookup("codec")
		if !ok {
			tag = f.Tag.Get("json")
		}
		if tag == "-" || !f.IsExported() && !f.Anonymous {
			continue
		}

		hasStoredField = true
		if err := checkEncodable(v.Field(i), depth+1); err != nil {
			return err
		}
	}

	if !hasStoredField && (implements[encoding.TextMarshaler](t) || implements[json.Marshaler](t)) {
		return fmt.Errorf("msgpack: %v has no exported fields and no MarshalBinary; use the JSON codec", t)
	}
	return nil
}

type binaryCodec interface {
	encoding.BinaryMarshaler
	encoding.BinaryUnmarshaler
}

func implements[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}
