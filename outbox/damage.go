package outbox

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"syscall"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// A corrupt journal loses some writes of the spool, and keeps later ones; see [storage.OpenDB]. So
// each write carries what it depends on: events come with their part, and the removal of a part
// with the counters of delivered events. Lost events leave a gap in the sequence numbers, which the
// delivery counts when it gets there.

// restoreMetadata makes the loaded state consistent after lost writes.
func (s *spool) restoreMetadata() error {
	if s.stored.Last < s.dropped.Last { // the last events were lost after their delivery
		s.stored.Last, s.stored.Count, s.stored.Bytes = s.dropped.Last, s.dropped.Count, s.dropped.Bytes
		if err := s.db.Put(storedKey, encodeCounters(s.stored), nil); err != nil {
			return err
		}
	}
	if len(s.parts) > 0 || s.stored.Last == 0 {
		return nil
	}

	// 0.19.0 wrote a part only once. Its prefix is also in the key of each event.
	it := s.db.NewIterator(util.BytesPrefix([]byte(eventPrefix)), nil)
	defer it.Release()
	var prefix []byte
	if it.Next() {
		e, err := decodeEvent(it.Key(), it.Value())
		if err != nil {
			return err
		}
		prefix = e.key[:max(len(e.key)-len(timeFormat+"-")-partNameLength, 0)]
	}
	if err := it.Error(); err != nil {
		return err
	}
	return s.beginPart(s.dropped.Last+1, string(prefix))
}

// noteDamage looks for the copies of corrupt journals in a database that was just opened, and
// warns of them.
func (s *spool) noteDamage(files storage.Files) error {
	damaged, err := storage.DamagedJournals(files)
	for _, path := range damaged {
		s.options.Logger.Warn("a file of the outbox was damaged; its intact events are delivered, "+
			"and this copy is kept until you delete it", "outbox", s.dir, "copy", path)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.damaged = ""
	if len(damaged) > 0 {
		s.damaged = damaged[len(damaged)-1]
	}
	return err
}

// gapError means that the events up to last, the end of a part or of the spool, are not on the disk.
type gapError struct{ first, last uint64 }

func (e *gapError) Error() string {
	return fmt.Sprintf("events %d to %d are missing on the disk", e.first, e.last)
}

// skipGap gives up the events of a gap, which follows the delivered events.
func (s *spool) skipGap(gap *gapError) error { return s.dropUntil(gap.last, nil, receipt{}) }

// Dump calls each for every pending event of a closed outbox, in order, with the key that the event
// would have in the cluster. It changes nothing, and works for a damaged outbox that does not open
// or deliver. It then returns [skiff.ErrCorrupt] after all intact events, among which may be some
// that are delivered already.
//
// Dump returns [skiff.ErrInUse] if the outbox is open, and [skiff.ErrMismatch] if the directory
// contains other data.
func Dump(dir string, each func(key, event []byte) error) error {
	d := dumper{each: each}
	path, err := datadir.Abs(dir)
	if err == nil {
		err = checkNotNode(path)
	}
	if err == nil {
		err = storage.ReadIntact(path, d.add)
	}

	var damage *storage.DamageError
	switch missing := d.stored.Count - d.dropped.Count - d.count; {
	case errors.Is(err, syscall.EAGAIN):
		err = errAlreadyOpen
	case missing > 0 && (err == nil || errors.As(err, &damage)):
		err = errors.Join(fmt.Errorf("%w: %d pending events are unreadable", skiff.ErrCorrupt, missing), err)
	case err == nil && d.stored.Last < d.last:
		err = fmt.Errorf("%w: the last events may be missing", skiff.ErrCorrupt)
	}
	if err != nil {
		return fmt.Errorf("dump outbox %s: %w", dir, asCorrupt(err))
	}
	return nil
}

// dumper finds the pending events among the pairs of a spool, which it gets in key order.
type dumper struct {
	each            func(key, event []byte) error
	stored, dropped counters
	count           int64  // of the events that were passed to each
	last            uint64 // sequence number of the last of them
}

func (d *dumper) add(key, value []byte) error {
	switch {
	case !isSpoolKey(key):
		return errNotOutbox
	case bytes.Equal(key, droppedKey):
		return json.Unmarshal(value, &d.dropped)
	case bytes.Equal(key, storedKey):
		return json.Unmarshal(value, &d.stored)
	case !bytes.HasPrefix(key, []byte(eventPrefix)):
		return nil
	}

	e, err := decodeEvent(key, value)
	if err != nil || e.number <= d.dropped.Last {
		return err
	}
	d.count++
	d.last = e.number
	return d.each(e.key, e.event)
}

// isSpoolKey reports whether a key has one of the forms that a spool writes.
func isSpoolKey(key []byte) bool {
	for _, name := range [][]byte{clusterKey, droppedKey, idleKey, storedKey} {
		if bytes.Equal(key, name) {
			return true
		}
	}
	hasPrefix := bytes.HasPrefix(key, []byte(eventPrefix)) || bytes.HasPrefix(key, []byte(partPrefix))
	return hasPrefix && len(key) == len(numberedKey(eventPrefix, 0))
}

// asCorrupt makes the error for a damaged file match [skiff.ErrCorrupt].
func asCorrupt(err error) error {
	if _, ok := errors.AsType[*storage.DamageError](err); ok && !errors.Is(err, skiff.ErrCorrupt) {
		return fmt.Errorf("%w: %w", skiff.ErrCorrupt, err)
	}
	return err
}
