package skiff

import (
	"context"
	"slices"
	"sync"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/txn"
)

// deferredView is the view of one attempt of Update or View. It opens at the first read, so that a
// client sends both in one request. An Update that only writes needs no view.
type deferredView struct {
	db *DB

	once sync.Once
	view txn.View // nil if it has not opened
	err  error    // why it could not be opened
}

// open opens the view, unless an earlier call has done that or has failed.
func (d *deferredView) open() error { return d.openFor(0 /* method */, nil) }

// openFor is like open. A client's request also has the get of these internal keys that follows.
func (d *deferredView) openFor(method byte, keys [][]byte) error {
	d.once.Do(func() {
		b := d.db.backend
		if r, isClient := b.(*remote); isClient && len(keys) > 0 {
			b = &remote{Client: r.Client, first: &protocol.FirstRead{Method: method, Keys: slices.Clone(keys)}}
		}
		d.view, d.err = awaitView(d.db.ctx, b, d.db.consistency)
	})

	if d.view == nil && d.err == nil {
		return ErrTransactionDone
	}
	return d.err
}

// seal keeps the view from opening later. It returns why the view could not be opened, or nil.
func (d *deferredView) seal() error {
	d.once.Do(func() {})
	return d.err
}

func (d *deferredView) Get(ctx context.Context, key []byte, ro *opt.ReadOptions) ([]byte, uint64, error) {
	if err := d.openFor(protocol.MethodViewGet, [][]byte{key}); err != nil {
		return nil, 0, err
	}
	return d.view.Get(ctx, key, ro)
}

func (d *deferredView) GetMany(ctx context.Context, keys [][]byte) ([]txn.Versioned, error) {
	if err := d.openFor(protocol.MethodViewGetMany, keys); err != nil {
		return nil, err
	}
	return d.view.GetMany(ctx, keys)
}

// Iterator asks for no page along with the view, because the first move may be a Seek.
func (d *deferredView) Iterator(
	ctx func() context.Context, keys *util.Range, ro *opt.ReadOptions,
) txn.VersionedIterator {
	if err := d.open(); err != nil {
		return d.failedIterator(err)
	}
	return d.view.Iterator(ctx, keys, ro)
}

func (d *deferredView) Keys(ctx func() context.Context, keys *util.Range, ro *opt.ReadOptions) txn.VersionedIterator {
	if err := d.open(); err != nil {
		return d.failedIterator(err)
	}
	return d.view.Keys(ctx, keys, ro)
}

func (d *deferredView) Version() (uint64, error) {
	if err := d.open(); err != nil {
		return 0, err
	}
	return d.view.Version()
}

func (d *deferredView) Release() {
	if d.seal() == nil && d.view != nil {
		d.view.Release()
	}
}

func (d *deferredView) failedIterator(err error) txn.VersionedIterator {
	return failedIterator{iterator.NewEmptyIterator(d.db.wrap(d.db.ctx, "iterate", err))}
}

// failedIterator is an iterator of a view that could not be opened.
type failedIterator struct{ iterator.Iterator }

func (failedIterator) Version() uint64 { return 0 }
func (failedIterator) Expiry() int64   { return 0 }
