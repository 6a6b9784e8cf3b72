//go:build goexperiment.jsonv2

package table

import (
	"encoding"
	"encoding/json/v2"
	"reflect"
)

// Unless GOEXPERIMENT=nojsonv2 is set, encoding/json also calls the methods of encoding/json/v2.
func init() {
	marshalerTo := marshaler{
		iface:  reflect.TypeFor[json.MarshalerTo](),
		method: func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("MarshalJSONTo") },
	}
	textAppender := marshaler{
		iface:        reflect.TypeFor[encoding.TextAppender](),
		method:       func(t reflect.Type) (reflect.Method, bool) { return t.MethodByName("AppendText") },
		writesScalar: true,
	}
	jsonFormat.marshalers = []marshaler{marshalerTo, jsonMarshaler, textAppender, textMarshaler}
	jsonFormat.unmarshalers = append(jsonFormat.unmarshalers, reflect.TypeFor[json.UnmarshalerFrom]())
}
