package overlay

import (
	"bytes"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// node is the root of a balanced tree of writes: an AA tree (Arne Andersson, Balanced Search Trees
// Made Simple, 1993). Keys are never removed, since a deletion is a write, too.
//
// The tree is copy-on-write. An iterator keeps the root that it was opened with. A write modifies a
// node in place only if the node was created after the latest iterator was opened, and copies it
// otherwise. So opening an iterator is free, and the path to a key is copied at most once per
// iterator.
type node struct {
	epoch       uint64 // the overlay's epoch when this node was created
	level       int
	left, right *node
	key, value  []byte // never modified in place; value[0] is the flag deleted or present
}

// insert adds a write to the AA tree, and returns the new root. It copies key, and retains value.
// epoch counts the iterators opened so far. A node of an earlier epoch may be in use by an
// iterator, so insert copies it instead of modifying it.
func (n *node) insert(epoch uint64, key, value []byte) *node {
	if n == nil {
		return &node{epoch: epoch, level: 1, key: append([]byte{}, key...), value: value}
	}
	if n.epoch != epoch {
		clone := *n
		clone.epoch = epoch
		n = &clone
	}
	switch c := bytes.Compare(key, n.key); {
	case c < 0:
		n.left = n.left.insert(epoch, key, value)
	case c > 0:
		n.right = n.right.insert(epoch, key, value)
	default:
		n.value = value
		return n
	}
	return n.skew().split()
}

// skew rotates right if n's left child has n's level, which an AA tree forbids. It returns the new
// root. It modifies only nodes on the insertion path, which insert has already copied.
func (n *node) skew() *node {
	l := n.left
	if l == nil || l.level != n.level {
		return n
	}
	n.left, l.right = l.right, n
	return l
}

// split rotates left and raises the new root if n's right grandchild has n's level, which an AA
// tree forbids. Like skew, it modifies only nodes on the insertion path.
func (n *node) split() *node {
	r := n.right
	if r == nil || r.right == nil || r.right.level != n.level {
		return n
	}
	n.right, r.left = r.left, n
	r.level++
	return r
}

// find returns the node with a key, or nil.
func (n *node) find(key []byte) *node {
	for n != nil {
		switch c := bytes.Compare(key, n.key); {
		case c < 0:
			n = n.left
		case c > 0:
			n = n.right
		default:
			return n
		}
	}
	return nil
}

// firstFrom returns the first node whose key is greater than key, or equal to it if inclusive is
// set.
func (n *node) firstFrom(key []byte, inclusive bool) (found *node) {
	for n != nil {
		if c := bytes.Compare(n.key, key); c > 0 || c == 0 && inclusive {
			found = n
			n = n.left
		} else {
			n = n.right
		}
	}
	return found
}

// lastBefore returns the last node whose key is less than key, or nil.
func (n *node) lastBefore(key []byte) (found *node) {
	for n != nil {
		if bytes.Compare(n.key, key) < 0 {
			found = n
			n = n.right
		} else {
			n = n.left
		}
	}
	return found
}

func (n *node) last() *node {
	for n != nil && n.right != nil {
		n = n.right
	}
	return n
}

// each calls fn for each node, in key order.
func (n *node) each(fn func(*node)) {
	if n != nil {
		n.left.each(fn)
		fn(n)
		n.right.each(fn)
	}
}

// treeIterator iterates over the part of a tree that is in slice. Next and Prev need a valid
// position.
type treeIterator struct {
	util.BasicReleaser
	root    *node
	slice   util.Range
	current *node // nil before the first and after the last key
}

func newTreeIterator(root *node, slice *util.Range) *treeIterator {
	it := &treeIterator{root: root}
	if slice != nil {
		it.slice = *slice
	}
	return it
}

// moveTo moves the iterator to a node. It returns false, and invalidates the position, if the node
// is nil or outside the slice.
func (it *treeIterator) moveTo(n *node) bool {
	it.current = n
	if n != nil && !it.inSlice(n.key) {
		it.current = nil
	}
	return it.current != nil
}

func (it *treeIterator) inSlice(key []byte) bool {
	belowLimit := it.slice.Limit == nil || bytes.Compare(key, it.slice.Limit) < 0
	return belowLimit && bytes.Compare(key, it.slice.Start) >= 0
}

func (it *treeIterator) First() bool {
	return it.moveTo(it.root.firstFrom(it.slice.Start, true /* inclusive */))
}

func (it *treeIterator) Last() bool {
	if it.slice.Limit == nil {
		return it.moveTo(it.root.last())
	}
	return it.moveTo(it.root.lastBefore(it.slice.Limit))
}

func (it *treeIterator) Seek(key []byte) bool {
	if bytes.Compare(key, it.slice.Start) < 0 {
		key = it.slice.Start
	}
	return it.moveTo(it.root.firstFrom(key, true /* inclusive */))
}

func (it *treeIterator) Next() bool {
	return it.moveTo(it.root.firstFrom(it.current.key, false /* inclusive */))
}
func (it *treeIterator) Prev() bool { return it.moveTo(it.root.lastBefore(it.current.key)) }

func (it *treeIterator) Valid() bool   { return it.current != nil }
func (it *treeIterator) Key() []byte   { return it.current.key }
func (it *treeIterator) Value() []byte { return it.current.value }
func (it *treeIterator) Error() error  { return nil }
