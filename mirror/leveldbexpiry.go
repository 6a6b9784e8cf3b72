package mirror

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"fmt"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// expiryPrefix, followed by a key of a copy in a goleveldb, holds that key's expiry. A permanent key
// has no such entry. The prefix sorts right before batchNumberPrefix.
const expiryPrefix = "\x00skiff/mirror-"

func expiryKey(key []byte) []byte { return append([]byte(expiryPrefix), key...) }

func decodeExpiry(value []byte) skiff.Expiry {
	if len(value) != 8 {
		return skiff.ExpiryUnknown
	}
	return skiff.Expiry(binary.BigEndian.Uint64(value))
}

func (l *levelTarget) requireExpiries(context.Context) error { return nil }

// encode returns the writes for a batch and its expiries. Like a cluster, it returns
// skiff.ErrTTLUnspecified if the batch keeps the expiry of an absent key. The caller holds l.mu.
func (l *levelTarget) encode(b batch) (*leveldb.Batch, error) {
	for _, op := range b {
		if isReserved(op.key) {
			return nil, fmt.Errorf("key %q of the source cannot be copied: "+
				"its prefix is reserved for the records of mirrors in the target", op.key)
		}
	}

	data, expiries := b.pairs(), b.expiries()
	if stored, err := l.storesExpiries(len(expiries) > 0); !stored {
		return data, err
	}

	for _, op := range b {
		switch e := expiries[string(op.key)]; e {
		case skiff.ExpiryNone:
			data.Delete(expiryKey(op.key))
		case skiff.ExpiryKept:
			if exists, err := l.db.Has(op.key, nil); !exists {
				return nil, cmp.Or(err, skiff.ErrTTLUnspecified)
			}
		default:
			data.Put(expiryKey(op.key), binary.BigEndian.AppendUint64(nil, uint64(e)))
		}
	}
	return data, nil
}

// storesExpiries reports whether the database may have expiries, so that a database without any is
// spared their deletions. adding means that it is about to get some. The caller holds l.mu.
func (l *levelTarget) storesExpiries(adding bool) (bool, error) {
	if adding {
		l.hasExpiries = new(true)
	}
	if l.hasExpiries != nil {
		return *l.hasExpiries, nil
	}

	it := l.db.NewIterator(util.BytesPrefix([]byte(expiryPrefix)), nil)
	defer it.Release()
	found := it.First()
	if err := it.Error(); err != nil {
		return false, err
	}
	l.hasExpiries = &found
	return found, nil
}

// deleteExpiries adds to b what a promotion deletes: the expiries of a copy, and its leased keys.
func (l *levelTarget) deleteExpiries(b *leveldb.Batch, into []byte, o PromoteOptions) (p Promotion, err error) {
	it := l.db.NewIterator(util.BytesPrefix(expiryKey(into)), nil)
	defer it.Release()

	deadlines := 0
	for it.Next() {
		b.Delete(it.Key())
		expiry := decodeExpiry(it.Value())
		if _, hasDeadline := expiry.Deadline(); hasDeadline {
			deadlines++
		}

		if expiry == skiff.ExpiryLeased {
			b.Delete(it.Key()[len(expiryPrefix):])
			p.Deleted++
		} else {
			p.Permanent++
		}
	}

	if deadlines > 0 && !o.Permanent {
		return Promotion{}, fmt.Errorf("%w (%d of them)", ErrDeadlines, deadlines)
	}
	return p, it.Error()
}

// withExpiries is a forward iterator over a copy in a goleveldb that knows the expiries of its keys.
type withExpiries struct {
	iterator.Iterator
	expiries iterator.Iterator // over expiryPrefix; it is never beyond the entry of the current key
	started  bool              // expiries has been positioned
}

func (it *withExpiries) First() bool {
	it.started = false
	return it.Iterator.First()
}

// Expiry returns the expiry of the current key.
func (it *withExpiries) Expiry() skiff.Expiry {
	order := func() int { return bytes.Compare(it.expiries.Key()[len(expiryPrefix):], it.Key()) }
	if !it.started || it.expiries.Valid() && order() < 0 {
		it.expiries.Seek(expiryKey(it.Key()))
		it.started = true
	}

	if !it.expiries.Valid() || order() != 0 {
		return skiff.ExpiryNone
	}
	return decodeExpiry(it.expiries.Value())
}

func (it *withExpiries) Error() error { return cmp.Or(it.Iterator.Error(), it.expiries.Error()) }

func (it *withExpiries) Release() {
	it.Iterator.Release()
	it.expiries.Release()
}
