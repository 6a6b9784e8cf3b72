package conflict

import (
	"math/rand/v2"
	"strings"
)

// node is the root of a treap: a search tree by key that is also a heap by random priorities, which
// keep it balanced. Each node caches the highest version in its subtree. A nil node is an empty
// tree.
type node struct {
	key         string
	version     uint64
	newest      uint64 // highest version in the subtree
	priority    uint32
	left, right *node
}

// update recomputes newest from the node's version and its children.
func (n *node) update() {
	n.newest = n.version
	for _, child := range []*node{n.left, n.right} {
		if child != nil {
			n.newest = max(n.newest, child.newest)
		}
	}
}

// put adds a key to the treap at *root, or raises its version. It rotates a child with a higher
// random priority above its parent, which keeps the tree balanced.
func put(root **node, key string, version uint64) {
	n := *root
	if n == nil {
		*root = &node{key: key, version: version, newest: version, priority: rand.Uint32()}
		return
	}
	switch c := strings.Compare(key, n.key); {
	case c < 0:
		put(&n.left, key, version)
		if child := n.left; child.priority > n.priority {
			n.left, child.right = child.right, n // rotate right
			*root = child
		}
	case c > 0:
		put(&n.right, key, version)
		if child := n.right; child.priority > n.priority {
			n.right, child.left = child.left, n // rotate left
			*root = child
		}
	default:
		n.version = max(n.version, version)
	}
	n.update()
	(*root).update() // after a rotation, this is n's new parent
}

// newestIn returns the highest version of the keys in [lo, hi). A nil bound means unbounded.
func (n *node) newestIn(lo, hi *string) uint64 {
	switch {
	case n == nil:
		return 0
	case lo == nil && hi == nil:
		return n.newest
	case lo != nil && n.key < *lo:
		return n.right.newestIn(lo, hi)
	case hi != nil && n.key >= *hi:
		return n.left.newestIn(lo, hi)
	}
	// n is in the range, so only lo can exclude keys on the left, and only hi on the right.
	return max(n.version, n.left.newestIn(lo, nil), n.right.newestIn(nil, hi))
}
