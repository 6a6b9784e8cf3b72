package outbox

import (
	"bytes"
	"errors"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
)

// part is a sequence of events whose delivery has one position in the cluster.
type part struct {
	first  uint64
	prefix string // of its position in the cluster, and of the keys of its events
	name   string
}

func (p part) encode() []byte { return []byte(p.prefix + p.name) }

// partAt returns the part of an event, and the number of its last event, which can be in the future. The caller holds mu.
func (s *spool) partAt(number uint64) (of part, last uint64) {
	i := len(s.parts) - 1
	for i > 0 && s.parts[i].first > number {
		i--
	}
	if i+1 < len(s.parts) {
		return s.parts[i], s.parts[i+1].first - 1
	}
	return s.parts[i], 1<<64 - 1
}

// beginPart begins a part with an event that has not been delivered.
func (s *spool) beginPart(first uint64, prefix string) error {
	p := part{first, prefix, newPart()}
	return s.use(func(db *leveldb.DB) error {
		if err := db.Put(numbered(partPrefix, first), p.encode(), nil); err != nil {
			return err
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		i, found := slices.BinarySearchFunc(s.parts, first, func(p part, first uint64) int { return int(int64(p.first - first)) })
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

// firstPart returns the first part, and whether all of its events are delivered and others follow.
func (s *spool) firstPart() (first part, complete bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.parts[0], len(s.parts) > 1 && s.parts[1].first <= s.dropped.Last+1
}

// forgetPart removes the first part, which must be complete.
func (s *spool) forgetPart() error {
	first, _ := s.firstPart()
	return s.use(func(db *leveldb.DB) error {
		err := db.Delete(numbered(partPrefix, first.first), nil)
		if err == nil {
			s.mu.Lock()
			s.parts = s.parts[1:]
			s.mu.Unlock()
		}
		return err
	})
}

// setIdle remembers that the cluster has the position of a part without events. The next Open replaces such a part.
func (s *spool) setIdle(p part) error {
	return s.use(func(db *leveldb.DB) error { return db.Put(idleKey, p.positionKey(), &opt.WriteOptions{Sync: true}) })
}

// replaced returns the key of a position that setIdle has remembered, if another part has replaced that one. Otherwise it is nil.
func (s *spool) replaced() (position []byte, err error) {
	err = s.use(func(db *leveldb.DB) error {
		position, err = db.Get(idleKey, nil)
		if errors.Is(err, leveldb.ErrNotFound) {
			return nil
		}
		return err
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.ContainsFunc(s.parts, func(p part) bool { return bytes.Equal(position, p.positionKey()) }) {
		return nil, err
	}
	return position, err
}
