package codec

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"reflect"
	"strings"
	"unicode/utf8"
)

// This file finds invalid UTF-8, which encoding/json replaces by U+FFFD.

const (
	replacementChar = "\ufffd"
	// escapedReplacement is what some other JSON libraries write, which a marshaler may call.
	escapedReplacement = `\ufffd`
)

var errInvalidUTF8 = errors.New("is not valid UTF-8; use a []byte, or strings.ToValidUTF8")

// findInvalidUTF8 returns a part of v that is not valid UTF-8, or nil. b is the encoding of v.
func findInvalidUTF8(c Codec, v reflect.Value, b []byte) *badPart {
	// The output of MarshalJSON is copied as it is. A type that always decodes has no such method.
	mayCopyInvalid := !c.shapeOf(v.Type()).alwaysDecodes
	hasTrace := bytes.Contains(b, []byte(replacementChar)) ||
		mayCopyInvalid && (!utf8.Valid(b) || bytes.Contains(b, []byte(escapedReplacement)))
	if !hasTrace {
		return nil
	}

	return c.search(step{}, v, allParts, 0 /* depth */, func(s step, part reflect.Value, l *layout) (bool, *badPart) {
		// The marshaler of a field that omitzero leaves out may panic.
		err := CatchPanic(func() error {
			if c.isInvalidUTF8(s, part, l) {
				return errInvalidUTF8
			}
			return nil
		})
		if errors.Is(err, errInvalidUTF8) {
			return false, &badPart{err: err}
		}
		return !s.isKey && l.marshaler == nil, nil
	})
}

func (c Codec) isInvalidUTF8(s step, v reflect.Value, l *layout) bool {
	if v.Kind() == reflect.String && (l.marshaler == nil || s.isKey) {
		return !utf8.ValidString(v.String())
	}

	switch {
	case !v.CanInterface():
		return false
	case s.isKey: // the library chooses other methods for a key than for a value
		return writesInvalidUTF8(map[any]bool{v.Interface(): true})
	case l.marshaler == nil:
		return false
	}

	receiver := v.Interface
	if v.CanAddr() {
		receiver = v.Addr().Interface
	}
	if l.marshaler.iface != jsonMarshaler.iface && writesInvalidUTF8(receiver()) {
		return true
	}

	b, _ := json.Marshal(receiver())
	return !utf8.Valid(b) || !l.marshaler.writesScalar && c.marshalerReplaces(v, b)
}

// writesInvalidUTF8 reports whether encoding/json receives invalid UTF-8 while it encodes v.
func writesInvalidUTF8(v any) bool {
	_, errLenient := json.Marshal(v)
	_, err := jsonv2.Marshal(v, json.DefaultOptionsV1(), jsontext.AllowInvalidUTF8(false))
	return err != nil && errLenient == nil
}

// marshalerReplaces reports whether v's own method has replaced invalid UTF-8 in its output b. No
// option reaches a json.Marshal within that method, and its U+FFFD looks like a valid one. So the
// evidence is that a round trip loses an invalid string, and that U+FFFD appears in its place.
func (c Codec) marshalerReplaces(v reflect.Value, b []byte) bool {
	unexplained := countReplacements(string(b))
	if unexplained == 0 {
		return false
	}

	before := countStrings(v)
	decoded, _ := c.tryDecode(b, v.Type()) // a type in an interface needs no unmarshaler
	after := countStrings(decoded)
	if input := string(b); after[input] > before[input] {
		delete(after, input) // an unmarshaler may keep its input
	}

	var losesInvalid, gainsReplacement bool
	for text, n := range before {
		losesInvalid = losesInvalid || n > after[text] && !utf8.ValidString(text)
		unexplained -= n * countReplacements(text)
	}
	for text, n := range after {
		gainsReplacement = gainsReplacement || n > before[text] && strings.Contains(text, replacementChar)
	}
	return losesInvalid && (gainsReplacement || unexplained > 0)
}

func countReplacements(text string) int {
	return strings.Count(text, replacementChar) + strings.Count(text, escapedReplacement)
}

// countStrings returns how often each string or byte slice occurs in v, exported or not.
func countStrings(v reflect.Value) map[string]int {
	c := stringCounter{counts: map[string]int{}, followed: exportedComparison{}}
	c.visit(v)
	return c.counts
}

// stringCounter is the state of countStrings.
type stringCounter struct {
	counts   map[string]int
	followed exportedComparison // detects cycles
}

func (c stringCounter) visit(v reflect.Value) {
	if !v.IsValid() || c.followed.isCycle(v, v) {
		return
	}

	switch v.Kind() {
	case reflect.String:
		c.counts[v.String()]++
	case reflect.Pointer, reflect.Interface:
		c.visit(v.Elem())
	case reflect.Slice, reflect.Array:
		c.visitElements(v)
	case reflect.Map:
		for key, value := range v.Seq2() {
			c.visit(key)
			c.visit(value)
		}
	case reflect.Struct:
		c.visitFields(v)
	default:
	}
}

func (c stringCounter) visitElements(v reflect.Value) {
	if !IsBytes(v.Type()) {
		for _, element := range v.Seq2() {
			c.visit(element)
		}
		return
	}

	text := make([]byte, v.Len()) // Value.Bytes panics for an array without an address
	for i := range text {
		text[i] = byte(v.Index(i).Uint())
	}
	c.counts[string(text)]++
}

func (c stringCounter) visitFields(v reflect.Value) {
	// Other goroutines may change the unexported fields of such a struct, so reading them would race.
	t := v.Type()
	isShared := hasField(t, isLock) || isLockOrLogger(t) || t.PkgPath() == "sync/atomic" || t == timeType

	for sf, part := range v.Fields() {
		if sf.IsExported() || !isShared {
			c.visit(part)
		}
	}
}
