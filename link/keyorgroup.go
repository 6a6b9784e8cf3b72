package link

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb/iterator"
)

// keyOrGroup is what replicates and conflicts as a whole: a key, or all keys with a prefix (see
// Options.Group). Variables and comments in this package call either one a key.
type keyOrGroup struct {
	name    string // the key, or the prefix of the group
	isGroup bool
}

func (l *link) keyOrGroupOf(key []byte) keyOrGroup {
	if l.options.Group != nil {
		if prefix := l.options.Group(bytes.Clone(key)); prefix != nil {
			return keyOrGroup{name: string(prefix), isGroup: true}
		}
	}
	return keyOrGroup{name: string(key)}
}

const maxUnhashedName = 1 << 10 // id hashes longer names, to stay within the key size limit

// id is the suffix of metadata keys: "k" (key) or "g" (group), "=" or "#" (hashed), and the name.
func (key keyOrGroup) id() []byte {
	kind, name := "k", key.name
	if key.isGroup {
		kind = "g"
	}
	if len(name) > maxUnhashedName {
		kind, name = kind+"#", name[:maxUnhashedName]+string(hashOf([]byte(name)))
	} else {
		kind += "="
	}
	return []byte(kind + name)
}

func (key keyOrGroup) hash() string { return string(hashOf(key.id())) }

// encodePairs returns the value of a group, or nil if it is empty, and releases the iterator. The
// value has each key and value, in key order, each after its length as a uvarint.
func encodePairs(it iterator.Iterator) (value []byte, err error) {
	defer it.Release()
	for it.Next() {
		value = appendPair(value, it.Key(), it.Value())
	}
	return value, it.Error()
}

func appendPair(pairs, key, value []byte) []byte {
	return appendLengthPrefixed(appendLengthPrefixed(pairs, key), value)
}

func appendLengthPrefixed(to, part []byte) []byte {
	return append(binary.AppendUvarint(to, uint64(len(part))), part...)
}

var errMalformedGroup = errors.New("malformed group value")

func cutLengthPrefixed(value []byte) (part, rest []byte, err error) {
	n, width := binary.Uvarint(value)
	padded := width > 1 && value[width-1] == 0 // only the shortest encoding is valid
	if width <= 0 || padded || n > uint64(len(value)-width) {
		return nil, nil, errMalformedGroup
	}
	end := width + int(n)
	return value[width:end:end], value[end:], nil
}

func forEachPair(encodedGroup []byte, do func(key, value []byte)) error {
	for previousKey := []byte(nil); len(encodedGroup) > 0; {
		k, rest, err := cutLengthPrefixed(encodedGroup)
		if err != nil {
			return err
		}
		v, rest, err := cutLengthPrefixed(rest)
		if err != nil {
			return err
		}
		if previousKey != nil && bytes.Compare(previousKey, k) >= 0 {
			return fmt.Errorf("%w: keys are not in order", errMalformedGroup)
		}

		do(k, v)
		previousKey, encodedGroup = k, rest
	}
	return nil
}
