package walfile

import (
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"

	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// DefaultSegmentSize is the maximum size of a segment in bytes, unless a batch needs more. The
// first segment is MinSegmentSize bytes, and each later segment is twice as large as its
// predecessor: segments are preallocated, and a process can have hundreds of logs that hardly grow.
// A segment also takes at most 1/freeFraction of the free space, but no less than MinSegmentSize,
// so that the log grows in small steps on a nearly full disk.
const (
	DefaultSegmentSize = 64 << 20
	MinSegmentSize     = 1 << 20
	freeFraction       = 16
)

// Log implements raft.LogStore in segment files. It is file-compatible with raft-wal's WAL type.
// That type's package cannot be linked, because it imports coreos/etcd, which redirects the output
// of the standard log package at program start.
//
// The metadata lists the segments in order. The last segment is the tail. All others are sealed:
// nothing is appended to them. The metadata for a new segment is durable before its file is
// created. So a file that the metadata does not list is a leftover, and a tail without a file is
// empty.
//
// Methods can be called concurrently. Reads do not wait for appends.
type Log struct {
	meta        types.MetaStore
	filer       types.SegmentFiler
	segmentSize uint32
	dir         string

	// deleteMu is held during DeleteRange, and is locked before writeMu. Close waits for it, so that no
	// file is deleted when another process may own the directory.
	deleteMu sync.Mutex

	// writeMu is held while the log is appended to, truncated, sealed or closed.
	writeMu sync.Mutex
	nextID  uint64 // id of the next segment
	tailErr error  // why the last attempt to create a tail segment failed, or nil

	// mu guards the fields below. It is write-locked only while writeMu is held, so the holder of
	// writeMu can read the fields without mu. Readers hold mu while they read a file, so that the
	// file cannot be closed under them.
	mu       sync.RWMutex
	segments []logSegment // never changed in place
	tail     types.SegmentWriter
	closed   bool
}

// logSegment is a segment's metadata together with its open file.
type logSegment struct {
	types.SegmentInfo
	reader types.SegmentReader
}

// OpenLog opens the log in dir, or creates an empty log. [Meta.RewriteTail] must be called before
// the log is modified. Closing the log does not close meta.
func OpenLog(dir string, meta types.MetaStore, filer types.SegmentFiler, segmentSize uint32) (*Log, error) {
	l := &Log{meta: meta, filer: filer, segmentSize: segmentSize, dir: dir}
	if err := l.open(dir); err != nil {
		return nil, errors.Join(err, closeAll(l.segments))
	}
	return l, nil
}

// open opens the segments that the metadata lists, adds a tail if there is none, and deletes
// leftover files.
func (l *Log) open(dir string) error {
	state, err := l.meta.Load(dir)
	if err != nil {
		return err
	}
	l.nextID = state.NextSegmentID
	leftOver, err := l.filer.List()
	if err != nil {
		return err
	}

	for i, info := range state.Segments {
		if info.Codec != entryCodec {
			return fmt.Errorf("segment %d has entries in the unknown format %d", info.ID, info.Codec)
		}
		if info.SealTime.IsZero() && i < len(state.Segments)-1 {
			return fmt.Errorf("segment %d is not sealed, and not the last", info.ID)
		}
		if err := l.openSegment(info); err != nil {
			return err
		}
		delete(leftOver, info.ID)
	}

	if l.tail == nil {
		base := uint64(1)
		if n := len(l.segments); n > 0 {
			base = l.segments[n-1].MaxIndex + 1
		}
		if err := l.addSegment(l.segments, base); err != nil {
			return err
		}
	}

	l.remove(leftOver)
	return nil
}

// openSegment opens a segment, and appends it to l.segments. An unsealed segment becomes the tail,
// and its file is created if it is missing.
func (l *Log) openSegment(info types.SegmentInfo) error {
	if !info.SealTime.IsZero() {
		reader, err := l.filer.Open(info)
		if err == nil {
			l.segments = append(l.segments, logSegment{info, reader})
		}
		return err
	}

	tail, err := l.filer.RecoverTail(info)
	if errors.Is(err, os.ErrNotExist) {
		tail, err = l.filer.Create(info)
	}
	if err == nil {
		l.tail = tail
		l.segments = append(l.segments, logSegment{info, tail})
	}
	return err
}

// completeTail ensures that the tail can be appended to. After a crash, the tail can be full
// without being sealed in the metadata. completeTail seals it without an index, and [filer.Open]
// later scans the segment from its start.
//
// This is deferred until the first append, because [Meta.RewriteTail] must make the tail's content
// durable before the metadata marks the segment as sealed.
func (l *Log) completeTail() error {
	full, _, err := l.tail.Sealed()
	if err != nil || !full {
		return err
	}
	return l.seal(0 /* no index */)
}

// FirstIndex implements raft.LogStore.
func (l *Log) FirstIndex() (uint64, error) {
	first, _, err := l.bounds()
	return first, err
}

// LastIndex implements raft.LogStore.
func (l *Log) LastIndex() (uint64, error) {
	_, last, err := l.bounds()
	return last, err
}

func (l *Log) bounds() (first, last uint64, err error) {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.boundsLocked()
}

// boundsLocked returns the first and the last index, 0 and 0 for an empty log.
func (l *Log) boundsLocked() (first, last uint64, err error) {
	if l.closed {
		return 0, 0, types.ErrClosed
	}

	last = l.tail.LastIndex()
	if last == 0 && len(l.segments) > 1 { // the tail is empty, so the log ends in the segment before it
		last = l.segments[len(l.segments)-1].BaseIndex - 1
	}
	if last == 0 {
		return 0, 0, nil
	}
	return l.segments[0].MinIndex, last, nil
}

// GetLog implements raft.LogStore.
func (l *Log) GetLog(index uint64, entry *raft.Log) error {
	l.mu.RLock()
	defer l.mu.RUnlock()

	first, last, err := l.boundsLocked()
	if err != nil {
		return err
	}
	if index == 0 || index < first || index > last {
		return raft.ErrLogNotFound
	}

	nextSegment := sort.Search(len(l.segments), func(i int) bool { return l.segments[i].BaseIndex > index })
	data, err := l.segments[nextSegment-1].reader.GetLog(index)
	if err != nil {
		return err
	}
	return errors.Join(DecodeEntry(data.Bs, entry), data.Close())
}

// IsMonotonic implements raft.MonotonicLogStore: a log has no gaps.
func (*Log) IsMonotonic() bool { return true }

// StoreLog implements raft.LogStore.
func (l *Log) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs implements raft.LogStore. The entries are durable when it returns nil. If they fill the
// tail, the next segment is created in the background, and the next change of the log waits for
// that.
func (l *Log) StoreLogs(entries []*raft.Log) error {
	if len(entries) == 0 {
		return nil
	}

	l.writeMu.Lock()
	full, indexOffset, err := l.append(entries)
	if err != nil || !full {
		l.writeMu.Unlock()
		return err
	}

	go func() { // takes over writeMu, so that the next change waits
		defer l.writeMu.Unlock()
		_ = l.seal(indexOffset) // the next append returns the error
	}()
	return nil
}

// append appends entries to the tail, the log's last segment. It reports whether the tail is now
// full, and if so returns the file offset of the table of entry offsets (the segment's index) that
// was written at its end. The caller holds writeMu.
func (l *Log) append(entries []*raft.Log) (full bool, indexOffset uint64, err error) {
	_, last, err := l.bounds()
	if err != nil {
		return false, 0, err
	}
	if l.tailErr != nil {
		return false, 0, fmt.Errorf("%w: cannot create the next segment: %w", types.ErrSealed, l.tailErr)
	}

	empty := last == 0
	if empty {
		last = max(entries[0].Index, 1) - 1 // an empty log may start at any index
	}

	encoded := make([]types.LogEntry, len(entries))
	for i, entry := range entries {
		if entry.Index != last+1 {
			return false, 0, fmt.Errorf("entry %d cannot follow entry %d", entry.Index, last)
		}
		last = entry.Index
		data, err := AppendEntry(nil, entry)
		if err != nil {
			return false, 0, err
		}
		if len(data) > segment.MaxEntrySize {
			return false, 0, fmt.Errorf("entry %d: %w", entry.Index, segment.ErrTooBig) // it could not be read back
		}
		encoded[i] = types.LogEntry{Index: entry.Index, Data: data}
	}

	if empty && l.segments[0].BaseIndex != entries[0].Index {
		err = l.addSegment(nil, entries[0].Index) // replace the empty tail with one that starts there
	} else {
		err = l.completeTail()
	}
	if err != nil {
		return false, 0, err
	}

	if err := l.tail.Append(encoded); err != nil {
		return false, 0, err
	}
	return l.tail.Sealed()
}

// DeleteRange implements raft.LogStore. The range must be a prefix or a suffix of the log. Appends
// do not wait while the files of a prefix are deleted, which can take 0.1 s each.
func (l *Log) DeleteRange(from, to uint64) error {
	l.deleteMu.Lock()
	defer l.deleteMu.Unlock()
	dropped, err := l.dropRange(from, to)
	l.remove(dropped)
	return err
}

// dropRange removes a prefix or a suffix from the log. The caller passes dropped to [Log.remove].
func (l *Log) dropRange(from, to uint64) (dropped map[uint64]uint64, err error) {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()

	first, last, err := l.bounds()
	switch {
	case err != nil:
		return nil, err
	case last == 0, from > to, to < first, from > last:
		return nil, nil
	case from <= first:
		return l.deleteBefore(min(to, last)+1, last)
	case to >= last:
		return nil, l.deleteAfter(from - 1)
	}
	return nil, fmt.Errorf("entries %d to %d are in the middle of the log", from, to)
}

// PrefixEnd returns the last index of the fewest oldest segments that take at least the given bytes.
// It returns math.MaxUint64 if all sealed segments together take less.
func (l *Log) PrefixEnd(bytes int64) uint64 {
	l.mu.RLock()
	defer l.mu.RUnlock()
	for _, s := range l.segments[:len(l.segments)-1] {
		bytes -= int64(s.SizeLimit)
		if bytes <= 0 {
			return s.MaxIndex
		}
	}
	return math.MaxUint64
}

// deleteBefore removes the entries before index first. last is the log's last index. It drops whole
// segments, and hides the rest by raising the MinIndex of the first remaining segment. The caller
// passes dropped to [Log.remove].
func (l *Log) deleteBefore(first, last uint64) (dropped map[uint64]uint64, err error) {
	kept := slices.Clone(l.segments)
	for len(kept) > 0 {
		end := kept[0].MaxIndex
		if len(kept) == 1 { // the tail has no MaxIndex yet
			end = last
		}

		if end >= first {
			kept[0].MinIndex = first
			if err := l.commit(kept); err != nil {
				return nil, err
			}
			return l.replace(kept, l.tail), nil
		}
		kept = kept[1:]
	}
	return nil, l.addSegment(nil, last+1) // no entry remains: start over with an empty tail
}

// deleteAfter removes the entries after index last. It drops later segments, seals the segment that
// contains last, and starts a new tail.
func (l *Log) deleteAfter(last uint64) error {
	kept := slices.Clone(l.segments)
	for kept[len(kept)-1].BaseIndex > last {
		kept = kept[:len(kept)-1]
	}

	end := &kept[len(kept)-1]
	end.MaxIndex = last
	if end.SealTime.IsZero() {
		end.SealTime = time.Now()
	}
	return l.addSegment(kept, last+1)
}

// seal marks the tail, the log's last segment, as complete, and adds a new tail. indexOffset is the
// file offset of the segment's index (its table of entry offsets), or 0 if it has none.
func (l *Log) seal(indexOffset uint64) error {
	segments := slices.Clone(l.segments)
	oldTail := &segments[len(segments)-1]
	oldTail.SealTime = time.Now()
	oldTail.MaxIndex = l.tail.LastIndex()
	oldTail.IndexStart = indexOffset
	return l.addSegment(segments, oldTail.MaxIndex+1)
}

// addSegment replaces the segment list with sealed plus a new tail that starts at base. If that
// fails, the metadata may already list the new tail, so nothing more is appended to the old tail.
func (l *Log) addSegment(sealed []logSegment, base uint64) (err error) {
	defer func() { l.tailErr = err }()

	info := types.SegmentInfo{
		ID:         l.nextID,
		BaseIndex:  base,
		MinIndex:   base,
		SizeLimit:  l.sizeAfter(sealed),
		Codec:      entryCodec,
		CreateTime: time.Now(),
	}
	l.nextID++ // even on failure, because the file may exist

	segments := append(slices.Clip(sealed), logSegment{SegmentInfo: info})
	if err := l.commit(segments); err != nil {
		return err
	}

	tail, err := l.filer.Create(info)
	if err != nil {
		return err
	}
	segments[len(segments)-1].reader = tail
	l.remove(l.replace(segments, tail))

	if len(segments) > maxWriters {
		l.reopenForReading(len(segments) - 1 - maxWriters)
	}
	return nil
}

// maxWriters is how many of the newest segments are still read through their writers. A writer
// keeps a buffer as large as its largest batch, which would add up to an eighth of a long log.
const maxWriters = 8

// reopenForReading replaces the writer of a sealed segment by a reader. The caller holds writeMu.
func (l *Log) reopenForReading(i int) {
	old := l.segments[i]
	if old.IndexStart == 0 {
		return // only a writer can read it
	}

	reader, err := l.filer.Open(old.SegmentInfo)
	if err != nil {
		return // the writer still works
	}

	segments := slices.Clone(l.segments)
	segments[i].reader = reader
	l.replace(segments, l.tail)
	_ = old.reader.Close() // all of it was synced
}

// sizeAfter returns the size for a new segment that follows segments: twice the size of the last
// segment, but at most 1/freeFraction of the free disk space. The result is at least
// MinSegmentSize, unless l.segmentSize, the maximum, is smaller.
func (l *Log) sizeAfter(segments []logSegment) uint32 {
	size := int64(0)
	if n := len(segments); n > 0 {
		size = 2 * int64(segments[n-1].SizeLimit)
	}
	if free, known := datadir.FreeSpace(l.dir); known {
		size = min(size, free/freeFraction)
	}
	return uint32(min(max(size, MinSegmentSize), int64(l.segmentSize)))
}

// NextSegmentSize returns how many bytes the next segment would take now.
func (l *Log) NextSegmentSize() int64 {
	l.mu.RLock()
	segments := l.segments
	l.mu.RUnlock()
	return int64(l.sizeAfter(segments))
}

// commit makes the list of segments durable.
func (l *Log) commit(segments []logSegment) error {
	state := types.PersistentState{NextSegmentID: l.nextID}
	for _, s := range segments {
		state.Segments = append(state.Segments, s.SegmentInfo)
	}
	return l.meta.CommitState(state)
}

// replace publishes a committed segment list to readers, and closes the segments that are no
// longer in it. It returns those, for [Log.remove].
func (l *Log) replace(segments []logSegment, tail types.SegmentWriter) map[uint64]uint64 {
	before := l.segments
	l.mu.Lock() // waits for readers, which may use files in before
	l.segments, l.tail = segments, tail
	l.mu.Unlock()

	kept := make(map[uint64]bool, len(segments))
	for _, s := range segments {
		kept[s.ID] = true
	}
	removed := map[uint64]uint64{}
	for _, old := range before {
		if !kept[old.ID] {
			_ = old.reader.Close() // the segment is being deleted
			removed[old.ID] = old.BaseIndex
		}
	}
	return removed
}

// remove deletes segment files that the metadata does not list. segments maps ids to base indexes.
// If a deletion fails, the next OpenLog retries it.
func (l *Log) remove(segments map[uint64]uint64) {
	for id, base := range segments {
		_ = l.filer.Delete(base, id)
	}
}

// Close implements io.Closer. It waits for appends and deletions; methods called later return
// types.ErrClosed.
func (l *Log) Close() error {
	l.deleteMu.Lock()
	defer l.deleteMu.Unlock()
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.closed {
		return nil
	}
	l.closed = true
	return closeAll(l.segments)
}

func closeAll(segments []logSegment) error {
	var errs []error
	for _, s := range segments {
		errs = append(errs, s.reader.Close())
	}
	return errors.Join(errs...)
}
