package storage

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// This file measures garbage: tombstones, and values that were deleted or overwritten. It picks
// evenly spaced bytes of the tables, and looks up whether the entry at each is still current. So
// the estimate depends neither on the order and sizes of the keys, nor on when they were deleted.

// keyTrailer is the size of what goleveldb appends to each key in a table: one byte for the type,
// which is 0 for a tombstone, and the sequence number.
const keyTrailer = 8

// probe is a sampled entry of a table.
type probe struct {
	key     string
	table   Table
	garbage bool
}

// survey is a sample of a store's tables.
type survey struct {
	probes []probe // ordered by key
	step   int64   // bytes of tables that each probe stands for
}

// survey probes the tables every step bytes. It skips a table that it cannot read: usually a
// compaction has just removed it, and the scrub reports corruption.
func (s *Store) survey(step int64) survey {
	result := survey{step: max(step, 1)}
	next := rand.N(result.step) // a fixed start would miss the same garbage each time
	for _, t := range s.Tables() {
		var offsets []int64
		for ; next < t.Size; next += result.step {
			offsets = append(offsets, next)
		}
		next -= t.Size
		if len(offsets) > 0 && s.ctx.Err() == nil {
			probes, _ := s.probeTable(t, offsets)
			result.probes = append(result.probes, probes...)
		}
	}
	slices.SortFunc(result.probes, func(a, b probe) int { return strings.Compare(a.key, b.key) })
	return result
}

// probeTable probes a table at ascending offsets.
func (s *Store) probeTable(t Table, offsets []int64) (probes []probe, err error) {
	f, err := s.files.Open(storage.FileDesc{Type: storage.TypeTable, Num: t.Number})
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }() // nothing was written
	blocks, err := dataBlocks(f, t.Size)
	if err != nil || len(blocks) == 0 {
		return nil, err
	}
	// The index and the filters grow with the data blocks, so the blocks stand for the whole file.
	last := blocks[len(blocks)-1]
	scale := float64(last.offset+last.length) / float64(t.Size)
	for _, offset := range offsets {
		at := uint64(float64(offset) * scale)
		for len(blocks) > 1 && blocks[1].offset <= at {
			blocks = blocks[1:]
		}
		key, value, err := randomEntry(f, blocks[0])
		if err != nil {
			return nil, err
		}
		p := probe{key: key[:len(key)-keyTrailer], table: t}
		isTombstone := key[len(p.key)] == 0
		p.garbage = isTombstone || s.isObsolete(p.key, value)
		probes = append(probes, p)
	}
	return probes, nil
}

// randomEntry returns an entry of a data block, with a probability in proportion to its size. The
// key includes its trailer.
func randomEntry(r io.ReaderAt, h blockHandle) (key string, value []byte, err error) {
	block, err := readBlock(r, h, maxBlockSize)
	if err != nil {
		return "", nil, err
	}
	var total int64
	err = eachEntry(block, func(k string, v []byte) error {
		size := int64(1 + len(k) + len(v))
		if total += size; rand.N(total) < size { // reservoir sampling
			key, value = k, v
		}
		return nil
	})
	if err == nil && len(key) < keyTrailer {
		err = errors.New("block has no valid key")
	}
	return key, value, err
}

// isObsolete reports whether a key has been deleted or overwritten since it had a stored value.
// Equal user values differ by their version. It returns false if the key cannot be read.
func (s *Store) isObsolete(key string, stored []byte) bool {
	if s.rlockIfOpen() != nil {
		return false
	}
	defer s.mu.RUnlock()
	current, err := s.db.Get([]byte(key), &opt.ReadOptions{DontFillCache: true})
	return err == leveldb.ErrNotFound || err == nil && !bytes.Equal(current, stored)
}
