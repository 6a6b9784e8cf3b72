package skiff

import (
	"context"
	"errors"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// deletedAtOnce is the size in bytes of the batches for many keys. Smaller ones hold up others for less time.
const deletedAtOnce = 1 << 20

// deletedOnFullDisks is that size if a larger batch does not fit on the disks.
const deletedOnFullDisks = 64 << 10

// DeleteRange deletes the keys in a range; nil means all keys. It returns how many keys are gone, also with an error: the
// same call again deletes the rest. If the deletions fit into one batch (see [Limits]) and on the disks, they are atomic. Otherwise they are
// several batches in the order of the keys, written [DB.InBackground], and keys that others write meanwhile may stay or
// go. Nodes keep the space until they compact it, see [DB.CompactRange].
func (db *DB) DeleteRange(ctx context.Context, keys *util.Range) (deleted int64, err error) {
	db = db.WithContext(ctx)
	var rest util.Range
	if keys != nil {
		rest = *keys
	}
	limits, err := db.Cluster().Limits(ctx) // those of the node can be lower
	if err != nil {
		return 0, err
	}
	if _, ttl := db.lease.(expiring); ttl {
		db.lease = nil // a deletion has nothing to expire
	}
	most := min(db.limits.Batch, limits.MaxBatchSize) - db.overhead()
	batch, next, err := db.deletions(rest, most)
	if next != nil {
		db, most = db.InBackground(), min(deletedAtOnce, most)
		batch, next, err = db.deletions(rest, most)
	}
	for ; err == nil && batch.Len() > 0; batch, next, err = db.deletions(rest, most) {
		err := db.Write(batch, nil)
		if errors.Is(err, ErrNoSpace) && errors.Is(err, ErrNotApplied) && len(batch.Dump()) > deletedOnFullDisks && most > deletedOnFullDisks {
			db, most = db.InBackground(), deletedOnFullDisks
			continue
		}
		if err != nil {
			return deleted, err
		}
		deleted += int64(batch.Len())
		if rest.Start = next; next == nil {
			break
		}
	}
	return deleted, err
}

// overhead returns how many bytes of [Limits.MaxBatchSize] the handle itself adds to each write.
func (db *DB) overhead() int {
	var w conditionalWrite
	_ = w.add(db.space, db.while) // the write returns the error
	if db.lease != nil {
		w.Ops = []command.Op{{Key: db.space.Name(nil)}}
		return session.Size(attach(session.NewWrite(w.Write), []attachment{{ops: w.Ops}}).Write)
	}
	return session.Size(w.Write)
}

// deletions returns a batch that deletes the first keys in a range: one, and as many more as fit into a size. next is the
// first key that did not fit, nil if all did.
func (db *DB) deletions(keys util.Range, size int) (batch *leveldb.Batch, next []byte, err error) {
	for {
		batch, next, err = db.readDeletions(keys, size)
		if !lostNode(err) {
			return batch, next, err
		}
	}
}

// lostNode reports whether a view has ended with its node, so that one on another node can replace it. It returns false if the
// client has too many open.
func lostNode(err error) bool { return errors.Is(err, ErrViewLost) && !errors.Is(err, ErrRejected) }

func (db *DB) readDeletions(keys util.Range, size int) (batch *leveldb.Batch, next []byte, err error) {
	perKey := 16 + len(db.space.Name(nil)) // see Limits.MaxBatchSize
	if db.lease != nil {
		size /= 2 // see Lease.DB
	}
	it := db.NewKeyIterator(&keys, nil)
	defer it.Release()
	batch = new(leveldb.Batch)
	for it.Next() {
		if size -= len(it.Key()) + perKey; size < 0 && batch.Len() > 0 {
			return batch, append([]byte{}, it.Key()...), nil
		}
		batch.Delete(it.Key())
	}
	return batch, nil, it.Error()
}
