package link

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"golang.org/x/sync/semaphore"

	"github.com/skiffdb/skiff"
)

// A cluster refuses a write if it is too large, a mirror owns the key, or a permission is missing.
// The link lists the unit in cluster a and continues; a retry reads both clusters again. While the
// list has entries, neither direction advances its cursor or the knowledge, see progress.Ahead.

const (
	maxRefused           = 10_000      // one more stops the link
	retrySampleSize      = 100         // size of the sample that a pass retries
	refusalRetryInterval = time.Minute // between passes
)

// ErrRefused means that a cluster refuses some keys of the other one, see [Refusal].
var ErrRefused = errors.New("a cluster refuses keys")

// Refusal is a key or group that a cluster refuses. The link skips it, and retries it periodically.
type Refusal struct {
	Key    []byte
	Group  bool   // Key is the prefix of a group
	There  bool   // the partner refuses it, not the cluster that lists it
	Site   string // the partner's site id, as in [Progress]
	Reason string
	Since  time.Time
}

// Refusals returns the refusals of a cluster's links, oldest first. Each link has at most 10,000.
func Refusals(ctx context.Context, db *skiff.DB) ([]Refusal, error) {
	var all []Refusal
	err := newClusterHandle(db).scanMetadata(ctx, refusedPrefix, func(_, value []byte) error {
		var r Refusal
		err := json.Unmarshal(value, &r)
		all = append(all, r)
		return err
	})
	slices.SortStableFunc(all, func(x, y Refusal) int { return x.Since.Compare(y.Since) })
	return all, wrap("list refusals", err)
}

// refusedError is a write's error that persists until an operator changes the cluster or the data.
type refusedError struct {
	refusedBy *clusterHandle
	err       error
}

func (e *refusedError) Error() string { return e.err.Error() }
func (e *refusedError) Unwrap() error { return e.err }

func isRefusal(err error) bool {
	_, refused := errors.AsType[*refusedError](err)
	return refused
}

func (c *clusterHandle) asRefusal(err error) error {
	if errors.Is(err, skiff.ErrReadOnly) || errors.Is(err, skiff.ErrTooLarge) || errors.Is(err, skiff.ErrDenied) {
		return &refusedError{c, err}
	}
	return err
}

// refusalList is a link's copy of its stored refusals.
type refusalList struct {
	locks [64]*semaphore.Weighted // by a unit's hash; held while its entry changes here and in the cluster

	mu      sync.Mutex
	entries map[keyOrGroup]*Refusal // a repeated refusal replaces the pointer, which updateRefusals compares
}

func (list *refusalList) count() int {
	list.mu.Lock()
	defer list.mu.Unlock()
	return len(list.entries)
}

func (list *refusalList) entry(key keyOrGroup) *Refusal {
	list.mu.Lock()
	defer list.mu.Unlock()
	return list.entries[key]
}

// set replaces a unit's entry, or removes it if refusal is nil. It fails if the list is full.
func (list *refusalList) set(key keyOrGroup, refusal *Refusal) (ok bool) {
	list.mu.Lock()
	defer list.mu.Unlock()
	delete(list.entries, key)
	if refusal != nil && len(list.entries) < maxRefused {
		list.entries[key] = refusal
	}
	return list.entries[key] == refusal
}

func (list *refusalList) sample(n int) (sample []Refusal, total int) {
	list.mu.Lock()
	defer list.mu.Unlock()
	for _, refusal := range list.entries {
		sample = append(sample, *refusal)
		if len(sample) == n {
			break
		}
	}
	return sample, len(list.entries)
}

// refusalKey returns the key of a stored refusal. An empty hash gives the prefix of a link's list.
func refusalKey(peer string, prefix []byte, hash string) []byte {
	return []byte(refusedPrefix + peer + "/" + string(prefix) + "/" + hash)
}

// addRefusalDeletions adds the deletion of a link's list to a batch. Nothing is lost: without a list, a
// link starts before the refused changes.
func (c *clusterHandle) addRefusalDeletions(ctx context.Context, peer string, prefix []byte, batch *leveldb.Batch) error {
	return c.scanMetadata(ctx, string(refusalKey(peer, prefix, "")), func(hash, _ []byte) error {
		batch.Delete(refusalKey(peer, prefix, string(hash)))
		return nil
	})
}

func (l *link) loadRefusals(ctx context.Context) error {
	l.refusals.entries = map[keyOrGroup]*Refusal{}
	for i := range l.refusals.locks {
		l.refusals.locks[i] = semaphore.NewWeighted(1)
	}
	return l.local.scanMetadata(ctx, string(refusalKey(l.remote.id, l.options.Prefix, "")), func(id, value []byte) error {
		r := new(Refusal)
		err := json.Unmarshal(value, r)
		if key := (keyOrGroup{string(r.Key), r.Group}); key.hash() == string(id) { // otherwise it belongs to a link with a longer prefix
			l.refusals.entries[key] = r
		}
		return err
	})
}

// updateRefusals lists a unit if its exchange was refused (err), and unlists it after a success,
// unless its entry is no longer entryAtStart. It returns nil if the link can continue.
func (l *link) updateRefusals(ctx context.Context, key keyOrGroup, entryAtStart *Refusal, err error) error {
	cause, refused := errors.AsType[*refusedError](err)
	if !refused && (err != nil || entryAtStart == nil) {
		return err
	}
	id := key.hash()
	lock := l.refusals.locks[int(id[0])%len(l.refusals.locks)]
	if err := lock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer lock.Release(1)
	if refused {
		return l.addRefusal(ctx, key, cause)
	}
	if l.refusals.entry(key) != entryAtStart { // it was refused again
		return nil
	}
	for _, cluster := range []*linkedCluster{&l.remote, &l.local} { // b lists it if a link runs the other way round
		if err := cluster.meta.WithContext(ctx).Delete(refusalKey(cluster.peer.id, l.options.Prefix, id), nil); err != nil {
			return err
		}
	}
	l.refusals.set(key, nil)
	return nil
}

func (l *link) addRefusal(ctx context.Context, key keyOrGroup, cause *refusedError) error {
	old := cmp.Or(l.refusals.entry(key), &Refusal{Since: time.Now()})
	r := &Refusal{[]byte(key.name), key.isGroup, cause.refusedBy == l.remote.clusterHandle, l.remote.id, strings.TrimPrefix(cause.Error(), "skiff: "), old.Since}
	if !l.refusals.set(key, r) {
		return fmt.Errorf("%w: more than %d, such as %.100q: %w", ErrRefused, maxRefused, key.name, cause)
	}
	if r.Reason == old.Reason {
		return nil
	}
	_, err := l.local.putJSON(ctx, refusalKey(l.remote.id, l.options.Prefix, key.hash()), r)
	return err
}

// retryRefused retries samples of the refused units, until at most half of a sample is accepted.
func (l *link) retryRefused(ctx context.Context) error {
	for {
		sample, total := l.refusals.sample(retrySampleSize)
		changes := map[keyOrGroup]*keyChange{}
		for _, r := range sample {
			changes[keyOrGroup{string(r.Key), r.Group}] = &keyChange{fromFeed: false, lowPriority: true}
		}
		if err := l.exchangeAll(ctx, &l.local, changes); err != nil || 2*(total-l.refusals.count()) <= len(sample) {
			return err
		}
	}
}
