package codec

import (
	"encoding/json"
	"encoding/json/jsontext"
	"reflect"
	"regexp"
	"slices"
)

// Go 1.26 ignored a tag's name that had a character such as °, and used the field's Go name. This
// file translates the rows of such programs before they are decoded or rewritten:
//
//	Temp int `json:"temp_°C"`    {"Temp":21} becomes {"temp_°C":21}
//	Position `json:"pos°"`       {"Lat":1}   becomes {"pos°":{"Lat":1}}, since it was inlined

// validInGo126 matches the names that isValidTag accepts, in Go 1.26's encoding/json/encode.go.
var validInGo126 = regexp.MustCompile(`^[\pL\p{Nd}!#$%&()*+\-./:;<=>?@\[\]^_{|}~ ]*$`)

// go126Format describes which names Go 1.26 gave to fields.
var go126Format = &format{
	tags: []string{"json"},
	ruleOf: func(f *format, sf reflect.StructField) (fieldRole, naming) {
		if name, _ := f.tagOf(sf); !validInGo126.MatchString(name) {
			sf.Tag = ""
		}
		return plainRuleOf(f, sf)
	},
}

// formerName says where a member that an older program wrote belongs now.
type formerName struct {
	field
	wasInlined bool // the member is not the field's value, but a member of that
}

// formerNamesOf returns the names that the fields of struct t had, and that none has now.
func (f *format) formerNamesOf(t reflect.Type, fields []field) map[string]formerName {
	all, _ := f.former.fieldsOf(t)
	formerFields, _ := f.former.resolveNames(t, all)

	names := map[string]formerName{}
	for _, old := range formerFields {
		hasName := func(fld field) bool { return fld.key == old.key }
		contains := func(fld field) bool {
			return !fld.isFallback && slices.Equal(fld.index, old.index[:min(len(fld.index), len(old.index))])
		}

		if i := slices.IndexFunc(fields, contains); i >= 0 && !slices.ContainsFunc(fields, hasName) {
			names[old.key] = formerName{field: fields[i], wasInlined: len(fields[i].index) < len(old.index)}
		}
	}
	return names
}

// reachesFormerNames reports whether t or one of its parts has a former name. Unlike survey, it
// includes the fields of a type with a marshaler. seen holds the types visited so far.
func (f *format) reachesFormerNames(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true

	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return f.reachesFormerNames(t.Elem(), seen)
	case reflect.Struct:
		all, _ := f.fieldsOf(t)
		fields, _ := f.resolveNames(t, all)
		return len(f.formerNamesOf(t, fields)) > 0 ||
			slices.ContainsFunc(fields, func(fld field) bool { return f.reachesFormerNames(fld.typ, seen) })
	}
	return false
}

// withCurrentNames returns the encoding b of a t, with its former names translated.
func (f *format) withCurrentNames(b []byte, t reflect.Type) []byte {
	if !f.shapeOf(t).holdsFormerNames || !json.Valid(b) { // the decoder reports invalid input
		return b
	}

	translated, _ := translator{format: f}.translate(b, t)
	return translated
}

// translator replaces former names in valid JSON.
type translator struct {
	*format
	inMarshaler bool // a type's own method has written the input
}

// translate returns b itself if it has no former name. t is nil for a member without a field.
func (tr translator) translate(b []byte, t reflect.Type) (_ []byte, changed bool) {
	h := tr.holderOf(t)
	if h.typ == nil || !h.shape.holdsFormerNames {
		return b, false
	}
	if h.shape.byPointer.isOpaque() && !tr.inMarshaler {
		return tr.translateOpaque(b, h.typ)
	}

	n, _ := splitJSON(b)
	changed = h.shape.replaceFormerNames(&n)

	for i, m := range n.members {
		value, valueChanged := tr.translate(m.value, h.decodedType(m.name))
		n.members[i].value = value
		changed = changed || valueChanged
	}

	if !changed {
		return b, false
	}
	return joinJSON(n), true
}

// translateOpaque is translate for a type with its own marshaler. Most leave the names to
// encoding/json. One that still writes a former name has chosen it, and expects to read it.
func (tr translator) translateOpaque(b []byte, t reflect.Type) (_ []byte, changed bool) {
	tr.inMarshaler = true
	translated, changed := tr.translate(b, t)
	if !changed {
		return b, false
	}

	plain := Codec{marshal: json.Marshal, unmarshal: json.Unmarshal}
	if decoded, err := plain.tryDecode(b, t); err == nil {
		if _, stillWrites := tr.translate(plain.reencode(decoded.Addr().Interface()), t); stillWrites {
			return b, false
		}
	}
	return translated, true
}

// decodedType returns the type into which a member or an element decodes by default, or nil.
func (h holder) decodedType(name string) reflect.Type {
	if h.typ.Kind() != reflect.Struct {
		return h.typ.Elem()
	}
	if fld, ok := h.shape.fieldFor(name); ok {
		return fld.typ
	}
	return h.shape.entryType
}

// replaceFormerNames moves each member with a former name to its field. If that field is present,
// it drops the member, which would otherwise count again once the field is omitted.
func (s *shape) replaceFormerNames(n *node) (changed bool) {
	moved := map[string][]member{} // by the field's key
	n.members = slices.DeleteFunc(n.members, func(m member) bool {
		former, isFormer := s.formerNames[m.name]
		if isFormer {
			moved[former.key] = append(moved[former.key], m)
		}
		return isFormer
	})

	for _, fld := range s.fields {
		isPresent := func(m member) bool {
			target, _ := s.fieldFor(m.name)
			return target.key == fld.key
		}
		members := moved[fld.key]
		if members == nil || slices.ContainsFunc(n.members, isPresent) {
			continue
		}

		last := members[len(members)-1] // of duplicate names, the last one counts
		if s.formerNames[last.name].wasInlined {
			last.value = joinJSON(node{kind: object, members: members})
		}
		key, _ := jsontext.AppendQuote(nil, fld.key) // it is valid UTF-8
		n.members = append(n.members, member{name: fld.key, key: key, value: last.value})
	}
	return len(moved) > 0
}
