package mirror

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// Near reads from a mirror's copy and writes to its source, with the methods of *leveldb.DB. All
// keys are source keys. It is safe for concurrent use.
//
// Near gives read-your-writes consistency: a read returns the source's state at some version that
// includes all earlier writes through the same Near. To do so, the read waits until the mirror has
// copied the last write. It falls back to the source if the wait exceeds [Patience], if the keys
// are not mirrored, if the copy is incomplete, or if the copy cannot be read. Near needs the
// admin permission in the copy's cluster to read the mirror's position.
type Near struct {
	copy, source *skiff.DB
	into         []byte
	ctx          context.Context // for all calls; Background without WithContext
	shared       *nearState
}

// nearState is shared by all handles of a Near.
type nearState struct {
	lastWritten atomic.Uint64              // version of the latest write that may touch mirrored keys
	mapping     atomic.Pointer[keyMapping] // the mirror's mapping; nil if unknown
}

// Patience is how long a read waits for the mirror to catch up before it falls back to the source.
const Patience = 2 * time.Second

// DB returns a database that reads from the copy of a running mirror, and writes to its source.
// into is [Options.Into]. The mirror must not use MapKey or MapValue.
//
// Reads that fall back to the source are linearizable, even if source has [skiff.StaleReads]. So they
// need the source's leader.
func DB(copy, source *skiff.DB, into []byte) *Near {
	source = source.WithConsistency(skiff.LinearizableReads) // a stale read could miss the last write
	return &Near{copy: copy, source: source, into: bytes.Clone(into), ctx: context.Background(), shared: new(nearState)}
}

// WithContext returns a handle whose calls are canceled when ctx is done.
func (n *Near) WithContext(ctx context.Context) *Near {
	return &Near{
		copy:   n.copy.WithContext(ctx),
		source: n.source.WithContext(ctx),
		into:   n.into,
		ctx:    ctx,
		shared: n.shared,
	}
}

// Get returns the value of key, or leveldb.ErrNotFound.
func (n *Near) Get(key []byte, ro *opt.ReadOptions) (value []byte, err error) {
	get := func(s *skiff.Snapshot, r util.Range, _ int) error {
		value, err = s.Get(r.Start, ro) // r.Start is key, with the copy's prefix if s is the copy
		return err
	}
	err = reopen.Do(func() error { return n.read(singleKeyRange(key), get) })
	return value, err
}

// singleKeyRange returns the range that contains only key.
func singleKeyRange(key []byte) util.Range {
	return util.Range{Start: key, Limit: append(slices.Clip(key), 0)}
}

// Has reports whether key exists.
func (n *Near) Has(key []byte, ro *opt.ReadOptions) (bool, error) {
	_, err := n.Get(key, ro)
	if errors.Is(err, leveldb.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// NewIterator returns an iterator over the keys in slice, or over all keys if it is nil. The caller
// must release it.
func (n *Near) NewIterator(slice *util.Range, ro *opt.ReadOptions) (it iterator.Iterator) {
	if slice == nil {
		slice = &util.Range{}
	}

	err := n.read(*slice, func(s *skiff.Snapshot, r util.Range, prefixLen int) error {
		it = s.NewIterator(&r, ro)
		if prefixLen >= 0 { // s is a snapshot of the copy; translate its keys back to source keys
			it = &prefixIterator{Iterator: it, from: n.into, to: bytes.Clone(slice.Start[:prefixLen])}
		}
		return nil
	})
	if err != nil {
		return iterator.NewEmptyIterator(err)
	}
	return it
}

// Put sets the value of key.
func (n *Near) Put(key, value []byte, wo *opt.WriteOptions) error {
	b := new(leveldb.Batch)
	b.Put(key, value)
	return n.Write(b, wo)
}

// Delete removes key.
func (n *Near) Delete(key []byte, wo *opt.WriteOptions) error {
	b := new(leveldb.Batch)
	b.Delete(key)
	return n.Write(b, wo)
}

// Write applies a batch atomically.
func (n *Near) Write(b *leveldb.Batch, _ *opt.WriteOptions) error {
	ctx, cancel := context.WithTimeout(n.ctx, writeTimeout)
	defer cancel()

	version, err := n.source.WriteIf(ctx, b)
	if err != nil && !errors.Is(err, skiff.ErrNotEverywhere) {
		return err
	}

	if mapping := n.shared.mapping.Load(); mapping != nil && !mapping.mirrorsAnyKey(b) {
		return err // later reads need not wait for this write
	}

	// Raise lastWritten to version, unless a concurrent write has raised it further.
	for {
		last := n.shared.lastWritten.Load()
		if version <= last || n.shared.lastWritten.CompareAndSwap(last, version) {
			return err
		}
	}
}

const writeTimeout = 10 * time.Second

// read calls fn with a snapshot of the copy or of the source, and with keys translated for that
// snapshot. For the copy, prefixLen is the length of the source prefix that into replaces. For the
// source, prefixLen is -1.
func (n *Near) read(keys util.Range, fn func(s *skiff.Snapshot, r util.Range, prefixLen int) error) error {
	if keys.Limit != nil && bytes.Compare(keys.Start, keys.Limit) > 0 {
		keys.Limit = keys.Start // an inverted range is empty
	}

	// Try the copy first, unless the mirror is known not to cover these keys.
	if cached := n.shared.mapping.Load(); cached == nil || cached.mirrorsRange(keys) {
		ctx, cancel := context.WithTimeout(n.ctx, Patience)
		s, mapping := n.freshSnapshot(ctx)
		cancel()
		if s != nil {
			defer s.Release()
			if mapping.mirrorsRange(keys) {
				return fn(s, mapping.targetRange(keys), len(mapping.prefix))
			}
		}
	}

	s, err := n.source.GetSnapshot()
	if err != nil {
		return err
	}
	defer s.Release()
	return fn(s, keys, -1)
}

// mirrorsAnyKey reports whether a batch contains a mirrored key.
func (m *keyMapping) mirrorsAnyKey(b *leveldb.Batch) bool {
	c := mirroredKeyFinder{mapping: m}
	return b.Replay(&c) != nil || c.found // after an error, assume that it does
}

// mirroredKeyFinder is a leveldb.BatchReplay that notes whether a batch has a mirrored key.
type mirroredKeyFinder struct {
	mapping *keyMapping
	found   bool
}

// Put checks the key in the same way as Delete. Neither writes anything.
func (c *mirroredKeyFinder) Put(key, _ []byte) { c.Delete(key) }

func (c *mirroredKeyFinder) Delete(key []byte) {
	c.found = c.found || bytes.HasPrefix(key, c.mapping.prefix) && !c.mapping.excluded(key)
}

// mirrorsRange reports whether all keys in a range are mirrored.
func (m *keyMapping) mirrorsRange(r util.Range) bool {
	mirrored := m.sourceRange()
	startsInside := bytes.HasPrefix(r.Start, m.prefix)
	endsInside := mirrored.Limit == nil || (r.Limit != nil && bytes.Compare(r.Limit, mirrored.Limit) <= 0)
	if !startsInside || !endsInside {
		return false
	}

	return !slices.ContainsFunc(m.exclude, func(prefix []byte) bool {
		return rangesOverlap(r, *util.BytesPrefix(prefix))
	})
}

// rangesOverlap reports whether each range starts before the other ends. A nil Limit is unbounded.
func rangesOverlap(a, b util.Range) bool {
	isBefore := func(key, limit []byte) bool { return limit == nil || bytes.Compare(key, limit) < 0 }
	return isBefore(a.Start, b.Limit) && isBefore(b.Start, a.Limit)
}

// freshSnapshot returns a snapshot of the copy that includes all writes through this Near, and the
// mapping from the source's keys to the copy's keys. It also caches the mapping for later reads. It
// returns nil if the copy is unusable, or does not catch up before ctx is done.
func (n *Near) freshSnapshot(ctx context.Context) (*skiff.Snapshot, *keyMapping) {
	for {
		r, err := Cluster(n.copy).load(ctx, n.into) // the mirror's progress record
		if err != nil || r.Copying || r.Promoted {  // unreadable, incomplete, or no longer a mirror
			n.shared.mapping.Store(nil)
			return nil, nil
		}
		cached := &keyMapping{prefix: r.Prefix, into: n.into, exclude: r.Exclude}
		n.shared.mapping.Store(cached)

		if r.Version >= n.shared.lastWritten.Load() {
			return n.completeSnapshot(), cached
		}
		if n.awaitLastWrite(ctx) != nil {
			return nil, nil
		}
	}
}

// completeSnapshot returns a snapshot of the copy, or nil if the copy is unreadable, incomplete or
// promoted.
func (n *Near) completeSnapshot() *skiff.Snapshot {
	s, err := n.copy.GetSnapshot()
	if err != nil {
		return nil
	}

	r, err := snapshot{s}.record(n.into)
	if err != nil || r.Copying || r.Promoted {
		s.Release()
		return nil
	}
	return s
}

// awaitLastWrite blocks until the mirror has copied the last write through this Near.
func (n *Near) awaitLastWrite(ctx context.Context) error {
	written := n.shared.lastWritten.Load()
	key := singleKeyRange(n.into)
	records := n.copy.Extension(recordExtension)

	// The mirror stores its position under the key n.into. Read it again after each event.
	for _, err := range records.Watch(ctx, &key) {
		if err != nil {
			return err
		}
		r, err := Cluster(n.copy).load(ctx, n.into)
		if err != nil || r.Version >= written {
			return err
		}
	}
	return errs.ContextCause(ctx)
}

// prefixIterator replaces the prefix from with the prefix to in all keys.
type prefixIterator struct {
	iterator.Iterator
	from, to []byte
}

func (it *prefixIterator) Key() []byte {
	key := it.Iterator.Key()
	if key == nil {
		return nil
	}
	return slices.Concat(it.to, key[len(it.from):])
}

func (it *prefixIterator) Seek(key []byte) bool {
	if !bytes.HasPrefix(key, it.to) { // key sorts before or after the whole range
		if bytes.Compare(key, it.to) < 0 {
			return it.First()
		}
		it.Last()
		return it.Next() // moves past the end
	}
	return it.Iterator.Seek(slices.Concat(it.from, key[len(it.to):]))
}
