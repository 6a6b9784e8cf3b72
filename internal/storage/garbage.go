package storage

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"sort"
	"strings"
	"sync/atomic"

	"github.com/golang/snappy"
	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// This file measures garbage: tombstones, and values that were deleted or overwritten. It picks
// evenly spaced bytes of each table, and looks up whether the entry at each is still current. So
// the estimate depends neither on the order and sizes of the keys, nor on when they were deleted.

const (
	// keyTrailer is the size of what goleveldb appends to each key in a table: one byte for the type,
	// which is 0 for a tombstone, and the sequence number.
	keyTrailer = 8
	// samplesPerTable is the density of the samples. The least garbage that routinePolicy compacts is
	// then 16 samples in excess of the live ones, which is rarely chance.
	samplesPerTable = 4
	// minSamples raises the density in a small store, so that a sample stands for at most 1% of it.
	minSamples = 128
)

// sample is an entry of a table that stands for the bytes around it.
type sample struct {
	key       string
	table     Table
	bytes     int64 // how much of the table it stands for
	garbage   bool
	tombstone bool
	writes    uint64 // the result of sampleCache.watch for the key, before garbage was determined
}

// survey is the samples of a store's tables, ordered by key.
type survey []sample

// survey returns the samples of the tables in minLevel and the deeper levels. It reads only tables
// that no earlier survey has read.
//
// If it cannot read a table, it returns the error together with the samples of the other tables.
// Usually a compaction has just removed the table, and the scrub reports corruption.
func (s *Store) survey(minLevel int) (result survey, err error) {
	c := &s.samples
	c.surveying.Lock()
	defer c.surveying.Unlock()

	tables, step := s.Tables(), max(min(s.Size()/minSamples, s.tableSize/samplesPerTable), 1)
	c.refresh(slices.Values(tables))

	for _, t := range tables {
		if t.Level < minLevel {
			continue
		}
		if s.ctx.Err() != nil {
			return nil, leveldb.ErrClosed
		}
		if c.tables[t.id()] == nil {
			samples, readErr := s.sampleTable(t, step)
			c.tables[t.id()], err = samples, cmp.Or(err, readErr)
		}
		result = append(result, c.tables[t.id()]...)
	}

	slices.SortFunc(result, func(a, b sample) int { return strings.Compare(a.key, b.key) })
	return result, err
}

// sampleTable samples a table about every step bytes, and at least once.
func (s *Store) sampleTable(t Table, step int64) (samples []sample, err error) {
	file, err := s.files.Open(storage.FileDesc{Type: storage.TypeTable, Num: t.Number})
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }() // nothing was written

	f := countingReader{file, &s.samples.bytesRead}
	blocks, err := dataBlocks(f, t.Size)
	if err != nil || len(blocks) == 0 {
		return nil, err
	}

	// The index and the filters grow with the data blocks, so the blocks stand for the whole file.
	last := blocks[len(blocks)-1]
	count := max((t.Size+step/2)/step, 1)
	spacing := float64(last.offset+last.length) / float64(count)
	start := rand.Float64() // a fixed start would miss the same garbage in each table

	for i := range count {
		at, previous := uint64((start+float64(i))*spacing), blocks[0]
		for len(blocks) > 1 && blocks[1].offset <= at {
			blocks = blocks[1:]
		}
		if i == 0 || blocks[0] != previous { // a large value is read only once
			entry, err := s.sampleBlock(f, blocks[0])
			if err != nil {
				return nil, err
			}
			entry.table = t
			samples = append(samples, entry)
		}
		samples[len(samples)-1].bytes += t.Size / count
	}
	return samples, nil
}

// sampleBlock picks an entry of a data block, and determines whether it is garbage.
func (s *Store) sampleBlock(r io.ReaderAt, h blockHandle) (entry sample, err error) {
	key, value, err := randomEntry(r, h)
	if err != nil {
		return entry, err
	}

	entry.key = string(key[:len(key)-keyTrailer])
	if entry.tombstone = isTombstone(key); entry.tombstone {
		entry.garbage = true
		return entry, nil
	}

	entry.writes = s.samples.watch(entry.key) // before the lookup, so that no write is missed
	entry.garbage, err = s.isObsolete([]byte(entry.key), value, &opt.ReadOptions{DontFillCache: true})
	return entry, err
}

// isTombstone reports whether a table's key, with its trailer, marks a deletion.
func isTombstone(key []byte) bool { return key[len(key)-keyTrailer] == 0 }

// countingReader adds the bytes that it reads to a counter.
type countingReader struct {
	r     io.ReaderAt
	bytes *atomic.Uint64
}

// ReadAt implements io.ReaderAt.
func (c countingReader) ReadAt(b []byte, at int64) (int, error) {
	n, err := c.r.ReadAt(b, at)
	c.bytes.Add(uint64(n))
	return n, err
}

// randomEntry returns an entry of a data block, with a probability in proportion to its size on the
// disk. The key includes its trailer.
//
// A sample stands for bytes on the disk, so the uncompressed size would be the wrong weight. A value
// of zeros would then be picked far more often than its space warrants. If it were obsolete, the
// space of its live neighbors would count as garbage.
func randomEntry(r io.ReaderAt, h blockHandle) (key, value []byte, err error) {
	block, err := readBlock(r, h, maxBlockSize)
	if err != nil {
		return nil, nil, err
	}

	var keys []string
	var values [][]byte
	err = eachEntry(block, func(k string, v []byte) error {
		keys, values = append(keys, k), append(values, v)
		return nil
	})
	if err != nil || len(keys) == 0 {
		return nil, nil, cmp.Or(err, errNoKey)
	}

	// Find the entry that has a random stored byte. Only the last entry can be larger than a block,
	// and the search never compresses that one.
	at, compressed := rand.N(int(h.length)), len(block) != int(h.length)
	i := sort.Search(len(keys)-1, func(i int) bool {
		start := cap(block) - cap(values[i]) // the values are slices of the block
		upToEntry := block[:start+len(values[i])]
		if compressed {
			upToEntry = snappy.Encode(nil, upToEntry)
		}
		return len(upToEntry) > at
	})

	if len(keys[i]) < keyTrailer {
		return nil, nil, errNoKey
	}
	return []byte(keys[i]), values[i], nil
}

var errNoKey = errors.New("block has no valid key")

// isObsolete reports whether a key has been deleted or overwritten since it had a stored value.
// Equal user values differ by their version.
func (s *Store) isObsolete(key, stored []byte, ro *opt.ReadOptions) (bool, error) {
	if err := s.rlockIfOpen(); err != nil {
		return false, err
	}
	defer s.mu.RUnlock()

	current, err := s.db.Get(key, ro)
	if err == leveldb.ErrNotFound {
		return true, nil
	}
	return err == nil && !bytes.Equal(current, stored), err
}
