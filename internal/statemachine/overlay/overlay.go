// Package overlay buffers uncommitted writes, and merges them into reads of a database
// (read-your-writes). It holds the pending writes of a transaction, and the writes of a state
// machine batch, which later conditions in the batch must see.
package overlay

import (
	"bytes"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"
)

// The first byte of a value in the tree.
const (
	deleted = 0
	present = 1
)

// Overlay is a sorted set of puts and deletes that keeps the last write of each key. It is not safe
// for concurrent use, but its iterators are unaffected by later writes.
type Overlay struct {
	root  *node
	epoch uint64 // the number of iterators that were opened
}

// New returns an empty overlay.
func New() *Overlay { return &Overlay{} }

// Put records that key has value. Both are copied.
func (o *Overlay) Put(key, value []byte) { o.set(key, present, value) }

// Delete records that key is deleted. The key is copied.
func (o *Overlay) Delete(key []byte) { o.set(key, deleted, nil) }

// set stores a write. The stored value starts with flag, which is present or deleted.
func (o *Overlay) set(key []byte, flag byte, value []byte) {
	v := make([]byte, 1, 1+len(value))
	v[0] = flag
	o.root = o.root.insert(o.epoch, key, append(v, value...))
}

// Get returns the overlay's value for key. known is false if the overlay contains no write of key.
// The error is leveldb.ErrNotFound if the overlay deletes key. The value must not be modified.
func (o *Overlay) Get(key []byte) (value []byte, known bool, err error) {
	n := o.root.find(key)
	switch {
	case n == nil:
		return nil, false, nil
	case n.value[0] == deleted:
		return nil, true, leveldb.ErrNotFound
	}
	return n.value[1:], true, nil
}

// Empty reports whether the overlay has no writes.
func (o *Overlay) Empty() bool { return o.root == nil }

// Each calls fn for each key that is written, in key order. fn may keep key and value, and must not
// modify them.
func (o *Overlay) Each(fn func(key, value []byte, deleted bool)) {
	o.root.each(func(n *node) { fn(n.key, n.value[1:], n.value[0] == deleted) })
}

// NewIterator returns an iterator that merges the overlay's current writes over base. It does not
// see later writes. NewIterator takes constant time. base must be limited to slice, and is released
// with the returned iterator, which behaves like a goleveldb iterator.
func (o *Overlay) NewIterator(base iterator.Iterator, slice *util.Range) iterator.Iterator {
	o.epoch++ // later writes copy the tree nodes that this iterator can see
	return &mergeIterator{
		base: child{Iterator: base},
		over: child{Iterator: newTreeIterator(o.root, slice)},
		key:  []byte{}, // Key must not return nil for the empty key
	}
}

// position is the state of an iterator.
type position uint8

const (
	beforeFirst position = iota
	onKey
	afterLast
)

// child is one of the two merged iterators. ok reports whether it is at a key.
type child struct {
	iterator.Iterator
	ok bool
}

func (c *child) isAt(key []byte) bool { return c.ok && bytes.Equal(c.Key(), key) }

// seekBefore moves to the last key below key.
func (c *child) seekBefore(key []byte) {
	if c.Seek(key) {
		c.ok = c.Prev()
	} else {
		c.ok = c.Last()
	}
}

// mergeIterator merges two sorted iterators. While it is at a key, the child that provides the key
// is positioned on it. The other child is on the same key, or on its nearest key in the direction
// of the last move.
type mergeIterator struct {
	util.BasicReleaser
	base, over child // the database's iterator, and the overlay's
	pos        position
	backward   bool // the direction of the last move
	key, value []byte
	err        error
}

// usable reports whether the iterator may move: it has neither failed nor been released.
func (m *mergeIterator) usable() bool {
	if m.Released() {
		m.err = leveldb.ErrIterReleased
	}
	return m.err == nil
}

// First moves both children, the database's iterator (base) and the overlay's (over), to their
// first keys, and picks the lowest key that is not deleted. Last and Seek work likewise.
func (m *mergeIterator) First() bool {
	if !m.usable() {
		return false
	}
	m.base.ok = m.base.First()
	m.over.ok = m.over.First()
	return m.findVisible(false /* backward */)
}

func (m *mergeIterator) Last() bool {
	if !m.usable() {
		return false
	}
	m.base.ok = m.base.Last()
	m.over.ok = m.over.Last()
	return m.findVisible(true /* backward */)
}

func (m *mergeIterator) Seek(key []byte) bool {
	if !m.usable() {
		return false
	}
	m.base.ok = m.base.Seek(key)
	m.over.ok = m.over.Seek(key)
	return m.findVisible(false /* backward */)
}

// Next advances whichever of the database's iterator (base) and the overlay's (over) is on the
// current key, and picks the nearest key that is not deleted.
func (m *mergeIterator) Next() bool {
	switch {
	case !m.usable():
		return false
	case m.pos == beforeFirst:
		return m.First()
	case m.pos == afterLast:
		return false
	case m.backward: // the direction changes: move both children to the current key or after it
		m.base.ok = m.base.Seek(m.key)
		m.over.ok = m.over.Seek(m.key)
	}

	for _, c := range []*child{&m.base, &m.over} {
		if c.isAt(m.key) {
			c.ok = c.Next()
		}
	}
	return m.findVisible(false /* backward */)
}

// Prev moves back whichever of the database's iterator (base) and the overlay's (over) is on the
// current key, and picks the nearest key that is not deleted.
func (m *mergeIterator) Prev() bool {
	switch {
	case !m.usable():
		return false
	case m.pos == afterLast:
		return m.Last()
	case m.pos == beforeFirst:
		return false
	case !m.backward: // the direction changes: move both children before the current key
		m.base.seekBefore(m.key)
		m.over.seekBefore(m.key)
		return m.findVisible(true /* backward */)
	}

	for _, c := range []*child{&m.base, &m.over} {
		if c.isAt(m.key) {
			c.ok = c.Prev()
		}
	}
	return m.findVisible(true /* backward */)
}

// findVisible moves to the nearest key that is not deleted, starting from the positions of the
// database's iterator (base) and the overlay's (over). An overlay value starts with a flag byte,
// present or deleted.
func (m *mergeIterator) findVisible(backward bool) bool {
	m.backward = backward
	for m.base.ok || m.over.ok {
		if !m.base.ok && m.base.Error() != nil {
			break // the next key of base is unknown
		}

		if !m.overIsNearest() {
			return m.setCurrent(m.base.Key(), m.base.Value())
		}

		v := m.over.Value()
		if v[0] == present {
			return m.setCurrent(m.over.Key(), v[1:])
		}
		m.skipDeleted()
	}
	return m.end()
}

// overIsNearest reports whether the overlay provides the nearest key. If both children are on the
// same key, the overlay wins.
func (m *mergeIterator) overIsNearest() bool {
	switch {
	case !m.over.ok:
		return false
	case !m.base.ok:
		return true
	}
	c := bytes.Compare(m.over.Key(), m.base.Key())
	if m.backward {
		return c >= 0
	}
	return c <= 0
}

// skipDeleted moves past the deletion that the overlay is on, and past the same key in base.
func (m *mergeIterator) skipDeleted() {
	move := iterator.Iterator.Next
	if m.backward {
		move = iterator.Iterator.Prev
	}

	if m.base.isAt(m.over.Key()) {
		m.base.ok = move(m.base.Iterator)
	}
	m.over.ok = move(m.over.Iterator)
}

func (m *mergeIterator) setCurrent(key, value []byte) bool {
	m.key = append(m.key[:0], key...)
	m.value = value
	m.pos = onKey
	return true
}

// end records that no key is left in the current direction, takes over base's error, and returns
// false.
func (m *mergeIterator) end() bool {
	m.err = m.base.Error()
	m.value = nil
	m.pos = afterLast
	if m.backward {
		m.pos = beforeFirst
	}
	return false
}

func (m *mergeIterator) Valid() bool { return m.err == nil && m.pos == onKey && !m.Released() }

func (m *mergeIterator) Key() []byte {
	if !m.Valid() {
		return nil
	}
	return m.key
}

func (m *mergeIterator) Value() []byte {
	if !m.Valid() {
		return nil
	}
	return m.value
}

func (m *mergeIterator) Error() error { return m.err }

func (m *mergeIterator) Release() {
	if !m.Released() {
		m.base.Release()
		m.over.Release()
	}
	m.BasicReleaser.Release()
}
