package link

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb/iterator"
)

// unit is what wins or loses a conflict as a whole: a key, or a group of all keys with a prefix.
type unit struct {
	name  string
	group bool
}

func (l *link) unitOf(key []byte) unit {
	if l.options.Group != nil {
		if prefix := l.options.Group(key); prefix != nil {
			return unit{string(prefix), true}
		}
	}
	return unit{string(key), false}
}

// maxPlainID bounds the ids of units, since a key of the extension cannot be longer than one of the user.
const maxPlainID = 1 << 10

// id returns the key of a unit's record, without a prefix. No two units have the same one.
func (u unit) id() []byte {
	kind, name := "k", u.name
	if u.group {
		kind = "g"
	}
	if len(name) > maxPlainID {
		kind, name = kind+"#", name[:maxPlainID]+string(hashOf([]byte(name)))
	} else {
		kind += "="
	}
	return []byte(kind + name)
}

// hash returns a hash of the id, which has 16 bytes.
func (u unit) hash() string { return string(hashOf(u.id())) }

// The value of a group has all its pairs, in the order of their keys: for each key and value its length as a
// uvarint, and its bytes.

// encodePairs returns the value of a group; nil if there are none. It releases the iterator.
func encodePairs(it iterator.Iterator) (value []byte, err error) {
	defer it.Release()
	for it.Next() {
		value = appendPair(value, it.Key(), it.Value())
	}
	return value, it.Error()
}

func appendPair(pairs, key, value []byte) []byte { return appendPart(appendPart(pairs, key), value) }

func appendPart(to, part []byte) []byte {
	return append(binary.AppendUvarint(to, uint64(len(part))), part...)
}

var errPairs = errors.New("malformed value of a group")

// cutPart returns the bytes after a length, and what follows.
func cutPart(value []byte) (part, rest []byte, err error) {
	n, width := binary.Uvarint(value)
	if width <= 0 || width > 1 && value[width-1] == 0 || n > uint64(len(value)-width) { // one encoding for each length
		return nil, nil, errPairs
	}
	end := width + int(n)
	return value[width:end:end], value[end:], nil
}

// decodePairs calls do with each pair in the value of a group.
func decodePairs(value []byte, do func(key, value []byte)) error {
	for last := []byte(nil); len(value) > 0; {
		k, rest, err := cutPart(value)
		if err != nil {
			return err
		}
		v, rest, err := cutPart(rest)
		if err != nil {
			return err
		}
		if last != nil && bytes.Compare(last, k) >= 0 {
			return fmt.Errorf("%w: keys are not in order", errPairs)
		}
		do(k, v)
		last, value = k, rest
	}
	return nil
}
