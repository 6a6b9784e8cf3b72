// Package keyspace partitions the store's keys into key spaces (namespaces): one for user keys, and
// one for each extension.
//
// Only the public API sees keys as callers pass them. Commands, conditions, read sets and the state
// store use internal keys, which identifiers such as [Space.Name] call "names". An internal key is
// the prefix of a key space followed by the caller's key; for example, the user key "a" is stored
// as "\x01a". So all keys take the same code path, and a range within one key space never contains
// keys of another.
package keyspace

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// System is the first byte of the system keys, which hold the state machine's own records. No
// caller's key maps to a system key, and no command may refer to one.
const System = 0x00

// IsSystem reports whether an internal key is a system key or empty. No caller's key maps to
// either.
func IsSystem(internalKey []byte) bool { return len(internalKey) == 0 || internalKey[0] == System }

// Space is the prefix of all internal keys in a key space. No key space's prefix starts with the
// prefix of another key space.
type Space string

// Users is the key space of user keys.
const Users Space = "\x01"

// extensions is the first byte of every extension's prefix. It is followed by the length of the
// extension's name as a uvarint, and the name.
const extensions = "\x02"

// Extension returns the key space of an extension: a feature, such as locks or leases, that keeps
// its records apart from the user keys. Different names yield disjoint key spaces, whatever bytes
// they contain.
func Extension(name string) Space {
	prefix := binary.AppendUvarint([]byte(extensions), uint64(len(name)))
	return Space(append(prefix, name...))
}

// UserExtension is the name prefix of extensions that need no admin permission. Access to key k in
// such an extension is checked against the permissions for the user key k.
const UserExtension = "user/"

// AsUsers maps a range within a user extension (see [UserExtension]) to the range of user keys that
// are spelled the same, whose permissions govern access to it. Both are ranges of internal keys. ok
// is false if r is not within one user extension.
func AsUsers(r util.Range) (users util.Range, ok bool) {
	rest, ok := bytes.CutPrefix(r.Start, []byte(extensions))
	nameLen, width := binary.Uvarint(rest) // an extension's prefix continues with its name
	if !ok || width <= 0 || nameLen > uint64(len(rest)-width) ||
		!bytes.HasPrefix(rest[width:width+int(nameLen)], []byte(UserExtension)) {
		return users, false
	}

	space := Space(r.Start[:len(extensions)+width+int(nameLen)])
	if !space.Covers(r) {
		return users, false
	}

	keys := util.Range{Start: space.Key(r.Start)}
	if space.Has(r.Limit) { // otherwise r reaches the end of the space, and keys has no limit
		keys.Limit = space.Key(r.Limit)
	}
	return *Users.Range(&keys), true
}

// Owners is the key space that records owned prefixes. Each key is a prefix of user keys, and its
// value identifies the owner. Only the owner may write under that prefix, see package statemachine.
var Owners = Extension("skiff/owners")

// IsReserved reports whether an internal key sorts after all defined key spaces. A later version
// may give such keys a meaning, so they must not be written until then.
func IsReserved(internalKey []byte) bool {
	return len(internalKey) > 0 && internalKey[0] > extensions[0]
}

// Name returns the internal key for a key in this space: the space's prefix, followed by key.
func (s Space) Name(key []byte) []byte {
	return s.AppendName(make([]byte, 0, len(s)+len(key)), key)
}

// Names is Name for several keys.
func (s Space) Names(keys [][]byte) [][]byte {
	names := make([][]byte, len(keys))
	for i, key := range keys {
		names[i] = s.Name(key)
	}
	return names
}

// AppendName appends the internal key for key to buf.
func (s Space) AppendName(buf, key []byte) []byte { return append(append(buf, s...), key...) }

// Key strips the space's prefix from an internal key. The result aliases internalKey.
func (s Space) Key(internalKey []byte) []byte { return internalKey[len(s):] }

// Has reports whether an internal key is in the space.
func (s Space) Has(internalKey []byte) bool { return bytes.HasPrefix(internalKey, []byte(s)) }

// Covers reports whether r lies entirely within the space. That is true for every result of
// [Space.Range].
func (s Space) Covers(r util.Range) bool {
	return s.Has(r.Start) && r.Limit != nil && bytes.Compare(r.Limit, util.BytesPrefix([]byte(s)).Limit) <= 0
}

// InExtensions reports whether r contains only keys of extensions.
func InExtensions(r util.Range) bool { return Space(extensions).Covers(r) }

// Range converts a range of keys to a range of internal keys. A nil Limit means no upper bound, and
// a nil r means the whole space. The result always has a limit, which is not below its start.
func (s Space) Range(r *util.Range) *util.Range {
	if r == nil {
		r = &util.Range{}
	}
	internal := &util.Range{Start: s.Name(r.Start)}
	if r.Limit == nil {
		internal.Limit = util.BytesPrefix([]byte(s)).Limit
	} else {
		internal.Limit = s.Name(slices.MaxFunc([][]byte{r.Start, r.Limit}, bytes.Compare))
	}
	return internal
}

// Iterator wraps an iterator over internal keys, and strips the space's prefix from them. The
// wrapped iterator must be limited to a range within the space, and is released with the result.
func (s Space) Iterator(internal iterator.Iterator) *Iterator {
	return &Iterator{Iterator: internal, space: s}
}

// Iterator iterates over the keys of a space.
type Iterator struct {
	iterator.Iterator
	space   Space
	seekKey []byte // reused buffer for Seek
}

// Seek moves to the first key at or after key.
func (k *Iterator) Seek(key []byte) bool {
	k.seekKey = k.space.AppendName(k.seekKey[:0], key)
	return k.Iterator.Seek(k.seekKey)
}

// Key returns the current key, without the prefix of its space.
func (k *Iterator) Key() []byte {
	internalKey := k.Iterator.Key()
	if internalKey == nil {
		return nil
	}
	return k.space.Key(internalKey)
}

// Describe formats an internal key for messages: the quoted key, and its extension if any.
func Describe(internalKey []byte) string {
	if Users.Has(internalKey) {
		return fmt.Sprintf("%.100q", Users.Key(internalKey))
	}

	if rest, ok := bytes.CutPrefix(internalKey, []byte(extensions)); ok {
		nameLen, width := binary.Uvarint(rest)
		if width > 0 && nameLen <= uint64(len(rest)-width) {
			rest = rest[width:] // the extension's name, followed by the key
			return fmt.Sprintf("%.100q of extension %.100q", rest[nameLen:], rest[:nameLen])
		}
	}
	return fmt.Sprintf("%.100q", internalKey)
}
