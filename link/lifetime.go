package link

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/hook"
)

// Only the cluster in which a key got its TTL or lease, the origin, deletes it when that ends. A link
// writes all other copies with suspended TTLs: they report the expiry but stay. So no other
// cluster's clock can end a key. release.go lets the copies expire when the link is removed.

var suspendedTTLs = hook.Get[hook.SuspendedTTLs[*skiff.DB, skiff.Change, skiff.Expiry, skiff.Condition]]()

// overdue is a deadline that has passed. The cluster deletes such a key within seconds, as an expiry.
const overdue skiff.Expiry = 1

// lifetime says when a key expires. It is zero for a permanent key, and in the records of 0.19.0.
type lifetime struct {
	Expiry skiff.Expiry `json:",omitempty"`
	Origin string       `json:",omitempty"` // a site id; in a tombstone, where the key has expired
	Since  uint64       `json:",omitempty"` // the origin's entry in the version vector of the write that chose it
}

// compare orders lifetimes arbitrarily. The zero one is the least, because the records of 0.19.0
// have none.
func (l lifetime) compare(other lifetime) int {
	return cmp.Or(cmp.Compare(l.Origin, other.Origin), cmp.Compare(l.Expiry, other.Expiry),
		cmp.Compare(l.Since, other.Since))
}

// mayBeKept reports whether the next put, which has this expiry, can be DB.KeepTTL as well as a new
// lease. A deadline leaves no doubt, because another write would have another one.
func (l lifetime) mayBeKept(expiry skiff.Expiry) bool {
	return expiry == l.Expiry && (expiry == skiff.ExpiryLeased || expiry == skiff.ExpiryUnknown)
}

// hasKeptLease reports whether a user's put, which the record lacks, has kept the lease of another
// cluster. The TTL of such a key is still suspended. If the key has changed again, that write
// supersedes a wrong answer.
func (c *clusterHandle) hasKeptLease(ctx context.Context, key keyOrGroup, stored *storedState) (bool, error) {
	if !stored.mayBeKept(stored.valueExpiry) || stored.Origin == c.id {
		return false, nil
	}

	_, err := c.db.WriteIf(ctx, nil, suspendedTTLs.IfSuspended([]byte(key.name)))
	return err == nil, c.asRefusal(ignore(err, skiff.ErrConflict))
}

// notePut completes r, the record of a user's put that follows previous. kept is from hasKeptLease.
func (r *record) notePut(previous *record, siteID string, expiry skiff.Expiry, kept bool) {
	_, isDeadline := expiry.Deadline()
	switch {
	case expiry == skiff.ExpiryNone:
	case expiry == previous.Expiry && (isDeadline || kept):
		r.lifetime, r.Released = previous.lifetime, previous.Released
	default:
		r.lifetime = lifetime{Expiry: expiry, Origin: siteID, Since: r.Writes[siteID]}
	}
}

// noteExpiry completes r, the record of an expiry that follows previous. An expiry is no decision of
// a user, so it takes the time of the write that it ends.
func (r *record) noteExpiry(previous *record, c *clusterHandle) {
	r.Expired, r.Origin, r.Released = true, c.id, previous.Released
	if c.isOrigin(previous) {
		r.Origin = previous.Origin // it may be a former id
	}
	r.Time = previous.Time + 1
}

// hasExpired reports whether an expiry has removed an absent key since its record. If the history
// lacks the deletion, it assumes so for a key that can expire in this cluster.
func (c *linkedCluster) hasExpired(key keyOrGroup, stored *storedState, change *keyChange) bool {
	if last := c.lookahead.lastDeletion(key, stored.snapshotVersion); last.version > stored.Version {
		return last.expired
	}
	if change != nil && change.deletion != nil && change.deletion.version == change.version {
		return change.deletion.expired
	}
	return !stored.Deleted && (stored.Released || c.isOrigin(&stored.record))
}

// isOrigin reports whether the cluster has, or had, the site id that is a record's origin.
func (c *clusterHandle) isOrigin(r *record) bool {
	return r.Origin != "" && (r.Origin == c.id || c.formerIDs[r.Origin])
}

// againstExpiry decides a conflict between an expiry and a value. The value wins, unless its lifetime
// is outdated. The result supersedes all writes of both, so nothing would correct that lifetime later.
func againstExpiry(expiry, value state) state {
	// Another cluster's copy deletes no original, even if it had writes that a rollback has lost.
	protected := expiry.Released && value.original && expiry.Origin != value.Origin
	if !protected && expiry.outdates(&value.record) {
		return expiry
	}
	return value
}

// outdates reports whether r, an expiry, follows the write that chose a concurrent value's lifetime.
// It is false if the value has a later entry for its origin's id than r.
func (r *record) outdates(value *record) bool {
	switch origin := value.Origin; {
	case origin == "":
		return value.MadePermanent != nil && r.Writes.includes(value.MadePermanent)
	case r.Released: // the expiry itself does not count, but a write that the value lacks can be a renewal
		return value.Writes[origin] < r.Writes[origin]
	default:
		return value.Writes[origin] <= r.Writes[origin]
	}
}

// takeLifetime completes r, the resolution of a conflict. It gets the lifetime of the input that has
// won, or else of the later one, unless the other input has replaced that: DB.KeepTTL must not undo a
// renewal. The order of a and b does not matter.
func (r *record) takeLifetime(a, b record) {
	if b.isLaterThan(&a) {
		a, b = b, a
	}
	if !a.sameValue(r) && (b.sameValue(r) || a.Deleted) {
		a, b = b, a
	}

	r.lifetime, r.MadePermanent, r.Expired, r.Released = lifetime{}, nil, false, false
	switch {
	case !r.Deleted && !a.Deleted:
		r.lifetime, r.MadePermanent = a.lifetime, a.MadePermanent
		switch {
		case b.hasReplaced(&a) && !a.hasReplaced(&b):
			r.lifetime, r.MadePermanent = b.lifetime, b.permanentSince()
		case a.MadePermanent != nil && !b.Deleted && b.Expiry == skiff.ExpiryNone: // a TTL must follow both
			r.MadePermanent = a.MadePermanent.union(b.permanentSince())
		}
	case r.Deleted && a.Expired && (b.Expired || !b.Deleted): // no user has deleted the key
		if b.Expired {
			a = jointExpiry(a, b)
		}
		r.lifetime, r.Expired, r.Released = a.lifetime, true, a.Released
	}
}

// jointExpiry returns the one of two concurrent expiries that stands for both. A released copy's
// expiry keeps protecting the original, unless the other one lacks only writes of the copy's cluster.
func jointExpiry(a, b record) record {
	if a.Released == b.Released {
		return a
	}

	ofCopy, other := a, b
	if b.Released {
		ofCopy, other = b, a
	}
	if other.Writes.with(ofCopy.Origin, ofCopy.Writes[ofCopy.Origin]).includes(ofCopy.Writes) {
		return other
	}
	return ofCopy
}

// hasReplaced reports whether r follows the write that chose other's lifetime, and is a value with
// a different lifetime.
func (r *record) hasReplaced(other *record) bool {
	chosen := other.MadePermanent
	if other.Since != 0 {
		chosen = versionVector{other.Origin: other.Since}
	}
	return !r.Deleted && chosen != nil && r.lifetime != other.lifetime && r.Writes.includes(chosen)
}

// permanentSince returns writes that include the one that made the key permanent, or nil if it expires.
func (r *record) permanentSince() versionVector {
	if r.Expiry != skiff.ExpiryNone || r.MadePermanent != nil {
		return r.MadePermanent
	}
	return r.Writes
}

// errGroupExpires is the reason for a [Refusal].
var errGroupExpires = errors.New("a group cannot hold a TTL or a lease; " +
	"take the key out of the group, or give the link the option PermanentGroups")

// checkGroup refuses a group with an expiring key. A key whose deadline is unknown is copied.
func (e *exchange) checkGroup(cluster *linkedCluster, stored *storedState) error {
	if !e.key.isGroup || stored.valueExpiry == skiff.ExpiryNone || e.options.PermanentGroups {
		return nil
	}
	return &refusedError{refusedBy: cluster.peer.clusterHandle, err: errGroupExpires}
}

// protectOriginal keeps the expiry of a copy, other, from deleting the key in its origin. That copy was
// released, or is in a clone that takes itself for the origin. protectOriginal writes the key again,
// which then wins as a concurrent write. The error is [skiff.ErrConflict] if stored is outdated.
func (e *exchange) protectOriginal(ctx context.Context, cluster *linkedCluster, stored, other *storedState) error {
	isOriginal := stored.value != nil && cluster.isOrigin(&stored.record)
	isOfCopy := other.Released || other.Origin == cluster.id
	if !isOriginal || !other.Expired || !isOfCopy || !other.Writes.includes(stored.Writes) {
		return nil
	}

	_, err := cluster.db.KeepTTL().CompareAndSwap(ctx, []byte(e.key.name), stored.valueVersion, stored.value)
	return cmp.Or(cluster.asRefusal(err), skiff.ErrConflict)
}

// putExpiring writes a batch that puts an expiring key. db is a handle on c.
func (c *clusterHandle) putExpiring(
	ctx context.Context, db *skiff.DB, key string, old *storedState, next *state, conditions []skiff.Condition,
) (version uint64, err error) {
	put := new(leveldb.Batch)
	put.Put([]byte(key), next.value)

	// The peer can have a former id of this cluster, which is then its clone or its restored backup.
	isOrigin := c.isOrigin(&next.record) && next.Origin != c.peerID
	hasOwnLease := old.valueExpiry == next.Expiry && (old.Origin == "" || c.isOrigin(&old.record))
	_, isDeadline := next.Expiry.Deadline()

	switch {
	case old.lifetime == next.lifetime, isOrigin && hasOwnLease:
		version, err = db.KeepTTL().WriteIf(ctx, put, conditions...)
	case isOrigin && isDeadline:
		version, err = db.WriteIf(ctx, put, append(conditions, skiff.SetExpiry([]byte(key), next.Expiry))...)
	case next.Origin == c.id && next.Expiry == skiff.ExpiryLeased: // the key has left its lease, and cannot return
		version, err = db.WriteIf(ctx, put, append(conditions, skiff.SetExpiry([]byte(key), overdue))...)
	default:
		if err = c.enableExpiryChecks(ctx); err == nil {
			version, err = suspendedTTLs.Write(db, ctx, put, map[string]skiff.Expiry{key: next.Expiry}, conditions...)
		}
	}
	return version, err
}

// enableExpiryChecks makes the cluster grant a lease. One that has never done so skips the check for
// [skiff.ErrTTLUnspecified], so a read-modify-write would drop a suspended TTL.
func (c *clusterHandle) enableExpiryChecks(ctx context.Context) error {
	if c.hasLeased.Load() {
		return nil
	}
	err := c.meta.WithTTL(time.Second).WithContext(ctx).Put([]byte(expiringKey), nil, nil)
	if err == nil {
		c.hasLeased.Store(true)
	}
	return err
}
