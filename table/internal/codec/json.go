package codec

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"io"
	"reflect"
)

// JSON implements table.JSON and table.UncheckedJSON.
var JSON = Codec{
	format:    jsonFormat,
	marshal:   marshalJSON,
	unmarshal: unmarshalJSON,
	findChanged: func(c Codec, v reflect.Value, b []byte) *badPart {
		return cmp.Or(findInvalidUTF8(c, v, b), findRoundedInteger(c, v))
	},
}

// StrictJSON implements table.StrictJSON.
var StrictJSON = Codec{
	format:      jsonFormat,
	marshal:     marshalJSON,
	unmarshal:   unmarshalStrictJSON,
	findChanged: findInvalidUTF8,
	isStrict:    true,
}

var jsonMarshalerTo = marshaler{
	iface:  reflect.TypeFor[jsonv2.MarshalerTo](),
	method: func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("MarshalJSONTo") },
}

var jsonMarshaler = marshaler{
	iface:  reflect.TypeFor[json.Marshaler](),
	method: func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("MarshalJSON") },
}

var textAppender = marshaler{
	iface:        reflect.TypeFor[encoding.TextAppender](),
	method:       func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("AppendText") },
	writesScalar: true,
}

var textMarshaler = marshaler{
	iface:        reflect.TypeFor[encoding.TextMarshaler](),
	method:       func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("MarshalText") },
	writesScalar: true,
}

// jsonMarshalers are in order of precedence.
var jsonMarshalers = []marshaler{jsonMarshalerTo, jsonMarshaler, textAppender, textMarshaler}

var jsonUnmarshalers = []reflect.Type{
	reflect.TypeFor[jsonv2.UnmarshalerFrom](),
	reflect.TypeFor[json.Unmarshaler](),
	reflect.TypeFor[encoding.TextUnmarshaler](),
}

// jsonFormat describes which tags and methods encoding/json uses, so that Encode can detect content
// that it would drop.
var jsonFormat = &format{
	name:         "json",
	tags:         []string{"json"},
	marshalers:   jsonMarshalers,
	unmarshalers: jsonUnmarshalers,
	needsAddress: true,
	ruleOf:       jsonRuleOf,
	checksOf:     jsonChecksOf,
	former:       go126Format,
	syntax:       &jsonSyntax,
	bypass:       "; table.UncheckedJSON skips this check",
}

func unmarshalJSON(b []byte, pointer any) error {
	b = jsonFormat.withCurrentNames(b, reflect.TypeOf(pointer).Elem())
	return json.Unmarshal(b, pointer)
}

func unmarshalStrictJSON(b []byte, pointer any) error {
	b = jsonFormat.withCurrentNames(b, reflect.TypeOf(pointer).Elem())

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
