package skiff

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"runtime"
	"time"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/rangehash"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/storage"
)

// Checksum is a hash of a node's state: keys, values, their versions, and writers' sessions. Nodes
// that have applied the same log up to the same index have the same checksum.
type Checksum struct {
	Address string
	Index   uint64 // the last log entry in the state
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
	}{c.Address, c.Index, c.String()})
}

// RangeHash is a hash of keys and their values, without their versions. It is the same in all databases
// with the same content.
type RangeHash struct {
	Keys, Bytes int64
	Sum         [32]byte
	Next        []byte // the first key of the range that is not in the hash; nil if there is none
}

// HashRange hashes the keys in a range and their values, from its beginning up to about size bytes, 8 MiB
// at most. keys must have a Start with at least trim bytes, which all keys in the range begin with; they are
// left out of the hash.
func (s *Snapshot) HashRange(ctx context.Context, keys util.Range, trim int, size int64) (RangeHash, error) {
	if err := s.ok(); err != nil {
		return RangeHash{}, err
	}
	defer runtime.KeepAlive(s)
	h, err := s.view.Hash(ctx, *s.db.space.Range(&keys), len(s.db.space)+trim, size)
	if err != nil {
		return RangeHash{}, s.db.wrap(ctx, "hash", err)
	}
	if h.Next != nil {
		h.Next = s.db.space.Key(h.Next)
	}
	return RangeHash(h), nil
}

// HashPairs is [Snapshot.HashRange] for the pairs of an iterator, such as one of a goleveldb.
func HashPairs(it iterator.Iterator, trim int, size int64) (RangeHash, error) {
	h, err := rangehash.Of(context.Background(), it, trim, size)
	return RangeHash(h), err
}

// Checksum returns a checksum of the node's state, including everything acknowledged before the
// call. It reads the whole database from the disk, bypassing caches, without blocking writes.
func (n *Node) Checksum(ctx context.Context) (Checksum, error) {
	c, err := n.checksum(ctx, 0)
	return c, n.wrapNil(ctx, "checksum", err)
}

// checksum hashes the state at a log index, see viewAt, or the current one if index is 0.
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
	at, cancel := n.fsm.ViewAt(index)
	defer cancel()
	if n.fsm.Applied() < index {
		select {
		case view := <-at:
			if view != nil {
				return view, nil
			}
		case <-time.After(n.options.RPCTimeout):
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
