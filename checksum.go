package skiff

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"runtime"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/rangehash"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/storage"
)

// Checksum is a hash of a node's state: keys, values, versions and writer sessions. Nodes that have
// applied the same log up to the same index have the same checksum.
type Checksum struct {
	Address string
	Index   uint64 // the last applied log entry
	Sum     [32]byte
}

// String returns the hash in hexadecimal.
func (c Checksum) String() string { return hex.EncodeToString(c.Sum[:]) }

// MarshalJSON encodes {"address", "index", "sum"}, with the hash in hexadecimal.
func (c Checksum) MarshalJSON() ([]byte, error) {
	return json.Marshal(struct {
		Address string `json:"address"`
		Index   uint64 `json:"index"`
		Sum     string `json:"sum"`
	}{Address: c.Address, Index: c.Index, Sum: c.String()})
}

// RangeHash is a hash of keys and values, without versions. Databases with the same content have
// the same hash.
type RangeHash struct {
	Keys, Bytes int64
	Sum         [32]byte
	Next        []byte // the first key that was not hashed; nil if the range is complete

	Expiries []byte // a separate hash of the keys' expiries; nil if all keys are permanent
}

// HashRange hashes the keys and values in a range, from its start until they add up to at least
// size bytes. size is capped at 8 MiB. The first trim bytes of each key are excluded from the hash.
// keys.Start must have at least trim bytes, and all keys in the range must share that prefix.
func (s *Snapshot) HashRange(ctx context.Context, keys util.Range, trim int, size int64) (RangeHash, error) {
	if err := s.checkOpen(); err != nil {
		return RangeHash{}, err
	}
	defer runtime.KeepAlive(s)

	keySpacePrefixLen := len(s.db.space)
	h, err := s.view.Hash(ctx, *s.db.space.Range(&keys), keySpacePrefixLen+trim, size)
	if err != nil {
		return RangeHash{}, s.db.wrap(ctx, "hash", err)
	}

	if h.Next != nil {
		h.Next = s.db.space.Key(h.Next) // strips the key space prefix
	}
	return RangeHash(h), nil
}

// HashPairs is like [Snapshot.HashRange], but hashes the pairs of any iterator, such as a goleveldb
// iterator. The keys count as permanent, unless the iterator has a method Expiry() Expiry.
func HashPairs(it iterator.Iterator, trim int, size int64) (RangeHash, error) {
	if expiring, ok := it.(expiryIterator); ok {
		it = storedExpiries{expiring}
	}
	h, err := rangehash.Of(context.Background(), it, trim, size)
	return RangeHash(h), err
}

// expiryIterator is an iterator that knows when its current key expires.
type expiryIterator interface {
	iterator.Iterator
	Expiry() Expiry
}

// storedExpiries reports the expiries of an iterator in the way of a node's own iterators.
type storedExpiries struct{ expiryIterator }

func (it storedExpiries) Expiry() int64 { return int64(it.expiryIterator.Expiry()) }

// Checksum returns a checksum of the node's state, including everything acknowledged before the
// call. It reads the whole database from the disk, bypassing caches, without blocking writes.
func (n *Node) Checksum(ctx context.Context) (Checksum, error) {
	c, err := n.checksum(ctx, 0)
	return c, n.wrapIfError(ctx, "checksum", err)
}

// checksum hashes the state at a log index (see viewAt), or the current state if index is 0.
func (n *Node) checksum(ctx context.Context, index uint64) (Checksum, error) {
	c := Checksum{Address: n.address}
	open := n.viewNow
	if index != 0 {
		open = func(ctx context.Context) (*storage.Snapshot, error) { return n.viewAt(ctx, index) }
	}

	view, err := open(ctx)
	if err != nil {
		return c, err
	}
	defer view.Release()

	applied, err := view.Applied()
	if err != nil {
		return c, database.ReadError(err)
	}
	c.Index = applied.Index

	if err := view.Verify(ctx); err != nil {
		return c, database.ReadError(err)
	}
	c.Sum, err = view.Checksum(ctx)
	return c, database.ReadError(err)
}

// viewAt returns the state at a log index. If the node has passed the index, or does not reach it
// within RPCTimeout, it returns the current state.
func (n *Node) viewAt(ctx context.Context, index uint64) (*storage.Snapshot, error) {
	reached, cancel := n.fsm.ViewAt(index)
	defer cancel()
	if n.fsm.Applied() < index {
		select {
		case view := <-reached:
			if view != nil { // nil: the state machine has passed the index
				return view, nil
			}
		case <-time.After(sched.Extend(n.options.RPCTimeout)):
		case <-ctx.Done():
			return nil, contextError(ctx)
		}
	}

	return n.viewNow(ctx)
}

// viewNow returns the current state, including everything acknowledged before the call.
func (n *Node) viewNow(ctx context.Context) (view *storage.Snapshot, err error) {
	if err := n.database.Await(ctx, protocol.LinearizableReads); err != nil {
		return nil, err
	}
	err = n.fsm.Read(func(s *storage.Store) error {
		view, err = s.Snapshot()
		return err
	})
	return view, database.ReadError(err)
}
