package link

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

func timeKey(prefix string, at time.Time, rest []byte) []byte {
	return append(binary.BigEndian.AppendUint64([]byte(prefix), uint64(at.UnixMicro())), rest...)
}

const (
	cleanInterval = time.Minute // between passes over tombstones and conflicts
	maxRetained   = 10_000      // tombstones that a pass may fail to remove before it stops
	maxCounted    = 100_000     // tombstones that the status counts, or that a pass marks as expired
)

var errStopScan = errors.New("scan stopped")

// cleanMetadata removes obsolete tombstones and conflicts. After a timeout, the next pass resumes.
func (l *link) cleanMetadata(ctx context.Context, cluster *linkedCluster) error {
	timeoutCtx, cancel := context.WithTimeout(ctx, cleanInterval)
	defer cancel()

	count, expiry := int64(0), time.Now().Add(-l.options.KeepDeletions)
	err := cluster.cleanTombstones(timeoutCtx, l.options.Prefix, expiry)
	if err == nil {
		err = cluster.scanTombstones(timeoutCtx, l.options.Prefix, nil /* from */, func([]byte) bool {
			count++
			return count < maxCounted
		})
	}
	if err == nil {
		cluster.tombstoneCount.Store(count)
		err = cluster.cleanConflicts(timeoutCtx, expiry)
	}

	if timeoutCtx.Err() != nil {
		return nil // timed out or canceled; neither is a failure of the link
	}
	return err
}

// scanTombstones calls do with the index entry (8 bytes of time, id) of each deleted key in prefix.
func (c *clusterHandle) scanTombstones(ctx context.Context, prefix, from []byte, do func(entry []byte) bool) error {
	return ignore(c.scanMetadata(ctx, tombstonePrefix, from, func(entry, name []byte) error {
		if isTombstoneUnder(prefix, entry, name) && !do(entry) {
			return errStopScan
		}
		return nil
	}), errStopScan)
}

// isTombstoneUnder reports whether an index entry belongs to a key in prefix. name is its value.
func isTombstoneUnder(prefix, entry, name []byte) bool {
	return len(entry) > 8 && bytes.HasPrefix(name, prefix[:min(len(prefix), maxUnhashedName)])
}

func storedAt(entry []byte) time.Time { return time.UnixMicro(int64(binary.BigEndian.Uint64(entry))) }

// cleanTombstones makes one pass over the tombstones, and removes the obsolete ones. It starts
// where the last pass stopped, so that retained tombstones do not block the removal of others.
func (c *linkedCluster) cleanTombstones(ctx context.Context, prefix []byte, expiry time.Time) error {
	var knowledge versionMatrix
	if _, err := readJSON(ctx, c.meta, knowledgeKey(prefix), &knowledge); err != nil {
		return err
	}

	forgotten, err := c.raiseForgotten(ctx, prefix, expiry)
	if err != nil {
		return err
	}

	var retained atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxExchanges)
	err = c.scanTombstones(ctx, prefix, c.resumeCleanupAt, func(entry []byte) bool {
		c.resumeCleanupAt = entry
		group.Go(func() error {
			removed, err := c.removeTombstone(ctx, entry, knowledge, expiry, forgotten)
			if !removed {
				retained.Add(1)
			}
			return err
		})
		return retained.Load() < maxRetained && ctx.Err() == nil
	})

	stopped := retained.Load() >= maxRetained
	if err = cmp.Or(group.Wait(), err); err == nil && !stopped {
		c.resumeCleanupAt = nil // the pass is complete, so the next one starts at the beginning
	}
	return err
}

func forgottenKey(prefix []byte) []byte { return []byte(forgottenPrefix + string(prefix)) }

// raiseForgotten stores and returns the version up to which tombstones may be removed for their age.
// Other links cannot tell that age: a cluster's time stands still after its clock was set back.
func (c *linkedCluster) raiseForgotten(ctx context.Context, prefix []byte, expiry time.Time) (uint64, error) {
	version, err := reopen.Value(func() (uint64, error) { return c.newestExpired(ctx, prefix, expiry) })
	if version == 0 || err != nil {
		return 0, err
	}

	var stored uint64
	if _, err := readJSON(ctx, c.meta, forgottenKey(prefix), &stored); err != nil || stored >= version {
		return stored, err
	}

	raise := func(old uint64) uint64 { return max(old, version) }
	_, err = modifyJSON(ctx, c.clusterHandle, forgottenKey(prefix), raise)
	return version, err
}

// newestExpired returns the greatest version among the next expired index entries of a prefix, or 0.
func (c *linkedCluster) newestExpired(ctx context.Context, prefix []byte, expiry time.Time) (uint64, error) {
	snapshot, err := c.meta.WithContext(ctx).GetSnapshot()
	if err != nil {
		return 0, err
	}
	defer snapshot.Release()

	entries := util.BytesPrefix([]byte(tombstonePrefix))
	entries.Start = append(entries.Start, c.resumeCleanupAt...)

	newest, count := uint64(0), 0
	for found, err := range snapshot.ScanVersioned(ctx, entries) {
		if err != nil {
			return 0, err
		}

		entry := found.Key[len(tombstonePrefix):]
		if !isTombstoneUnder(prefix, entry, found.Value) {
			continue
		}
		if count++; count > maxCounted || storedAt(entry).After(expiry) {
			break
		}
		newest = max(newest, found.Version)
	}
	return newest, nil
}

// removeTombstone removes an obsolete tombstone with its index entry and offer. If the key has a
// live record again, it removes only the entry.
func (c *linkedCluster) removeTombstone(
	ctx context.Context, indexEntry []byte, knowledge versionMatrix, expiry time.Time, forgotten uint64,
) (removed bool, err error) {
	id := indexEntry[8:] // keyOrGroup.id, after the 8 bytes of time; see timeKey
	key, batch := slices.Concat([]byte(recordPrefix), id), new(leveldb.Batch)
	rec, version, err := readRecord(ctx, c.meta, key)
	if err != nil {
		return false, err
	}

	batch.Delete(slices.Concat([]byte(tombstonePrefix), indexEntry))
	if rec.Deleted {
		// The others must also have merged this cluster's feed up to Gone, the link's own deletion.
		// Otherwise a link could take that deletion for a user's; see exchange.tombstoneMayBeRemoved.
		receivedByAll := knowledge.allInclude(rec.Writes.with(c.id, rec.Gone))
		isOld := !storedAt(indexEntry).After(expiry) && !time.UnixMicro(rec.Time).After(expiry)
		expired := isOld && rec.Gone <= forgotten

		// Even an expired tombstone stays until the cluster's own knowledge includes its writes.
		if !receivedByAll && !expired || !knowledge.includes(c.id, rec.Writes) {
			return false, nil
		}
		batch.Delete(key)
		batch.Delete(offerKey(id))
	}

	_, err = c.meta.WriteIf(ctx, batch, skiff.IfVersion(key, version))
	return err == nil, ignore(err, skiff.ErrConflict)
}
