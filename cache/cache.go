// Package cache is an in-memory cache of a key range, which a watch keeps up to date. A read takes
// nanoseconds and contacts no node, so it suits data that is read constantly, such as settings,
// feature flags and permissions.
package cache

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/freshness"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/session"
)

// Cache is an in-memory copy of a key range, consistent as of one version of the cluster. It is
// safe for concurrent use.
type Cache struct {
	cancel context.CancelCauseFunc
	done   chan struct{} // closed when the watch has stopped

	mu      sync.RWMutex
	values  map[string]string
	version uint64
	current time.Time     // as in Status
	changed chan struct{} // closed when version or err changes
	err     error         // as in Status
}

// Status describes how fresh a cache is.
type Status struct {
	// Version is the cluster version that the cache reflects.
	Version uint64
	// Current is the time up to which the cache contains all acknowledged writes, by this process's
	// clock. For a healthy cache on a fast network, it is at most two seconds old.
	Current time.Time
	// Err is why the cache is not updated, or nil while it is. Only [skiff.ErrDenied] is temporary.
	Err error
}

// Open loads all keys in a range and returns the cache; nil means all keys. The cache follows the
// cluster through outages, whatever the RetryCount of db. It pauses while db lacks the read
// permission, and stops when Close is called, db is closed, or its node has stopped. [Status.Err] has
// the reason. ctx applies only to Open itself. If it expires while the cluster has no leader, the
// error also matches [skiff.ErrNoLeader].
func Open(ctx context.Context, db *skiff.DB, keys *util.Range) (*Cache, error) {
	var keysCopy util.Range // the caller may reuse its range once Open has returned
	if keys != nil {
		keysCopy = util.Range{Start: bytes.Clone(keys.Start), Limit: bytes.Clone(keys.Limit)}
	}

	watching, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	c := &Cache{cancel: cancel, done: make(chan struct{}), changed: make(chan struct{})}
	go func() {
		defer close(c.done)
		c.setErr(c.run(watching, db, &keysCopy))
	}()

	if err := c.Wait(ctx, 1); err != nil { // the version is 0 until the first snapshot is loaded
		return nil, c.abandon(ctx, err)
	}
	return c, nil
}

// abandon stops a cache that Open could not load, and returns err with its cause. The watch retries
// in silence, and reports a missing leader only when it is stopped by a deadline.
func (c *Cache) abandon(ctx context.Context, err error) error {
	c.cancel(ctx.Err())
	<-c.done

	if errors.Is(c.Status().Err, skiff.ErrNoLeader) && !errors.Is(err, skiff.ErrNoLeader) {
		return fmt.Errorf("%w: %w", skiff.ErrNoLeader, err)
	}
	return err
}

// Close stops updating the cache, and waits for its goroutine to exit.
func (c *Cache) Close() {
	c.cancel(nil)
	<-c.done
}

// Get returns the value of a key, and whether it exists. While the cluster is unreachable, Get
// returns the last known value; see [Cache.Status].
func (c *Cache) Get(key string) (value string, exists bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	value, exists = c.values[key]
	return value, exists
}

// All returns a copy of all keys and values, consistent as of one version.
func (c *Cache) All() map[string]string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return maps.Clone(c.values)
}

// Status returns how fresh the cache is.
func (c *Cache) Status() Status {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return Status{c.version, c.current, c.err}
}

// Wait blocks until the cache has caught up to a version. To read your own write, pass the version
// that [skiff.DB.WriteIf] returned. Wait returns an error if ctx is done first, or if the cache
// pauses or stops; see [Status.Err].
func (c *Cache) Wait(ctx context.Context, version uint64) error {
	for {
		c.mu.RLock()
		caughtUp := c.version >= version
		err := c.err
		changed := c.changed
		c.mu.RUnlock()

		switch {
		case caughtUp:
			return nil
		case err != nil:
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return errs.ContextCause(ctx)
		}
	}
}

// reloadPause is the pause before a cache replaces a watch that has failed.
const reloadPause = time.Second

// run follows the cluster, and returns why it has stopped. Once the cache is loaded, it starts a new
// watch after a denial, and whenever an outage has used up the RetryCount of db.
func (c *Cache) run(ctx context.Context, db *skiff.DB, keys *util.Range) error {
	for {
		switch err := c.follow(ctx, db, keys); {
		case c.Status().Version == 0: // Open reports the error
			return err
		case errors.Is(err, skiff.ErrDenied):
			c.setErr(err)
		case !errors.Is(err, session.ErrRetriesUsedUp):
			return err
		}

		if !syncutil.Sleep(ctx, reloadPause) {
			return ctx.Err()
		}
	}
}

// follow updates the cache until the watch fails or is canceled. After a gap in the history, a new
// snapshot replaces all values.
func (c *Cache) follow(ctx context.Context, db *skiff.DB, keys *util.Range) error {
	var snapshot map[string]string // the snapshot received so far; nil outside a snapshot
	commits := db.Watch(ctx, keys, skiff.WithResync(), skiff.ProgressEvery(freshness.Interval))
	for commit, err := range freshness.DateNotifications(commits) {
		if err != nil {
			return err
		}

		if commit.Covers != nil && bytes.Equal(commit.Covers.Start, keys.Start) { // a snapshot starts or restarts
			snapshot = map[string]string{}
		}
		if commit.Copy { // part of a snapshot that is still incomplete
			apply(snapshot, commit.Changes)
			continue
		}

		c.update(commit, snapshot)
		snapshot = nil
	}
	return leveldb.ErrClosed
}

func apply(values map[string]string, changes []skiff.Change) {
	for _, ch := range changes {
		if ch.Deleted {
			delete(values, string(ch.Key))
		} else {
			values[string(ch.Key)] = string(ch.Value)
		}
	}
}

// update applies a commit. If snapshot is not nil, it first replaces all values.
func (c *Cache) update(commit skiff.Commit, snapshot map[string]string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if snapshot != nil {
		c.values = snapshot
		c.err = nil // each watch begins with a snapshot, so a denial has ended
	}
	apply(c.values, commit.Changes)

	// The time of a change does not count, because the cluster's clock may be ahead.
	if len(commit.Changes) == 0 && commit.Time.After(c.current) {
		c.current = commit.Time
	}
	if commit.Version > c.version || snapshot != nil { // a snapshot of another history can have a lower version
		c.version = commit.Version
		c.notify()
	}
}

func (c *Cache) setErr(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = err
	c.notify()
}

// notify wakes all callers of Wait. The caller holds mu.
func (c *Cache) notify() {
	close(c.changed)
	c.changed = make(chan struct{})
}
