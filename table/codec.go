package table

import (
	"bytes"
	"fmt"
	"time"

	"github.com/skiffdb/skiff"
)

// Codec converts keys or values to bytes and back. It must be safe for concurrent use. The table
// does not modify the result of Encode, and Decode may keep its argument. Encode must not modify
// its argument, which belongs to the table's caller.
type Codec[T any] interface {
	Encode(T) ([]byte, error)
	Decode([]byte) (T, error)
}

// Raw is a codec for keys or values that stores bytes as they are. A table of raw bytes is a
// sublevel: it only adds and strips its prefix. Its methods return their argument, not a copy.
type Raw struct{}

// Encode implements [Codec].
func (Raw) Encode(b []byte) ([]byte, error) { return b, nil }

// Decode implements [Codec].
func (Raw) Decode(b []byte) ([]byte, error) { return b, nil }

// Key returns the key of a row as the database stores it, with the table's prefix. Use it in
// conditions such as [skiff.IfAbsent], and with package cache. The caller owns the result.
func (t *Table[K, V]) Key(key K) ([]byte, error) {
	if t.err != nil {
		return nil, t.err
	}

	k, err := t.keys.Encode(key)
	if err != nil {
		return nil, t.rejection("encode a key of", err)
	}
	return append([]byte(t.prefix), k...), nil // never nil, which in a range means unbounded
}

func (t *Table[K, V]) encodeValue(k []byte, value V) ([]byte, error) {
	v, err := t.values.Encode(value)
	if err != nil {
		return nil, &skiff.Error{Op: fmt.Sprintf("encode the value of %.200q", k), Kind: skiff.ErrRejected, Err: err}
	}
	return v, nil
}

// encodedRow is a row that is ready to be written.
type encodedRow struct {
	key, value []byte
	deadline   time.Time     // zero if the row has none
	declared   []declaration // for the table's open indexes
}

func (t *Table[K, V]) encodeRow(key K, value V) (encodedRow, error) {
	k, v, err := t.encodeKeyAndValue(key, value)
	if err != nil {
		return encodedRow{}, err
	}
	return t.newRow(k, v, value, nil /* stored */, nil /* previous */)
}

// newRow completes the encoded key k and the encoding v of value. It keeps the unknown fields of stored,
// which is nil if the write replaces the row.
func (t *Table[K, V]) newRow(k, v []byte, value V, stored []byte, previous previousValue) (r encodedRow, err error) {
	r = encodedRow{key: k, deadline: t.deadlineOf(value)}
	if r.value, err = t.keepUnknown(k, stored, v); err == nil {
		r.declared, err = t.declare(r, previous)
	}
	return r, err
}

func (t *Table[K, V]) encodeKeyAndValue(key K, value V) (k, v []byte, err error) {
	if k, err = t.Key(key); err == nil {
		v, err = t.encodeValue(k, value)
	}
	return k, v, err
}

func (t *Table[K, V]) decodeKey(k []byte) (zero K, _ error) {
	encoded, ok := bytes.CutPrefix(k, []byte(t.prefix))
	if !ok {
		return zero, &DecodeError{Key: k, Err: fmt.Errorf("key: outside table %q", t.prefix)}
	}

	key, err := t.keys.Decode(encoded)
	if err != nil {
		return zero, &DecodeError{Key: k, Err: fmt.Errorf("key: %w", err)}
	}
	return key, nil
}

// ownsKey reports whether a stored key decodes. Any other key under the prefix is not the table's.
func (t *Table[K, V]) ownsKey(k []byte) bool {
	_, err := t.decodeKey(bytes.Clone(k)) // a codec may keep its argument
	return err == nil
}

func (t *Table[K, V]) decodeValue(k, v []byte) (zero V, _ error) {
	value, err := t.values.Decode(v)
	if err != nil {
		// A decoded key, or the queued updates of the row, may share k.
		return zero, &DecodeError{Key: bytes.Clone(k), Err: fmt.Errorf("value: %w", err)}
	}
	return value, nil
}

func (t *Table[K, V]) decodeRow(k, v []byte) (row Row[K, V], err error) {
	if row.Key, err = t.decodeKey(k); err == nil {
		row.Value, err = t.decodeValue(k, v)
	}
	return row, err
}
