package lease

import (
	"bytes"
	"slices"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// A lock is a queue of appended keys; see package lock. The leader spares its callers from reading
// that queue in two ways. A grant reports the new key's [Position]. And when a revocation deletes
// the first key of a queue, it tells the next waiter so; see [HandoverKey].
//
// Both rest on one fact: an appended key sorts after all earlier ones, so no key ever appears
// before a key that has once been the first.

// Position is the place of an appended key in its queue. The zero value means unknown: a caller
// without admin permissions appends its key in a separate write.
type Position struct {
	First       bool
	Head, Ahead []byte // unless First is set: the first key of the queue, and the preceding key
}

// HandoverKey returns a key that never exists, and directly follows a key of a lock's queue. The
// leader deletes both in one write only if no other key of the queue precedes them. So the next
// waiter sees in its watch that a holder has left, and not just another waiter.
func HandoverKey(key []byte) []byte { return append(slices.Clip(key), 0) }

// The bounds of term.heads: 4,096 keys of up to 1 KiB.
const maxHeads, maxHeadSize = 4096, 1 << 10

// head is a key that is, or once was, the first of its queue.
type head struct {
	key []byte
	// neverWaited means that the key was already first at its grant. All its successors then learn
	// from their Position that it is first, and need no HandoverKey.
	neverWaited bool
}

// position returns the place of an internal key in its queue. It is unknown if the key does not
// exist, if the state cannot be read, or if keys of a queue with a longer prefix are in the way.
//
// Each former holder leaves a tombstone, so the search starts at the last known head.
func (t *term) position(key []byte) (p Position) {
	keys := util.Range{Start: t.headOf(key).key, Limit: HandoverKey(key)}
	if keys.Start == nil || bytes.Compare(keys.Start, key) > 0 {
		keys.Start = prefixOf(key)
	}

	err := t.Read(func(s *storage.Store) error {
		p = Position{}
		it := s.NewIterator(&keys, nil)
		defer it.Release()
		if !it.First() || len(it.Key()) != len(key) {
			return it.Error()
		}

		first := bytes.Clone(it.Key())
		if bytes.Equal(first, key) {
			p.First = true
		} else if it.Last() && bytes.Equal(it.Key(), key) && it.Prev() && len(it.Key()) == len(key) {
			p.Head, p.Ahead = first, bytes.Clone(it.Key())
		}
		return it.Error()
	})
	if err != nil {
		return Position{}
	}
	return p
}

// positionAtGrant is position for a key that a grant has appended. It records the queue's head.
func (t *term) positionAtGrant(key []byte) Position {
	p := t.position(key)
	if p.First {
		t.setHead(head{key: key, neverWaited: true})
	} else if p.Head != nil {
		t.setHead(head{key: p.Head})
	}
	return p
}

var lockSpace = keyspace.Extension(keyspace.LockExtension)

// hasSuccessor reports whether another key with the same prefix follows an internal key.
func (t *term) hasSuccessor(key []byte) (found bool) {
	_ = t.Read(func(s *storage.Store) error { // without a HandoverKey, a waiter reads the queue
		it := s.NewIterator(&util.Range{Start: HandoverKey(key), Limit: util.BytesPrefix(prefixOf(key)).Limit}, nil)
		defer it.Release()
		found = it.First()
		return nil
	})
	return found
}

// markHandover adds the deletion of the [HandoverKey] to a write from buildDeletions, if that write
// releases the first key of a lock's queue, and a caller waits. It leaves another tombstone.
func (t *term) markHandover(w *command.Write) {
	const attachmentAndKey = 2
	if len(w.Ops) != attachmentAndKey || !lockSpace.Has(w.Ops[1].Key) {
		return
	}

	key := w.Ops[1].Key
	if h := t.headOf(key); h.neverWaited && bytes.Equal(h.key, key) {
		return
	}

	if t.hasSuccessor(key) && t.position(key).First {
		t.setHead(head{key: key})
		w.Ops = append(w.Ops, deletion(HandoverKey(key)))
	}
}

func prefixOf(key []byte) []byte { return key[:max(len(key)-command.SuffixLen, 0)] }

// headOf returns the last known head of a key's queue, or the zero value.
func (t *term) headOf(key []byte) head {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.heads[string(prefixOf(key))]
}

// setHead records the head of a queue. If t.heads is full, it evicts an arbitrary queue.
func (t *term) setHead(h head) {
	if len(h.key) > maxHeadSize {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.heads[string(prefixOf(h.key))] = h
	for other := range t.heads {
		if len(t.heads) <= maxHeads {
			break
		}
		delete(t.heads, other)
	}
}
