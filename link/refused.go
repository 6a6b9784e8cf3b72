package link

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/skiffdb/skiff"
)

// One cluster can refuse what the other one has: it is too large there, a mirror owns the key, or a right is missing. Such
// a unit is put aside, and the link goes on. It is listed in cluster a, by a hash of its id, without what it had: a later
// try reads what the clusters have then.
//
// Until all units are accepted, no progress and no knowledge may say that the other cluster has received everything, or it
// would be taken for one that has deleted them. See progress.Ahead.

// refusedPrefix is followed by the id of the other cluster, the link's prefix and the hash.
const refusedPrefix = "refused/"

const (
	maxRefused           = 10_000      // in the list; the next one stops the link
	maxRetried           = 100         // that are refused again, in one pass
	refusalRetryInterval = time.Minute // interval of the passes
)

// ErrRefused means that a cluster refuses keys of the other one, see [Refusal].
var ErrRefused = errors.New("a cluster refuses keys")

// Refusal is a key, or a group, that one cluster refuses to have as the other one has it. The link goes on without it, and
// tries it again each minute.
type Refusal struct {
	Key    []byte
	Group  bool   // Key is the beginning of all keys of the group
	There  bool   // the other cluster refuses it, not the one that lists it
	Site   string // id of the other cluster among linked ones, as in [Progress]
	Reason string
	Since  time.Time
}

// Refusals returns what is refused by the partners of a cluster, or by itself, from the oldest on. There are up to 10,000
// for each partner.
func Refusals(ctx context.Context, db *skiff.DB) ([]Refusal, error) {
	var all []Refusal
	err := (&site{meta: db.Extension(extension)}).scan(ctx, refusedPrefix, func(_, value []byte) error {
		var r Refusal
		err := json.Unmarshal(value, &r)
		all = append(all, r)
		return err
	})
	slices.SortStableFunc(all, func(x, y Refusal) int { return x.Since.Compare(y.Since) })
	return all, wrap("list refusals", err)
}

// refusedError is the error of a write that a cluster refuses until somebody changes the cluster or the write.
type refusedError struct {
	by  *site
	err error
}

func (e *refusedError) Error() string { return e.err.Error() }
func (e *refusedError) Unwrap() error { return e.err }

// refusal returns the error of a write to the cluster, as a refusedError if it is one.
func (s *site) asRefusal(err error) error {
	if errors.Is(err, skiff.ErrReadOnly) || errors.Is(err, skiff.ErrTooLarge) || errors.Is(err, skiff.ErrDenied) {
		return &refusedError{s, err}
	}
	return err
}

// refused is the list of a link, as far as this process knows it.
type refusalList struct {
	locks [64]*semaphore.Weighted // by the first byte of an id: held while its entry changes, here and in the cluster

	mu     sync.Mutex
	ids    map[string]refusalEntry // by unit.hash
	latest *Refusal                // nil if nothing was refused yet
}

// refusedEntry is what is known of a unit in the list; the zero value means that it is not there.
type refusalEntry struct {
	reason   string
	attempts int // that it was refused
}

func (r *refusalList) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.ids)
}

func (r *refusalList) entry(u unit) refusalEntry {
	if r.count() == 0 { // nearly always, and saves the hash
		return refusalEntry{}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ids[u.hash()]
}

// lock keeps others from changing an entry until the returned function is called.
func (r *refusalList) lock(ctx context.Context, id string) (unlock func(), err error) {
	changing := r.locks[int(id[0])%len(r.locks)]
	return func() { changing.Release(1) }, changing.Acquire(ctx, 1)
}

// add adds a refusal. full means that there is no room.
func (r *refusalList) add(id string, refusal *Refusal) (known, full bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e, known := r.ids[id]
	if !known && len(r.ids) >= maxRefused {
		return false, true
	}
	r.ids[id], r.latest = refusalEntry{refusal.Reason, e.attempts + 1}, refusal
	return known, false
}

func (r *refusalList) remove(id string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.ids, id)
}

// some returns a few units of the list at random, so that each has its turn.
func (r *refusalList) sample(n int) (ids []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id := range r.ids {
		if len(ids) == n {
			break
		}
		ids = append(ids, id)
	}
	return ids
}

// refusedKey returns the key in the cluster's list. An empty id gives the beginning of all of them.
func (s *side) refusedKey(prefix []byte, id string) []byte {
	return slices.Concat(s.peerKey("refused", prefix), []byte("/"), []byte(id))
}

// forgetRefused adds the deletion of the cluster's whole list to a batch. What it had is found again: without a list, a
// link begins before that.
func (s *side) deleteRefusals(ctx context.Context, prefix []byte, b *leveldb.Batch) error {
	list := s.refusedKey(prefix, "")
	return s.scan(ctx, string(list), func(id, _ []byte) error {
		b.Delete(slices.Concat(list, id))
		return nil
	})
}

// loadRefused reads the list.
func (l *link) loadRefused(ctx context.Context) error {
	l.refused.ids = map[string]refusalEntry{}
	for i := range l.refused.locks {
		l.refused.locks[i] = semaphore.NewWeighted(1)
	}
	return l.a.scan(ctx, string(l.a.refusedKey(l.options.Prefix, "")), func(id, value []byte) error {
		if len(id) != len(unit{}.hash()) {
			return nil // it is of a link whose prefix begins with this one
		}
		l.refused.latest = new(Refusal)
		err := json.Unmarshal(value, l.refused.latest)
		l.refused.ids[string(id)] = refusalEntry{reason: l.refused.latest.Reason}
		return err
	})
}

// settle notes in the list how the exchange of a unit has ended. before is its entry at the beginning. It returns nil if the
// link can go on.
func (l *link) updateRefusals(ctx context.Context, u unit, before refusalEntry, err error) error {
	var refused *refusedError
	switch {
	case errors.As(err, &refused):
		return l.addRefusal(ctx, u, refused)
	case err == nil && before != refusalEntry{}:
		return l.removeRefusal(ctx, u, before)
	}
	return err
}

// accepted removes a unit from the list, and from that of links which run the other way round, unless it was refused again.
func (l *link) removeRefusal(ctx context.Context, u unit, before refusalEntry) error {
	id := u.hash()
	unlock, err := l.refused.lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	if l.refused.entry(u) != before {
		return nil
	}
	for _, s := range []*side{&l.b, &l.a} {
		if err := s.meta.WithContext(ctx).Delete(s.refusedKey(l.options.Prefix, id), nil); err != nil {
			return err
		}
	}
	l.refused.remove(id)
	return nil
}

func (l *link) addRefusal(ctx context.Context, u unit, why *refusedError) error {
	id := u.hash()
	unlock, err := l.refused.lock(ctx, id)
	if err != nil {
		return err
	}
	defer unlock()
	r := &Refusal{Key: []byte(u.name), Group: u.group, There: why.by.id == l.b.id, Site: l.b.id, Reason: strings.TrimPrefix(why.Error(), "skiff: "), Since: time.Now()}
	known, full := l.refused.add(id, r)
	switch {
	case full:
		return fmt.Errorf("%w, and more than %d, such as %.100q: %w", ErrRefused, maxRefused, u.name, why)
	case known:
		return nil
	}
	_, err = l.a.put(ctx, l.a.refusedKey(l.options.Prefix, id), r)
	return err
}

// retryRefused tries again what was put aside. While most of it is accepted, it goes on.
func (l *link) retryRefused(ctx context.Context) error {
	for {
		ids, left := l.refused.sample(maxRetried), l.refused.count()
		group, each := errgroup.WithContext(ctx)
		for _, id := range ids {
			group.Go(func() error { return l.retryRefusal(each, id) })
		}
		if err := group.Wait(); err != nil || 2*(left-l.refused.count()) <= len(ids) {
			return err
		}
	}
}

func (l *link) retryRefusal(ctx context.Context, id string) error {
	var r Refusal
	key := l.a.refusedKey(l.options.Prefix, id)
	version, err := l.a.get(ctx, key, &r)
	if err != nil {
		return err
	}
	if version == 0 { // another run of the link had success
		l.refused.remove(id)
		return nil
	}
	u := unit{string(r.Key), r.Group}
	if err := l.exchange(ctx, u, &l.a, &change{compared: true}); err != nil {
		return err
	}
	if now := l.refused.entry(u).reason; now != "" && now != r.Reason {
		r.Reason = now
		_, err = l.a.put(ctx, key, &r, skiff.IfVersion(key, version))
	}
	return ignoreConflict(err)
}

// refusedError returns an error if anything is refused, nil otherwise.
func (l *link) refusalsError() error {
	l.refused.mu.Lock()
	defer l.refused.mu.Unlock()
	if len(l.refused.ids) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %d keys, such as %.100q: %s", ErrRefused, len(l.refused.ids), l.refused.latest.Key, l.refused.latest.Reason)
}
