package codec

import (
	"container/list"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"slices"
	"strings"
	"time"
)

const (
	// maxWalkDepth exceeds the nesting of any value that a codec accepts. It stops the walk in a
	// cycle through fields that the library ignores by its own rules, such as fields with a
	// duplicate name.
	maxWalkDepth = 50_000
	// maxPathSteps bounds the length of a field's path in an error.
	maxPathSteps = 16
)

var errCyclic = errors.New("the value is cyclic")

// findBad returns a part of v that would not read back from its encoding b, or nil.
func (c Codec) findBad(v reflect.Value, b []byte) *badPart {
	if bad := c.findDropped(v, 0 /* depth */); bad != nil {
		return bad
	}

	if !c.shapeOf(v.Type()).alwaysDecodes {
		if _, err := c.tryDecode(b, v.Type()); err != nil {
			return c.findUndecodable(v, err, 0 /* depth */)
		}
	}

	if c.findChanged == nil {
		return nil
	}
	return c.findChanged(c, v, b)
}

// badPart is a part of a value that cannot be stored.
type badPart struct {
	steps []step // from the part up to the value
	err   error
}

// step leads from a value to one of its parts: a struct field, a map entry or an element. At most
// one of field, key and index is set. The zero step follows a pointer or an interface.
type step struct {
	field string
	key   reflect.Value // of a map
	index int           // of an element, plus one, so that 0 means unset

	quoted bool // JSON writes the part as a string: it is a map's key, or has the option "string"
	isKey  bool // the part is the entry's key, not its value
}

// addParentStep records that the part was reached through step s of its parent, and returns p.
// Steps through pointers and interfaces are left out.
func (p *badPart) addParentStep(s step) *badPart {
	if s.field != "" || s.key.IsValid() || s.index > 0 {
		p.steps = append(p.steps, s)
	}
	return p
}

// path names the part as a Go expression would, such as main.Job.Attempts[2].Err.
func (p *badPart) path(root reflect.Type) string {
	var b strings.Builder
	root = Indirect(root)
	if root.Name() != "" {
		b.WriteString(root.String())
	} else {
		b.WriteString("value")
	}

	steps := p.steps
	if len(steps) > maxPathSteps {
		b.WriteString("…")
		steps = steps[:maxPathSteps]
	}

	for _, s := range slices.Backward(steps) { // steps has the innermost first
		switch {
		case s.field != "":
			b.WriteString("." + s.field)
		case s.key.IsValid():
			fmt.Fprintf(&b, "[%.50s]", fmt.Sprint(s.key))
		default:
			fmt.Fprintf(&b, "[%d]", s.index-1) // index counts from 1
		}
	}
	return b.String()
}

// layoutOfValue returns which fields or which marshaler the library uses for v. That can depend on
// whether v is addressable, because a marshaler with a pointer receiver may need an address.
func (f *format) layoutOfValue(v reflect.Value) *layout {
	s := f.shapeOf(v.Type())
	if v.CanAddr() {
		return &s.byPointer
	}
	return &s.byValue
}

// parts returns the elements and fields that are encoded for a value without its own marshaler.
func (f *format) parts(v reflect.Value, l *layout) iter.Seq2[step, reflect.Value] {
	return func(yield func(step, reflect.Value) bool) {
		switch v.Kind() {
		case reflect.Pointer, reflect.Interface:
			if !v.IsNil() {
				yield(step{}, v.Elem())
			}
		case reflect.Slice, reflect.Array:
			for i := range v.Len() {
				if !yield(step{index: i + 1}, v.Index(i)) {
					return
				}
			}
		case reflect.Map:
			for key, value := range v.Seq2() {
				if !yield(step{key: key, quoted: true, isKey: true}, key) || !yield(step{key: key}, value) {
					return
				}
			}
		case reflect.Struct:
			for _, fld := range l.written() {
				part, err := v.FieldByIndexErr(fld.index)
				if err != nil {
					continue // the field is behind a nil embedded pointer
				}
				if !yield(step{field: fld.name, quoted: fld.quoted}, part) {
					return
				}
			}
		default:
		}
	}
}

// findDropped returns a part of v whose content the library would drop silently, or nil.
func (c Codec) findDropped(v reflect.Value, depth int) *badPart {
	if depth > maxWalkDepth {
		return &badPart{err: errCyclic}
	}
	if c.shapeOf(v.Type()).alwaysSafe || equalsZero(v) {
		return nil
	}

	l := c.layoutOfValue(v)
	for _, fld := range l.dropped {
		part, err := v.FieldByIndexErr(fld.index)
		if err != nil {
			continue // the field is behind a nil embedded pointer
		}
		if fld.embedded && part.Kind() == reflect.Pointer && !part.IsNil() {
			part = part.Elem() // an embedded pointer to an empty struct has no content
		}
		if c.hasContent(part) {
			return l.droppedFieldError(v.Type(), fld)
		}
	}

	for _, check := range l.checks {
		if bad := check(c, v); bad != nil {
			return bad
		}
	}

	if l.marshaler != nil {
		return nil // the type's own method decides how its parts are stored
	}
	for s, part := range c.parts(v, l) {
		if bad := c.findDropped(part, depth+1); bad != nil {
			return bad.addParentStep(s)
		}
	}
	return nil
}

// equalsZero reports whether v is an empty list or UTC. Both have unexported content, but behave
// like the zero value that is read back.
func equalsZero(v reflect.Value) bool {
	switch v.Type() {
	case reflect.TypeFor[list.List]():
		return v.CanInterface() && new(v.Interface().(list.List)).Len() == 0
	case reflect.TypeFor[time.Location]():
		return v.CanInterface() && reflect.DeepEqual(v.Interface(), *time.UTC)
	}
	return false
}

// droppedFieldError returns the error for fld, a field of struct t that has content which the
// encoding library would silently leave out.
func (l *layout) droppedFieldError(t reflect.Type, fld field) *badPart {
	const remedy = `export a field, add marshal and unmarshal methods, or omit it with the tag json:"-"`
	switch {
	case l.promotedFrom != nil:
		return &badPart{steps: []step{{field: fld.name}}, err: fmt.Errorf(
			"would be lost, because the marshaler of the embedded %s encodes the whole struct; give that field a name",
			l.promotedFrom.Name)}
	case fld.hidden:
		bad := &badPart{err: fmt.Errorf(
			`would be lost, because several fields are named %q; rename one with a tag, or omit it with json:"-"`,
			fld.key)}
		if fld.isFallback {
			bad.err = errors.New("would be lost, because another map or raw JSON has the tag option embed; remove one option")
		}

		for n := len(fld.index); n > 0; n-- { // the name alone would denote another field
			bad.addParentStep(step{field: t.FieldByIndex(fld.index[:n]).Name})
		}
		return bad
	case len(l.stored) > 0 && !t.FieldByIndex(fld.index).IsExported():
		return &badPart{
			steps: []step{{field: fld.name}},
			err:   errors.New("would be lost, because the methods of an unexported field cannot be called; export it"),
		}
	case len(l.stored) > 0 && !fld.embedded:
		return &badPart{
			steps: []step{{field: fld.name}},
			err:   fmt.Errorf("would be lost, because %v has no field to embed; remove the tag option embed", fld.typ),
		}
	case len(l.stored) > 0: // t stores other fields; fld is an embedded struct that adds none
		return &badPart{
			steps: []step{{field: fld.name}},
			err:   fmt.Errorf("would be lost, because no field of the embedded %v is stored; %s", fld.typ, remedy),
		}
	}
	return &badPart{
		err: fmt.Errorf("would be lost, because no field of %v is stored, such as %s; %s", t, fld.name, remedy),
	}
}

// hasContent reports whether a value differs from its zero value in more than a lock, a logger,
// a field that its tag omits, or the allocation of an empty map or slice.
func (f *format) hasContent(v reflect.Value) bool {
	switch {
	case isLockOrLogger(v.Type()):
		return false
	case v.Kind() == reflect.Map, v.Kind() == reflect.Slice:
		return v.Len() > 0
	case v.Kind() == reflect.Struct:
		for sf, part := range v.Fields() {
			if _, omitted := f.tagOf(sf); !omitted && f.hasContent(part) {
				return true
			}
		}
		return false
	}
	return !v.IsZero()
}

// tryDecode decodes b as a t.
func (c Codec) tryDecode(b []byte, t reflect.Type) (reflect.Value, error) {
	pointer := reflect.New(t)
	return pointer.Elem(), CatchPanic(func() error { return c.unmarshal(b, pointer.Interface()) })
}

// CatchPanic calls a decoder, and returns its panic as an error. An unmarshaler that is promoted from
// an embedded pointer panics, because that pointer is nil in a new value.
func CatchPanic(decode func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	return decode()
}

// findUndecodable returns the innermost part of v that does not decode on its own. err is the error
// of v. The libraries' errors do not always name the field.
func (c Codec) findUndecodable(v reflect.Value, err error, depth int) *badPart {
	// A value inside an interface is not decoded as its own type, so the error is attributed to the
	// interface.
	l := c.layoutOfValue(v)
	hasDecodableParts := l.marshaler == nil && v.Kind() != reflect.Interface
	if hasDecodableParts && depth < 2*maxPathSteps { // depth also counts pointers, which a path omits
		for s, part := range c.parts(v, l) {
			if !part.CanInterface() || c.shapeOf(part.Type()).alwaysDecodes {
				continue
			}
			if _, err := c.roundTrip(part); err != nil {
				return c.findUndecodable(part, err, depth+1).addParentStep(s)
			}
		}
	}

	remedy := "a type needs both a marshal and an unmarshal method, or neither"
	if v.Kind() == reflect.Interface {
		remedy = `use a concrete type, such as string for an error, or omit it with the tag json:"-"`
	}
	return &badPart{err: fmt.Errorf("could not be read back: %w; %s", err, remedy)}
}

// roundTrip encodes a part on its own, and decodes it.
func (c Codec) roundTrip(part reflect.Value) (reflect.Value, error) {
	b, err := c.marshal(addressable(part).Addr().Interface())
	if err != nil {
		return reflect.Value{}, err
	}
	return c.tryDecode(b, part.Type())
}

// addressable returns v, or a copy if v has no address.
func addressable(v reflect.Value) reflect.Value {
	if v.CanAddr() {
		return v
	}
	return shallowCopy(v)
}

func shallowCopy(v reflect.Value) reflect.Value {
	copied := reflect.New(v.Type()).Elem()
	copied.Set(v)
	return copied
}
