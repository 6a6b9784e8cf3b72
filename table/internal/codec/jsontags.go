package codec

import (
	"cmp"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// This file has the rules of struct tags in Go 1.27, from parseFieldOptions and makeStructFields in
// encoding/json/v2/fields.go. TestFieldsMatchEncodingJSON fails if another version differs.

// identifier is what the library keeps of an option or of a malformed name: "omitzero" of "omitzero;".
var identifier = regexp.MustCompile(`^[\pL_][\pL\pN_]*`)

// parseJSONTag parses a tag such as "id,omitzero,case:strict".
func parseJSONTag(tag string) (name string, options map[string]bool) {
	words := strings.Split(tag, ",")

	name = string([]rune(words[0])) // replaces invalid UTF-8
	if strings.ContainsAny(name, "\\'\"`") {
		name = identifier.FindString(name)
	}

	options = map[string]bool{}
	for _, word := range words[1:] {
		if value, isCase := strings.CutPrefix(word, "case:"); isCase {
			options["case:"+identifier.FindString(value)] = true
		} else {
			options[identifier.FindString(word)] = true
		}
	}
	return name, options
}

// jsonRuleOf returns how encoding/json treats a field.
func jsonRuleOf(_ *format, sf reflect.StructField) (fieldRole, naming) {
	tag := sf.Tag.Get("json")
	name, options := parseJSONTag(tag)

	inner := sf.Type
	if inner.Name() == "" {
		inner = Indirect(inner)
	}
	isStruct := inner.Kind() == reflect.Struct
	isAnonymousStruct := sf.Anonymous && isStruct
	embeds := name == "" && (options["embed"] || isAnonymousStruct)

	switch {
	case tag == "-", !sf.IsExported() && !isAnonymousStruct:
		return ignoredField, naming{}
	case embeds && isStruct:
		return inlinedField, naming{}
	case embeds && canBeFallback(inner):
		return storedField, naming{isFallback: true}
	case embeds: // the library then disregards all options
		return storedField, naming{key: sf.Name}
	case !sf.IsExported() && (hasJSONMethod(inner) || options["omitzero"] && implements[zeroer](inner)):
		return unreachableField, naming{}
	}

	return storedField, naming{
		key:       cmp.Or(name, sf.Name),
		tagged:    name != "",
		quoted:    options["string"],
		omitEmpty: options["omitempty"],
		exactCase: options["case:strict"] && !options["case:ignore"],
	}
}

var rawJSONType = reflect.TypeFor[jsontext.Value]()

func canBeFallback(t reflect.Type) bool {
	return t == rawJSONType || t.Kind() == reflect.Map && t.Key().Kind() == reflect.String && !hasJSONMethod(t.Key())
}

func hasJSONMethod(t reflect.Type) bool {
	has := reflect.PointerTo(t).Implements
	return slices.ContainsFunc(jsonUnmarshalers, has) ||
		slices.ContainsFunc(jsonMarshalers, func(m marshaler) bool { return has(m.iface) })
}

// matches reports whether encoding/json can decode a member with that name into the field.
func (n naming) matches(name string) bool {
	return n.key == name || !n.exactCase && strings.EqualFold(n.key, name)
}

// jsonChecksOf returns the checks that the values of a struct need.
func jsonChecksOf(_ reflect.Type, stored []field) []structCheck {
	if i := slices.IndexFunc(stored, field.isFallbackField); i >= 0 {
		return []structCheck{stored[i].checkFallback}
	}
	return nil
}

// checkFallback refuses an entry of an embedded map that would read back as a field of the parent.
func (fld field) checkFallback(c Codec, parent reflect.Value) *badPart {
	v, _ := parent.FieldByIndexErr(fld.index) // invalid behind a nil embedded pointer
	v = reflect.Indirect(v)
	if !v.IsValid() || v.Len() == 0 {
		return nil
	}

	if v.Type() != rawJSONType && hasJSONMethod(v.Type()) {
		return &badPart{
			steps: []step{{field: fld.name}},
			err:   errors.New("has marshal or unmarshal methods, which the tag option embed bypasses; remove that option"),
		}
	}

	s := c.shapeOf(parent.Type())
	for _, name := range entryNames(v) {
		owner, isTaken := s.fieldFor(name)
		if former, isFormer := s.formerNames[name]; isFormer {
			owner, isTaken = former.field, true
		}

		if isTaken {
			return &badPart{
				steps: []step{{key: reflect.ValueOf(name)}, {field: fld.name}},
				err:   fmt.Errorf("would overwrite the field %s; rename the entry, or remove the tag option embed", owner.name),
			}
		}
	}
	return nil
}

// entryNames returns the keys of a map, or the names in a raw JSON object.
func entryNames(v reflect.Value) (names []string) {
	if v.Kind() == reflect.Map {
		for key := range v.Seq() {
			names = append(names, key.String())
		}
		return names
	}

	n, _ := splitJSON(v.Bytes()) // the encoder has accepted it
	for _, m := range n.members {
		names = append(names, m.name)
	}
	return names
}

// fieldFor returns a field of a struct into which a JSON member with that name can decode.
func (s *shape) fieldFor(name string) (field, bool) {
	i := slices.IndexFunc(s.fields, func(fld field) bool { return fld.key == name })
	if i < 0 {
		i = slices.IndexFunc(s.fields, func(fld field) bool { return fld.matches(name) })
	}

	if i < 0 {
		return field{}, false
	}
	return s.fields[i], true
}
