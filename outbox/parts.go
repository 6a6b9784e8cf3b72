package outbox

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"math"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
)

// part is a run of consecutive events, starting at the sequence number first, that has its own
// delivery position in the cluster. Each Open starts a part with a new random name. So a copied or
// rolled-back directory can reuse sequence numbers without its new events being taken for
// duplicates.
type part struct {
	first  uint64
	prefix string // key prefix of the part's events and of its position
	name   string
}

func (p part) encode() []byte { return []byte(p.prefix + p.name) }

// decodePart is the inverse of part.encode. spoolKey holds the part's first sequence number.
func decodePart(spoolKey, value []byte) part {
	nameStart := max(len(value)-partNameLength, 0)
	return part{
		first:  binary.BigEndian.Uint64(spoolKey[len(partPrefix):]),
		prefix: string(value[:nameStart]),
		name:   string(value[nameStart:]),
	}
}

// partAt returns the part that contains a sequence number, and the part's last sequence number. For
// the newest part, last is the maximum uint64. The caller holds mu.
func (s *spool) partAt(number uint64) (p part, last uint64) {
	i := len(s.parts) - 1
	for i > 0 && s.parts[i].first > number {
		i--
	}
	if i+1 < len(s.parts) {
		return s.parts[i], s.parts[i+1].first - 1
	}
	return s.parts[i], math.MaxUint64
}

// beginPart starts a [part], a series of events with its own delivery position, at the sequence
// number first, which must be undelivered. It replaces a part with the same start.
func (s *spool) beginPart(first uint64, prefix string) error {
	p := part{first: first, prefix: prefix, name: newPartName()}
	return s.withDB(func(db *leveldb.DB) error {
		if err := db.Put(numberedKey(partPrefix, first), p.encode(), nil); err != nil {
			return err
		}

		s.mu.Lock()
		defer s.mu.Unlock()
		i, found := slices.BinarySearchFunc(s.parts, first, func(p part, first uint64) int {
			return cmp.Compare(p.first, first)
		})
		if found {
			s.parts[i] = p
		} else {
			s.parts = slices.Insert(s.parts, i, p)
		}
		return nil
	})
}

func (s *spool) isLastPart(p part) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return p == s.parts[len(s.parts)-1]
}

// nextPart returns the part of the next event to deliver.
func (s *spool) nextPart() part {
	s.mu.Lock()
	defer s.mu.Unlock()
	next, _ := s.partAt(s.dropped.Last + 1)
	return next
}

// firstPart returns the oldest part. complete means that all its events are delivered, and that a
// newer part exists.
func (s *spool) firstPart() (oldest part, complete bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	nextToDeliver := s.dropped.Last + 1
	return s.parts[0], len(s.parts) > 1 && s.parts[1].first <= nextToDeliver
}

// removeFirstPart removes the first part, which must be complete.
func (s *spool) removeFirstPart() error {
	var b leveldb.Batch
	s.mu.Lock()
	b.Delete(numberedKey(partPrefix, s.parts[0].first))
	b.Put(droppedKey, encodeCounters(s.dropped)) // in case the write that removed its events is lost
	s.mu.Unlock()

	return s.withDB(func(db *leveldb.DB) error {
		err := db.Write(&b, nil)
		if err == nil {
			s.mu.Lock()
			s.parts = s.parts[1:]
			s.mu.Unlock()
		}
		return err
	})
}

// rememberIdlePart notes on disk that the cluster has a position (a progress record) for p, which
// may never get an event. The next Open replaces a part without events. The note then lets
// closeReplacedPosition find and delete the leftover position.
func (s *spool) rememberIdlePart(p part) error {
	return s.withDB(func(db *leveldb.DB) error {
		return db.Put(idleKey, p.positionKey(), &opt.WriteOptions{Sync: true})
	})
}

// replacedPositionKey returns the cluster key of a position (a progress record) that may be left
// over: rememberIdlePart noted it, and the spool no longer has its part. Otherwise it returns nil.
func (s *spool) replacedPositionKey() (key []byte, err error) {
	err = s.withDB(func(db *leveldb.DB) error {
		key, err = db.Get(idleKey, nil)
		if errors.Is(err, leveldb.ErrNotFound) {
			return nil
		}
		return err
	})

	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.ContainsFunc(s.parts, func(p part) bool { return bytes.Equal(key, p.positionKey()) }) {
		return nil, err
	}
	return key, err
}
