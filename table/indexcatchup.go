package table

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
)

const (
	// stallTimeout is how long a reader waits for a catch-up that makes no progress.
	stallTimeout = 2 * time.Second
	// checkInterval is how often a program that only writes looks for unindexed rows. The programs that
	// read the index may have a role that cannot index them.
	checkInterval = 10 * time.Second
	// maxRoles bounds the roles that a catch-up remembers.
	maxRoles = 64
)

// catchUp indexes the unindexed rows of one index in the background, one pass at a time. No result
// depends on it. All openings of the index on a node or client share it.
type catchUp struct {
	remainders sync.Map // see remainderOf

	mu       sync.Mutex
	roles    []*catchUpRole     // the most recently used first
	done     chan struct{}      // nil unless a pass runs
	users    map[*rawIndex]bool // the openings that have asked for that pass
	stallsAt time.Time
}

// catchUpRole is a role that has used the index, and so may be able to write it.
type catchUpRole struct {
	db        *skiff.DB // its latest handle
	notBefore time.Time // after a failure
}

// isUsable reports whether a pass may try the role.
func (r *catchUpRole) isUsable(now time.Time) bool {
	return !now.Before(r.notBefore) && indexHooks.IsWritable(r.db)
}

// catchUpOf returns the catch-up of an index on the node or client of db.
func catchUpOf(db *skiff.DB, id indexing.Index) *catchUp {
	c, _ := indexHooks.Shared(db).LoadOrStore(id, new(catchUp))
	return c.(*catchUp)
}

// remainderOf returns the record of the rows that the openings with codecs of these types could not
// index. It is never nil. Other codecs may decode those rows, so their openings have another record.
func (c *catchUp) remainderOf[K, V any](keys Codec[K], values Codec[V]) *atomic.Pointer[unindexable] {
	first := new(atomic.Pointer[unindexable])
	first.Store(&noUnindexableRows)

	codecs := [...]reflect.Type{reflect.TypeOf(keys), reflect.TypeOf(values)}
	remainder, _ := c.remainders.LoadOrStore(codecs, first)
	return remainder.(*atomic.Pointer[unindexable])
}

// offer makes the role of db the first that the next pass tries. The pass serves all callers, so it takes
// no other option of db. A closed handle must not replace an open one of its role.
func (c *catchUp) offer(db *skiff.DB) {
	if !indexHooks.IsWritable(db) {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	role := new(catchUpRole)
	if i := slices.IndexFunc(c.roles, func(r *catchUpRole) bool { return indexHooks.SameRole(r.db, db) }); i >= 0 {
		role = c.roles[i]
		c.roles = slices.Delete(c.roles, i, i+1)
	}
	role.db = indexHooks.Plain(db)
	c.roles = slices.Insert(c.roles[:min(len(c.roles), maxRoles-1)], 0, role)
}

// start offers the handle of x and the caller's db, and begins a pass with the function of x unless one
// is running. It reports whether a pass is making progress.
func (c *catchUp) start(x *rawIndex, db *skiff.DB) bool {
	c.offer(x.db)
	if indexHooks.SameConnection(db, x.db) {
		c.offer(db)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	now := time.Now()
	if c.done == nil {
		roles := slices.DeleteFunc(slices.Clone(c.roles), func(r *catchUpRole) bool { return !r.isUsable(now) })
		if len(roles) == 0 {
			return false
		}

		c.done = make(chan struct{})
		c.users = map[*rawIndex]bool{}
		c.stallsAt = now.Add(stallTimeout)
		indexHooks.Go(x.db, func(ctx context.Context) { c.run(ctx, x, roles) })
	}

	c.users[x] = true
	return now.Before(c.stallsAt)
}

// run makes a pass with the first of roles that can complete it.
func (c *catchUp) run(ctx context.Context, x *rawIndex, roles []*catchUpRole) {
	completed := slices.ContainsFunc(roles, func(r *catchUpRole) bool { return c.tryRole(ctx, x, r) })

	c.mu.Lock()
	defer c.mu.Unlock()
	if completed {
		for user := range c.users {
			user.freeEvaluation()
		}
	}
	close(c.done)
	c.done, c.users = nil, nil
}

// tryRole makes a pass with one role, and reports whether that has succeeded.
func (c *catchUp) tryRole(ctx context.Context, x *rawIndex, role *catchUpRole) bool {
	c.mu.Lock()
	db := role.db
	c.mu.Unlock()

	err := x.addUnindexedRows(ctx, db)

	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case errors.Is(err, skiff.ErrDenied): // nodes log each denial
		role.notBefore = time.Now().Add(time.Hour)
	case err != nil:
		role.notBefore = time.Now().Add(time.Second)
	}
	return err == nil
}

func (c *catchUp) noteProgress() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stallsAt = time.Now().Add(stallTimeout)
}

// wait returns when the current pass ends or stalls. It takes at most half of the time that ctx has
// left, so that the caller can still evaluate the rows itself.
func (c *catchUp) wait(ctx context.Context) {
	if deadline, ok := callerDeadline(ctx); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}

	for ctx.Err() == nil {
		c.mu.Lock()
		done, patience := c.done, time.Until(c.stallsAt)
		c.mu.Unlock()
		if done == nil || patience <= 0 {
			return
		}

		select {
		case <-done:
			return
		case <-time.After(patience):
		case <-ctx.Done():
		}
	}
}

// noteWrite starts the catch-up now and then. db is the handle of the table that writes.
func (x *rawIndex) noteWrite(db *skiff.DB) {
	now := time.Now().UnixNano()
	if time.Duration(now-x.lastCheck.Load()).Abs() < checkInterval {
		return
	}
	x.lastCheck.Store(now)
	x.catchUp.start(x, db)
}

// addUnindexedRows makes one pass over the unindexed rows. It visits about as many as there are at its
// start, so it also ends beside a faster writer. Its writes have normal priority, or they could fall
// behind the writers for good.
func (x *rawIndex) addUnindexedRows(ctx context.Context, db *skiff.DB) error {
	var state indexState
	err := db.View(ctx, func(tx *skiff.Tx) (err error) {
		state, err = x.readState(tx, trackUnindexed, nil, nil)
		return err
	})
	if err != nil || state.unindexed == 0 || state.unindexedVersion == x.remainder.Load().version {
		return err
	}

	var visited, indexed uint64
	perRead := rowsPerFirstRead
	for from, more := "", true; more; x.catchUp.noteProgress() {
		rows, puts, err := x.declareUnindexed(ctx, db, from, &perRead)
		if err == nil && len(puts) > 0 {
			_, err = writeRecords(ctx, recordsOf(db), puts)
		}
		if err != nil {
			return err
		}

		visited += uint64(len(rows))
		indexed += uint64(len(puts))
		more = len(rows) == rowsPerRead && visited < state.unindexed
		if more {
			from = rows[len(rows)-1].row + "\x00"
		}
	}

	remainder := unindexable{rows: visited - indexed}
	if indexed == 0 {
		remainder.version = state.unindexedVersion
	}
	x.remainder.Store(&remainder)
	return nil
}

// declareUnindexed returns the next unindexed rows, and the declarations of those that can be indexed.
func (x *rawIndex) declareUnindexed(
	ctx context.Context, db *skiff.DB, from string, perRead *int,
) (rows []evaluatedRow, puts []record, _ error) {
	var snapshot uint64
	err := db.View(ctx, func(tx *skiff.Tx) (err error) {
		if snapshot, err = indexHooks.SnapshotVersion(tx); err == nil {
			rows, err = x.evaluateUnindexed(tx, from, perRead)
		}
		return err
	})

	for _, r := range rows {
		if r.isIndexable() {
			puts = append(puts, x.declareStored(r, snapshot))
		}
	}
	return rows, puts, err
}
