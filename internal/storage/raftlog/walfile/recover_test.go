package walfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// tailFile is a single segment that a test appends to, damages and recovers.
type tailFile struct {
	t    *testing.T
	dir  string
	info types.SegmentInfo
	vfs  types.VFS
}

func newTailFile(t *testing.T) *tailFile {
	f := &tailFile{t, t.TempDir(), types.SegmentInfo{BaseIndex: 1, MinIndex: 1, SizeLimit: 128 << 10, Codec: entryCodec}, osFiles{}}
	f.write(nil)
	return f
}

func (f *tailFile) path() string { return filepath.Join(f.dir, segment.FileName(f.info)) }

// write replaces the file's content, and pads it with zeros.
func (f *tailFile) write(content []byte) {
	padding := make([]byte, max(int(f.info.SizeLimit)-len(content), 0))
	require.NoError(f.t, os.WriteFile(f.path(), slices.Concat(content, padding), 0o600))
}

// split returns the valid batches, and the rest of the file.
func (f *tailFile) split() (valid, rest []byte) {
	content := readFile(f.t, f.path())
	end, _, err := validPrefix(bytes.NewReader(content))
	require.NoError(f.t, err)
	return content[:end:end], content[end:]
}

// append recovers the segment, and appends one batch.
func (f *tailFile) append(values ...[]byte) {
	f.t.Helper()
	w, err := newFiler(f.dir, f.vfs).RecoverTail(f.info)
	require.NoError(f.t, err)
	batch := make([]types.LogEntry, len(values))
	for i, value := range values {
		batch[i].Index = w.LastIndex() + 1 + uint64(i)
		batch[i].Data, err = AppendEntry(nil, &raft.Log{Index: batch[i].Index, Term: 1, Data: value})
		require.NoError(f.t, err)
	}
	require.NoError(f.t, errors.Join(w.Append(batch), w.Close()))
}

func (f *tailFile) recover() (last uint64, err error) {
	w, err := NewFiler(f.dir, true /* readOnly */).RecoverTail(f.info)
	if err != nil {
		return 0, err
	}
	return w.LastIndex(), w.Close()
}

func (f *tailFile) wantLast(want uint64) {
	f.t.Helper()
	if last, err := f.recover(); last != want || err != nil {
		f.t.Fatalf("the log ends at %d (%v), want %d", last, err, want)
	}
}

func (f *tailFile) wantDamaged() {
	f.t.Helper()
	if last, err := f.recover(); !errors.Is(err, ErrDamaged) {
		f.t.Fatalf("the log ends at %d (%v), want ErrDamaged", last, err)
	}
}

// forEachKindOfValue runs a test with many seeds for each kind of value, and for copies of the
// segment itself.
func forEachKindOfValue(t *testing.T, test func(f *tailFile, r *rand.Rand, value func() []byte)) {
	const maxSize = 4 << 10
	var f *tailFile
	ownCopy := payload.Kind{Name: "the same segment", New: func(r *rand.Rand, size int) []byte {
		return append(make([]byte, r.IntN(frameHeader)), readFile(f.t, f.path())[:size]...)
	}}
	seeds := testmode.Sample[uint64](4, 20)
	if testmode.Deep() {
		seeds = 200
	}
	for _, kind := range append(payload.Kinds(), ownCopy) {
		t.Run(kind.Name, func(t *testing.T) {
			f = newTailFile(t)
			for seed := range seeds {
				r := rand.New(rand.NewPCG(seed, 0))
				f.write(nil)
				test(f, r, func() []byte { return kind.New(r, r.IntN(maxSize)) })
			}
		})
	}
}

func TestRepeatedTearsLoseOnlyTheTornBatches(t *testing.T) {
	const sector = 512
	forEachKindOfValue(t, func(f *tailFile, r *rand.Rand, value func() []byte) {
		var last uint64
		for range 6 {
			before, _ := f.split()
			f.append(value(), value())
			whole, rest := f.split()
			if len(bytes.Trim(rest, "\x00")) > 0 {
				f.t.Fatal("the remains of a torn batch have outlived an append")
			}

			torn := bytes.Clone(whole)
			for at, tears := len(before), r.IntN(3) > 0; tears && at < len(torn); at += sector - at%sector {
				if r.IntN(3) == 0 {
					clear(torn[at:min(at+sector-at%sector, len(torn))])
				}
			}
			f.write(torn)

			if bytes.Equal(torn, whole) {
				last += 2
			}
			f.wantLast(last)
		}
	})
}

// Words in a value that resemble frames must not hide the batch that proves the corruption.
func TestCorruptionBeforeTheLastBatchIsRefused(t *testing.T) {
	forEachKindOfValue(t, func(f *tailFile, r *rand.Rand, value func() []byte) {
		f.append(value())
		f.append(value(), value())
		before, _ := f.split()
		if fillsSegment := r.IntN(4) == 0; fillsSegment {
			f.append(value(), make([]byte, f.info.SizeLimit))
		} else {
			f.append(value(), value(), value())
		}
		content, _ := f.split()
		at := r.IntN(len(before) - frameHeader)
		if r.IntN(2) == 0 {
			content[at] ^= 1 << r.IntN(8)
		} else {
			clear(content[at:len(before)])
		}
		f.write(content)
		f.wantDamaged()
	})
}

func TestCorruptionBeforeATornBatchIsRefused(t *testing.T) {
	f := newTailFile(t)
	f.append([]byte("acknowledged"))
	f.append([]byte("torn"))
	content, _ := f.split()
	f.write(bytes.Replace(content[:len(content)-frameHeader], []byte("ack"), []byte("ACK"), 1))
	f.wantDamaged()
}

// The exception in docs/internals/failures.md.
func TestTornCopyOfALogWithTheNextIndexesIsRefused(t *testing.T) {
	other, f := newTailFile(t), newTailFile(t)
	for range 4 {
		other.append([]byte("value"))
	}
	f.append([]byte("value"))
	copied, _ := other.split()
	valid, _ := f.split()
	lostSector := make([]byte, 512)
	f.write(slices.Concat(valid, lostSector, copied))
	f.wantDamaged()
}

// In a stored segment, any part of a torn value can follow the last batch.
func TestRemainsOfReleasedVersions(t *testing.T) {
	words := func(kinds ...uint64) []byte {
		b, err := binary.Append(nil, binary.LittleEndian, kinds)
		require.NoError(t, err)
		return b
	}
	f := newTailFile(t)
	f.append([]byte("one"))
	first, _ := f.split()
	f.append([]byte("two"))
	valid, _ := f.split()
	for name, remains := range map[string][]byte{
		"an empty batch":    words(frameCommit),
		"two batches":       words(frameEntry, frameCommit, frameEntry, frameCommit),
		"an index":          words(frameIndex),
		"a copy of a batch": valid[len(first):],
	} {
		t.Run(name, func(t *testing.T) {
			f := newTailFile(t)
			f.write(slices.Concat(valid, remains))
			f.wantLast(2)
			f.append([]byte("three"))
			f.wantLast(3)
		})
	}
}

func TestRemainsAreErasedDurablyBeforeTheFirstAppend(t *testing.T) {
	f := newTailFile(t)
	f.append([]byte("one"))
	valid, _ := f.split()
	f.write(append(valid, "remains"...))
	file, err := f.vfs.OpenWriter(f.dir, segment.FileName(f.info))
	require.NoError(t, err)
	recorder := &syncRecorder{WritableFile: file, tail: f}
	f.vfs = singleFileFS{f.vfs, recorder}
	f.append([]byte("two"))
	if rest := bytes.Trim(recorder.contents[0][len(valid):], "\x00"); len(rest) > 0 {
		t.Errorf("at the first sync, %q follows the valid batches, want only zeros", rest)
	}
}

// syncRecorder records the content of a file at each sync.
type syncRecorder struct {
	types.WritableFile
	tail     *tailFile
	contents [][]byte
}

func (r *syncRecorder) Sync() error {
	r.contents = append(r.contents, readFile(r.tail.t, r.tail.path()))
	return nil
}

func TestOtherSegmentInPlaceOfTheTailIsRefused(t *testing.T) {
	f := newTailFile(t)
	f.append([]byte("one"))
	other, _ := f.split()
	f.info.BaseIndex = 100
	f.write(other)
	if last, err := f.recover(); !errors.Is(err, types.ErrCorrupt) {
		t.Errorf("the log ends at %d (%v), want ErrCorrupt", last, err)
	}
}
