package codec

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"unicode/utf8"

	gomsgpack "github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// This file takes encoded values apart and puts them together, one level at a time, for surplus.go.

// syntax is how a format writes objects and arrays.
type syntax struct {
	// split returns the members of an object or an array. Any other input is a scalar.
	split func(b []byte) (node, error)
	join  func(node) []byte

	foldsCase     bool // a name matches a field in any case
	roundsNumbers bool // a number in an interface decodes as a float64
	shufflesMaps  bool // a map's entries are written in random order
}

// node is the outermost level of an encoded value.
type node struct {
	kind    nodeKind
	members []member
}

type nodeKind int

const (
	scalar nodeKind = iota
	object          // in MessagePack, a map
	array
)

// member is a member of an object, or an element of an array.
type member struct {
	name       string // the decoded key
	key, value []byte // as encoded
}

var errMalformed = errors.New("the encoding is malformed")

var jsonSyntax = syntax{split: splitJSON, join: joinJSON, foldsCase: true, roundsNumbers: true}

// splitJSON splits input such as {"a": 1, "b": [2]}. It checks no more than it needs to: a decoder
// has accepted the input.
func splitJSON(b []byte) (n node, err error) {
	b = bytes.TrimSpace(b)
	switch {
	case len(b) >= 2 && b[0] == '{':
		n.kind = object
	case len(b) >= 2 && b[0] == '[':
		n.kind = array
	default:
		return n, nil
	}

	for rest := bytes.TrimSpace(b[1 : len(b)-1]); len(rest) > 0; {
		var m member
		if n.kind == object {
			m.key, rest = cutJSON(rest, ':')
			if m.name, err = jsonName(m.key); err != nil {
				return n, err
			}
		}

		m.value, rest = cutJSON(rest, ',')
		n.members = append(n.members, m)
	}
	return n, nil
}

// cutJSON cuts b at the first separator that is outside all strings, objects and arrays.
func cutJSON(b []byte, separator byte) (before, after []byte) {
	depth, inString := 0, false
	for i := 0; i < len(b); i++ {
		switch c := b[i]; {
		case c == '"':
			inString = !inString
		case c == '\\':
			i++
		case inString:
		case c == '{', c == '[':
			depth++
		case c == '}', c == ']':
			depth--
		case c == separator && depth == 0:
			return bytes.TrimSpace(b[:i]), b[i+1:]
		}
	}
	return bytes.TrimSpace(b), nil
}

func jsonName(key []byte) (string, error) {
	if len(key) >= 2 && bytes.IndexByte(key, '\\') < 0 && utf8.Valid(key) {
		return string(key[1 : len(key)-1]), nil
	}

	var name string
	err := json.Unmarshal(key, &name)
	return name, err
}

func joinJSON(n node) []byte {
	brackets := "[]"
	if n.kind == object {
		brackets = "{}"
	}

	b := []byte{brackets[0]}
	for i, m := range n.members {
		if i > 0 {
			b = append(b, ',')
		}
		if n.kind == object {
			b = append(append(b, m.key...), ':')
		}
		b = append(b, m.value...)
	}
	return append(b, brackets[1])
}

var msgpackSyntax = syntax{split: splitMsgpack, join: joinMsgpack, shufflesMaps: true}

func splitMsgpack(b []byte) (n node, err error) {
	header, isContainer := parseContainerHeader(b)
	if !isContainer {
		return n, nil
	}

	n.kind = array
	count := header.elements
	if header.isMap {
		n.kind = object
		count /= 2
	}

	rest := b[header.size:]
	for range count {
		var m member
		if header.isMap {
			if m.key, rest, err = cutMsgpack(rest); err != nil {
				return n, err
			}
			m.name = msgpackName(m.key)
		}

		if m.value, rest, err = cutMsgpack(rest); err != nil {
			return n, err
		}
		n.members = append(n.members, m)
	}
	return n, nil
}

// cutMsgpack cuts b after its first value.
func cutMsgpack(b []byte) (value, rest []byte, err error) {
	rest = b
	for pending := uint64(1); pending > 0; pending-- {
		if len(rest) == 0 {
			return nil, nil, errMalformed
		}

		header, isContainer := parseContainerHeader(rest)
		size := uint64(header.size)
		if !isContainer {
			size = msgpackScalarSize(rest)
		}
		if size > uint64(len(rest)) {
			return nil, nil, errMalformed
		}

		rest = rest[size:]
		pending += header.elements
	}
	return b[:len(b)-len(rest)], rest, nil
}

// msgpackScalarSize returns the size of the scalar that b begins with, which may exceed len(b).
func msgpackScalarSize(b []byte) uint64 {
	// withLength is for a code that is followed by a length of n bytes.
	withLength := func(n int) (length uint64) {
		for _, digit := range b[1:min(1+n, len(b))] {
			length = length<<8 | uint64(digit)
		}
		return 1 + uint64(n) + length
	}

	// Within each family of codes, the sizes double.
	switch code := b[0]; {
	case msgpcode.IsFixedString(code):
		return 1 + uint64(code&msgpcode.FixedStrMask)
	case code >= msgpcode.Str8 && code <= msgpcode.Str32:
		return withLength(1 << (code - msgpcode.Str8))
	case code >= msgpcode.Bin8 && code <= msgpcode.Bin32:
		return withLength(1 << (code - msgpcode.Bin8))
	case code >= msgpcode.Ext8 && code <= msgpcode.Ext32:
		return 1 + withLength(1<<(code-msgpcode.Ext8)) // an extension also has a type
	case code >= msgpcode.FixExt1 && code <= msgpcode.FixExt16:
		return 2 + 1<<(code-msgpcode.FixExt1)
	case code >= msgpcode.Uint8 && code <= msgpcode.Uint64:
		return 1 + 1<<(code-msgpcode.Uint8)
	case code >= msgpcode.Int8 && code <= msgpcode.Int64:
		return 1 + 1<<(code-msgpcode.Int8)
	case code == msgpcode.Float, code == msgpcode.Double:
		return 1 + 4<<(code-msgpcode.Float)
	}
	return 1
}

// msgpackName returns the same text for all encodings of a key, such as those of 7 as a signed and
// as an unsigned integer.
func msgpackName(key []byte) string {
	if msgpcode.IsFixedString(key[0]) {
		return string(key[1:])
	}

	var decoded any
	if err := gomsgpack.NewDecoderBytes(key, msgpackHandle).Decode(&decoded); err != nil {
		return string(key)
	}

	switch name := decoded.(type) {
	case string:
		return name
	case []byte:
		return string(name)
	case int64, uint64:
		return fmt.Sprint(name)
	}
	return string(key)
}

func joinMsgpack(n node) []byte {
	fixed, code16, code32 := msgpcode.FixedArrayLow, msgpcode.Array16, msgpcode.Array32
	if n.kind == object {
		fixed, code16, code32 = msgpcode.FixedMapLow, msgpcode.Map16, msgpcode.Map32
	}

	var b []byte
	switch count := len(n.members); {
	case count <= int(msgpcode.FixedMapMask):
		b = []byte{fixed + byte(count)}
	case count <= math.MaxUint16:
		b = binary.BigEndian.AppendUint16([]byte{code16}, uint16(count))
	default:
		b = binary.BigEndian.AppendUint32([]byte{code32}, uint32(count))
	}

	for _, m := range n.members {
		b = append(append(b, m.key...), m.value...)
	}
	return b
}

// canonical returns the same bytes for all encodings that the library writes for one value.
func (s *syntax) canonical(b []byte, depth int) []byte {
	if !s.shufflesMaps || depth > maxMergeDepth {
		return b
	}
	n, err := s.split(b)
	if err != nil || n.kind == scalar {
		return b
	}

	for i, m := range n.members {
		n.members[i].value = s.canonical(m.value, depth+1)
	}
	if n.kind == object {
		slices.SortStableFunc(n.members, func(a, b member) int { return bytes.Compare(a.key, b.key) })
	}
	return s.join(n)
}
