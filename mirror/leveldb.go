package mirror

import (
	"bytes"
	"context"
	"errors"
	"math"
	"sync"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
)

// recordPrefix is the key prefix of mirror records in a plain goleveldb.
const recordPrefix = "\x00skiff/mirror/"

// isReserved reports whether a key is a mirror's metadata, and so not part of the copy.
func isReserved(key []byte) bool {
	return bytes.HasPrefix(key, []byte(recordPrefix)) || bytes.HasPrefix(key, []byte(batchNumberPrefix)) ||
		bytes.HasPrefix(key, []byte(expiryPrefix))
}

// LevelDB returns a plain goleveldb as the target of a mirror. Any program can read the database.
// It is not protected against other writers; [Verify] reports their changes. Mirrors keep their
// metadata under "\x00skiff/mirror" followed by "-", "." or "/", until [Promote] removes it. That
// includes one entry for each key that expires. Use only one Target per database.
//
// If goleveldb has skipped a damaged part of its journal, the copy counts as incomplete, and the next
// run repairs it.
//
// Open the database with MaxManifestFileSize set to math.MaxInt64: goleveldb can lose committed
// keys when it rotates its manifest.
func LevelDB(db *leveldb.DB) Target { return &levelTarget{db: db, heartbeats: map[string]heartbeat{}} }

// levelTarget is the Target for a local goleveldb.
type levelTarget struct {
	db *leveldb.DB
	mu sync.Mutex // makes checking a record and writing atomic

	heartbeats map[string]heartbeat // by Into; guarded by mu; in memory, as only this process has the database

	hasExpiries *bool // guarded by mu; nil until storesExpiries has looked
}

func (l *levelTarget) id(context.Context) (string, error) { return "", nil }

func (l *levelTarget) limits(context.Context) (skiff.Limits, error) {
	return skiff.Limits{MaxKeySize: math.MaxInt32, MaxValueSize: math.MaxInt32, MaxBatchSize: math.MaxInt32}, nil
}

func recordKey(into []byte) []byte { return append([]byte(recordPrefix), into...) }

func (l *levelTarget) load(_ context.Context, into []byte) (record, error) {
	s, err := l.db.GetSnapshot()
	if err != nil {
		return record{}, err
	}
	defer s.Release()
	return levelView{s}.record(into)
}

// storedRecord is load without the check for lost writes, which steps over deleted batch numbers.
func storedRecord(db levelReader, into []byte) (record, error) {
	value, err := db.Get(recordKey(into), nil)
	return recordFrom(into, value, err)
}

func (l *levelTarget) loadAll(context.Context) ([]record, error) {
	records, err := allRecords(l.db.NewIterator(util.BytesPrefix([]byte(recordPrefix)), nil))
	for i := 0; err == nil && i < len(records); i++ {
		err = noteLostWrites(l.db, &records[i])
	}
	return records, err
}

// save writes data and the mirror record next in one batch. It is a compare-and-swap: it returns
// ErrTakenOver unless the stored record is still last. A nil last means that none may exist.
func (l *levelTarget) save(_ context.Context, b batch, last, next *record, _ bool) error {
	lastEncoded, encoded, err := next.encodeAfter(last)
	if err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	current, err := l.db.Get(recordKey(next.Into), nil)
	if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
		return err
	}
	if !bytes.Equal(current, lastEncoded) {
		return ErrTakenOver
	}

	data, err := l.encode(b)
	if err != nil {
		return err
	}
	data.Put(recordKey(next.Into), encoded)

	if next.Copying { // the comparison that follows repairs any lost writes
		if err := l.deleteBatchNumbers(data, next.Into); err != nil {
			return err
		}
	}
	return l.writeNumbered(data, next.Into)
}

func (l *levelTarget) remove(_ context.Context, last *record) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.deleteMetadata(new(leveldb.Batch), last.Into)
}

// write writes a batch of the initial copy or of a repair. It returns ErrTakenOver unless the
// stored mirror record still names r.Run, the ID of this run, as its writer.
func (l *levelTarget) write(_ context.Context, b batch, r *record) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	current, err := storedRecord(l.db, r.Into)
	lostOwnership := err == nil && (current.Run != r.Run || current.Promoted)
	if lostOwnership || errors.Is(err, ErrNoMirror) {
		err = ErrTakenOver
	}
	if err != nil {
		return err
	}

	data, err := l.encode(b)
	if err != nil {
		return err
	}
	return l.writeNumbered(data, r.Into)
}

// storeHeartbeat keeps beat in memory, unless another run has taken over the target prefix into.
func (l *levelTarget) storeHeartbeat(_ context.Context, into []byte, beat *heartbeat) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	r, err := storedRecord(l.db, into)
	if err == nil && r.Run != beat.Run {
		err = ErrTakenOver
	}
	if err == nil {
		l.heartbeats[string(into)] = *beat
	}
	return err
}

// lastHeartbeat implements Target. Only one process can open a goleveldb, so a run without a
// heartbeat in memory counts as ended, at the latest time in its record.
func (l *levelTarget) lastHeartbeat(_ context.Context, r *record) (heartbeat, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if last := l.heartbeats[string(r.Into)]; last.Run == r.Run {
		return last, nil
	}

	latest := r.Current       // up to when the copy has all writes
	if r.Time.After(latest) { // the time of its latest change
		latest = r.Time
	}
	return heartbeat{Run: r.Run, At: latest, Ended: true}, nil
}

func (l *levelTarget) hasStopped(ctx context.Context, r *record) (bool, error) {
	last, err := l.lastHeartbeat(ctx, r)
	return last.Ended, err
}

func (l *levelTarget) storedMirrors(context.Context) ([]storedMirror, error) { return nil, nil }

func (l *levelTarget) view(context.Context) (targetView, error) {
	s, err := l.db.GetSnapshot()
	if err != nil {
		return nil, err
	}
	return levelView{s}, nil
}

// levelView is the targetView of a goleveldb. Its iterators and hashes leave out the mirror
// records.
type levelView struct{ *leveldb.Snapshot }

func (v levelView) record(into []byte) (record, error) {
	r, err := storedRecord(v.Snapshot, into)
	if err == nil {
		err = noteLostWrites(v.Snapshot, &r)
	}
	return r, err
}

func (v levelView) Get(key []byte) ([]byte, error) { return v.Snapshot.Get(key, nil) }

func (v levelView) Iterator(keys util.Range) iterator.Iterator {
	expiries := util.BytesPrefix([]byte(expiryPrefix))
	if keys.Limit != nil {
		expiries.Limit = expiryKey(keys.Limit)
	}
	return &withExpiries{Iterator: withoutRecords{v.NewIterator(&keys, nil)}, expiries: v.NewIterator(expiries, nil)}
}

func (v levelView) Hash(_ context.Context, keys util.Range, trim int, size int64) (skiff.RangeHash, error) {
	it := v.Iterator(keys)
	defer it.Release()
	return skiff.HashPairs(it, trim, size)
}

// withoutRecords is a forward iterator that skips the reserved keys.
type withoutRecords struct{ iterator.Iterator }

func (it withoutRecords) First() bool { return it.Iterator.First() && it.skipRecords() }
func (it withoutRecords) Next() bool  { return it.Iterator.Next() && it.skipRecords() }

func (it withoutRecords) Seek(key []byte) bool { return it.Iterator.Seek(key) && it.skipRecords() }

// skipRecords moves past the records if the iterator is at one, and reports whether a key remains.
func (it withoutRecords) skipRecords() bool {
	if !isReserved(it.Key()) {
		return true
	}
	return it.Iterator.Seek(util.BytesPrefix([]byte(recordPrefix)).Limit)
}
