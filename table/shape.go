package table

import (
	"cmp"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
)

// This file describes how an encoding library treats a Go type. check.go applies that to values.

// format describes the rules of one encoding library.
type format struct {
	name string
	// tags are the struct tags that name or omit a field. The first that a field has applies.
	tags []string
	// marshalers are the methods by which a type encodes itself, in order of precedence.
	marshalers []marshaler
	// unmarshalers are interfaces by which a type may decode itself without encoding itself.
	unmarshalers []reflect.Type
	// needsAddress means that a pointer method is not called for a value without an address, such
	// as one in a map.
	needsAddress bool
	// skips reports whether the library silently leaves out an exported or embedded field; may be nil.
	skips func(reflect.StructField) bool
	// resolve returns the stored ones among fields whose names may collide; nil means withoutShadowed.
	resolve func(fields []field, keys []string) []field
	// forKeys means that an embedded struct is never run-time state, since it tells keys apart.
	forKeys bool
	// bypass ends each refusal, and says how to store the value anyway; may be empty.
	bypass string

	shapes sync.Map // of *shape, by reflect.Type
}

// marshaler is an interface with an encoding method.
type marshaler struct {
	iface reflect.Type
	// method calls MethodByName with a constant. With a variable, the linker would have to keep all
	// methods of all types in the user's program.
	method func(reflect.Type) (reflect.Method, bool)
}

// shape is how a format stores one type.
type shape struct {
	// alwaysSafe means that every value of the type decodes again and loses no content, so
	// valueCodec.encode can skip its checks.
	alwaysSafe bool
	// byValue and byPointer are the layouts of a value without and with an address.
	byValue, byPointer layout
}

// layout describes which parts of a value are stored.
type layout struct {
	marshaler    *marshaler           // nil unless a method encodes the value
	promotedFrom *reflect.StructField // the embedded field from which that method is promoted, if any
	stored       []field              // of a struct without a marshaler
	dropped      []field              // fields that are silently not stored; content in one is refused
}

// field is a field of a struct, or of a struct that is embedded in it.
type field struct {
	name     string
	index    []int
	typ      reflect.Type
	embedded bool
}

// shapeOf returns how the format stores t. The result is cached.
func (f *format) shapeOf(t reflect.Type) *shape {
	cached, _ := f.shapes.Load(t)
	if s, ok := cached.(*shape); ok {
		return s
	}

	s := &shape{alwaysSafe: f.isAlwaysSafe(t, map[reflect.Type]bool{}), byPointer: f.layoutOf(t, reflect.PointerTo(t))}
	s.byValue = s.byPointer
	if f.needsAddress {
		s.byValue = f.layoutOf(t, t)
	}

	f.shapes.Store(t, s)
	return s
}

// isAlwaysSafe reports whether every value of t decodes again without losing content. seen holds
// the types visited so far, which stops the recursion in a recursive type.
func (f *format) isAlwaysSafe(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] || t == timeType {
		return true
	}
	seen[t] = true

	l := f.layoutOf(t, reflect.PointerTo(t))
	if l.marshaler != nil || len(l.dropped) > 0 ||
		slices.ContainsFunc(f.unmarshalers, reflect.PointerTo(t).Implements) {
		return false
	}

	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return f.isAlwaysSafe(t.Elem(), seen)
	case reflect.Map:
		return f.isAlwaysSafe(t.Key(), seen) && f.isAlwaysSafe(t.Elem(), seen)
	case reflect.Struct:
		needsCheck := func(fld field) bool { return behindUnexportedPointer(t, fld) || !f.isAlwaysSafe(fld.typ, seen) }
		return !slices.ContainsFunc(l.stored, needsCheck)
	}
	return isScalar(t)
}

// behindUnexportedPointer reports whether a field is promoted through an unexported pointer, which
// a decoder cannot allocate.
func behindUnexportedPointer(t reflect.Type, fld field) bool {
	for n := range fld.index {
		if sf := t.FieldByIndex(fld.index[:n+1]); !sf.IsExported() && sf.Type.Kind() == reflect.Pointer {
			return true
		}
	}
	return false
}

// layoutOf returns how the library encodes t: by which marshaler or which fields, and which fields
// it silently drops. receiver is t or *t, whichever provides the methods that the library can call.
func (f *format) layoutOf(t, receiver reflect.Type) (l layout) {
	if t.Kind() == reflect.Pointer || t.Kind() == reflect.Interface {
		return l // the methods belong to the value that it holds
	}
	if i := slices.IndexFunc(f.marshalers, func(m marshaler) bool { return receiver.Implements(m.iface) }); i >= 0 {
		l.marshaler = &f.marshalers[i]
	}
	if t.Kind() != reflect.Struct {
		return l
	}

	stored, emptyEmbeds := f.fieldsOf(t)
	switch {
	case l.marshaler != nil:
		if origin := l.marshaler.origin(t); len(origin) > 0 {
			// The method is promoted from an embedded field, so it stores nothing outside that field.
			l.promotedFrom = new(t.FieldByIndex(origin))
			overlapsOrigin := func(fld field) bool {
				n := min(len(fld.index), len(origin))
				return slices.Equal(fld.index[:n], origin[:n])
			}
			l.dropped = slices.DeleteFunc(slices.Concat(stored, emptyEmbeds), overlapsOrigin)
		}
	case len(stored) > 0:
		l.stored = stored
		l.dropped = emptyEmbeds
	default: // the library stores no field at all
		l.dropped = f.unstoredFields(t)
	}
	return l
}

// fieldsOf returns the fields of a struct that the library stores, with embedded structs inlined,
// and the exported embedded structs that contribute no field although they are data.
func (f *format) fieldsOf(t reflect.Type) (stored, emptyEmbeds []field) {
	var keys []string // keys[i] is the name under which stored[i] is encoded
	// collect visits the fields of t. path is the index path to t, and outer lists t and the structs
	// that embed it.
	var collect func(t reflect.Type, path []int, outer []reflect.Type)
	collect = func(t reflect.Type, path []int, outer []reflect.Type) {
		for sf := range t.Fields() {
			tagName, omitted := f.tagOf(sf)
			fld := field{name: sf.Name, index: slices.Concat(path, sf.Index), typ: sf.Type, embedded: sf.Anonymous}
			inner := indirect(sf.Type)
			embedsStruct := sf.Anonymous && inner.Kind() == reflect.Struct

			switch {
			case omitted, !sf.IsExported() && !embedsStruct, f.skips != nil && f.skips(sf):
				// The library ignores the field.
			case !embedsStruct || tagName != "": // an embedded struct with a tag name is not inlined
				stored = append(stored, fld)
				keys = append(keys, cmp.Or(tagName, sf.Name))
			case !slices.Contains(outer, inner): // inline the struct, unless it embeds itself
				before := len(stored) + len(emptyEmbeds)
				collect(inner, fld.index, append(outer, inner))
				addedNothing := len(stored)+len(emptyEmbeds) == before
				if addedNothing && sf.IsExported() && f.isOpaqueData(inner) && len(f.unstoredFields(inner)) > 0 {
					emptyEmbeds = append(emptyEmbeds, fld)
				}
			}
		}
	}

	collect(t, nil, []reflect.Type{t})
	if f.resolve != nil {
		return f.resolve(stored, keys), emptyEmbeds
	}
	return withoutShadowed(stored, keys), emptyEmbeds
}

// isOpaqueData reports whether an embedded struct without stored fields is data, not run-time
// state. It is data if it has a marshaler of any format, is defined from a struct of another
// package, such as "type Day time.Time", or embeds such a type.
func (f *format) isOpaqueData(t reflect.Type) bool {
	for sf := range t.Fields() {
		isForeign := !sf.IsExported() && sf.PkgPath != t.PkgPath()
		if isForeign || sf.Anonymous && sf.Type.Kind() == reflect.Struct && f.isOpaqueData(sf.Type) {
			return true
		}
	}

	has := func(m marshaler) bool { return reflect.PointerTo(t).Implements(m.iface) }
	return f.forKeys || has(textMarshaler) || has(jsonMarshaler) || slices.ContainsFunc(f.marshalers, has)
}

// withoutShadowed removes each field that is shadowed by a less deeply embedded field with the same
// encoded name. keys[i] is the encoded name of fields[i].
func withoutShadowed(fields []field, keys []string) (visible []field) {
	minDepth := map[string]int{}
	for i, fld := range fields {
		if depth, known := minDepth[keys[i]]; !known || len(fld.index) < depth {
			minDepth[keys[i]] = len(fld.index)
		}
	}

	for i, fld := range fields {
		if len(fld.index) == minDepth[keys[i]] {
			visible = append(visible, fld)
		}
	}
	return visible
}

// unstoredFields is for a struct of which the library stores no field. It returns the fields whose
// content would be lost: all except run-time state, zero-size fields and fields that a tag omits.
func (f *format) unstoredFields(t reflect.Type) (fields []field) {
	if isLockOrLogger(t) {
		return nil
	}

	for sf := range t.Fields() {
		if _, omitted := f.tagOf(sf); !omitted && !isLockOrLogger(sf.Type) &&
			!isProtobufState(t, sf) && sf.Type.Size() > 0 {
			fields = append(fields, field{name: sf.Name, index: sf.Index, typ: sf.Type, embedded: sf.Anonymous})
		}
	}
	return fields
}

// tagOf returns the name in a field's tag, and whether the tag omits the field.
func (f *format) tagOf(sf reflect.StructField) (name string, omitted bool) {
	for _, key := range f.tags {
		if tag := sf.Tag.Get(key); tag != "" {
			name, _, _ = strings.Cut(tag, ",")
			return name, tag == "-"
		}
	}
	return "", false
}

// origin returns the index path of the embedded field from which struct t gets m's marshal method.
// It is empty if the struct declares the method itself.
func (m *marshaler) origin(t reflect.Type) []int {
	seen := map[reflect.Type]bool{}
	for queue := []field{{typ: t}}; len(queue) > 0; queue = queue[1:] { // breadth first, as in Go's method promotion
		fld := queue[0]
		if m.declaredBy(fld.typ) {
			return fld.index
		}

		if fld.typ.Kind() != reflect.Struct || seen[fld.typ] {
			continue
		}
		seen[fld.typ] = true
		for sf := range fld.typ.Fields() {
			if sf.Anonymous {
				queue = append(queue, field{index: slices.Concat(fld.index, sf.Index), typ: indirect(sf.Type)})
			}
		}
	}
	return nil
}

// declaredBy reports whether t has the method, and not by promotion. Package reflect cannot tell,
// but a promoted method is a wrapper that the compiler has generated, without a source file.
func (m *marshaler) declaredBy(t reflect.Type) bool {
	if t.Kind() == reflect.Interface {
		return t.Implements(m.iface)
	}
	return slices.ContainsFunc([]reflect.Type{t, reflect.PointerTo(t)}, func(receiver reflect.Type) bool {
		method, ok := m.method(receiver)
		if !ok {
			return false
		}

		pc := method.Func.Pointer()
		fn := runtime.FuncForPC(pc)
		if fn == nil {
			return true
		}
		file, _ := fn.FileLine(pc)
		return file != "<autogenerated>"
	})
}

func indirect(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

// isLockOrLogger reports whether a type is a mutex or the like, or an opaque logger of any
// library. Their state is not content.
func isLockOrLogger(t reflect.Type) bool {
	t = indirect(t)
	if t.Kind() == reflect.Struct && t.Name() == "Logger" {
		return !slices.ContainsFunc(reflect.VisibleFields(t), reflect.StructField.IsExported)
	}
	return t.PkgPath() == "sync" && t != reflect.TypeFor[sync.Map]()
}

// isProtobufState reports whether sf is one of the fields that protoc adds to each message. Other
// unexported fields of a message are content, as in protobuf's opaque API.
func isProtobufState(t reflect.Type, sf reflect.StructField) bool {
	return slices.Contains([]string{"state", "sizeCache", "unknownFields"}, sf.Name) &&
		implements[interface{ ProtoMessage() }](t)
}

// isScalar reports whether t is a boolean, a number or a string.
func isScalar(t reflect.Type) bool {
	return t.Kind() <= reflect.Complex128 || t.Kind() == reflect.String
}
