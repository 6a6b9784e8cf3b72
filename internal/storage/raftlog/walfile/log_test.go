package walfile

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// raft-wal writes the same bytes.
func TestEntryFormat(t *testing.T) {
	entry := &raft.Log{
		Index:      300,
		Term:       7,
		Type:       raft.LogConfiguration,
		Data:       []byte("data"),
		Extensions: []byte{1, 2},
		AppendedAt: time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC),
	}
	const want = "ac0207050464617461020102010000000ee0e92ca500000006ffff"
	data, err := AppendEntry(nil, entry)
	if err != nil || hex.EncodeToString(data) != want {
		t.Errorf("%x, %v, want %s", data, err, want)
	}
	var got raft.Log
	if err := DecodeEntry(data, &got); err != nil || !reflect.DeepEqual(&got, entry) {
		t.Errorf("%+v, %v, want %+v", got, err, entry)
	}
	for n := range data {
		if err := DecodeEntry(data[:n], &got); err == nil {
			t.Errorf("no error for the first %d bytes", n)
		}
	}
}

// TestLogLikeModel applies the same operations to a log and to a slice, with restarts and crashes
// between them.
func TestLogLikeModel(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		dir := t.TempDir()
		log := mustOpen(t, dir, false)
		defer func() { log.close(t) }()
		var model []raft.Log // without gaps
		r.Repeat(map[string]func(*rapid.T){
			"append": func(r *rapid.T) {
				next := rapid.Uint64Range(1, 50).Draw(r, "first")
				if n := len(model); n > 0 {
					next = model[n-1].Index + 1
				}
				var entries []*raft.Log
				for i := range rapid.Uint64Range(1, 5).Draw(r, "count") {
					e := raft.Log{Index: next + i, Term: 1, Data: bytes.Repeat([]byte{byte(next)}, rapid.IntRange(1, 6000).Draw(r, "size"))}
					model = append(model, e)
					entries = append(entries, &e)
				}
				require.NoError(r, log.StoreLogs(entries))
			},
			"delete the beginning": func(r *rapid.T) {
				if len(model) == 0 {
					return
				}
				n := rapid.IntRange(1, len(model)).Draw(r, "count")
				require.NoError(r, log.DeleteRange(model[0].Index, model[n-1].Index))
				model = model[n:]
			},
			"delete the end": func(r *rapid.T) {
				if len(model) == 0 {
					return
				}
				n := rapid.IntRange(0, len(model)-1).Draw(r, "kept")
				require.NoError(r, log.DeleteRange(model[n].Index, model[len(model)-1].Index))
				model = model[:n]
			},
			"open again": func(r *rapid.T) {
				if rapid.Bool().Draw(r, "crash") {
					log.crash(t)
				} else {
					log.close(t)
				}
				log = mustOpen(t, dir, false)
			},
			"": func(r *rapid.T) {
				first, last, err := log.bounds()
				require.NoError(r, err)
				if len(model) == 0 {
					if first != 0 || last != 0 {
						r.Fatalf("entries %d to %d in an empty log", first, last)
					}
					return
				}
				if first != model[0].Index || last != model[len(model)-1].Index {
					r.Fatalf("entries %d to %d, want %d to %d", first, last, model[0].Index, model[len(model)-1].Index)
				}
				for _, want := range model {
					var got raft.Log
					if err := log.GetLog(want.Index, &got); err != nil || !reflect.DeepEqual(got, want) {
						r.Fatalf("entry %d: %v", want.Index, err)
					}
				}
				for _, index := range []uint64{0, first - 1, last + 1} {
					if err := log.GetLog(index, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
						r.Fatalf("entry %d, which does not exist: %v, want ErrLogNotFound", index, err)
					}
				}
			},
		})
	})
}

// A crash may happen after a segment is full, but before the metadata lists the next segment.
func TestCrashBeforeTheNextSegment(t *testing.T) {
	dir := t.TempDir()
	meta := &failingMeta{Meta: &Meta{}}
	log, err := OpenLog(dir, meta, NewFiler(dir, false), segmentSize)
	require.NoError(t, err)
	meta.fail(errors.New("no power"))
	o := opened{log, meta.Meta}
	last := uint64(0)
	for err == nil {
		last++
		err = o.StoreLog(&raft.Log{Index: last, Term: 1, Data: make([]byte, 1000)})
	}
	if !errors.Is(err, types.ErrSealed) || !errors.Is(err, meta.err) {
		t.Fatalf("%v, want ErrSealed and its cause", err)
	}
	o.crash(t)

	o = mustOpen(t, dir, false)
	o.append(t, last, last+100)
	o.close(t)
	o = mustOpen(t, dir, false)
	defer o.close(t)
	if first, end := entries(t, o); first != 1 || end != last+100 {
		t.Errorf("entries %d to %d, want 1 to %d", first, end, last+100)
	}
}

// Segments start small and grow with the log, so that a small log takes little disk space.
func TestSegmentsGrow(t *testing.T) {
	dir := t.TempDir()
	meta := &Meta{}
	log, err := OpenLog(dir, meta, NewFiler(dir, false), 3<<20)
	require.NoError(t, err)
	o := opened{log, meta}
	defer o.close(t)
	for i := range uint64(9) {
		require.NoError(t, o.StoreLog(&raft.Log{Index: i + 1, Term: 1, Data: make([]byte, 1<<20)}))
	}
	o.writeMu.Lock() // the last segment is made in the background
	segments := o.segments
	o.writeMu.Unlock()
	var sizes []uint32
	for _, s := range segments[:4] {
		sizes = append(sizes, s.SizeLimit>>20)
	}
	if want := []uint32{1, 2, 3, 3}; !slices.Equal(sizes, want) {
		t.Errorf("the segments have %v MiB, want %v", sizes, want)
	}
}

// Rejected entries leave an empty log unchanged.
func TestRefusedEntries(t *testing.T) {
	dir := t.TempDir()
	o := mustOpen(t, dir, false)
	if err := o.StoreLog(&raft.Log{}); err == nil {
		t.Error("an entry with index 0 was stored")
	}
	if err := o.StoreLog(&raft.Log{Index: 1, Data: make([]byte, segment.MaxEntrySize)}); !errors.Is(err, segment.ErrTooBig) {
		t.Errorf("%v for an entry that is too large to be read, want ErrTooBig", err)
	}
	o.crash(t)
	o = mustOpen(t, dir, false)
	defer o.close(t)
	o.append(t, 1, 10)
	require.NoError(t, o.DeleteRange(0, math.MaxUint64))
	if first, last := entries(t, o); first != 0 || last != 0 {
		t.Errorf("entries %d to %d after all were removed, want 0 to 0", first, last)
	}
}

type failingMeta struct {
	*Meta
	mu  sync.Mutex
	err error
}

func (m *failingMeta) fail(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.err = err
}

func (m *failingMeta) CommitState(state types.PersistentState) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.err != nil {
		return m.err
	}
	return m.Meta.CommitState(state)
}

// Entries can be read while others are appended and removed.
func TestReadWhileTheLogChanges(t *testing.T) {
	t.Parallel()
	log := mustOpen(t, t.TempDir(), false)
	defer log.close(t)
	log.append(t, 1, 10)

	done := make(chan struct{})
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}

				first, last, err := log.bounds()
				if err != nil {
					t.Error(err)
					return
				}
				for i := first; i <= last; i++ {
					var l raft.Log
					if err := log.GetLog(i, &l); errors.Is(err, raft.ErrLogNotFound) {
						continue // removed concurrently
					} else if err != nil || l.Index != i {
						t.Errorf("GetLog(%d) returned entry %d, %v", i, l.Index, err)
						return
					}
				}
			}
		})
	}

	for i := uint64(11); i < 500; i += 10 {
		log.append(t, i, i+9)
		if err := log.DeleteRange(1, i-5); err != nil {
			t.Error(err)
		}
	}
	close(done)
	readers.Wait()
}

// openLong opens a log with the entries from 1 to last, each in a segment of its own.
func openLong(t *testing.T, last uint64) *Log {
	t.Helper()
	log := mustOpen(t, t.TempDir(), false)
	t.Cleanup(func() { log.close(t) })
	for index := uint64(1); index <= last; index++ {
		require.NoError(t, log.StoreLog(&raft.Log{Index: index, Data: make([]byte, segmentSize)}))
	}
	log.writeMu.Lock() // waits for the last seal
	defer log.writeMu.Unlock()
	return log.Log
}

func TestLongLogKeepsFewWriters(t *testing.T) {
	log := openLong(t, 3*maxWriters)
	for _, s := range log.segments[:len(log.segments)-maxWriters] {
		if _, isWriter := s.reader.(types.SegmentWriter); isWriter {
			t.Errorf("segment %d still has its writer", s.ID)
		}
		require.NoError(t, log.GetLog(s.BaseIndex, new(raft.Log)))
	}
}

// hookedFiler calls a function before each deletion.
type hookedFiler struct {
	types.SegmentFiler
	beforeDelete func()
}

func (f hookedFiler) Delete(base, id uint64) error {
	f.beforeDelete()
	return f.SegmentFiler.Delete(base, id)
}

func TestDeletionOfAPrefixBlocksCloseButNoAppend(t *testing.T) {
	log := openLong(t, 5)
	isLocked := func(mu *sync.Mutex) bool {
		if !mu.TryLock() {
			return true
		}
		mu.Unlock()
		return false
	}
	deleted := 0
	log.filer = hookedFiler{SegmentFiler: log.filer, beforeDelete: func() {
		deleted++
		if isLocked(&log.writeMu) {
			t.Error("appends wait for the deletion")
		}
		if !isLocked(&log.deleteMu) {
			t.Error("Close does not wait for the deletion")
		}
	}}
	require.NoError(t, log.DeleteRange(1, 4))
	if deleted != 4 {
		t.Errorf("%d files were deleted, want 4", deleted)
	}
}
