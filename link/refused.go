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
	maxRetried           = 100         // size of the sample that a pass retries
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
	err := siteOf(db).scanMetadata(ctx, refusedPrefix, func(_, value []byte) error {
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
	refusedBy *site
	err       error
}

func (e *refusedError) Error() string { return e.err.Error() }
func (e *refusedError) Unwrap() error { return e.err }

func isRefusal(err error) bool {
	_, refused := errors.AsType[*refusedError](err)
	return refused
}

func (s *site) asRefusal(err error) error {
	if errors.Is(err, skiff.ErrReadOnly) || errors.Is(err, skiff.ErrTooLarge) || errors.Is(err, skiff.ErrDenied) {
		return &refusedError{s, err}
	}
	return err
}

// refusalList is a link's copy of its stored refusals.
type refusalList struct {
	locks [64]*semaphore.Weighted // by a unit's hash; held while its entry changes here and in the cluster

	mu      sync.Mutex
	entries map[unit]*Refusal // a repeated refusal replaces the pointer, which updateRefusals compares
}

func (r *refusalList) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.entries)
}

func (r *refusalList) entry(u unit) *Refusal {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.entries[u]
}

// set replaces a unit's entry, or removes it if refusal is nil. It fails if the list is full.
func (r *refusalList) set(u unit, refusal *Refusal) (ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.entries, u)
	if refusal != nil && len(r.entries) < maxRefused {
		r.entries[u] = refusal
	}
	return r.entries[u] == refusal
}

func (r *refusalList) sample(n int) (sample []Refusal, total int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, refusal := range r.entries {
		sample = append(sample, *refusal)
		if len(sample) == n {
			break
		}
	}
	return sample, len(r.entries)
}

// refusedKey returns the key of a stored refusal. An empty hash gives the prefix of a link's list.
func refusedKey(peer string, prefix []byte, hash string) []byte {
	return []byte(refusedPrefix + peer + "/" + string(prefix) + "/" + hash)
}

// deleteRefusals adds the deletion of a link's list to a batch. Nothing is lost: without a list, a
// link starts before the refused changes.
func (s *site) deleteRefusals(ctx context.Context, peer string, prefix []byte, b *leveldb.Batch) error {
	return s.scanMetadata(ctx, string(refusedKey(peer, prefix, "")), func(hash, _ []byte) error {
		b.Delete(refusedKey(peer, prefix, string(hash)))
		return nil
	})
}

func (l *link) loadRefused(ctx context.Context) error {
	l.refused.entries = map[unit]*Refusal{}
	for i := range l.refused.locks {
		l.refused.locks[i] = semaphore.NewWeighted(1)
	}
	return l.a.scanMetadata(ctx, string(refusedKey(l.b.id, l.options.Prefix, "")), func(id, value []byte) error {
		r := new(Refusal)
		err := json.Unmarshal(value, r)
		if u := (unit{string(r.Key), r.Group}); u.hash() == string(id) { // otherwise it belongs to a link with a longer prefix
			l.refused.entries[u] = r
		}
		return err
	})
}

// updateRefusals lists a unit if its exchange was refused (err), and unlists it after a success,
// unless its entry is no longer entryAtStart. It returns nil if the link can continue.
func (l *link) updateRefusals(ctx context.Context, u unit, entryAtStart *Refusal, err error) error {
	cause, refused := errors.AsType[*refusedError](err)
	if !refused && (err != nil || entryAtStart == nil) {
		return err
	}
	id := u.hash()
	lock := l.refused.locks[int(id[0])%len(l.refused.locks)]
	if err := lock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer lock.Release(1)
	if refused {
		return l.addRefusal(ctx, u, cause)
	}
	if l.refused.entry(u) != entryAtStart { // it was refused again
		return nil
	}
	for _, s := range []*side{&l.b, &l.a} { // b lists it if a link runs the other way round
		if err := s.meta.WithContext(ctx).Delete(refusedKey(s.peer.id, l.options.Prefix, id), nil); err != nil {
			return err
		}
	}
	l.refused.set(u, nil)
	return nil
}

func (l *link) addRefusal(ctx context.Context, u unit, cause *refusedError) error {
	old := cmp.Or(l.refused.entry(u), &Refusal{Since: time.Now()})
	r := &Refusal{[]byte(u.name), u.group, cause.refusedBy == l.b.site, l.b.id, strings.TrimPrefix(cause.Error(), "skiff: "), old.Since}
	if !l.refused.set(u, r) {
		return fmt.Errorf("%w: more than %d, such as %.100q: %w", ErrRefused, maxRefused, u.name, cause)
	}
	if r.Reason == old.Reason {
		return nil
	}
	_, err := l.a.putJSON(ctx, refusedKey(l.b.id, l.options.Prefix, u.hash()), r)
	return err
}

// retryRefused retries samples of the refused units, until at most half of a sample is accepted.
func (l *link) retryRefused(ctx context.Context) error {
	for {
		sample, total := l.refused.sample(maxRetried)
		changes := map[unit]*change{}
		for _, r := range sample {
			changes[unit{string(r.Key), r.Group}] = &change{fromComparison: true, lowPriority: true}
		}
		if err := l.exchangeAll(ctx, &l.a, changes); err != nil || 2*(total-l.refused.count()) <= len(sample) {
			return err
		}
	}
}
