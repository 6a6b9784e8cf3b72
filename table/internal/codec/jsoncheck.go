package codec

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/big"
	"reflect"
)

// This file finds the integers that encoding/json changes. jsonutf8.go finds the strings.

// visitor inspects a part of a value, to which s has led. It returns whether to visit the parts of
// that part, and a bad part, which stops the search.
type visitor func(s step, v reflect.Value, l *layout) (descend bool, bad *badPart)

// search visits v and its encoded parts. It skips those whose types cannot hold the wanted contents.
func (f *format) search(s step, v reflect.Value, wanted contents, depth int, visit visitor) *badPart {
	if depth > maxWalkDepth {
		return &badPart{err: errCyclic}
	}
	if f.shapeOf(v.Type()).holds&(wanted|interfaces) == 0 {
		return nil
	}

	l := f.layoutOfValue(v)
	if descend, bad := visit(s, v, l); bad != nil || !descend || l.isOpaque() || IsBytes(v.Type()) {
		return bad
	}

	for next, part := range f.parts(v, l) {
		if v.Kind() == reflect.Pointer {
			next = step{quoted: s.quoted}
		}
		if bad := f.search(next, part, wanted, depth+1, visit); bad != nil {
			return bad.addParentStep(next)
		}
	}
	return nil
}

// findRoundedInteger returns an integer within an interface in v that a float64 cannot hold, or nil.
func findRoundedInteger(c Codec, v reflect.Value) *badPart {
	if c.shapeOf(v.Type()).holds&interfaces == 0 {
		return nil
	}

	inInterface := func(s step, part reflect.Value, l *layout) (bool, *badPart) {
		if n := c.roundedInteger(part, l); n != nil && !s.quoted {
			return false, &badPart{err: fmt.Errorf("%v would be rounded, because a number in an interface "+
				"reads back as a float64; use a concrete type, a string, or table.StrictJSON", n)}
		}
		return true, nil
	}

	return c.search(step{}, v, interfaces, 0 /* depth */, func(s step, part reflect.Value, _ *layout) (bool, *badPart) {
		if part.Kind() != reflect.Interface {
			return true, nil
		}
		return false, c.search(s, part, allParts, 0 /* depth */, inInterface)
	})
}

// maxExact is the largest of the consecutive integers that a float64 holds.
const (
	maxExact         = 1 << 53
	digitsOfMaxExact = 16
)

// roundedInteger returns an integer that v is encoded as, if a float64 cannot hold it.
func (c Codec) roundedInteger(v reflect.Value, l *layout) *big.Int {
	switch {
	case v.Type() == timeType:
		return nil
	case v.Type() == reflect.TypeFor[json.Number]():
		return roundedNumber(v.String())
	case l.isOpaque() && v.CanInterface():
		b, _ := c.marshal(addressable(v).Addr().Interface())
		return firstRoundedNumber(b)
	case v.CanInt() && (v.Int() > maxExact || v.Int() < -maxExact):
		return ifRounded(big.NewInt(v.Int()))
	case v.CanUint() && v.Uint() > maxExact:
		return ifRounded(new(big.Int).SetUint64(v.Uint()))
	}
	return nil
}

// firstRoundedNumber returns the first integer in the JSON b that a float64 cannot hold, or nil.
func firstRoundedNumber(b []byte) *big.Int {
	d := json.NewDecoder(bytes.NewReader(b))
	d.UseNumber()

	for token, err := d.Token(); err == nil; token, err = d.Token() {
		if number, ok := token.(json.Number); ok && roundedNumber(string(number)) != nil {
			return roundedNumber(string(number))
		}
	}
	return nil
}

// roundedNumber returns the integer that a JSON number spells, if a float64 cannot hold it.
func roundedNumber(number string) *big.Int {
	if len(number) < digitsOfMaxExact {
		return nil
	}

	if n, ok := new(big.Int).SetString(number, 10); ok {
		return ifRounded(n)
	}
	return nil
}

func ifRounded(n *big.Int) *big.Int {
	if _, accuracy := n.Float64(); accuracy != big.Exact {
		return n
	}
	return nil
}
