package outbox

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// spool has the events of an outbox on the disk of this machine, numbered from 1 on. One goroutine writes them: what comes
// while it syncs shares the next sync.
type spool struct {
	dir       string
	files     func() (storage.Files, error)
	options   Options
	freeSpace func(dir string) (bytes int64, known bool) // on the disk
	now       func() time.Time                           // the clock

	queue   sync.Mutex
	queued  []*putRequest // guarded by queue
	stopped bool          // guarded by queue: no more are taken
	wake    chan struct{} // has an element if some are queued, or it has ended
	closed  chan struct{} // closed when it has ended

	disk   sync.RWMutex // held for writing while the database is opened, and for reading while it is used
	db     *leveldb.DB  // nil after an error, until it is opened again
	opened storage.Files

	compaction sync.WaitGroup // the goroutine of compact

	writer sync.Mutex // held while put changes on the disk

	mu      sync.Mutex
	put     counters      // of all events
	dropped counters      // of those that were delivered
	parts   []part        // ascending; each of them begins where the one before it ends
	more    chan struct{} // closed when there are more events

	writing time.Time // when the events that are being written were put, at the earliest; zero if there are none

	compacting bool  // whether compact runs
	compacted  int64 // bytes of delivered events up to the last compaction
}

// counters are about events from the first one on.
type counters struct {
	Last  uint64 `json:"last"` // its number
	Time  int64  `json:"time"` // in its key, in nanoseconds since 1970
	Count int64  `json:"count"`
	Bytes int64  `json:"bytes"`
}

// spooledEvent is an event in the spool.
type spooledEvent struct {
	number uint64
	time   int64 // as in counters
	key    []byte
	event  []byte
}

// droppedKey changes with each delivery and sorts before the events, putKey changes with each Put and sorts after them. Otherwise the
// key range of each new table would overlap all events that wait, and each compaction would copy them.
var (
	droppedKey = []byte("delivered")
	idleKey    = []byte("idle")
	putKey     = []byte("put")
)

const (
	eventPrefix = "e"
	partPrefix  = "n"
)

func numbered(prefix string, n uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte(prefix), n)
}

func openSpool(dir string, files func() (storage.Files, error), o Options) (*spool, error) {
	s := &spool{dir: dir, files: files, options: o, freeSpace: datadir.FreeSpace, now: time.Now, wake: make(chan struct{}, 1), closed: make(chan struct{}), more: make(chan struct{})}
	if err := s.open(); err != nil {
		return nil, err
	}
	err := errors.Join(get(s.db, putKey, &s.put), get(s.db, droppedKey, &s.dropped))
	it := s.db.NewIterator(util.BytesPrefix([]byte(partPrefix)), nil)
	for it.Next() {
		text := string(it.Value())
		name := max(len(text)-partLength, 0)
		s.parts = append(s.parts, part{binary.BigEndian.Uint64(it.Key()[1:]), text[:name], text[name:]})
	}
	it.Release()
	if err = errors.Join(err, it.Error()); err == nil && len(s.parts) == 0 {
		err = s.checkNew()
	}
	s.compacted = s.dropped.Bytes
	if o.Prefix == nil && len(s.parts) > 0 {
		s.options.Prefix = []byte(s.parts[len(s.parts)-1].prefix)
	}
	if err == nil {
		err = s.beginPart(s.put.Last+1, string(s.options.Prefix))
	}
	if err != nil {
		return nil, errors.Join(err, s.closeDB())
	}
	return s, nil
}

func encodeEvent(at int64, key, event []byte) []byte {
	buf := make([]byte, 0, 8+binary.MaxVarintLen64+len(key)+len(event))
	buf = binary.BigEndian.AppendUint64(buf, uint64(at))
	buf = binary.AppendUvarint(buf, uint64(len(key)))
	return append(append(buf, key...), event...)
}

func decodeEvent(name, value []byte) (e spooledEvent, err error) {
	if len(name) == 1+8 && len(value) > 8 {
		n, width := binary.Uvarint(value[8:])
		if rest := value[8+max(width, 0):]; width > 0 && n <= uint64(len(rest)) {
			return spooledEvent{
				binary.BigEndian.Uint64(name[1:]), int64(binary.BigEndian.Uint64(value)), slices.Clone(rest[:n]), slices.Clone(rest[n:]),
			}, nil
		}
	}
	return e, fmt.Errorf("the event %x is damaged", name)
}

// read returns the events after one, all of one part, which it returns too.
func (s *spool) read(after uint64, most, bytes int) (events []spooledEvent, of part, err error) {
	s.mu.Lock()
	from, to := after+1, s.put.Last
	of, until := s.partAt(from)
	s.mu.Unlock()
	if to = min(to, until); from > to {
		return nil, of, nil
	}
	err = s.use(func(db *leveldb.DB) error {
		it := db.NewIterator(&util.Range{Start: numbered(eventPrefix, from), Limit: numbered(eventPrefix, to+1)}, nil)
		defer it.Release()
		for size := 0; len(events) < most && size < bytes && it.Next(); {
			e, err := decodeEvent(it.Key(), it.Value())
			if err != nil {
				return err
			}
			if size += len(e.key) + len(e.event) + 16; size > bytes && len(events) > 0 {
				break
			}
			events = append(events, e)
		}
		if err := it.Error(); err != nil || len(events) > 0 {
			return err
		}
		return fmt.Errorf("events %d to %d are missing on the disk", from, to)
	})
	return events, of, err
}

// drop removes delivered events, which are the first ones.
func (s *spool) drop(events []spooledEvent) error {
	if len(events) == 0 {
		return nil
	}
	s.mu.Lock()
	dropped := s.dropped
	s.mu.Unlock()
	var b leveldb.Batch
	for _, e := range events {
		b.Delete(numbered(eventPrefix, e.number))
		dropped.Count, dropped.Bytes = dropped.Count+1, dropped.Bytes+int64(len(e.event))
	}
	dropped.Last = events[len(events)-1].number
	b.Put(droppedKey, encode(dropped))
	start := false
	if err := s.use(func(db *leveldb.DB) error {
		err := db.Write(&b, nil)
		if err == nil { // before openAgain can run, which repeats what was not synced
			s.mu.Lock()
			s.dropped = dropped
			start = !s.compacting
			s.compacting = true
			s.mu.Unlock()
		}
		return err
	}); err != nil {
		return err // they stay, and their position says that they were delivered
	}
	if start {
		s.compaction.Go(s.compact)
	}
	return nil
}

// compact gives the disk the room of delivered events back, as long as that is worth it.
func (s *spool) compact() {
	for {
		s.mu.Lock()
		dropped, waiting := s.dropped, s.put.Bytes-s.dropped.Bytes
		s.compacting = dropped.Bytes-s.compacted >= max(compactEvery, waiting)
		if !s.compacting {
			s.mu.Unlock()
			return
		}
		s.compacted = dropped.Bytes
		s.mu.Unlock()
		_ = s.use(func(db *leveldb.DB) error { // there may be no room for it yet, and there is when fewer events wait
			return db.CompactRange(util.Range{Start: []byte(eventPrefix), Limit: numbered(eventPrefix, dropped.Last+1)})
		})
	}
}

// watermark returns a time after which all events were put that are not in the spool yet. The cluster may report that nothing from
// before is missing, so no later event gets an earlier time, also if the clock goes back.
func (s *spool) watermark() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.writing.IsZero() {
		return s.writing
	}
	now := s.now().UnixNano()
	s.put.Time = max(s.put.Time, now-1) // the next event has a later one
	return time.Unix(0, max(s.put.Time, now))
}

func (s *spool) lastPut() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.put.Last
}

func (s *spool) delivered() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dropped.Last
}

// await returns a channel that is closed when there are more events than now.
func (s *spool) await() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.put.Last > s.dropped.Last {
		ready := make(chan struct{})
		close(ready)
		return ready
	}
	return s.more
}

func (s *spool) pending() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.put.Count - s.dropped.Count
}

func (s *spool) status() Status {
	s.mu.Lock()
	status, first := Status{Pending: s.put.Count - s.dropped.Count, Bytes: s.put.Bytes - s.dropped.Bytes}, s.dropped.Last+1
	s.mu.Unlock()
	if status.Pending == 0 {
		return status
	}
	_ = s.use(func(db *leveldb.DB) error { // without the time if the disk does not work, which the next Put reports
		value, err := db.Get(numbered(eventPrefix, first), nil)
		if errors.Is(err, leveldb.ErrNotFound) {
			return nil // delivered meanwhile
		}
		if len(value) >= 8 {
			status.Oldest = time.Unix(0, int64(binary.BigEndian.Uint64(value)))
		}
		return err
	})
	return status
}
