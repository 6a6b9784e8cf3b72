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
	"github.com/skiffdb/skiff/internal/kv/reopen"
	"github.com/skiffdb/skiff/internal/kv/session"
)

// Target is where a mirror writes: a [Cluster] or a [LevelDB].
type Target interface {
	// id returns the cluster ID, or "" if the target is not a cluster.
	id(ctx context.Context) (string, error)
	// limits returns the size limits for writes.
	limits(ctx context.Context) (skiff.Limits, error)
	// requireExpiries returns an error unless the target knows the expiry of each key.
	requireExpiries(ctx context.Context) error
	// load returns the record of the mirror with the target prefix into, or ErrNoMirror.
	load(ctx context.Context, into []byte) (record, error)
	// loadAll returns the records of all mirrors into the target.
	loadAll(ctx context.Context) ([]record, error)
	// save atomically writes a batch and the record next, and sets next.Writes. It is a
	// compare-and-swap: it returns ErrTakenOver unless the stored record is last. A nil last means
	// that no record may exist. With lowPriority, a cluster treats the write as a background write.
	save(ctx context.Context, data batch, last, next *record, lowPriority bool) error
	// remove deletes a record, and makes its range writable.
	remove(ctx context.Context, last *record) error
	// promote makes the range of a record writable. It returns ErrTakenOver unless the stored
	// record equals last.
	promote(ctx context.Context, last *record, o PromoteOptions) (Promotion, error)
	// write writes a batch of the initial copy or of a repair, without changing the record. It
	// returns ErrTakenOver if r.Run no longer owns the range.
	write(ctx context.Context, data batch, r *record) error
	// view returns a snapshot of the target, which the caller must release.
	view(ctx context.Context) (targetView, error)

	// storeHeartbeat stores a heartbeat. It fails unless the heartbeat's run owns the range.
	storeHeartbeat(ctx context.Context, into []byte, beat *heartbeat) error
	// lastHeartbeat returns the latest heartbeat of r.Run. Without one, a cluster returns the zero
	// value, and a goleveldb reports the run as ended.
	lastHeartbeat(ctx context.Context, r *record) (heartbeat, error)
	// hasStopped reports whether r.Run has stopped. It may wait up to heartbeatTimeout to find out.
	hasStopped(ctx context.Context, r *record) (bool, error)
	// storedMirrors returns the mirror configurations that [Add] has stored in the target.
	storedMirrors(ctx context.Context) ([]storedMirror, error)
	// statuses implements [Statuses].
	statuses(ctx context.Context) ([]Status, error)
}

// targetView is a view that can also read mirror records.
type targetView interface {
	view
	// record is like Target.load, but reads from the view.
	record(into []byte) (record, error)
}

// view is a consistent view of the data in a target or a source.
type view interface {
	Get(key []byte) ([]byte, error)
	// Iterator returns an iterator over the data in a range; see also records.ExpiryAt.
	Iterator(keys util.Range) iterator.Iterator
	// Hash is like skiff.Snapshot.HashRange.
	Hash(ctx context.Context, keys util.Range, trim int, size int64) (skiff.RangeHash, error)
	Release()
}

// Cluster returns a cluster as the target of a mirror. db needs admin permission. Its TTL or lease,
// read consistency and commit level have no effect.
func Cluster(db *skiff.DB) Target {
	return cluster{db.WithoutTTL().WithConsistency(skiff.LinearizableReads).WithCommit(skiff.CommitQuorum)}
}

// cluster is the Target for a Skiff cluster. It write-protects a mirror's range by registering the
// mirror's run as the owner of Into; see [skiff.DB.Owners].
type cluster struct{ db *skiff.DB }

// recordExtension is the extension that holds the mirror records, keyed by Into.
const recordExtension = "mirror"

func (c cluster) records() *skiff.DB { return c.db.Extension(recordExtension) }

func (c cluster) id(ctx context.Context) (string, error) {
	snapshot, err := c.db.WithContext(ctx).GetSnapshot()
	if err != nil {
		return "", err
	}
	defer snapshot.Release()
	return clusterOf(ctx, snapshot)
}

// clusterOf returns the ID of a snapshot's cluster.
func clusterOf(ctx context.Context, s *skiff.Snapshot) (string, error) {
	cursor, err := s.Cursor(ctx)
	id, _, _ := strings.Cut(string(cursor), ":") // a cursor begins with "CLUSTER:"
	return id, err
}

func (c cluster) limits(ctx context.Context) (skiff.Limits, error) { return c.db.Cluster().Limits(ctx) }

func (c cluster) requireExpiries(ctx context.Context) error {
	return requireExpiries(ctx, c.records(), nil)
}

func (c cluster) load(ctx context.Context, into []byte) (record, error) {
	value, _, err := c.records().GetVersioned(ctx, into)
	return recordFrom(into, value, err)
}

// recordFrom decodes the result of reading a record, and maps ErrNotFound to ErrNoMirror.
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
	return reopen.Value(func() ([]record, error) {
		return allRecords(c.records().WithContext(ctx).NewIterator(nil, nil))
	})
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

// save atomically writes data and next, the mirror's new position and state, if the stored record
// is still last. The same write updates the range's owner, its only permitted writer (see
// [skiff.DB.Owners]): a new run becomes the owner, and a promotion removes the owner.
func (c cluster) save(ctx context.Context, data batch, last, next *record, lowPriority bool) error {
	lastEncoded, encoded, err := next.encodeAfter(last)
	if err != nil {
		return err
	}

	recordUnchanged := skiff.IfAbsent(next.Into)
	ownerUnchanged := skiff.IfAbsent(next.Into) // a new or promoted range has no owner
	if last != nil {
		recordUnchanged = skiff.IfValue(next.Into, lastEncoded)
		if !last.Promoted {
			ownerUnchanged = skiff.IfValue(next.Into, []byte(last.Run))
		}
	}

	recordBatch, ownerBatch := new(leveldb.Batch), new(leveldb.Batch)
	recordBatch.Put(next.Into, encoded)
	hasNewOwner := last == nil || last.Promoted || last.Run != next.Run
	if next.Promoted {
		ownerBatch.Delete(next.Into)
	} else if hasNewOwner {
		ownerBatch.Put(next.Into, []byte(next.Run))
	}

	owner := c.db.Owners().Also(ownerBatch, ownerUnchanged)
	if next.Promoted && last != nil && last.Promoted { // another program may own the range by now
		owner = c.db.Owners().Also(nil)
	}

	db := c.db
	if lowPriority {
		db = db.InBackground()
	}

	return retryUnknownOutcome(ctx, func() error {
		position := c.records().Also(recordBatch, recordUnchanged)
		_, err := suspendedTTLs.Write(db, ctx, data.pairs(), data.expiries(), position, owner)
		if !errors.Is(err, skiff.ErrConflict) && !errors.Is(err, skiff.ErrNoSpace) {
			return err
		}

		current, readErr := c.load(ctx, next.Into)
		if readErr == nil && bytes.Equal(current.stored, encoded) { // an earlier attempt was applied
			return nil
		}
		if errors.Is(err, skiff.ErrNoSpace) {
			return err
		}
		return ErrTakenOver
	})
}

// remove deletes the mirror's record, if it still equals last. The same write deletes the range's
// owner, which lifts the write protection. The copied keys stay.
func (c cluster) remove(ctx context.Context, last *record) error {
	recordBatch, ownerBatch := new(leveldb.Batch), new(leveldb.Batch)
	recordBatch.Delete(last.Into)
	ownerBatch.Delete(last.Into)

	return retryUnknownOutcome(ctx, func() error {
		_, err := c.db.WriteIf(ctx, nil,
			c.records().Also(recordBatch, skiff.IfValue(last.Into, last.stored)), c.db.Owners().Also(ownerBatch))
		return err
	})
}

// write writes a batch of the initial copy or of a repair, at low priority. It returns ErrTakenOver
// unless r.Run, the ID of this run, still owns the target prefix.
func (c cluster) write(ctx context.Context, data batch, r *record) error {
	isOwner := c.db.Owners().Also(nil, skiff.IfValue(r.Into, []byte(r.Run)))
	err := retryUnknownOutcome(ctx, func() error {
		_, err := suspendedTTLs.Write(c.db.InBackground(), ctx, data.pairs(), data.expiries(), isOwner)
		if errors.Is(err, skiff.ErrConflict) {
			return ErrTakenOver
		}
		return err
	})
	if !errors.Is(err, session.ErrIndexWork) || len(data) < 2 {
		return err
	}

	if err := c.write(ctx, data[:len(data)/2], r); err != nil {
		return err
	}
	return c.write(ctx, data[len(data)/2:], r)
}

func (c cluster) view(ctx context.Context) (targetView, error) {
	s, err := c.db.WithContext(ctx).GetSnapshot()
	if err != nil {
		return nil, err
	}
	return snapshot{s}, nil
}

// snapshot adapts a cluster's snapshot to the interfaces view and targetView.
type snapshot struct{ *skiff.Snapshot }

func (s snapshot) record(into []byte) (record, error) {
	value, err := s.Extension(recordExtension).Get(into, nil)
	return recordFrom(into, value, err)
}

func (s snapshot) Get(key []byte) ([]byte, error) { return s.Snapshot.Get(key, nil) }

func (s snapshot) Iterator(keys util.Range) iterator.Iterator { return s.NewIterator(&keys, nil) }

func (s snapshot) Hash(ctx context.Context, keys util.Range, trim int, size int64) (skiff.RangeHash, error) {
	return s.HashRange(ctx, keys, trim, size)
}

// retryUnknownOutcome calls do again as long as it returns ErrUnknownOutcome. That happens when the
// cluster no longer has the write's result, for example after a long disconnection. No backoff is
// needed, because do itself waits for a reachable leader.
func retryUnknownOutcome(ctx context.Context, do func() error) error {
	for {
		if err := do(); !errors.Is(err, skiff.ErrUnknownOutcome) || ctx.Err() != nil {
			return err
		}
	}
}
