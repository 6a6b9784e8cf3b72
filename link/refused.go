package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/skiffdb/skiff"
)

const (
	maxRefused           = 10_000      // refused keys per link; one more stops the link
	retrySampleSize      = 100         // refused keys that are retried together
	refusalRetryInterval = time.Minute // between calls of retryRefused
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
	err := scanJSON(ctx, newClusterHandle(db), refusedPrefix, func(_ []byte, refusal Refusal) error {
		all = append(all, refusal)
		return nil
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
		return &refusedError{refusedBy: c, err: err} // ErrReadOnly: the key has an owner, such as a mirror
	}
	return err
}

// refusalList lists keys and groups that a link skips because a cluster refuses to write them. It
// caches the entries that the link stores in its local cluster, so that they survive a restart.
// While it has entries, neither direction advances its stored cursor, see progress.Ahead.
type refusalList struct {
	keyLocks [64]*semaphore.Weighted // striped by key; held while the cached and the stored entry change

	mu      sync.Mutex
	entries map[keyOrGroup]*Refusal // each refusal is a new pointer, so updateRefusals can detect a repeat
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

// set replaces the entry of a key, or removes it if refusal is nil. It fails if the list is full.
func (list *refusalList) set(key keyOrGroup, refusal *Refusal) (ok bool) {
	list.mu.Lock()
	defer list.mu.Unlock()
	delete(list.entries, key)
	if refusal != nil && len(list.entries) < maxRefused {
		list.entries[key] = refusal
	}
	return list.entries[key] == refusal // false only if the list was full
}

func (list *refusalList) sample(n int) (sample []Refusal, total int) {
	list.mu.Lock()
	defer list.mu.Unlock()
	for _, refusal := range list.entries { // map order varies, so samples differ
		sample = append(sample, *refusal)
		if len(sample) == n {
			break
		}
	}
	return sample, len(list.entries)
}

// refusalKey returns the key of a stored refusal; with an empty keyHash, the prefix of the list.
func refusalKey(peerID string, linkPrefix []byte, keyHash string) []byte {
	return []byte(refusedPrefix + peerID + "/" + string(linkPrefix) + "/" + keyHash)
}

func (l *link) loadRefusals(ctx context.Context) error {
	l.refusals.entries = map[keyOrGroup]*Refusal{}
	for i := range l.refusals.keyLocks {
		l.refusals.keyLocks[i] = semaphore.NewWeighted(1)
	}

	listPrefix := string(refusalKey(l.remote.id, l.options.Prefix, ""))
	return scanJSON(ctx, l.local.clusterHandle, listPrefix, func(suffix []byte, refusal Refusal) error {
		key := keyOrGroup{name: string(refusal.Key), isGroup: refusal.Group}
		if string(suffix) == key.hash() { // otherwise it belongs to a link with a longer prefix
			l.refusals.entries[key] = &refusal
		}
		return nil
	})
}

// updateRefusals lists key if its exchange was refused, and unlists it if the exchange succeeded.
// It returns any other exchangeErr. entryBefore is the key's entry before the exchange, or nil.
func (l *link) updateRefusals(ctx context.Context, key keyOrGroup, entryBefore *Refusal, exchangeErr error) error {
	cause, refused := errors.AsType[*refusedError](exchangeErr)
	noLongerRefused := exchangeErr == nil && entryBefore != nil
	if !refused && !noLongerRefused {
		return exchangeErr
	}

	keyHash := key.hash()
	lock := l.refusals.keyLocks[int(keyHash[0])%len(l.refusals.keyLocks)]
	if err := lock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer lock.Release(1)

	if refused {
		return l.addRefusal(ctx, key, cause)
	}
	if l.refusals.entry(key) != entryBefore { // a concurrent exchange has a more recent result
		return nil
	}

	// The remote cluster stores the refusal too, if it runs its own link with the local one.
	for _, cluster := range []*linkedCluster{&l.remote, &l.local} {
		if err := cluster.meta.WithContext(ctx).Delete(
			refusalKey(cluster.peer.id, l.options.Prefix, keyHash), nil,
		); err != nil {
			return err
		}
	}
	l.refusals.set(key, nil)
	return nil
}

func (l *link) addRefusal(ctx context.Context, key keyOrGroup, cause *refusedError) error {
	previous := cmp.Or(l.refusals.entry(key), &Refusal{Since: time.Now()})
	refusal := &Refusal{
		Key:    []byte(key.name),
		Group:  key.isGroup,
		There:  cause.refusedBy == l.remote.clusterHandle,
		Site:   l.remote.id,
		Reason: strings.TrimPrefix(cause.Error(), "skiff: "),
		Since:  previous.Since,
	}

	if !l.refusals.set(key, refusal) {
		return fmt.Errorf("%w: more than %d, such as %.100q: %w", ErrRefused, maxRefused, key.name, cause)
	}

	if refusal.Reason == previous.Reason { // already stored
		return nil
	}
	_, err := l.local.putJSON(ctx, refusalKey(l.remote.id, l.options.Prefix, key.hash()), refusal)
	return err
}

// retryRefused tries to merge the refused keys again, one sample at a time. It stops when at least
// half of a sample is still refused, because the remaining keys would probably fail too.
func (l *link) retryRefused(ctx context.Context) error {
	for {
		sample, countBefore := l.refusals.sample(retrySampleSize)
		retries := map[keyOrGroup]*keyChange{}
		for _, refusal := range sample {
			retries[keyOrGroup{name: string(refusal.Key), isGroup: refusal.Group}] = &keyChange{
				fromFeed:    false,
				lowPriority: true,
			}
		}

		err := l.exchangeAll(ctx, &l.local, retries)
		succeeded := countBefore - l.refusals.count()
		if err != nil || succeeded <= len(sample)/2 {
			return err
		}
	}
}
