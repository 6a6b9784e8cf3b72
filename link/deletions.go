package link

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
)

// deletedPrefix is that of a list of deletions by the time when they were stored, so that the oldest ones are found.
// A time and the id of a unit follow; the value is the unit's name, or its beginning.
const tombstonePrefix = "deleted/"

func timeKey(prefix string, at time.Time, rest []byte) []byte {
	return append(binary.BigEndian.AppendUint64([]byte(prefix), uint64(at.UnixMicro())), rest...)
}

// cleanInterval is the interval at which old deletions and conflicts are removed.
const cleanInterval = time.Minute

// Bounds for one pass over the remembered deletions.
const (
	maxUnknown = 1_000   // those that not all clusters have; what was deleted later will not be known either
	maxCounted = 100_000 // for the status
)

var errStopScan = errors.New("the rest can wait")

func (s *site) scanUntil(ctx context.Context, prefix string, do func(rest, value []byte) error) error {
	if err := s.scan(ctx, prefix, do); !errors.Is(err, errStopScan) {
		return err
	}
	return nil
}

// clean removes what nobody needs any more. A cluster that does not answer is cleaned later.
func (l *link) clean(ctx context.Context, s *side) error {
	limited, cancel := context.WithTimeout(ctx, cleanInterval)
	defer cancel()
	left, err := s.cleanTombstones(limited, l.options)
	if err == nil {
		s.tombstones.Store(int64(left))
		err = s.cleanConflicts(limited, time.Now().Add(-l.options.KeepDeletions))
	}
	if limited.Err() != nil {
		return nil
	}
	return err
}

// cleanDeletions removes deletions that all linked clusters have, and what is older than KeepDeletions. It returns how
// many are left, up to maxCounted.
func (s *side) cleanTombstones(ctx context.Context, o Options) (left int, err error) {
	s.mu.Lock()
	known := s.knowledge
	s.mu.Unlock()
	old := time.Now().Add(-o.KeepDeletions)
	err = s.scanUntil(ctx, tombstonePrefix, func(rest, name []byte) error {
		if !bytes.HasPrefix(name, o.Prefix[:min(len(o.Prefix), maxPlainID)]) {
			return nil // it is another link's
		}
		if left++; left <= maxUnknown {
			forgotten, err := s.removeTombstone(ctx, rest, known, old)
			if forgotten {
				left--
			}
			return err
		}
		if left == maxCounted {
			return errStopScan
		}
		return nil
	})
	return left, err
}

// timeIn returns the time with which the rest of a key begins, see timed.
func timeOfKey(rest []byte) time.Time {
	if len(rest) < 8 {
		return time.Time{}
	}
	return time.UnixMicro(int64(binary.BigEndian.Uint64(rest)))
}

// forgetDeletion removes the record of a deletion if nobody needs it any more. rest is that of the key of its entry
// in the list. The entry goes, too, if the record is of something else by now.
func (s *side) removeTombstone(ctx context.Context, rest []byte, known versionMatrix, old time.Time) (forgotten bool, err error) {
	b := new(leveldb.Batch)
	b.Delete(slices.Concat([]byte(tombstonePrefix), rest))
	key := slices.Concat([]byte(recordPrefix), rest[min(8, len(rest)):])
	encoded, version, err := s.meta.GetVersioned(ctx, key)
	if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
		return false, err
	}
	if err == nil {
		r, err := decodeRecord(encoded)
		if err != nil {
			return false, err
		}
		if r.Deleted {
			if !known.allInclude(r.Writes) && (timeOfKey(rest).After(old) || time.UnixMicro(r.Time).After(old)) {
				return false, nil
			}
			b.Delete(key)
		}
	}
	_, err = s.meta.WriteIf(ctx, b, skiff.IfVersion(key, version))
	return err == nil, ignoreConflict(err) // the next pass sees what has changed
}
