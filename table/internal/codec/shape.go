package codec

import (
	"cmp"
	"encoding/json"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"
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
	// ruleOf returns how the library treats a struct field.
	ruleOf func(*format, reflect.StructField) (fieldRole, naming)
	// resolve decides between the fields of struct t that share a name; nil means resolveJSONNames.
	// hidden are those that do not read back.
	resolve func(t reflect.Type, fields []field) (stored, hidden []field)
	// checksOf returns further checks for the values of a struct without a marshaler; may be nil.
	checksOf func(t reflect.Type, stored []field) []structCheck
	// former describes the names that an older version of the library wrote; may be nil.
	former *format
	// syntax is how the library writes objects and arrays.
	syntax *syntax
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
	// writesScalar means that the method's output is stored as one string, so it has no fields.
	writesScalar bool
}

// shape is how a format stores one type.
type shape struct {
	// alwaysSafe means that every value of the type decodes again and loses no content, so
	// Codec.Encode can skip its checks.
	alwaysSafe bool
	// alwaysDecodes means that every value decodes again, although it may lose content.
	alwaysDecodes bool
	// holds are the contents that a value can have.
	holds contents
	// fields are those that the library stores of a struct, or would without the struct's marshaler.
	// They do not include a fallback.
	fields []field
	// entryType is the element type of the struct's fallback, if that is a map.
	entryType reflect.Type
	// formerNames are the names that only older rows have for those fields; see jsonformer.go.
	formerNames map[string]formerName
	// holdsFormerNames means that the type or one of its parts has former names.
	holdsFormerNames bool
	// byValue and byPointer are the layouts of a value without and with an address.
	byValue, byPointer layout
}

// layout describes which parts of a value are stored.
type layout struct {
	marshaler    *marshaler           // nil unless a method encodes the value
	promotedFrom *reflect.StructField // the embedded field from which that method is promoted, if any
	origin       []field              // that field again, with its whole index path
	stored       []field              // of a struct without a marshaler
	dropped      []field              // fields that are silently not stored; content in one is refused
	checks       []structCheck
}

// structCheck returns a part of struct v that would be lost, or nil.
type structCheck func(c Codec, v reflect.Value) *badPart

// written returns the fields of a struct that are encoded: by the library, or by the marshaler that
// the struct inherits from one of them.
func (l *layout) written() []field {
	if l.origin != nil {
		return l.origin
	}
	return l.stored
}

// mayHaveFields reports whether the encoding of a t can have fields of its own.
func (l *layout) mayHaveFields(t reflect.Type) bool {
	if l.marshaler == nil {
		return t.Kind() == reflect.Struct
	}
	return l.isOpaque() && !l.marshaler.writesScalar && contentsOf(t) != rawJSON
}

// isOpaque reports whether a type's own method encodes its values.
func (l *layout) isOpaque() bool { return l.marshaler != nil && l.origin == nil }

// field is a field of a struct, or of a struct that is embedded in it.
type field struct {
	name     string
	index    []int
	typ      reflect.Type
	embedded bool
	hidden   bool // by another field with the same key

	naming
}

func (fld field) isFallbackField() bool { return fld.isFallback }

// fieldRole is what a library does with a struct field.
type fieldRole int

const (
	ignoredField     fieldRole = iota // unexported, or omitted by its tag
	storedField                       // written as its naming says
	inlinedField                      // a struct whose fields count as those of its parent
	unreachableField                  // skipped, since reflection cannot call the methods of an unexported field
)

// naming is how a stored field appears in the encoding.
type naming struct {
	key       string // the name in the encoding
	tagged    bool   // a tag gives that name
	quoted    bool   // the tag has the option "string"
	omitEmpty bool
	exactCase bool // a JSON name in another case does not match
	// isFallback means that the field is a map or raw JSON with the option "embed". It has no key, and
	// holds all members that match no other field.
	isFallback bool
}

// shapeOf returns how the format stores t. The result is cached.
func (f *format) shapeOf(t reflect.Type) *shape {
	cached, _ := f.shapes.Load(t)
	if s, ok := cached.(*shape); ok {
		return s
	}

	s := &shape{alwaysSafe: true, alwaysDecodes: true, byPointer: f.layoutOf(t, reflect.PointerTo(t))}
	f.survey(s, t, map[reflect.Type]bool{})
	s.alwaysSafe = s.alwaysSafe && s.alwaysDecodes

	s.byValue = s.byPointer
	if f.needsAddress {
		s.byValue = f.layoutOf(t, t)
	}

	if t.Kind() == reflect.Struct {
		fields, _ := f.fieldsOf(t)
		s.fields, _ = f.resolveNames(t, fields)
	}
	if i := slices.IndexFunc(s.fields, field.isFallbackField); i >= 0 {
		if fallback := Indirect(s.fields[i].typ); fallback.Kind() == reflect.Map {
			s.entryType = fallback.Elem()
		}
		s.fields = slices.Delete(s.fields, i, i+1)
	}

	s.holdsFormerNames = f.former != nil && f.reachesFormerNames(t, map[reflect.Type]bool{})
	if s.holdsFormerNames && t.Kind() == reflect.Struct {
		s.formerNames = f.formerNamesOf(t, s.fields)
	}

	f.shapes.Store(t, s)
	return s
}

// survey records in s what a value with a part of type t can hold, and whether it needs checks. seen
// holds the types visited so far, which stops the recursion in a recursive type.
func (f *format) survey(s *shape, t reflect.Type, seen map[reflect.Type]bool) {
	if seen[t] {
		return
	}
	seen[t] = true

	l := f.layoutOf(t, reflect.PointerTo(t))
	s.holds |= contentsOf(t)
	if t == timeType {
		return
	}

	if l.mayHaveFields(t) {
		s.holds |= namedFields
	}
	if len(l.dropped) > 0 || len(l.checks) > 0 {
		s.alwaysSafe = false
	}
	if l.marshaler != nil || slices.ContainsFunc(f.unmarshalers, reflect.PointerTo(t).Implements) {
		s.alwaysDecodes = false
	}
	if l.isOpaque() {
		return
	}

	switch t.Kind() {
	case reflect.Map:
		f.survey(s, t.Key(), seen)
		f.survey(s, t.Elem(), seen)
	case reflect.Pointer, reflect.Slice, reflect.Array:
		f.survey(s, t.Elem(), seen)
	case reflect.Struct:
		for _, fld := range l.written() {
			s.alwaysDecodes = s.alwaysDecodes && !behindUnexportedPointer(t, fld)
			f.survey(s, fld.typ, seen)
		}
	default:
		s.alwaysDecodes = s.alwaysDecodes && isScalar(t)
	}
}

// contents is a set of the kinds of parts that need special care.
type contents uint8

const (
	otherParts contents = 1 << iota
	interfaces          // they can hold all other kinds
	times
	rawJSON     // json.RawMessage, and types like it
	namedFields // another version of the type can have more of them

	allParts = ^contents(0)
)

// contentsOf returns the kind of part that a t is.
func contentsOf(t reflect.Type) contents {
	switch {
	case t == timeType:
		return times
	case t.Kind() == reflect.Interface:
		return interfaces
	case IsBytes(t) && implements[json.Marshaler](t):
		return rawJSON
	}
	return otherParts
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

	fields, emptyEmbeds := f.fieldsOf(t)
	switch {
	case l.marshaler != nil:
		if origin := l.marshaler.origin(t); len(origin) > 0 {
			// The method is promoted from an embedded field, so it stores nothing outside that field.
			l.promotedFrom = new(t.FieldByIndex(origin))
			l.origin = []field{{name: l.promotedFrom.Name, index: origin, typ: l.promotedFrom.Type}}
			overlapsOrigin := func(fld field) bool {
				n := min(len(fld.index), len(origin))
				return slices.Equal(fld.index[:n], origin[:n])
			}
			l.dropped = slices.DeleteFunc(slices.Concat(fields, emptyEmbeds), overlapsOrigin)
		}
	case len(fields) > 0:
		l.stored, l.dropped = f.resolveNames(t, fields)
		l.dropped = append(l.dropped, emptyEmbeds...)
		if f.checksOf != nil {
			l.checks = f.checksOf(t, l.stored)
		}
	default: // the library stores no field at all
		l.dropped = f.unstoredFields(t)
	}
	return l
}

// fieldsOf returns the fields of a struct that the library stores unless their names collide, with
// embedded structs inlined. It also returns the embedded structs that contribute no field
// although they are data.
func (f *format) fieldsOf(t reflect.Type) (stored, emptyEmbeds []field) {
	// collect visits the fields of t. path is the index path to t, and outer lists t and the structs
	// that embed it.
	var collect func(t reflect.Type, path []int, outer []reflect.Type)
	collect = func(t reflect.Type, path []int, outer []reflect.Type) {
		for sf := range t.Fields() {
			role, n := f.ruleOf(f, sf)
			fld := field{
				name:     sf.Name,
				index:    slices.Concat(path, sf.Index),
				typ:      sf.Type,
				embedded: sf.Anonymous,
				naming:   n,
			}
			inner := Indirect(sf.Type)

			switch {
			case role == storedField:
				stored = append(stored, fld)
			case role == unreachableField:
				emptyEmbeds = append(emptyEmbeds, fld)
			case role == inlinedField && !slices.Contains(outer, inner): // unless the struct embeds itself
				before := len(stored) + len(emptyEmbeds)
				collect(inner, fld.index, append(outer, inner))

				addedNothing := len(stored)+len(emptyEmbeds) == before
				isData := !sf.Anonymous || sf.IsExported() && f.isOpaqueData(inner)
				if addedNothing && isData && len(f.unstoredFields(inner)) > 0 {
					emptyEmbeds = append(emptyEmbeds, fld)
				}
			}
		}
	}

	collect(t, nil, []reflect.Type{t})
	return stored, emptyEmbeds
}

// plainRuleOf returns how a library treats a field, if its tags are a name and a list of options.
func plainRuleOf(f *format, sf reflect.StructField) (fieldRole, naming) {
	name, omitted := f.tagOf(sf)
	embedsStruct := sf.Anonymous && Indirect(sf.Type).Kind() == reflect.Struct

	switch {
	case omitted, !sf.IsExported() && !embedsStruct:
		return ignoredField, naming{}
	case embedsStruct && name == "":
		return inlinedField, naming{}
	}
	return storedField, naming{key: cmp.Or(name, sf.Name), tagged: name != "", omitEmpty: f.hasOption(sf, "omitempty")}
}

// resolveNames decides between the fields of struct t that share a name.
func (f *format) resolveNames(t reflect.Type, fields []field) (stored, hidden []field) {
	if f.resolve != nil {
		stored, hidden = f.resolve(t, fields)
	} else {
		stored, hidden = resolveJSONNames(fields)
	}

	for i := range hidden {
		hidden[i].hidden = true
	}
	return stored, hidden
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

// resolveJSONNames follows makeStructFields in encoding/json/v2. Of the fields with one name, the
// least deeply embedded one is stored, and then the one that a tag names. In a tie, none is. The same
// holds among fallbacks, whose names are empty.
func resolveJSONNames(fields []field) (stored, hidden []field) {
	for _, fld := range fields {
		hides := func(other field) bool {
			if other.key != fld.key || slices.Equal(other.index, fld.index) {
				return false
			}
			return len(other.index) < len(fld.index) ||
				len(other.index) == len(fld.index) && (other.tagged || !fld.tagged)
		}

		if slices.ContainsFunc(fields, hides) {
			hidden = append(hidden, fld)
		} else {
			stored = append(stored, fld)
		}
	}
	return stored, hidden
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
	tag := f.wholeTag(sf)
	name, _, _ = strings.Cut(tag, ",")
	return name, tag == "-"
}

// hasOption reports whether a field's tag has an option, such as "omitempty".
func (f *format) hasOption(sf reflect.StructField, option string) bool {
	return slices.Contains(strings.Split(f.wholeTag(sf), ",")[1:], option)
}

func (f *format) wholeTag(sf reflect.StructField) string {
	for _, key := range f.tags {
		if tag := sf.Tag.Get(key); tag != "" {
			return tag
		}
	}
	return ""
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
				queue = append(queue, field{index: slices.Concat(fld.index, sf.Index), typ: Indirect(sf.Type)})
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

var timeType = reflect.TypeFor[time.Time]()

// Indirect returns the type that t points to, or t if that is not a pointer.
func Indirect(t reflect.Type) reflect.Type {
	if t.Kind() == reflect.Pointer {
		return t.Elem()
	}
	return t
}

// isLockOrLogger reports whether a type is a mutex or the like, or an opaque logger of any
// library. Their state is not content.
func isLockOrLogger(t reflect.Type) bool {
	t = Indirect(t)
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

// IsBytes reports whether t is a slice or an array of bytes.
func IsBytes(t reflect.Type) bool {
	return (t.Kind() == reflect.Slice || t.Kind() == reflect.Array) && t.Elem().Kind() == reflect.Uint8
}
