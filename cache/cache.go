// Package cache is an in-memory cache of a key range, which a watch keeps up to date. A read takes
// nanoseconds and contacts no node, so it suits data that is read constantly, such as settings,
// feature flags and permissions.
package cache

import (
	"bytes"
	"context"
	"maps"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
)

// Cache has the keys of a range, as the cluster had them at one version. It is safe for concurrent use.
type Cache struct {
	cancel context.CancelFunc
	done   chan struct{} // closed when the watch has ended

	mu      sync.RWMutex
	values  map[string]string
	version uint64
	current time.Time     // when values were proved to be the latest
	changed chan struct{} // closed when version or err changes
	err     error         // why the watch has ended
}

// Status says how recent a cache is.
type Status struct {
	// Version is that of the cluster's state whose values the cache has.
	Version uint64
	// Current is when the cache was last known to have everything that was written before. It is about
	// the time that a message takes too late. While nothing is wrong, it is at most two seconds ago.
	Current time.Time
	// Err is why the cache is no longer updated, nil while it is.
	Err error
}

// Open returns a cache when it has all keys in a range; nil means all keys. It follows the cluster until
// Close, until db is closed, or until the right to read is lost. ctx bounds Open only.
func Open(ctx context.Context, db *skiff.DB, keys *util.Range) (*Cache, error) {
	watching, cancel := context.WithCancel(context.WithoutCancel(ctx))
	c := &Cache{cancel: cancel, done: make(chan struct{}), changed: make(chan struct{})}
	go func() {
		defer close(c.done)
		c.setErr(c.follow(watching, db, keys))
	}()
	if err := c.Wait(ctx, 1); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Close ends the cache, and waits for its goroutine.
func (c *Cache) Close() {
	c.cancel()
	<-c.done
}

// Get returns the value of a key, and whether it exists. It keeps working with the last values when the
// cluster cannot be reached; see Status.
func (c *Cache) Get(key string) (value string, exists bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	value, exists = c.values[key]
	return value, exists
}

// All returns a copy of all keys with their values, all of one version.
func (c *Cache) All() map[string]string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return maps.Clone(c.values)
}

// Status returns how recent the cache is.
func (c *Cache) Status() Status {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return Status{c.version, c.current, c.err}
}

// Wait returns when the cache has everything up to a version, such as that of an own write, which
// [skiff.DB.WriteIf] returns. It returns an error if ctx or the cache ends first.
func (c *Cache) Wait(ctx context.Context, version uint64) error {
	for {
		c.mu.RLock()
		has, err, changed := c.version >= version, c.err, c.changed
		c.mu.RUnlock()
		switch {
		case has:
			return nil
		case err != nil:
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return errs.Ended(ctx)
		}
	}
}

// progressInterval is the interval at which the cache asks for a proof that it is current.
const progressInterval = time.Second

// follow updates the cache until it cannot go on. After a gap in the history, a copy replaces its values.
func (c *Cache) follow(ctx context.Context, db *skiff.DB, keys *util.Range) error {
	if keys == nil {
		keys = &util.Range{}
	}
	var copied map[string]string // what has come of a copy, nil while there is none
	begun := time.Now()          // the copy has everything from before
	for commit, err := range db.Watch(ctx, keys, skiff.WithResync(), skiff.ProgressEvery(progressInterval)) {
		if err != nil {
			return err
		}
		if commit.Covers != nil && bytes.Equal(commit.Covers.Start, keys.Start) { // the copy begins, perhaps again
			copied = map[string]string{}
		}
		if commit.Copy {
			apply(copied, commit.Changes)
			continue
		}
		if copied == nil {
			begun = time.Now()
		}
		c.update(commit, copied, begun)
		copied = nil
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

// update applies a commit. copied replaces all values if it is not nil. A progress mark proves that the cache
// has everything from before now.
func (c *Cache) update(commit skiff.Commit, copied map[string]string, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if copied != nil {
		c.values = copied
	}
	apply(c.values, commit.Changes)
	if len(commit.Changes) == 0 && !commit.Stale {
		c.current = now
	}
	if commit.Version > c.version || copied != nil { // which can have an earlier version, in another history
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
