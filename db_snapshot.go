package skiff

import (
	"bytes"
	"context"
	"encoding/hex"
	"iter"
	"runtime"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/database"
)

// Snapshot is a read-only view of the database at one log index, with the methods of
// *leveldb.Snapshot. It is safe for concurrent use.
type Snapshot struct {
	db    *DB
	view  database.View
	state *snapshotState
}

// snapshotState is shared by all handles of a snapshot. When it becomes unreachable, the leak
// tracker releases the view. Methods therefore call runtime.KeepAlive while they use the view.
type snapshotState struct {
	released atomic.Bool
	guard    leakGuard
}

// String returns a description for logs.
func (s *Snapshot) String() string { return "skiff.Snapshot on " + s.db.backend.Node() }

func (s *Snapshot) checkOpen() error {
	if s.state.released.Load() {
		return leveldb.ErrSnapshotReleased
	}
	return s.db.checkOpen()
}

// Get returns the value of key, or leveldb.ErrNotFound. The caller owns the
// value.
func (s *Snapshot) Get(key []byte, ro *opt.ReadOptions) (value []byte, err error) {
	if err := s.checkOpen(); err != nil {
		return nil, err
	}
	defer runtime.KeepAlive(s)
	ctx := s.db.callContext()
	value, _, err = s.view.Get(ctx, s.db.space.Name(key), ro)
	return value, s.db.wrap(ctx, "get from snapshot", err)
}

// Has reports whether key exists.
func (s *Snapshot) Has(key []byte, ro *opt.ReadOptions) (ret bool, err error) {
	if err := s.checkOpen(); err != nil {
		return false, err
	}
	defer runtime.KeepAlive(s)
	ctx := s.db.callContext()
	ret, err = s.view.Has(ctx, s.db.space.Name(key), ro)
	return ret, s.db.wrap(ctx, "has in snapshot", err)
}

// NewIterator returns an iterator over the keys in slice, or over all keys if it is nil. The
// caller must release it. It stays valid after the snapshot is released.
func (s *Snapshot) NewIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	if err := s.checkOpen(); err != nil {
		return iterator.NewEmptyIterator(err)
	}
	defer runtime.KeepAlive(s)
	return s.db.newIterator(s.db.space, s.view.Iterator(s.db.callContext, s.db.space.Range(slice), ro), true /* guarded */)
}

// NewKeyIterator is like [Snapshot.NewIterator], but returns keys only; see [DB.NewKeyIterator].
func (s *Snapshot) NewKeyIterator(slice *util.Range, ro *opt.ReadOptions) iterator.Iterator {
	if err := s.checkOpen(); err != nil {
		return iterator.NewEmptyIterator(err)
	}
	defer runtime.KeepAlive(s)
	return s.db.newIterator(s.db.space, s.view.Keys(s.db.callContext, s.db.space.Range(slice), ro), true /* guarded */).
		withoutValues()
}

// Version returns the index of the last log entry that the snapshot includes. No key in the
// snapshot has a greater version. Every later write has a greater version.
func (s *Snapshot) Version() (uint64, error) {
	if err := s.checkOpen(); err != nil {
		return 0, err
	}
	defer runtime.KeepAlive(s)
	version, err := s.view.Version()
	return version, s.db.wrap(s.db.ctx, "get version of snapshot", err)
}

// GetVersioned is like [DB.GetVersioned], but reads the snapshot. Use it to read several keys
// consistently, and then write only if some of them are unchanged; see [IfVersion].
func (s *Snapshot) GetVersioned(ctx context.Context, key []byte) (value []byte, version uint64, err error) {
	if err := s.checkOpen(); err != nil {
		return nil, 0, err
	}
	defer runtime.KeepAlive(s)
	value, version, err = s.view.Get(ctx, s.db.space.Name(key), nil)
	return value, version, s.db.wrap(ctx, "get from snapshot", err)
}

// ScanVersioned iterates over the keys in slice, or over all keys if slice is nil, in ascending
// order. Each [Change] holds a key, its value and its version. The caller owns the slices. The
// iteration stops after an error, which includes that ctx is done.
//
// ScanVersioned does not copy the range. Each loop over the result reads it when the loop starts.
func (s *Snapshot) ScanVersioned(ctx context.Context, slice *util.Range) iter.Seq2[Change, error] {
	return func(yield func(Change, error) bool) {
		if err := s.checkOpen(); err != nil {
			yield(Change{}, err)
			return
		}
		defer runtime.KeepAlive(s)

		it := s.view.Iterator(func() context.Context { return ctx }, s.db.space.Range(slice), nil)
		defer it.Release()
		for it.Next() {
			if ctx.Err() != nil { // only a client's iterator checks it, and only between pages
				yield(Change{}, s.db.wrap(ctx, "iterate", contextError(ctx)))
				return
			}
			key := bytes.Clone(s.db.space.Key(it.Key()))
			value := append([]byte{}, it.Value()...)
			if len(value) == 0 && it.Error() != nil { // the value is corrupt
				break
			}
			if !yield(Change{Key: key, Value: value, Version: it.Version(), Expiry: Expiry(it.Expiry())}, nil) {
				return
			}
		}

		if err := it.Error(); err != nil {
			yield(Change{}, err)
		}
	}
}

// Cursor returns the snapshot's position in the change feed. A [DB.Watch] that resumes [After] the
// cursor returns all changes since the snapshot. The cursor lacks its hash (see [Cursor]) if the
// node no longer has that part of the history, or if the caller may not read all keys.
func (s *Snapshot) Cursor(ctx context.Context) (Cursor, error) {
	if err := s.checkOpen(); err != nil {
		return "", err
	}
	defer runtime.KeepAlive(s)

	version, err := s.view.Version()
	if err != nil {
		return "", s.db.wrap(ctx, "get cursor", err)
	}
	cluster, err := s.db.backend.ClusterID(ctx)
	if err != nil {
		return "", s.db.wrap(ctx, "get cursor", err)
	}

	// Starting a watch at the version looks up the hash of the history up to that version.
	position := feed.Position{Index: version}
	changes := s.db.backend.watch(protocol.WatchRequest{Ranges: []util.Range{*s.db.space.Range(nil)}})
	defer changes.Close()
	if hashed, err := changes.Begin(ctx, position, false /* fromNow */); err == nil {
		position = hashed
	} else if ctx.Err() != nil {
		return "", s.db.wrap(ctx, "get cursor", contextError(ctx))
	}

	clusterPrefix := hex.EncodeToString(cluster[:]) + ":"
	return cursorAt(clusterPrefix, position), nil
}

// Release releases the snapshot. Later reads return leveldb.ErrSnapshotReleased. Release may be
// called more than once.
func (s *Snapshot) Release() {
	if s.state.released.CompareAndSwap(false, true) {
		s.state.guard.stop()
		s.view.Release()
	}
	runtime.KeepAlive(s)
}
