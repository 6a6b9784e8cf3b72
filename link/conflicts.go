package link

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/logutil"
	"github.com/skiffdb/skiff/internal/kv/hook"
)

// A losing value has a key of its own, because it can have the maximum size. Both keys end with the
// winner's time and a hash.
const (
	conflictPrefix = "conflict/"
	lostPrefix     = "lost/"
)

// Limits for the conflict log. conflictsPerKey keeps a hot key from evicting all other entries.
const (
	maxConflicts     = 10_000
	maxConflictBytes = 256 << 20
	conflictsPerKey  = 10
)

// Lost is a version that has lost a conflict.
type Lost struct {
	Key   []byte
	Group bool // the value encodes all keys of the group
	Lost  Version
	Kept  Version   // without its value
	Size  int       // of the lost value
	At    time.Time // when the conflict was resolved

	Expiry skiff.Expiry `json:",omitempty"` // of the lost value

	// Inferred means that no link has seen a deletion: a cluster lacked a key that it had received.
	// That is normal after a long outage. After a rollback it loses data; see [Renew].
	Inferred bool `json:",omitempty"`
}

// logConflict logs the losers in both clusters. It succeeds if only one finds a value too large.
func (l *link) logConflict(ctx context.Context, key keyOrGroup, lost []state, kept state) error {
	if kept.inferred {
		l.warnOfInferredDeletion(key)
	}

	errA, errB := l.local.logConflict(ctx, key, lost, kept), l.remote.logConflict(ctx, key, lost, kept)
	if errors.Is(errA, skiff.ErrTooLarge) && errB == nil || errors.Is(errB, skiff.ErrTooLarge) && errA == nil {
		return nil
	}
	return errors.Join(errA, errB)
}

// warnOfInferredDeletion logs at most once a minute, because a rollback can affect all keys.
func (l *link) warnOfInferredDeletion(key keyOrGroup) {
	last, now := l.lastWarning.Load(), time.Now()
	if last != nil && now.Sub(*last) < time.Minute || !l.lastWarning.CompareAndSwap(last, &now) {
		return
	}
	logutil.OrDefault(l.options.logger).Warn("a link deletes keys that a cluster has received and no longer has; "+
		"if that cluster was rolled back, restore them from 'skiff link conflicts'",
		"example", fmt.Sprintf("%.100q", key.name))
}

// logConflict logs the losers in one cluster. Resolving the same conflict again adds no entry,
// unless it has another estimate of the winner's time, which orders the log.
func (c *linkedCluster) logConflict(ctx context.Context, key keyOrGroup, lost []state, kept state) error {
	for _, loser := range lost {
		entry := Lost{
			Key:      []byte(key.name),
			Group:    key.isGroup,
			Lost:     versionOf(loser),
			Kept:     versionOf(kept),
			Size:     len(loser.value),
			Expiry:   loser.Expiry,
			Inferred: kept.inferred,
		}
		entry.Lost.Value, entry.Kept.Value = nil, nil

		identity := entry
		identity.Lost.Time = time.Time{} // an estimate, in which the two directions of a link can differ
		withoutTime, err := json.Marshal(&identity)
		if err != nil {
			return err
		}
		id := timeKey("", time.UnixMicro(kept.Time), hashOf(slices.Concat(withoutTime, loser.value)))

		entry.At = time.Now()
		encoded, err := json.Marshal(&entry)
		if err != nil {
			return err
		}

		if err := c.meta.WithContext(ctx).Put(slices.Concat([]byte(lostPrefix), id), loser.value, nil); err != nil {
			return c.asRefusal(err)
		}
		if _, err := c.meta.PutIfAbsent(ctx, slices.Concat([]byte(conflictPrefix), id), encoded); err == nil {
			c.conflictCount.Add(1)
		} else if !errors.Is(err, skiff.ErrConflict) {
			return err
		}
	}
	return nil
}

// Conflicts returns the versions that have lost conflicts, oldest first. With follow, it then
// returns new ones until ctx is done. Both clusters of the link keep them for
// [Options.KeepDeletions], up to 10,000 entries and 256 MiB. When the log is full, entries beyond
// the latest ten of their key are evicted first.
func Conflicts(ctx context.Context, db *skiff.DB, follow bool) iter.Seq2[Lost, error] {
	return func(yield func(Lost, error) bool) {
		meta := db.Extension(extension).WithConsistency(skiff.LinearizableReads) // reads must not lag behind the watch
		keys := util.BytesPrefix([]byte(conflictPrefix))
		for commit, err := range meta.Watch(ctx, keys, skiff.WithState()) {
			if err != nil {
				yield(Lost{}, wrap("list conflicts", err))
				return
			}

			for _, ch := range commit.Changes {
				if ctx.Err() != nil {
					yield(Lost{}, wrap("list conflicts", ctx.Err()))
					return
				}
				if ch.Deleted {
					continue
				}

				lost, err := readLost(ctx, meta, ch.Key, ch.Value)
				if errors.Is(err, leveldb.ErrNotFound) {
					continue // the cleaner has removed it
				}
				if !yield(lost, wrap("read conflict", err)) || err != nil {
					return
				}
			}

			if !commit.Copy && !follow { // Copy marks the stored conflicts, which come before new ones
				return
			}
		}
	}
}

func readLost(ctx context.Context, meta *skiff.DB, key, entry []byte) (lost Lost, err error) {
	if err := json.Unmarshal(entry, &lost); err != nil || lost.Lost.Deleted {
		return lost, err
	}
	lost.Lost.Value, _, err = meta.GetVersioned(ctx, slices.Concat([]byte(lostPrefix), key[len(conflictPrefix):]))
	return lost, err
}

// TakeBack writes the lost version again, as a new write. The value gets its deadline back, unless db
// chooses a TTL or none. If that deadline has passed, or if the value had a lease, db must choose; the
// error is then [skiff.ErrTTLUnspecified]. Other errors are those of any write.
func (l Lost) TakeBack(ctx context.Context, db *skiff.DB) error {
	chosen := hook.Get[hook.TTLs[*skiff.DB, skiff.Change]]().Permanent(db) // a group is replaced like a single key
	if chosen != db && l.Expiry != skiff.ExpiryNone && l.Expiry != skiff.ExpiryUnknown {
		return wrap("take back", l.putWithDeadline(ctx, db))
	}

	return wrap("take back", chosen.Update(ctx, func(tx *skiff.Tx) (err error) {
		switch {
		case !l.Group && l.Lost.Deleted:
			return tx.Delete(l.Key)
		case !l.Group:
			return tx.Put(l.Key, l.Lost.Value)
		}

		it := tx.NewIterator(util.BytesPrefix(l.Key)) // a group: replace all its keys
		defer it.Release()
		for it.Next() {
			err = cmp.Or(err, tx.Delete(it.Key()))
		}
		malformed := forEachPair(l.Lost.Value, func(key, value []byte) { err = cmp.Or(err, tx.Put(key, value)) })
		return errors.Join(it.Error(), malformed, err)
	}))
}

func (l Lost) putWithDeadline(ctx context.Context, db *skiff.DB) error {
	now, err := db.Now(ctx)
	switch {
	case errors.Is(err, skiff.ErrRejected), errors.Is(err, leveldb.ErrClosed): // a retry would fail too
		return err
	case err != nil:
		return errs.WithCause(skiff.ErrNotApplied, err)
	}

	if deadline, ok := l.Expiry.Deadline(); !ok || !deadline.After(now) {
		return fmt.Errorf("%w: the lost value of %.100q has expired, or had a lease; use WithTTL or WithoutTTL",
			skiff.ErrTTLUnspecified, l.Key)
	}

	put := new(leveldb.Batch)
	put.Put(l.Key, l.Lost.Value)
	_, err = db.WriteIf(ctx, put, skiff.SetExpiry(l.Key, l.Expiry))
	return err
}

// cleanConflicts removes the conflicts logged before expiry. While the log is too large, it then
// removes the oldest: first of keys with more than conflictsPerKey entries, then of all keys.
func (c *clusterHandle) cleanConflicts(ctx context.Context, expiry time.Time) error {
	var count, size int
	entriesPerKey := map[string]int{}
	keyHash := func(lost *Lost) string { return keyOrGroup{name: string(lost.Key), isGroup: lost.Group}.hash() }
	adjustTotals := func(lost *Lost, delta int) {
		count, size = count+delta, size+delta*lost.Size
		entriesPerKey[keyHash(lost)] += delta
	}
	tooLarge := func() bool { return count > maxConflicts || size > maxConflictBytes }

	err := c.deleteConflictsIf(ctx, func(lost *Lost) bool { adjustTotals(lost, 1); return false }) // only counts
	for pass, shouldDelete := range []func(*Lost) bool{
		func(lost *Lost) bool { return !lost.At.After(expiry) },
		func(lost *Lost) bool { return tooLarge() && entriesPerKey[keyHash(lost)] > conflictsPerKey },
		func(*Lost) bool { return tooLarge() },
	} {
		if err != nil || pass > 0 && !tooLarge() {
			return err
		}
		err = c.deleteConflictsIf(ctx, func(lost *Lost) bool {
			if !shouldDelete(lost) {
				return false
			}
			adjustTotals(lost, -1)
			return true
		})
	}
	return err
}

// deleteConflictsIf removes selected entries, oldest first. It adds an entry's own size to Size.
func (c *clusterHandle) deleteConflictsIf(ctx context.Context, selected func(*Lost) bool) error {
	batch := new(leveldb.Batch)
	err := c.scanMetadata(ctx, conflictPrefix, nil /* from */, func(id, value []byte) error {
		var lost Lost
		if err := json.Unmarshal(value, &lost); err != nil {
			return err
		}

		lost.Size += len(value)
		if !selected(&lost) {
			return nil
		}

		batch.Delete(slices.Concat([]byte(conflictPrefix), id))
		batch.Delete(slices.Concat([]byte(lostPrefix), id))
		if batch.Len() < 1000 { // deletions per write
			return nil
		}
		defer batch.Reset()
		return c.meta.WithContext(ctx).Write(batch, nil)
	})

	if err == nil && batch.Len() > 0 {
		err = c.meta.WithContext(ctx).Write(batch, nil)
	}
	return err
}
