package database

import (
	"context"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/backup"
	"github.com/skiffdb/skiff/internal/kv/openviews"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/rangehash"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/storage"
)

// View is a read-only snapshot of the state at one log index. It stays open until the view and all
// its iterators are released.
type View interface {
	txn.View
	Node() string // address of the node that holds the view
	Has(ctx context.Context, key []byte, ro *opt.ReadOptions) (bool, error)
	// Hash hashes the first key-value pairs of a range, see [rangehash.Of].
	Hash(ctx context.Context, keys util.Range, trim int, size int64) (rangehash.Hash, error)
	// Backup returns the piece of a backup that follows the given stored key. It requires the admin
	// permission.
	Backup(ctx context.Context, after []byte) (backup.Piece, error)
}

// View opens a view of the state.
func (h *Handle) View(ctx context.Context, consistency byte) (View, error) {
	begun := h.Counters.now()
	v, err := h.snapshot(ctx, consistency)
	h.Counters.Read(ctx, begun, consistency, err)
	if err != nil {
		return nil, err
	}
	if err := v.mayRead(access.Any); err != nil {
		v.snap.Release()
		return nil, err
	}
	v.open = h.views.Open()
	return v, nil
}

// snapshot waits until the state is recent enough, and takes a snapshot. It checks no permission.
func (h *Handle) snapshot(ctx context.Context, consistency byte) (*view, error) {
	if err := h.Await(ctx, consistency); err != nil {
		return nil, err
	}
	snap, rights, err := h.State.Snapshot()
	if err != nil {
		return nil, ReadError(err)
	}
	return &view{handle: h, snap: snap, rights: rights, consistency: consistency}, nil
}

// view implements View. goleveldb's iterators stay valid after their snapshot is released, so the
// reference count in open serves only the metrics: the number and age of open views.
type view struct {
	handle *Handle
	rights *access.Table // permissions as of the snapshot
	snap   *storage.Snapshot
	open   *openviews.View

	consistency byte        // for the metrics
	failed      atomic.Bool // a failed read has been counted
}

// readError is [ReadError], and also counts the view's first failed read. Only the opening of a view
// counts otherwise, and that succeeds on a corrupt disk too.
func (v *view) readError(err error) error {
	switch err {
	case nil, leveldb.ErrNotFound:
	case leveldb.ErrSnapshotReleased, leveldb.ErrIterReleased: // the caller's mistake
	default:
		if !v.failed.Swap(true) {
			v.handle.Counters.readsAt(v.consistency).Failed.Add(1)
		}
	}
	return ReadError(err)
}

// mayRead returns an error unless the caller had the required permission at the time of the
// snapshot, and still has it in this node's state. The empty caller is the embedding program, which
// has all permissions.
func (v *view) mayRead(need access.Need) error {
	if v.handle.caller == "" {
		return nil
	}
	err := v.rights.Check(v.handle.caller, need)
	current := v.handle.State.Rights()
	if err == nil && current != v.rights {
		err = current.Check(v.handle.caller, need)
	}
	return v.handle.translateError(err)
}

func (v *view) Node() string { return v.handle.Node() }

// Get returns a key's value and version. Permissions are checked for all but the empty caller,
// which is the embedding program.
func (v *view) Get(_ context.Context, key []byte, ro *opt.ReadOptions) ([]byte, uint64, error) {
	if v.handle.caller != "" {
		if err := v.mayRead(access.Key(access.Read, key)); err != nil {
			return nil, 0, err
		}
	}
	value, version, err := v.snap.Get(key, ro)
	return value, version, v.readError(err)
}

// GetMany is Get for several keys.
func (v *view) GetMany(ctx context.Context, keys [][]byte) ([]txn.Versioned, error) {
	return txn.GetEach(ctx, v, keys)
}

// Has reports whether a key exists. Permissions are checked for all but the empty caller, which is
// the embedding program.
func (v *view) Has(_ context.Context, key []byte, ro *opt.ReadOptions) (bool, error) {
	if v.handle.caller != "" {
		if err := v.mayRead(access.Key(access.Read, key)); err != nil {
			return false, err
		}
	}
	has, err := v.snap.Has(key, ro)
	return has, v.readError(err)
}

// Iterator returns an iterator over slice. If the caller may not read slice, the iterator is empty
// and reports the error. The empty caller is the embedding program, which has all permissions.
func (v *view) Iterator(_ func() context.Context, slice *util.Range, ro *opt.ReadOptions) txn.VersionedIterator {
	if slice == nil {
		slice = new(util.Range) // all keys
	}
	if v.handle.caller != "" {
		if err := v.mayRead(access.Reading(*slice)); err != nil {
			return deniedIterator{iterator.NewEmptyIterator(err)}
		}
	}
	v.open.Use() // the view counts as open until the iterator is released too
	return &viewIterator{Iterator: v.snap.NewIterator(slice, ro), view: v}
}

// Keys returns an ordinary iterator, because goleveldb reads keys together with their values
// anyway.
func (v *view) Keys(ctx func() context.Context, slice *util.Range, ro *opt.ReadOptions) txn.VersionedIterator {
	return v.Iterator(ctx, slice, ro)
}

// Hash hashes the first key-value pairs of a range. For trim and size, see [rangehash.Of].
func (v *view) Hash(ctx context.Context, keys util.Range, trim int, size int64) (rangehash.Hash, error) {
	it := v.Iterator(nil, &keys, nil)
	defer it.Release()
	return rangehash.Of(ctx, it, trim, min(size, protocol.MaxHashBytes))
}

// Backup returns the piece of a backup that follows the stored key after.
func (v *view) Backup(_ context.Context, after []byte) (backup.Piece, error) {
	if err := v.mayRead(access.Administration); err != nil {
		return backup.Piece{}, err
	}
	p, err := backup.PieceOf(v.snap, v.handle.config.Ancestors(), after)
	return p, v.readError(err)
}

// Version returns the index of the last log entry that the view includes.
func (v *view) Version() (uint64, error) {
	applied, err := v.snap.Applied()
	return applied.Index, ReadError(err)
}

func (v *view) Release() {
	v.snap.Release()
	v.open.Release()
}

// deniedIterator is an empty iterator that reports a permission error.
type deniedIterator struct{ iterator.Iterator }

func (deniedIterator) Version() uint64 { return 0 }
func (deniedIterator) Expiry() int64   { return 0 }

// viewIterator translates errors of the state store into public errors, and holds a reference to
// its view.
type viewIterator struct {
	*storage.Iterator
	view     *view
	released bool
}

func (it *viewIterator) Release() {
	if !it.released {
		it.released = true
		_ = it.Error() // counts a failure that the caller has not checked
		it.view.open.Release()
	}
	it.Iterator.Release()
}

func (it *viewIterator) Error() error { return it.view.readError(it.Iterator.Error()) }
