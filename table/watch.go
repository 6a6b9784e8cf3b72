package table

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// Kind is the type of a [Change].
type Kind int

const (
	// Put means that Key now has Value.
	Put Kind = iota + 1
	// Delete means that Key was deleted, or has expired.
	Delete
	// Progress is a progress notification, without a key: the watch has returned everything up to
	// Version. One comes when the watch starts or its snapshot is complete, and more while the table
	// is idle, see [skiff.ProgressEvery].
	Progress
	// Reset has no key. It means: forget all rows received so far, a snapshot of the table follows.
	// It precedes each snapshot of [skiff.WithResync], and one of [skiff.WithState] that restarts.
	Reset
)

func (k Kind) String() string {
	if k < Put || k > Reset {
		return fmt.Sprintf("Kind(%d)", int(k))
	}
	return [...]string{Put: "put", Delete: "delete", Progress: "progress", Reset: "reset"}[k]
}

// Change is an event of [Table.Watch].
type Change[K, V any] struct {
	Kind  Kind
	Key   K // of a Put or a Delete
	Value V // of a Put
	// Previous is the value before the change, with [skiff.WithPrevious]. It is nil if the key did
	// not exist, or if the cluster has not kept the value, see [skiff.Change].
	Previous *V

	// Version is the log index of the write, and Time its time, see [skiff.Commit].
	Version uint64
	Time    time.Time

	// Cursor resumes the watch without a gap, see [skiff.After]. A cursor cannot point into a
	// commit: while More is set it is the one before the commit, and resuming repeats the commit.
	Cursor skiff.Cursor
	// More means that further changes of the same atomic commit follow.
	More bool

	Copy  bool // part of a snapshot, see [skiff.WithState] and [skiff.WithResync]
	Stale bool // in a Progress: the node cannot reach a leader, so there may be newer changes
}

// Watch returns the changes of the table in order. It has the options and the guarantees of
// [skiff.DB.Watch]. Not every event is a write, so check Change.Kind.
//
// After a [*DecodeError] the loop can continue, and the change has all fields that did decode. A
// key that [skiff.AndRange] adds outside the table gives such an error. Any other error is the last
// item.
//
// Once ctx is done, the watch delivers only the rest of the current commit. A snapshot chunk of
// [skiff.WithResync] counts as a commit, so up to 1,000 rows can follow. To stop sooner, leave the
// loop. The snapshot of [skiff.WithState] stops at once.
//
// With [skiff.WithResync], a copy of the table can resume from the cursor of any change that it has
// applied since the last Reset, even from within a chunk. Store the empty cursor of a Reset too. A
// resumed snapshot can repeat rows, and can have a Delete of a row that the copy does not have.
func (t *Table[K, V]) Watch(ctx context.Context, options ...skiff.WatchOption) iter.Seq2[Change[K, V], error] {
	return t.WatchRange(ctx, Range[K]{}, options...)
}

// WatchRange is [Table.Watch] for the rows in a range, such as the [PairRange] of one tenant. The
// node sends no other rows. r.Limit, r.Reverse and bounds that exclude all keys are refused with
// [skiff.ErrRejected]. A key that [skiff.AndRange] adds outside r gives a [*DecodeError].
func (t *Table[K, V]) WatchRange(
	ctx context.Context, r Range[K], options ...skiff.WatchOption,
) iter.Seq2[Change[K, V], error] {
	keys, err := t.encodeRange(r, nil)
	switch {
	case r.Limit != 0:
		err = &skiff.OptionError{Field: "Range.Limit", Reason: "is not supported by WatchRange; leave the loop instead"}
	case r.Reverse:
		err = &skiff.OptionError{Field: "Range.Reverse", Reason: "is not supported by WatchRange"}
	case err == nil && !contains(keys, keys.Start): // its snapshot would have no chunk, and so no Reset
		err = t.rejection("watch", errors.New("no key can be in the range"))
	}

	if err != nil {
		return func(yield func(Change[K, V], error) bool) { yield(Change[K, V]{}, err) }
	}
	return rangeWatch[K, V]{t, keys}.changes(ctx, options)
}

// rangeWatch turns the commits of a key range into the changes of a table.
type rangeWatch[K, V any] struct {
	table *Table[K, V]
	keys  *util.Range
}

func (w rangeWatch[K, V]) changes(ctx context.Context, options []skiff.WatchOption) iter.Seq2[Change[K, V], error] {
	options = append([]skiff.WatchOption{hooks.SplitsChunks}, options...)
	commits := w.table.db.Watch(ctx, w.keys, options...)

	// A resumed snapshot does not begin with a progress notification that repeats its cursor. With
	// an empty cursor, a caller that stops inside the first resumed chunk would have to start over.
	startCursor := skiff.Cursor(hooks.ResyncCursor(options))

	return func(yield func(Change[K, V], error) bool) {
		previousCursor := startCursor
		for commit, err := range commits {
			if err != nil {
				yield(Change[K, V]{Cursor: previousCursor}, err)
				return
			}

			if w.beginsSnapshot(commit) {
				previousCursor = "" // the caller drops its rows, so only a new snapshot can resume it
				if !yield(Change[K, V]{Kind: Reset, Version: commit.Version, Copy: true}, nil) {
					return
				}
			}

			if !w.yieldCommit(ctx, commit, previousCursor, yield) {
				return
			}
			previousCursor = commit.Cursor
		}
	}
}

// beginsSnapshot reports whether a commit starts a snapshot that replaces the rows before it.
func (w rangeWatch[K, V]) beginsSnapshot(c skiff.Commit) bool {
	if c.Covers == nil {
		return c.Copy && len(c.Changes) == 0 // WithState signals a restart with an empty chunk
	}
	// WithResync sends chunks in key order, so its first chunk covers the range's smallest key.
	return contains(c.Covers, w.keys.Start)
}

func contains(keys *util.Range, k []byte) bool {
	return bytes.Compare(keys.Start, k) <= 0 && (keys.Limit == nil || bytes.Compare(k, keys.Limit) < 0)
}

// yieldCommit yields each change of a commit, or a Progress if the commit is a progress
// notification. previousCursor is the cursor that precedes the commit. It returns false if the
// caller has stopped the loop, or if ctx is done during the snapshot of WithState. Other commits
// and chunks are never split: only their last row has a new cursor, so a caller with short
// deadlines would make no progress.
func (w rangeWatch[K, V]) yieldCommit(
	ctx context.Context, commit skiff.Commit, previousCursor skiff.Cursor, yield func(Change[K, V], error) bool,
) bool {
	if len(commit.Changes) == 0 && !commit.Copy {
		return yield(Change[K, V]{
			Kind:    Progress,
			Version: commit.Version,
			Cursor:  commit.Cursor,
			Stale:   commit.Stale,
		}, nil)
	}

	isStateChunk := commit.Copy && commit.Cursor == "" // the chunks of WithResync have cursors
	for i, raw := range commit.Changes {
		if isStateChunk && ctx.Err() != nil {
			yield(Change[K, V]{Cursor: previousCursor}, &skiff.Error{Op: "watch", Err: contextCause(ctx)})
			return false
		}

		c, err := w.decodeChange(raw)
		c.Time = commit.Time
		c.Copy = commit.Copy
		c.Cursor = commit.Cursor
		c.More = i < len(commit.Changes)-1
		if c.More {
			c.Cursor = previousCursor
		}

		if !yield(c, err) {
			return false
		}
	}
	return true
}

// decodeChange decodes the key and the values of a change. With an error, c has the fields that did
// decode.
func (w rangeWatch[K, V]) decodeChange(raw skiff.Change) (c Change[K, V], err error) {
	c.Kind = Put
	c.Version = raw.Version
	if raw.Deleted {
		c.Kind = Delete
	}

	if c.Key, err = w.table.decodeKey(raw.Key); err != nil {
		return c, err
	}
	if !contains(w.keys, raw.Key) { // a Reset does not account for such rows
		return c, &DecodeError{Key: bytes.Clone(raw.Key), Err: errors.New("key: outside the watched range")}
	}

	if !raw.Deleted {
		c.Value, err = w.table.decodeValue(raw.Key, raw.Value)
	}

	if raw.PreviousVersion != 0 && raw.Previous != nil {
		if previous, decodeErr := w.table.values.Decode(raw.Previous); decodeErr == nil {
			c.Previous = &previous
		} else if err == nil {
			err = &DecodeError{Key: bytes.Clone(raw.Key), Err: fmt.Errorf("previous value: %w", decodeErr)}
		}
	}
	return c, err
}
