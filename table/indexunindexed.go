package table

import (
	"context"
	"slices"
	"sort"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
)

// This file evaluates the unindexed rows: those that a writer without the index has put. A process
// evaluates such a row about once, not once for each read. Readers wait while the catch-up indexes a
// large backlog, and share the evaluation of what remains.

const (
	// maxBacklog is how many rows a reader evaluates rather than wait. They take it about six requests.
	maxBacklog = 2 * rowsPerRead
	// maxSharedBytes bounds the evaluation that an index keeps in memory, to about 400,000 short entries.
	maxSharedBytes = 64 << 20
	entryOverhead  = 128
)

// unindexedRows is the evaluation of all unindexed rows.
type unindexedRows struct {
	entries   []entry        // sorted
	failed    []evaluatedRow // the rows on which the index function fails
	indexable bool           // some rows could have stored entries
	complete  bool           // entries and failed serve all readers
}

// sharedEvaluation holds for every snapshot with its version.
type sharedEvaluation struct {
	version uint64         // see indexState.unindexedVersion
	done    chan struct{}  // closed when result is final
	result  *unindexedRows // nil after an error; without entries unless it is complete
}

// unindexable describes the rows that the last catch-up or evaluation could not index.
type unindexable struct {
	rows    uint64
	version uint64 // the indexState.unindexedVersion at which there were no other unindexed rows, or 0
}

var (
	noUnindexedRows   unindexedRows
	noUnindexableRows unindexable
)

// in returns the entries within a range. The caller must not modify them.
func (u *unindexedRows) in(r entryRange) []entry {
	search := func(name []byte) int {
		return sort.Search(len(u.entries), func(i int) bool {
			return indexing.Entry(u.entries[i].key, u.entries[i].row) >= string(name)
		})
	}

	from, to := search(r.Start), len(u.entries)
	if r.Limit != nil {
		to = max(from, search(r.Limit))
	}
	return u.entries[from:to]
}

// hasLargeBacklog reports whether waiting for the catch-up is better than evaluating the rows.
func (x *rawIndex) hasLargeBacklog(s indexState) bool {
	return s.unindexed > x.remainder.Load().rows+maxBacklog
}

// unindexedRows returns the evaluation for a snapshot, with at least the entries that wanted accepts.
// It also has the rows indexed in the background.
func (x *rawIndex) unindexedRows(
	tx *skiff.Tx, s indexState, wanted func(key, row string) bool,
) (*unindexedRows, error) {
	if s.unindexed == 0 {
		if x.evaluated.Load() != nil {
			x.evaluated.Store(nil)
			x.remainder.Store(&noUnindexableRows)
		}
		return &noUnindexedRows, nil
	}

	// The transaction may outlast the catch-up, which frees the shared evaluation.
	remembered := &x.stateIn(tx).unindexed
	if u := remembered.Load(); u != nil {
		return u, nil
	}

	// Each batch of the catch-up changes the version, so concurrent readers could share nothing.
	if x.hasLargeBacklog(s) && x.catchUp.start(x, indexHooks.HandleOf(tx)) {
		if err := indexHooks.RestartAfter(tx, x.id, x.catchUp.wait); err != nil {
			return nil, err
		}
	}

	evaluate := func(maxBytes int) (*unindexedRows, error) { return x.evaluateAll(tx, s, maxBytes, wanted) }
	u, err := x.shareEvaluation(hooks.Context(tx), s.unindexedVersion, evaluate)
	if err != nil {
		return nil, err
	}

	if u.complete {
		remembered.Store(u)
	}
	if u.indexable {
		x.catchUp.start(x, indexHooks.HandleOf(tx))
	}
	return u, nil
}

// shareEvaluation returns another reader's result for a version, or else that of evaluate.
func (x *rawIndex) shareEvaluation(
	ctx context.Context, version uint64, evaluate func(maxBytes int) (*unindexedRows, error),
) (*unindexedRows, error) {
	for {
		last := x.evaluated.Load()
		if last != nil && last.version == version {
			select {
			case <-last.done:
			case <-ctx.Done():
				return nil, &skiff.Error{Op: "scan", Kind: skiff.ErrNotApplied, Err: contextCause(ctx)}
			}

			switch {
			case last.result == nil: // this reader takes over
			case last.result.complete:
				return last.result, nil
			default: // too large to share
				return evaluate(0)
			}
		}

		shared := &sharedEvaluation{version: version, done: make(chan struct{})}
		if x.evaluated.CompareAndSwap(last, shared) {
			defer close(shared.done)
			u, err := evaluate(maxSharedBytes)
			shared.result = u
			if err == nil && !u.complete {
				shared.result = &unindexedRows{indexable: u.indexable}
			}
			return u, err
		}
	}
}

// freeEvaluation drops the shared evaluation after a catch-up, unless that had none of its rows to
// index. A reader that is still evaluating starts another catch-up when it is done.
func (x *rawIndex) freeEvaluation() {
	shared := x.evaluated.Load()
	if shared == nil {
		return
	}

	select {
	case <-shared.done:
		if shared.result == nil || shared.result.indexable {
			x.evaluated.CompareAndSwap(shared, nil)
		}
	default:
	}
}

// evaluateAll evaluates the unindexed rows. Beyond maxBytes, it keeps only what this reader needs: the
// entries that wanted accepts, and one failure.
func (x *rawIndex) evaluateAll(
	tx *skiff.Tx, s indexState, maxBytes int, wanted func(key, row string) bool,
) (*unindexedRows, error) {
	u, size := new(unindexedRows), 0
	var remainder unindexable
	perRead := rowsPerFirstRead
	for from, more := "", true; more; {
		rows, err := x.evaluateUnindexed(tx, from, &perRead)
		if err != nil {
			return nil, err
		}

		for _, r := range rows {
			for _, key := range r.keys {
				size += entryOverhead + len(key) + len(r.row)
				if size <= maxBytes || wanted(key, r.row) {
					u.entries = append(u.entries, entry{key: key, row: r.row})
				}
			}

			if r.err != nil {
				size += entryOverhead + len(r.err.Error()) + len(r.row)
				if size <= maxBytes || x.needsFailure(tx, u.failed) {
					u.failed = append(u.failed, r)
				}
			}

			if r.isIndexable() {
				u.indexable = true
			} else {
				remainder.rows++
			}
			from = r.row + "\x00"
		}
		more = len(rows) == rowsPerRead
	}

	if !u.indexable {
		remainder.version = s.unindexedVersion
	}
	x.remainder.Store(&remainder)

	slices.SortFunc(u.entries, compareEntries)
	u.complete = size <= maxBytes
	return u, nil
}

// needsFailure reports whether a read may have none of failed to report. It ignores the rows that its
// transaction has replaced.
func (x *rawIndex) needsFailure(tx *skiff.Tx, failed []evaluatedRow) bool {
	return len(failed) == 0 || indexHooks.HasWritten(tx, []byte(x.id.Prefix+failed[len(failed)-1].row))
}

// evaluatedRow is a row with its index keys.
type evaluatedRow struct {
	row string
	evaluation
	err error // of the index function; the row then has no keys
}

// isIndexable reports whether the row can have entries. Any other row stays unindexed. Another program
// may be able to decode it.
func (r evaluatedRow) isIndexable() bool {
	return r.err == nil && !r.undecodable && indexing.CheckLimits(r.row, r.keys) == nil
}

// evaluateUnindexed evaluates up to rowsPerRead unindexed rows, from a row on. They need not join the
// read set, because indexState.unindexedVersion stands for them. perRead is how many values the next
// request reads; each request adjusts it.
func (x *rawIndex) evaluateUnindexed(tx *skiff.Tx, from string, perRead *int) ([]evaluatedRow, error) {
	span := util.BytesPrefix(x.id.Key(indexing.KindUnindexedRow, ""))
	skip := len(span.Start)
	span.Start = x.id.Key(indexing.KindUnindexedRow, from)
	records, err := indexHooks.SnapshotKeys(recordsIn(tx), span, rowsPerRead)
	if err != nil {
		return nil, err
	}

	// A key that does not decode is no row, whatever its value is.
	rows := make([]evaluatedRow, len(records))
	var keys [][]byte
	for i, record := range records {
		rows[i].row = string(record[skip:])
		key := []byte(x.id.Prefix + rows[i].row)
		rows[i].undecodable = !x.rows.ownsKey(key)
		if !rows[i].undecodable {
			keys = append(keys, key)
		}
	}

	var found []txn.Versioned
	for i := range rows {
		if rows[i].undecodable {
			continue
		}
		if len(found) == 0 {
			if found, err = readFirstRows(tx, keys, perRead); err != nil {
				return nil, err
			}
		}

		rows[i].evaluation, rows[i].err = x.rows.evaluate(rows[i].row, found[0].Value)
		keys, found = keys[1:], found[1:]
	}
	return rows, nil
}

// readFirstRows reads up to perRead of keys outside the read set, and adjusts perRead to their size.
func readFirstRows(tx *skiff.Tx, keys [][]byte, perRead *int) ([]txn.Versioned, error) {
	keys = keys[:min(len(keys), *perRead)]
	found, err := indexHooks.ReadSnapshot(tx, nil, keys, len(keys))
	if err != nil {
		return nil, err
	}

	size := 0
	for _, row := range found {
		size += len(row.Value)
	}
	*perRead = rowsPerNextRead(len(found), size)
	return found, nil
}
