package storage

import (
	"bytes"
	"math/big"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// CompactRange compacts a range of keys, in parts of about maxCompaction bytes. While goleveldb
// compacts a part it runs no other table compaction, so writes may stall.
//
// If the range has all user keys, CompactRange then also reclaims the garbage in the last level and
// in the other key spaces.
func (s *Store) CompactRange(r util.Range) error {
	if err := s.makeSpace(); err != nil {
		return s.checkDamage(err)
	}
	users := keyspace.Users.Range(nil)
	allUsers := bytes.Compare(r.Start, users.Start) <= 0 && (r.Limit == nil || bytes.Compare(r.Limit, users.Limit) >= 0)
	if err := s.compactInParts(r, s.partSize()); err != nil || !allUsers {
		return err
	}
	parts, _ := s.planReclaim(s.eagerPolicy()) // the scrub reports a table that is unreadable
	for _, part := range parts {
		if err := s.reclaim(part); err != nil {
			return err
		}
	}
	return nil
}

// compactInParts compacts a range, without the system keys, in consecutive parts of about maxBytes.
func (s *Store) compactInParts(r util.Range, maxBytes int64) error {
	rest := *withoutSystem(&r)
	for more := true; more; {
		part := rest
		part.Limit, more = s.endOfPart(rest, maxBytes)
		if err := s.compactKeys(part); err != nil {
			return s.checkDamage(err)
		}
		rest.Start = part.Limit
	}
	return nil
}

// compactKeys compacts a range of keys. Every memtable flush overlaps such a range, and
// goleveldb repeats a manual compaction until one pass finishes without a flush. [Store.Throttle]
// slows writes down until that happens.
func (s *Store) compactKeys(r util.Range) error {
	if err := s.checkSpace(); err != nil {
		return err
	}
	s.manual.running.Add(1)
	defer s.manual.written.Store(0)
	defer s.manual.running.Add(-1)
	return s.compact(r)
}

// manualCompactions tracks the compactions that the store requests with compactKeys, so that
// [Store.Throttle] can slow writes down during them. goleveldb runs them one at a time.
type manualCompactions struct {
	running atomic.Int32 // number of compactKeys calls in progress
	written atomic.Int64 // bytes written since the current compaction started
}

// addWritten counts a write, and returns how many bytes were written during the current compaction,
// or 0 if no manual compaction is running.
func (m *manualCompactions) addWritten(bytes int) int {
	if m.running.Load() == 0 {
		return 0
	}
	return int(m.written.Add(int64(bytes)))
}

// compact compacts a small range. Close waits for it to finish: if goleveldb is closed during a
// compaction, the caller closes a channel while the compaction sends on it, which is a data race
// (TestCloseDuringCompaction).
func (s *Store) compact(r util.Range) error {
	s.compacting.RLock()
	defer s.compacting.RUnlock()
	err := s.db.CompactRange(r)
	if err == leveldb.ErrClosed && !s.Closed() {
		// The store is open, but goleveldb has stopped compacting because of corruption. A second
		// call returns the corruption error.
		err = s.db.CompactRange(r)
	}
	s.recordOverrun(err)
	return err
}

// maxCompaction is the approximate number of bytes that are compacted at a time.
const maxCompaction = 32 << 20

// partSize returns maxCompaction, or less on a nearly full disk: if the tables are smaller than the
// default, so is the space that checkSpace requires.
func (s *Store) partSize() int64 {
	if free, known := s.free(); known {
		return min(maxCompaction, max(4*s.tableSize, free/4))
	}
	return maxCompaction
}

// endOfPart splits a range for compaction. It returns the limit of the first part, and whether more
// parts follow. It aims at a part of between maxBytes/2 and maxBytes.
func (s *Store) endOfPart(r util.Range, maxBytes int64) (limit []byte, more bool) {
	s.compacting.RLock()
	defer s.compacting.RUnlock()
	sizeUpTo := func(limit []byte) int64 {
		if limit == nil {
			limit = bytes.Repeat([]byte{0xff}, 64) // stands for the end of the key space
		}
		sizes, err := s.db.SizeOf([]util.Range{{Start: r.Start, Limit: limit}})
		if err != nil {
			return 0 // the compaction returns the error
		}
		return sizes.Sum()
	}
	if sizeUpTo(r.Limit) <= maxBytes {
		return r.Limit, false
	}
	// Binary search: the part up to low is too small, and the part up to high is too large. If a
	// single value is larger than a part, no limit in between fits.
	low, high := r.Start, r.Limit
	for range 1024 {
		middle := keyBetween(low, high)
		switch n := sizeUpTo(middle); {
		case n < maxBytes/2:
			low = middle
		case n > maxBytes:
			high = middle
		default:
			return middle, true
		}
	}
	return high, !bytes.Equal(high, r.Limit)
}

// keyBetween returns the key halfway between low and high, treating keys as binary fractions. A nil
// high means the end of the key space.
func keyBetween(low, high []byte) []byte {
	size := max(len(low), len(high)) + 1
	fraction := func(key []byte) *big.Int { // pads key with zeros to size bytes
		return new(big.Int).SetBytes(append(bytes.Clone(key), make([]byte, size-len(key))...))
	}
	end := new(big.Int).Lsh(big.NewInt(1), uint(8*size)) // the fraction 1.0
	if high != nil {
		end = fraction(high)
	}
	sum := end.Add(end, fraction(low))
	return bytes.TrimRight(sum.Rsh(sum, 1).FillBytes(make([]byte, size)), "\x00")
}
