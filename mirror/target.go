package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// Target is where a mirror writes: a [Cluster] or a [LevelDB].
type Target interface {
	// id returns the id of the cluster, "" if the target is none.
	id(ctx context.Context) (string, error)
	// limits returns the limits of writes.
	limits(ctx context.Context) (skiff.Limits, error)
	// load returns the record of the mirror into a range. The error is ErrNoMirror if there is none.
	load(ctx context.Context, into []byte) (record, error)
	loadAll(ctx context.Context) ([]record, error)
	// save writes a batch together with the next record. The error is ErrTakenOver if the stored record is not last,
	// which is nil for none. It sets next.Writes. With canWait, a cluster lets the writes of others go first.
	save(ctx context.Context, data *leveldb.Batch, last, next *record, canWait bool) error
	// remove deletes a record, and makes its range writable.
	remove(ctx context.Context, last *record) error
	// promote makes the range of a record writable. The error is ErrTakenOver if the stored record is not last.
	promote(ctx context.Context, last *record) error
	// write writes a batch of a first copy, or of a comparison, for the run in a record. The error is ErrTakenOver if there is another one.
	write(ctx context.Context, data *leveldb.Batch, r *record) error
	view(ctx context.Context) (targetView, error)

	// storeHeartbeat stores a sign of life of the run that writes to a range. It fails for any other run.
	storeHeartbeat(ctx context.Context, into []byte, l *heartbeat) error
	// lastHeartbeat returns the latest sign of life of the run in a record, a zero one if there is none.
	lastHeartbeat(ctx context.Context, r *record) (heartbeat, error)
	// hasStopped waits until it is certain whether the run in a record has ended.
	hasStopped(ctx context.Context, r *record) (bool, error)
	// stored returns the mirrors that the target stores.
	stored(ctx context.Context) ([]storedMirror, error)
}

// targetView also has the records of mirrors.
type targetView interface {
	view
	// record is as Target.load.
	record(into []byte) (record, error)
}

// view is a consistent view of the data in a target or a source.
type view interface {
	Get(key []byte) ([]byte, error)
	// Iterator returns an iterator over the data in a range.
	Iterator(keys util.Range) iterator.Iterator
	// Hash is as skiff.Snapshot.HashRange.
	Hash(ctx context.Context, keys util.Range, trim int, size int64) (skiff.RangeHash, error)
	Release()
}

// Cluster returns a cluster as the target of a mirror. The mirror needs the right to administer it.
func Cluster(db *skiff.DB) Target {
	return cluster{db.WithConsistency(skiff.LinearizableReads).WithCommit(skiff.CommitQuorum)}
}

type cluster struct{ db *skiff.DB }

// records is the extension that has the records of mirrors, by Into.
const records = "mirror"

func (c cluster) records() *skiff.DB { return c.db.Extension(records) }

func (c cluster) id(ctx context.Context) (string, error) {
	snapshot, err := c.db.WithContext(ctx).GetSnapshot()
	if err != nil {
		return "", err
	}
	defer snapshot.Release()
	return clusterOf(ctx, snapshot)
}

// clusterOf returns the id of a snapshot's cluster.
func clusterOf(ctx context.Context, s *skiff.Snapshot) (string, error) {
	cursor, err := s.Cursor(ctx)
	id, _, _ := strings.Cut(string(cursor), ":")
	return id, err
}

func (c cluster) limits(ctx context.Context) (skiff.Limits, error) { return c.db.Cluster().Limits(ctx) }

func (c cluster) load(ctx context.Context, into []byte) (record, error) {
	value, _, err := c.records().GetVersioned(ctx, into)
	return recordFrom(into, value, err)
}

// recordFrom returns the record in a value that was read.
func recordFrom(into, value []byte, err error) (record, error) {
	if errors.Is(err, leveldb.ErrNotFound) {
		return record{}, fmt.Errorf("%w into %q", ErrNoMirror, into)
	}
	if err != nil {
		return record{}, err
	}
	return decodeRecord(value)
}

func (c cluster) loadAll(ctx context.Context) ([]record, error) {
	return allRecords(c.records().WithContext(ctx).NewIterator(nil, nil))
}

func allRecords(it iterator.Iterator) (records []record, err error) {
	defer it.Release()
	for it.Next() {
		r, err := decodeRecord(it.Value())
		if err != nil {
			return nil, err
		}
		records = append(records, r)
	}
	return records, it.Error()
}

func (c cluster) save(ctx context.Context, data *leveldb.Batch, last, next *record, lowPriority bool) error {
	stored, encoded, err := next.encodeAfter(last)
	if err != nil {
		return err
	}
	isLast, isOwner := skiff.IfAbsent(next.Into), skiff.IfAbsent(next.Into)
	if last != nil {
		isLast = skiff.IfValue(next.Into, stored)
		if !last.Promoted {
			isOwner = skiff.IfValue(next.Into, []byte(last.Run))
		}
	}
	written, owner := new(leveldb.Batch), new(leveldb.Batch)
	written.Put(next.Into, encoded)
	if next.Promoted {
		owner.Delete(next.Into)
	} else if last == nil || last.Promoted || last.Run != next.Run {
		owner.Put(next.Into, []byte(next.Run))
	}
	db := c.db
	if lowPriority {
		db = db.InBackground()
	}
	return retryUnknownOutcome(ctx, func() error {
		_, err := db.WriteIf(ctx, data, c.records().Also(written, isLast), c.db.Owners().Also(owner, isOwner))
		if !errors.Is(err, skiff.ErrConflict) && !errors.Is(err, skiff.ErrNoSpace) {
			return err
		}
		now, readErr := c.load(ctx, next.Into)
		if readErr == nil && bytes.Equal(now.stored, encoded) { // an earlier attempt was applied
			return nil
		}
		if errors.Is(err, skiff.ErrNoSpace) {
			return err
		}
		return ErrTakenOver
	})
}

func (c cluster) promote(ctx context.Context, last *record) error {
	if last.Promoted {
		return nil
	}
	next := *last
	next.Promoted = true
	return c.save(ctx, new(leveldb.Batch), last, &next, false)
}

func (c cluster) remove(ctx context.Context, last *record) error {
	own, owner := new(leveldb.Batch), new(leveldb.Batch)
	own.Delete(last.Into)
	owner.Delete(last.Into)
	return retryUnknownOutcome(ctx, func() error {
		_, err := c.db.WriteIf(ctx, nil, c.records().Also(own, skiff.IfValue(last.Into, last.stored)), c.db.Owners().Also(owner))
		return err
	})
}

func (c cluster) write(ctx context.Context, data *leveldb.Batch, r *record) error {
	isOwner := c.db.Owners().Also(nil, skiff.IfValue(r.Into, []byte(r.Run)))
	return retryUnknownOutcome(ctx, func() error {
		_, err := c.db.InBackground().WriteIf(ctx, data, isOwner)
		if errors.Is(err, skiff.ErrConflict) {
			return ErrTakenOver
		}
		return err
	})
}

func (c cluster) view(ctx context.Context) (targetView, error) {
	s, err := c.db.WithContext(ctx).GetSnapshot()
	if err != nil {
		return nil, err
	}
	return snapshot{s}, nil
}

// snapshot implements targetView.
type snapshot struct{ *skiff.Snapshot }

func (s snapshot) record(into []byte) (record, error) {
	value, err := s.Extension(records).Get(into, nil)
	return recordFrom(into, value, err)
}

func (s snapshot) Get(key []byte) ([]byte, error) { return s.Snapshot.Get(key, nil) }

func (s snapshot) Iterator(keys util.Range) iterator.Iterator { return s.NewIterator(&keys, nil) }

func (s snapshot) Hash(ctx context.Context, keys util.Range, trim int, size int64) (skiff.RangeHash, error) {
	return s.HashRange(ctx, keys, trim, size)
}

// retryUnknownOutcome calls do again while the cluster has forgotten what became of its write, as after a long time without
// a connection. Each call waits itself for nodes and leaders that are missing.
func retryUnknownOutcome(ctx context.Context, do func() error) error {
	for {
		if err := do(); !errors.Is(err, skiff.ErrUnknownOutcome) || ctx.Err() != nil {
			return err
		}
	}
}
