package link

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// restoreCheck holds the counters that detect a rolled-back cluster, which reuses versions and
// lacks keys that others would take as deleted. Each check raises Begun in the first cluster (the
// one with the smaller id), then Done in the second, then Done in the first. Even with concurrent
// checks, only a rollback can break first.Done <= second.Done <= first.Begun.
type restoreCheck struct {
	Begun, Done uint64
}

// restoreCheckInterval is the time between checks; a shorter rollback goes unnoticed. Checks run
// while there are changes, and while a clock is skewed, to notice when it has been corrected.
const restoreCheckInterval = 10 * time.Second

// errRestored means that a cluster has a new id, and the link must restart.
var errRestored = errors.New("a cluster was restored from a copy")

// checkRestore verifies that neither cluster was rolled back since the last check.
func (l *link) checkRestore(ctx context.Context) error {
	first, second := &l.local, &l.remote
	if first.id > second.id {
		first, second = second, first
	}

	inOrder := []*linkedCluster{first, second, first} // for reads and writes, since the counters only grow
	var counters [3]restoreCheck
	for i, cluster := range inOrder {
		if _, err := cluster.readUnlessRolledBack(ctx, cluster.countersKey, &counters[i]); err != nil {
			return err
		}
	}

	switch firstBefore, secondNow, firstAfter := counters[0], counters[1], counters[2]; {
	case secondNow.Done < firstBefore.Done: // second has lost a check that first saw completed
		return handleRollback(ctx, second.clusterHandle)
	case firstAfter.Begun < secondNow.Done: // first has lost the start of a check
		return handleRollback(ctx, first.clusterHandle)
	}

	round := counters[2].Begun + 1
	for i, raised := range []restoreCheck{{Begun: round}, {Done: round}, {Done: round}} {
		if err := inOrder[i].raiseRestoreCounters(ctx, raised); err != nil {
			return err // a later write would break the order of the counters, and look like a rollback
		}
	}
	return nil
}

func (c *linkedCluster) raiseRestoreCounters(ctx context.Context, atLeast restoreCheck) error {
	var start time.Time
	version, err := modifyJSON(ctx, c.clusterHandle, c.countersKey, func(old restoreCheck) restoreCheck {
		start = time.Now()
		return restoreCheck{Begun: max(old.Begun, atLeast.Begun), Done: max(old.Done, atLeast.Done)}
	})
	if err != nil {
		return err
	}
	c.checkedVersion.Store(version)

	if time.Since(start) > time.Second { // too slow to measure the clock offset with this write
		return nil
	}
	written, err := c.db.TimeOf(ctx, version)
	if err == nil {
		c.clockOffset.Store(int64(written.Sub(start)))
	}
	return ignore(err, leveldb.ErrNotFound)
}

const clockTolerance = 3 * time.Second // exceeds the error of a measured clock offset

func (c *clusterHandle) clockIsSkewed() bool {
	return time.Duration(c.clockOffset.Load()).Abs() > clockTolerance
}

// timestamp converts a cluster's time to microseconds since 1970, and corrects a skewed clock.
func (c *clusterHandle) timestamp(t time.Time) int64 {
	if c.clockIsSkewed() {
		t = t.Add(-time.Duration(c.clockOffset.Load()))
	}
	return t.UnixMicro()
}

// Renew gives a cluster a new site id. Links then copy its missing keys back instead of deleting them
// elsewhere. Call it at once if a cluster already runs from older copies of its data directories. A
// cluster that was started with [skiff.Recover] needs no Renew, and a restored backup needs [Detach].
//
// Without Renew, a link detects a rollback if it has replicated changes for ten seconds since the
// directories were copied. If one link misses the rollback, the keys that the cluster has lost can
// be deleted everywhere. So can writes that the cluster accepts before it has its new id.
func Renew(ctx context.Context, db *skiff.DB) error {
	cluster, err := openBoundCluster(ctx, db)
	if err == nil {
		err = replaceSiteID(ctx, cluster, new(leveldb.Batch))
	}
	return wrap("renew", err)
}

// replaceSiteID gives a cluster a new id, and atomically resets its cursors and rollback counters.
// In the knowledge (which writes each site has merged), the new id has merged the old id's writes.
// The write includes batch, and depends on conditions.
func replaceSiteID(
	ctx context.Context, cluster *clusterHandle, batch *leveldb.Batch, conditions ...skiff.Condition,
) error {
	oldID, newID := cluster.id, newSiteID()
	batch.Put([]byte(identityKey), identityValue(newID))
	batch.Put([]byte(formerPrefix+oldID), nil)

	lastOldVersion := map[string]uint64{} // by prefix: the last version that certainly belongs to the old id
	cursorsErr := scanJSON(ctx, cluster, progressPrefix, func(key []byte, p progress) error {
		_, prefix, _ := strings.Cut(string(key), "/") // key is PEER/PREFIX, see peerKey
		lastOldVersion[prefix] = max(lastOldVersion[prefix], p.Version)
		withoutCursor := progress{Linked: p.Linked, Removed: p.Removed} // the link's next run compares all keys
		return putJSONInBatch(batch, slices.Concat([]byte(progressPrefix), key), &withoutCursor)
	})
	countersErr := cluster.deletePrefixInBatch(ctx, batch, restoreCheckPrefix)
	knowledgeErr := scanJSON(ctx, cluster, knowledgePrefix, func(prefix []byte, knowledge versionMatrix) error {
		knowledge[newID] = knowledge[oldID].with(oldID, lastOldVersion[string(prefix)])
		delete(knowledge, oldID)
		return putJSONInBatch(batch, knowledgeKey(prefix), knowledge)
	})

	if err := errors.Join(cursorsErr, countersErr, knowledgeErr); err != nil {
		return err
	}
	sameID := skiff.IfValue([]byte(identityKey), identityValue(oldID))
	_, err := cluster.meta.WriteIf(ctx, batch, append(conditions, sameID)...)
	return err
}

// metadataPrefixes covers all link metadata except the site ids, partners, their status and conflicts.
var metadataPrefixes = []string{
	progressPrefix, restoreCheckPrefix, knowledgePrefix, recordPrefix, offerPrefix, tombstonePrefix, refusedPrefix,
	forgottenPrefix, clusterKey,
}

// Detach pauses all partners of a cluster with a [Partner.PauseReason], clears their Accept, and
// returns the names of those that were not paused yet. It lets all copies expire, like [ExpireCopies],
// and deletes the replication metadata. Call it after restoring a backup, before the cluster accepts
// writes.
//
// Other clusters' links with it stop with [ErrStranger], and write nothing until the partner is added
// again. Then the later change of each key wins. But a key that was deleted after the backup comes
// back, unless the partner still has its tombstone: a running link removes that within minutes.
//
// Stop the cluster's links first. A running link can take the missing metadata for a rollback, and
// give its partner a new site id.
func Detach(ctx context.Context, db *skiff.DB) (paused []string, err error) {
	cluster := newClusterHandle(db.WithConsistency(skiff.LinearizableReads))
	err = scanJSON(ctx, cluster, string(partnerKey("")), func(_ []byte, p Partner) error {
		wasPaused := p.Paused
		p.pauseFor(causeRestore)
		_, err := cluster.putJSON(ctx, partnerKey(p.Name), &p)
		if err == nil && !wasPaused {
			paused = append(paused, p.Name)
		}
		return err
	})

	if err == nil {
		err = cluster.forgetLinks(ctx)
	}
	return paused, wrap("detach", err)
}

// forgetLinks deletes the replication metadata. It first releases all copies, which only that identifies.
func (c *clusterHandle) forgetLinks(ctx context.Context) error {
	if _, err := c.releaseAll(ctx, nil /* prefix */, func(string) bool { return true }); err != nil {
		return err
	}
	for _, prefix := range metadataPrefixes {
		if _, err := c.meta.DeleteRange(ctx, util.BytesPrefix([]byte(prefix))); err != nil {
			return err
		}
	}

	identity, _, err := readValue(ctx, c.meta, []byte(identityKey))
	if err != nil || identity == nil {
		return err
	}
	_, id, _ := strings.Cut(string(identity), "/")

	batch := new(leveldb.Batch)
	batch.Delete([]byte(identityKey))
	batch.Put([]byte(formerPrefix+id), nil)
	return c.meta.WithContext(ctx).Write(batch, nil)
}
