package walfile

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/hashicorp/raft-wal/types"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// memoryFile is a file on a disk that has space for len(content) bytes.
type memoryFile struct {
	types.WritableFile
	content []byte
	end     int // the highest offset that a write has reached
	written int // the bytes of all writes
}

func (f *memoryFile) WriteAt(b []byte, offset int64) (int, error) {
	n := copy(f.content[offset:], b)
	f.end, f.written = max(f.end, int(offset)+n), f.written+n
	if n < len(b) {
		return n, syscall.ENOSPC
	}
	return n, nil
}

const smallPut = 400 // bytes in the log

// Whatever the sizes of the batches, and across restarts, zeros change neither content nor size.
func TestZerosLeaveTheSameFile(t *testing.T) {
	const size = 4*maxZerosAhead + 8 // not a whole number of pages
	random := rand.New(rand.NewPCG(1, 1))
	disk := &memoryFile{content: make([]byte, 2*size)}
	f := &zeroingFile{WritableFile: disk, size: size}
	for log := []byte{}; len(log) <= size+maxSmallBatch; {
		if restart := random.IntN(40) == 0; restart {
			f = &zeroingFile{WritableFile: disk, size: size}
		}
		batch := bytes.Repeat([]byte{1}, 1+random.IntN(2*maxSmallBatch)>>random.IntN(6))
		_, err := f.WriteAt(batch, int64(len(log)))
		require.NoError(t, err)
		log = append(log, batch...)
		if disk.end > max(size, len(log)) || !bytes.Equal(bytes.TrimRight(disk.content[:disk.end], "\x00"), log) {
			t.Fatalf("the file differs after %d bytes", len(log))
		}
	}
}

func TestSmallBatchesOverwriteZeros(t *testing.T) {
	const batches, size = 2000, 2000 * smallPut
	disk := &memoryFile{content: make([]byte, size)}
	f := &zeroingFile{WritableFile: disk, size: size}
	extending := 0
	for i := range int64(batches) {
		before := disk.end
		_, err := f.WriteAt(make([]byte, smallPut), i*smallPut)
		require.NoError(t, err)
		if disk.end > before {
			extending++
		}
	}
	if extending > batches/100 {
		t.Errorf("%d of %d batches wrote to new blocks, want at most 1%%", extending, batches)
	}
}

func TestLargeBatchesAreNotWrittenTwice(t *testing.T) {
	const rounds, large = 20, 4 * maxSmallBatch
	const size = rounds * (smallPut + large)
	disk := &memoryFile{content: make([]byte, size)}
	f := &zeroingFile{WritableFile: disk, size: size}
	for offset := int64(0); offset < size; {
		for _, n := range []int64{smallPut, large} {
			_, err := f.WriteAt(make([]byte, n), offset)
			require.NoError(t, err)
			offset += n
		}
	}
	if perRound := (disk.written - size) / rounds; perRound > 2*zeroPage {
		t.Errorf("a lone small batch writes %d zeros, want at most %d", perRound, 2*zeroPage)
	}
}

// A file system that cannot preallocate can fill up within a segment.
func TestFullDiskFailsOnlyBatchesThatDoNotFit(t *testing.T) {
	const fitting = 100
	disk := &memoryFile{content: make([]byte, fitting*smallPut)}
	f := &zeroingFile{WritableFile: disk, size: MinSegmentSize}
	batch := bytes.Repeat([]byte{1}, smallPut)
	for i := range int64(fitting) {
		_, err := f.WriteAt(batch, i*smallPut)
		require.NoError(t, err)
	}
	if _, err := f.WriteAt(batch, fitting*smallPut); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("a batch beyond the free space returned %v, want ENOSPC", err)
	}
	if !bytes.Equal(disk.content, bytes.Repeat(batch, fitting)) {
		t.Error("the batches have changed")
	}
}
