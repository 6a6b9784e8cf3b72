package table

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/skiffdb/skiff/table/internal/codec"
)

// Ordered is the default codec for keys. It encodes these types, and named types based on them, as
// text that sorts as the values do. The first rule that fits a type applies:
//
//   - A string is stored as it is.
//   - An integer of any size has 20 characters: 7 is 00000000000000000007. A negative one is a minus
//     sign and the 19 digits of its ten's complement: -7 is -9999999999999999993.
//   - A [time.Time] is in UTC with nine decimals: 2026-01-02T15:04:05.000000000Z. The year must be
//     from 0 to 9999. The time zone is not stored.
//   - A type with MarshalText, such as a UUID, is stored as its text, and sorts as its text. It
//     needs UnmarshalText too. So adding MarshalText to a type of the next two kinds changes its keys.
//   - A byte slice or byte array is lowercase hexadecimal.
//   - A [Pair] is its two parts.
//
// For other types its methods return an error. Decode accepts only what Encode returns.
//
// Declare a time key as "type Stamp time.Time". A struct that embeds time.Time inherits its
// MarshalText, and does not sort by time. A table with such keys refuses ScanAfter, and a [Range]
// with any field set. A full scan and a plain [PairRange] work.
type Ordered[K any] struct{}

const (
	timeLayout = "2006-01-02T15:04:05.000000000Z"
	complement = uint64(1e19) // added to a negative integer; more than the magnitude of any int64
)

var timeType = reflect.TypeFor[time.Time]()

// Encode implements [Codec].
func (Ordered[K]) Encode(key K) ([]byte, error) {
	return appendKey([]byte{}, reflect.ValueOf(&key).Elem())
}

// Decode implements [Codec].
func (c Ordered[K]) Decode(b []byte) (K, error) {
	var key, zero K
	v := reflect.ValueOf(&key).Elem()
	if err := parseKey(b, v); err != nil {
		return zero, err
	}

	if v.Kind() == reflect.String {
		return key, nil // any bytes are a valid string key
	}
	// parseKey is lenient, so check that the key encodes back to the same bytes.
	if reencoded, err := c.Encode(key); err != nil || !bytes.Equal(reencoded, b) {
		return zero, fmt.Errorf("not an encoded %v; check that no other data shares the table's prefix", v.Type())
	}
	return key, nil
}

// appendKey appends the encoding of v, which must be addressable. The order of the cases is part of
// the stored format, and parseKey uses the same order.
func appendKey(dst []byte, v reflect.Value) ([]byte, error) {
	switch t := v.Type(); {
	case v.Kind() == reflect.String:
		return append(dst, v.String()...), nil
	case v.CanUint():
		return fmt.Appendf(dst, "%020d", v.Uint()), nil
	case v.CanInt() && v.Int() >= 0:
		return fmt.Appendf(dst, "%020d", v.Int()), nil
	case v.CanInt():
		return fmt.Appendf(dst, "-%019d", complement+uint64(v.Int())), nil // wraps around
	case t.ConvertibleTo(timeType):
		at, _ := reflect.TypeAssert[time.Time](v.Convert(timeType))
		at = at.UTC()
		if at.Year() < 0 || at.Year() > 9999 {
			return nil, fmt.Errorf("year %d is not from 0 to 9999", at.Year())
		}
		return at.AppendFormat(dst, timeLayout), nil
	case codec.HasText(t):
		return codec.AppendText(dst, v)
	case codec.IsBytes(t):
		return hex.AppendEncode(dst, v.Bytes()), nil
	case isPair(t):
		return appendPair(dst, v)
	}
	return nil, unsupportedKey(v.Type())
}

// parseKey sets v, which must be addressable, to the key that b encodes. It ignores most parse
// errors and overflows. Decode detects them by encoding the key again. That also rejects
// non-canonical encodings, which Get would never find.
func parseKey(b []byte, v reflect.Value) error {
	switch t := v.Type(); {
	case v.Kind() == reflect.String:
		v.SetString(string(b))
	case v.CanUint():
		n, _ := strconv.ParseUint(string(b), 10, 64)
		v.SetUint(n)
	case v.CanInt():
		digits, negative := strings.CutPrefix(string(b), "-")
		n, _ := strconv.ParseUint(digits, 10, 64)
		if negative {
			n -= complement
		}
		v.SetInt(int64(n))
	case t.ConvertibleTo(timeType):
		at, _ := time.Parse(timeLayout, string(b))
		v.Set(reflect.ValueOf(at).Convert(t))
	case codec.HasText(t):
		return codec.ParseText(b, v)
	case codec.IsBytes(t):
		decoded, _ := hex.AppendDecode([]byte{}, b)
		if v.Kind() == reflect.Slice {
			v.SetBytes(decoded)
		} else {
			copy(v.Bytes(), decoded)
		}
	case isPair(t):
		return parsePair(b, v)
	default:
		return unsupportedKey(t)
	}
	return nil
}

// keyTypeError means that [Ordered] can encode no value of a type.
type keyTypeError struct{ keyType reflect.Type }

func (e keyTypeError) Error() string {
	return fmt.Sprintf("%v is not a string, an integer, a time, bytes, a Pair or a type with MarshalText", e.keyType)
}

func unsupportedKey(t reflect.Type) error {
	return fmt.Errorf("%w; give the table a codec with WithKeys", keyTypeError{t})
}
