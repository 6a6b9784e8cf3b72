package table

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"strings"
)

// Pair is a composite key, such as a customer and an order number. A and B are key types of
// [Ordered], including Pair. Pairs sort by First, and then by Second.
//
// The encoding is First, a '#', and Second: Ada#00000000000000000007. In First, each byte up to and
// including '%' is percent-encoded: control characters, space, and ! " # $ %.
type Pair[A, B any] struct {
	First  A
	Second B
}

// PairRange returns the range of the keys whose First is first, in a table with the default key
// codec. Its other fields can narrow, reverse or limit it, but never select another First. Prefix
// applies to Second. It starts as a placeholder, which you can replace or append to. Any other range
// refuses that placeholder with [skiff.ErrRejected], so copy the whole range, not its fields.
func PairRange[A, B any](first A) Range[Pair[A, B]] {
	encoded, err := appendFirst(nil, reflect.ValueOf(&first).Elem())
	return Range[Pair[A, B]]{Prefix: pairPlaceholder + string(encoded), first: string(encoded), firstErr: err}
}

// pairPlaceholder begins the Prefix of a PairRange. If that Prefix were empty, a copy of the range's
// exported fields would select all rows.
const pairPlaceholder = "\x00PairRange\x00"

var errCopiedPrefix = errors.New("the Prefix is copied from another PairRange; use that range itself")

// keyPrefix returns r.Prefix without the placeholder that PairRange has set for r.
func (r Range[K]) keyPrefix() string {
	if r.first == "" {
		return r.Prefix
	}
	return strings.TrimPrefix(r.Prefix, pairPlaceholder+r.first)
}

// The separator sorts before the escape character, which sorts before every byte that is not
// escaped. So escaping keeps the order of First, and a First such as "a" sorts before every longer
// First that begins with it, such as "ab".
const (
	pairSeparator = '#'
	pairEscape    = '%'
)

// isPair reports whether t is a struct with just the fields First and Second, such as a Pair or a
// named type based on one.
func isPair(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && t.NumField() == 2 && t.Field(0).Name == "First" && t.Field(1).Name == "Second"
}

func appendPair(dst []byte, v reflect.Value) ([]byte, error) {
	dst, err := appendFirst(dst, v.Field(0))
	if err != nil {
		return nil, err
	}
	return appendKey(dst, v.Field(1))
}

// appendFirst appends the first part of a pair and the separator. It percent-encodes the bytes up
// to pairEscape, so the part contains no separator and keeps its sort order.
func appendFirst(dst []byte, v reflect.Value) ([]byte, error) {
	first, err := appendKey(nil, v)
	if err != nil {
		return nil, err
	}

	for _, c := range first {
		if c <= pairEscape {
			dst = fmt.Appendf(dst, "%c%02X", pairEscape, c)
		} else {
			dst = append(dst, c)
		}
	}
	return append(dst, pairSeparator), nil
}

// parsePair sets the pair v to the key that b encodes: the first part with %XX escapes, the
// separator, and the second part. It ignores bad escapes; Ordered.Decode detects them.
func parsePair(b []byte, v reflect.Value) error {
	escaped, second, _ := bytes.Cut(b, []byte{pairSeparator})

	first := make([]byte, 0, len(escaped))
	for i := 0; i < len(escaped); i++ {
		if escaped[i] == pairEscape && i+2 < len(escaped) {
			first, _ = hex.AppendDecode(first, escaped[i+1:i+3])
			i += 2
		} else {
			first = append(first, escaped[i])
		}
	}

	if err := parseKey(first, v.Field(0)); err != nil {
		return err
	}
	return parseKey(second, v.Field(1))
}
