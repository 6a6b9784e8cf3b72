package loopdisk

import (
	"maps"
	"math/rand/v2"
)

const (
	sectorSize = 512
	blockSize  = 4096
	diskSize   = 1536 << 20 // a leader keeps a backlog only if over 1 GiB is free
)

// block is the content of one block. It is never modified once it is in an image.
type block [blockSize]byte

// zeros is the content of each block that an image lacks.
var zeros = new(block)

// image maps block numbers to their content.
type image map[int64]*block

func (i image) at(number int64) *block {
	if b := i[number]; b != nil {
		return b
	}
	return zeros
}

// disk is a disk with a volatile write cache. It is not safe for concurrent use.
type disk struct {
	medium image
	cache  image        // the latest content of the blocks that were written since the last flush
	writes []blockWrite // each write since the last flush, oldest first
}

type blockWrite struct {
	number  int64
	content *block
}

func newDisk(medium image) *disk { return &disk{medium: medium, cache: image{}} }

func (d *disk) latest(number int64) *block {
	if b := d.cache[number]; b != nil {
		return b
	}
	return d.medium.at(number)
}

func (d *disk) read(p []byte, offset int64) {
	for len(p) > 0 {
		n := copy(p, d.latest(offset / blockSize)[offset%blockSize:])
		p, offset = p[n:], offset+int64(n)
	}
}

func (d *disk) write(p []byte, offset int64) {
	for len(p) > 0 {
		number := offset / blockSize

		// Copy on write: the medium and the earlier writes share the old block.
		b := new(block)
		*b = *d.latest(number)
		n := copy(b[offset%blockSize:], p)
		if *b == *zeros {
			b = zeros // saves the memory of preallocated files and journals
		}

		d.cache[number] = b
		d.writes = append(d.writes, blockWrite{number, b})

		p = p[n:]
		offset += int64(n)
	}
}

func (d *disk) flush() {
	maps.Copy(d.medium, d.cache)
	d.cache, d.writes = image{}, nil
}

// loss describes what a power cut does to the writes in a cache.
type loss struct {
	keep float64 // the probability that a unit of a write reaches the medium
	unit int     // the bytes that are written atomically: sectorSize or blockSize
}

// afterCut returns what the medium would hold if the power failed now. Block 0 is never torn: it
// has ext4's superblock, whose checksum covers two sectors.
func (d *disk) afterCut(l loss, random *rand.Rand) image {
	medium := maps.Clone(d.medium)
	for _, w := range d.writes {
		unit := l.unit
		if w.number == 0 {
			unit = blockSize
		}
		b := new(*medium.at(w.number))
		for at := 0; at < blockSize; at += unit {
			if random.Float64() < l.keep {
				copy(b[at:at+unit], w.content[at:])
			}
		}
		medium[w.number] = b
	}
	return medium
}
