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
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
)

func timeKey(prefix string, at time.Time, rest []byte) []byte {
	return append(binary.BigEndian.AppendUint64([]byte(prefix), uint64(at.UnixMicro())), rest...)
}

const (
	cleanInterval = time.Minute // between passes over tombstones and conflicts
	maxRetained   = 10_000      // a pass stops after this many that it cannot remove; the next one continues
	maxCounted    = 100_000     // tombstones that the status counts
)

var errStopScan = errors.New("scan stopped")

// cleanMetadata removes obsolete tombstones and conflicts. After a timeout, the next pass resumes.
func (l *link) cleanMetadata(ctx context.Context, s *side) error {
	timeoutCtx, cancel := context.WithTimeout(ctx, cleanInterval)
	defer cancel()
	count, expiry := int64(0), time.Now().Add(-l.options.KeepDeletions)
	err := s.cleanTombstones(timeoutCtx, l.options.Prefix, expiry)
	if err == nil {
		err = s.scanTombstones(timeoutCtx, l.options.Prefix, nil, func([]byte) bool { count++; return count < maxCounted })
	}
	if err == nil {
		s.tombstones.Store(count)
		err = s.cleanConflicts(timeoutCtx, expiry)
	}
	if timeoutCtx.Err() != nil {
		return nil
	}
	return err
}

func (s *site) scanTombstones(ctx context.Context, prefix, from []byte, do func(entry []byte) bool) error {
	return ignore(s.scanMetadataFrom(ctx, tombstonePrefix, from, func(entry, name []byte) error {
		if len(entry) > 8 && bytes.HasPrefix(name, prefix[:min(len(prefix), maxPlainID)]) && !do(entry) {
			return errStopScan
		}
		return nil
	}), errStopScan)
}

// cleanTombstones makes one pass over the tombstones, and removes the obsolete ones. It starts
// where the last pass stopped, so that retained tombstones do not block the removal of others.
func (s *side) cleanTombstones(ctx context.Context, prefix []byte, expiry time.Time) error {
	var knowledge versionMatrix
	if _, err := s.getJSON(ctx, knowledgeKey(prefix), &knowledge); err != nil {
		return err
	}
	var retained atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxExchanges)
	err := s.scanTombstones(ctx, prefix, s.cleanFrom, func(entry []byte) bool {
		s.cleanFrom = entry
		group.Go(func() error {
			removed, err := s.removeTombstone(ctx, entry, knowledge, expiry)
			if !removed {
				retained.Add(1)
			}
			return err
		})
		return retained.Load() < maxRetained && ctx.Err() == nil
	})
	stopped := retained.Load() >= maxRetained
	if err = cmp.Or(group.Wait(), err); err == nil && !stopped {
		s.cleanFrom = nil
	}
	return err
}

// removeTombstone removes an obsolete tombstone with its index entry and offer. If the unit has a
// live record again, it removes only the entry.
func (s *side) removeTombstone(ctx context.Context, entry []byte, known versionMatrix, expiry time.Time) (removed bool, err error) {
	storedAt, id := time.UnixMicro(int64(binary.BigEndian.Uint64(entry))), entry[8:] // see timeKey
	key, b := slices.Concat([]byte(recordPrefix), id), new(leveldb.Batch)
	r, version, err := readRecord(ctx, s.meta, key)
	if err != nil {
		return false, err
	}
	b.Delete(slices.Concat([]byte(tombstonePrefix), entry))
	if r.Deleted {
		receivedByAll := known.allInclude(r.Writes.with(s.id, r.Gone)) // Gone: see exchange.tombstoneMayBeGone
		expired := !storedAt.After(expiry) && !time.UnixMicro(r.Time).After(expiry)
		// Even an expired tombstone stays until the cluster's own knowledge includes its writes.
		if !receivedByAll && !expired || !known.includes(s.id, r.Writes) {
			return false, nil
		}
		b.Delete(key)
		b.Delete(offerKey(id))
	}
	_, err = s.meta.WriteIf(ctx, b, skiff.IfVersion(key, version))
	return err == nil, ignore(err, skiff.ErrConflict)
}
