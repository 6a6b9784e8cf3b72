package link

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/hook"
)

// Copies is the result of [ExpireCopies].
type Copies struct {
	Expiring  int64 // copies that now expire at their deadlines
	Deleted   int64 // copies of keys with a lease; the cluster deletes them within seconds
	Permanent int64 // copies whose deadline is unknown, and which never expire now

	Found bool // some linked keys have a TTL or a lease, so the other cluster may have copies too
}

// ExpireCopies lets a cluster's copies of expiring keys end by themselves. While a link runs, only the
// cluster that gave a key its TTL or lease ends it. So call ExpireCopies for both clusters when their
// link ends for good. [RemovePartner] does that for its own cluster.
//
// site is the other cluster's site id, as in [Progress]. All copies under the prefix expire, except
// those from clusters that still have a direct link with db. If a link still connects a copy with its
// original, or does so again, the copy's expiry does not delete the original, and the copy returns.
func ExpireCopies(ctx context.Context, db *skiff.DB, site string, prefix []byte) (Copies, error) {
	cluster := newClusterHandle(db.WithConsistency(skiff.LinearizableReads))
	copies, err := cluster.expireCopies(ctx, site, prefix)
	return copies, wrap("expire copies", err)
}

// expireCopies does nothing if the cluster was never linked with peerID. An empty peerID is a partner
// that this cluster has never reached. That may have run the link itself, unless other links exist.
func (c *clusterHandle) expireCopies(ctx context.Context, peerID string, prefix []byte) (Copies, error) {
	peers, err := c.activePeers(ctx, peerID, prefix)
	if err != nil || peerID == "" && len(peers) > 0 {
		return Copies{}, err
	}
	if peerID != "" {
		version, err := readJSON(ctx, c.meta, peerKey(progressPrefix, peerID, prefix), new(progress))
		if err != nil || version == 0 {
			return Copies{}, err
		}
	}

	// No cluster knows by which link a distant origin is connected. A copy that is released in vain
	// returns, but one that is missed would stay forever.
	return c.releaseAll(ctx, prefix, func(origin string) bool { return !peers[origin] })
}

// activePeers returns the site ids of the clusters that are linked under a prefix, except ending.
func (c *clusterHandle) activePeers(ctx context.Context, ending string, prefix []byte) (map[string]bool, error) {
	partners, err := Partners(ctx, c.db)
	if err != nil {
		return nil, err
	}

	peers := map[string]bool{}
	for _, p := range partners {
		if id := p.Status.B.Site; id != "" && id != ending && bytes.Equal(p.Prefix, prefix) {
			peers[id] = true
		}
	}

	// A link that another cluster runs shows only by its progress, which it stores each idleInterval.
	err = c.scanProgress(ctx, prefix, func(id string, p progress) error {
		isRecent := time.Since(cmp.Or(p.Ahead, &p.position).Current) < 10*idleInterval
		if id != ending && isRecent && !p.Removed {
			peers[id] = true
		}
		return nil
	})
	return peers, err
}

// hasExpiringKeys reports whether a linked key under a prefix has a TTL or a lease, or has expired
// without all clusters knowing that.
func (c *clusterHandle) hasExpiringKeys(ctx context.Context, prefix []byte) (bool, error) {
	for _, kind := range []string{"k=", "k#"} { // see keyOrGroup.id
		records := recordPrefix + kind + string(prefix[:min(len(prefix), maxUnhashedName)])
		if err := scanJSON(ctx, c, records, func(_ []byte, r record) error {
			if r.Origin != "" {
				return errStopScan
			}
			return nil
		}); err != nil {
			return err == errStopScan, ignore(err, errStopScan)
		}
	}
	return false, nil
}

// releaseAll releases the copies under a prefix whose origin is selected.
func (c *clusterHandle) releaseAll(ctx context.Context, prefix []byte, selected func(string) bool) (Copies, error) {
	// Without expiring keys, the caller needs no permission for the keys themselves.
	if found, err := c.hasExpiringKeys(ctx, prefix); !found {
		return Copies{}, err
	}

	cluster, err := openCluster(ctx, c.db)
	if err == nil {
		err = cluster.loadFormerIDs(ctx)
	}
	if err != nil {
		return Copies{}, err
	}

	r := releaser{clusterHandle: cluster, selected: selected, copies: Copies{Found: true}}
	for part, err := range r.db.Watch(ctx, util.BytesPrefix(prefix), skiff.WithState()) {
		if err != nil || !part.Copy { // the initial snapshot is complete
			return r.copies, err
		}
		if err := r.releaseKeys(ctx, part.Changes); err != nil {
			return r.copies, err
		}
	}
	return r.copies, errs.ContextCause(ctx)
}

// releaser is one pass of releaseAll.
type releaser struct {
	*clusterHandle
	selected func(origin string) bool

	mu     sync.Mutex
	copies Copies
}

func (r *releaser) count(counter *int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	*counter++
}

func (r *releaser) releaseKeys(ctx context.Context, keys []skiff.Change) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxExchanges)
	for _, key := range keys {
		if key.Expiry != skiff.ExpiryNone {
			group.Go(func() error { return r.releaseKey(ctx, key) })
		}
	}
	return group.Wait()
}

// releaseKey follows a key's changes until tryRelease has handled it.
func (r *releaser) releaseKey(ctx context.Context, key skiff.Change) error {
	for {
		err := r.tryRelease(ctx, key)
		if !errors.Is(err, skiff.ErrConflict) {
			return err
		}
		if key, err = hook.Get[hook.TTLs[*skiff.DB, skiff.Change]]().Get(r.db, ctx, key.Key); err != nil {
			return ignore(err, skiff.ErrNotFound)
		}
	}
}

// tryRelease marks a copy's record as released, and then lets the key expire. In the other order, a
// link could take the expiry for that of an original. The error is [skiff.ErrConflict] after a change.
func (r *releaser) tryRelease(ctx context.Context, key skiff.Change) error {
	name := recordKey(keyOrGroup{name: string(key.Key)})
	rec, version, err := readRecord(ctx, r.meta, name)
	switch {
	case err != nil || key.Expiry == skiff.ExpiryNone || rec.Expiry != key.Expiry: // a user has rewritten it
		return err
	case r.isOrigin(&rec) || !r.selected(rec.Origin):
		return nil
	}

	counter := &r.copies.Expiring
	switch rec.Released = true; key.Expiry {
	case skiff.ExpiryLeased: // unlike a deletion, a release spares a key that has a lease of this cluster
		counter, key.Expiry = &r.copies.Deleted, overdue
	case skiff.ExpiryUnknown:
		counter, rec.Released = &r.copies.Permanent, false
	}

	unchanged := skiff.IfVersion(key.Key, key.Version)
	if _, err := r.putJSON(ctx, name, &rec, skiff.IfVersion(name, version), r.db.Also(nil, unchanged)); err != nil {
		return err
	}
	if err := suspendedTTLs.Release(r.db.While(unchanged), ctx, []skiff.Change{key}); err != nil {
		if errors.Is(err, skiff.ErrConditionEnded) {
			return skiff.ErrConflict // the next attempt's record reports a condition of the caller's
		}
		return err
	}

	r.count(counter)
	return nil
}
