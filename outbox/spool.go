package outbox

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// spool stores an outbox's events in a local goleveldb, under sequence numbers that start at 1. One
// goroutine writes them with group commit: events that arrive during a sync share the next sync.
type spool struct {
	dir       string
	openFiles func() (storage.Files, error)
	options   Options
	freeSpace func(dir string) (bytes int64, known bool) // replaced in tests
	now       func() time.Time                           // replaced in tests

	queueMu sync.Mutex
	queued  []*putRequest // guarded by queueMu
	stopped bool          // guarded by queueMu; new events are refused
	wake    chan struct{} // signals runWriter after an enqueue or a stop
	closed  chan struct{} // closed by stopAccepting

	dbMu     sync.RWMutex  // write-locked to open or close db, read-locked to use it
	db       *leveldb.DB   // nil after closeDB, and after an error until reopen
	dbFiles  storage.Files // the files under db
	journal  *journalFile  // of db; nil on a simulated disk
	dbClosed bool          // closeDB has run, so the directory may belong to a later Open

	compaction sync.WaitGroup // the goroutine of compact

	writeMu sync.Mutex // serializes updates of the field stored, of storedKey on disk, and new parts

	mu           sync.Mutex
	stored       counters      // all events ever stored
	dropped      counters      // events that were delivered and removed
	parts        []part        // contiguous, in ascending order
	eventsStored chan struct{} // closed and replaced when events are stored
	damaged      string        // see Status.Damaged

	writeStart time.Time // earliest timestamp of the write in progress; zero if idle

	compacting     bool  // whether compact runs
	compactedBytes int64 // dropped.Bytes at the last compaction
}

// counters are cumulative totals for the events from sequence number 1 to Last.
type counters struct {
	Last  uint64 `json:"last"` // sequence number of the last event
	Time  int64  `json:"time"` // timestamp in its key, in Unix nanoseconds
	Count int64  `json:"count"`
	Bytes int64  `json:"bytes"`
	Lost  int64  `json:"lost,omitempty"` // in spool.dropped: the part of Count that is lost

	Receipt receipt `json:"receipt,omitzero"` // in spool.dropped
}

// spooledEvent is an event read from the spool.
type spooledEvent struct {
	number uint64
	time   int64 // Unix nanoseconds
	key    []byte
	event  []byte
}

// Keys of the spool's metadata.
//
// droppedKey changes with each delivery and sorts before the events. storedKey changes with each
// Put and sorts after them. With any other order, each new goleveldb table would overlap all
// pending events, and each compaction would rewrite them.
var (
	clusterKey = []byte("cluster")   // see checkCluster
	droppedKey = []byte("delivered") // holds spool.dropped
	idleKey    = []byte("idle")      // see rememberIdlePart
	storedKey  = []byte("put")       // holds spool.stored
)

const (
	eventPrefix = "e" // followed by the event's sequence number
	partPrefix  = "n" // followed by the part's first sequence number
)

func numberedKey(prefix string, n uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte(prefix), n)
}

// openSpool opens or creates the on-disk event queue in dir, and loads its state. It starts a new
// [part]: the events of this Open get their own name and delivery position.
func openSpool(dir string, openFiles func() (storage.Files, error), o Options) (*spool, error) {
	o.Prefix = bytes.Clone(o.Prefix)
	s := &spool{
		dir:          dir,
		openFiles:    openFiles,
		options:      o,
		freeSpace:    datadir.FreeSpace,
		now:          time.Now,
		wake:         make(chan struct{}, 1),
		closed:       make(chan struct{}),
		eventsStored: make(chan struct{}),
	}
	if err := s.open(); err != nil {
		return nil, err
	}

	err := errors.Join(getJSON(s.db, storedKey, &s.stored), getJSON(s.db, droppedKey, &s.dropped))
	it := s.db.NewIterator(util.BytesPrefix([]byte(partPrefix)), nil)
	for it.Next() {
		s.parts = append(s.parts, decodePart(it.Key(), it.Value()))
	}
	it.Release()
	err = errors.Join(err, it.Error())
	if err == nil && len(s.parts) == 0 {
		err = s.checkOnlySpoolKeys()
	}
	if err == nil {
		err = s.restoreMetadata()
	}

	s.compactedBytes = s.dropped.Bytes
	if o.Prefix == nil && len(s.parts) > 0 {
		s.options.Prefix = []byte(s.parts[len(s.parts)-1].prefix)
	}

	if err == nil {
		err = s.beginPart(s.stored.Last+1, string(s.options.Prefix))
	}
	if err != nil {
		return nil, errors.Join(err, s.closeDB())
	}
	return s, nil
}

// encodeEvent returns the stored form of an event: its timestamp (8 bytes), the length of its
// cluster key (uvarint), that key, and the event.
func encodeEvent(at int64, key, event []byte) []byte {
	buf := make([]byte, 0, 8+binary.MaxVarintLen64+len(key)+len(event))
	buf = binary.BigEndian.AppendUint64(buf, uint64(at))
	buf = binary.AppendUvarint(buf, uint64(len(key)))
	return append(append(buf, key...), event...)
}

// decodeEvent is the inverse of encodeEvent. spoolKey holds the event's sequence number.
func decodeEvent(spoolKey, value []byte) (spooledEvent, error) {
	const numberSize, timestampSize = 8, 8
	if len(spoolKey) == len(eventPrefix)+numberSize && len(value) > timestampSize {
		keyLength, varintSize := binary.Uvarint(value[timestampSize:])
		keyAndEvent := value[timestampSize+max(varintSize, 0):]
		if varintSize > 0 && keyLength <= uint64(len(keyAndEvent)) {
			return spooledEvent{
				number: binary.BigEndian.Uint64(spoolKey[len(eventPrefix):]),
				time:   int64(binary.BigEndian.Uint64(value)),
				key:    slices.Clone(keyAndEvent[:keyLength]),
				event:  slices.Clone(keyAndEvent[keyLength:]),
			}, nil
		}
	}
	return spooledEvent{}, fmt.Errorf("%w: cannot decode the event %x", skiff.ErrCorrupt, spoolKey)
}

// read returns the next events whose sequence numbers exceed after. They all belong to one [part],
// because a batch updates one delivery position. read stops at the end of that part, or at
// maxEvents or maxBytes. The first event may exceed maxBytes.
func (s *spool) read(after uint64, maxEvents, maxBytes int) (events []spooledEvent, eventPart part, err error) {
	s.mu.Lock()
	from := after + 1
	to := s.stored.Last
	eventPart, partEnd := s.partAt(from)
	s.mu.Unlock()

	to = min(to, partEnd)
	if from > to {
		return nil, eventPart, nil
	}

	err = s.withDB(func(db *leveldb.DB) error {
		it := db.NewIterator(&util.Range{
			Start: numberedKey(eventPrefix, from),
			Limit: numberedKey(eventPrefix, to+1),
		}, nil)
		defer it.Release()
		for size := 0; len(events) < maxEvents && size < maxBytes && it.Next(); {
			e, err := decodeEvent(it.Key(), it.Value())
			if err != nil {
				return err
			}

			const putOverhead = 16 // what the cluster adds to each put when it checks a batch's size
			size += len(e.key) + len(e.event) + putOverhead
			if size > maxBytes && len(events) > 0 {
				break
			}
			events = append(events, e)
		}

		return it.Error()
	})
	if err == nil && len(events) == 0 {
		err = &gapError{first: from, last: to}
	}
	return events, eventPart, err
}

// drop removes delivered events, which must be the oldest events in the spool. The receipt is
// zero if all of them were skipped.
func (s *spool) drop(events []spooledEvent, r receipt) error {
	if len(events) == 0 {
		return nil
	}
	return s.dropUntil(events[len(events)-1].number, events, r)
}

// dropUntil removes the pending events up to the sequence number last. Those that are not in events
// count as lost.
func (s *spool) dropUntil(last uint64, events []spooledEvent, r receipt) error {
	s.mu.Lock()
	stored := s.stored
	dropped := s.dropped
	s.mu.Unlock()
	if last <= dropped.Last {
		return nil // an earlier attempt was applied despite its error
	}

	var b leveldb.Batch
	for _, e := range events {
		b.Delete(numberedKey(eventPrefix, e.number))
		dropped.Bytes += int64(len(e.event))
	}
	if last == stored.Last {
		dropped.Bytes = stored.Bytes // includes the sizes of lost events, which are not known otherwise
	}

	passed := int64(last - dropped.Last)
	lost := max(passed-int64(len(events)), 0)
	dropped.Count += passed
	dropped.Lost += lost
	dropped.Last = last
	if r.Last != 0 {
		dropped.Receipt = r
	}
	b.Put(droppedKey, encodeCounters(dropped))

	startCompaction := false
	if err := s.withDB(func(db *leveldb.DB) error {
		err := db.Write(&b, nil)
		if err == nil { // update s.dropped before reopen can run, which redoes unsynced removals
			s.mu.Lock()
			s.dropped = dropped
			startCompaction = !s.compacting // one goroutine at most; it decides whether to compact
			s.compacting = true
			s.mu.Unlock()
		}
		return err
	}); err != nil {
		return err // the events remain, but the position prevents a second delivery
	}

	if lost > 0 {
		s.options.Logger.Error("events are lost: a file of the outbox was damaged", "outbox", s.dir, "events", lost)
	}
	if startCompaction {
		s.compaction.Go(s.compact)
	}
	return nil
}

// compact reclaims the disk space of delivered events, until less than the threshold remains; see
// minCompactBytes.
func (s *spool) compact() {
	for {
		s.mu.Lock()
		dropped := s.dropped
		pendingBytes := s.stored.Bytes - dropped.Bytes
		reclaimableBytes := dropped.Bytes - s.compactedBytes
		s.compacting = reclaimableBytes >= max(minCompactBytes, pendingBytes)
		if !s.compacting {
			s.mu.Unlock()
			return
		}
		s.compactedBytes = dropped.Bytes
		s.mu.Unlock()

		_ = s.withDB(func(db *leveldb.DB) error { // may fail on a full disk; a later compaction covers this range
			return db.CompactRange(util.Range{
				Start: []byte(eventPrefix),
				Limit: numberedKey(eventPrefix, dropped.Last+1),
			})
		})
	}
}

// watermark returns a lower bound for the timestamps of events that are not yet spooled. The outbox
// may report to the cluster that all earlier events are delivered. So watermark also ensures that
// no later event gets an earlier timestamp, even if the clock goes back.
func (s *spool) watermark() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.writeStart.IsZero() {
		return s.writeStart
	}

	now := s.now().UnixNano()
	s.stored.Time = max(s.stored.Time, now-1) // the next event gets at least s.stored.Time+1
	return time.Unix(0, max(s.stored.Time, now))
}

// lastStored returns the sequence number of the last stored event.
func (s *spool) lastStored() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stored.Last
}

// lastDelivered returns the sequence number of the last event that was delivered and dropped.
func (s *spool) lastDelivered() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.dropped.Last
}

// pendingSignal returns a channel that is closed as soon as the spool has pending events.
func (s *spool) pendingSignal() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stored.Last > s.dropped.Last {
		ready := make(chan struct{})
		close(ready)
		return ready
	}
	return s.eventsStored
}

func (s *spool) pending() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stored.Count - s.dropped.Count
}

func (s *spool) status() Status {
	s.mu.Lock()
	status := Status{
		Pending: s.stored.Count - s.dropped.Count,
		Bytes:   s.stored.Bytes - s.dropped.Bytes,
		Lost:    s.dropped.Lost,
		Damaged: s.damaged,
	}
	firstPending := s.dropped.Last + 1
	s.mu.Unlock()
	if status.Pending == 0 {
		return status
	}

	_ = s.withDB(func(db *leveldb.DB) error { // on a disk error, omit Oldest; the next Put reports it
		value, err := db.Get(numberedKey(eventPrefix, firstPending), nil)
		if errors.Is(err, leveldb.ErrNotFound) {
			return nil // delivered concurrently, or lost
		}
		if len(value) >= 8 { // a stored event starts with its timestamp
			status.Oldest = time.Unix(0, int64(binary.BigEndian.Uint64(value)))
		}
		return err
	})
	return status
}
