package outbox

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// positionExtension holds the positions of all outboxes, keyed by event prefix and part name.
const positionExtension = "user/outbox"

// position records in the cluster how far a part (normally the events of one Open) has been
// delivered. It is written atomically with the events, which deduplicates retries. The JSON is a
// stored format; new fields can be added.
type position struct {
	Last uint64 `json:"last"` // sequence number of the last delivered event
	Key  []byte `json:"key"`  // key of that event; used to detect a clone of a running machine

	Pending  int64     `json:"pending"`  // number of undelivered events
	Until    time.Time `json:"until"`    // all events put before this time are delivered
	Reported time.Time `json:"reported"` // when the position was written, by the outbox's clock
	Done     bool      `json:"done"`     // the outbox has moved on to another part

	version uint64 // of the stored position; 0 if the cluster has none
}

// exists reports whether the cluster has stored the position.
func (p *position) exists() bool { return p.version != 0 }

// hasEvents reports whether any event of the position's part was delivered.
func (p *position) hasEvents() bool { return p.Last > 0 }

// separator separates the prefix from the part name in a position's key. Without it, the key could
// fall under a longer prefix that another role may write.
const separator = "\x00"

func (p part) positionKey() []byte { return []byte(p.prefix + separator + p.name) }

func (p *position) encode() []byte {
	text, _ := json.Marshal(p) // cannot fail for these field types
	return text
}

// readPosition returns the position of a part, or the zero value if it does not exist.
func readPosition(ctx context.Context, db *skiff.DB, key []byte) (p position, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	text, version, err := db.Extension(positionExtension).GetVersioned(ctx, key)
	switch {
	case errors.Is(err, leveldb.ErrNotFound):
		return p, nil
	case errors.Is(err, skiff.ErrDenied): // err mentions only read permission, which is not enough
		prefix := key[:bytes.LastIndex(key, []byte(separator))]
		return p, fmt.Errorf("an outbox needs write permission for all keys that begin with %q: %w", prefix, err)
	case err == nil:
		err = json.Unmarshal(text, &p)
	}

	p.version = version
	return p, err
}

// write atomically writes the position and the events, if the stored position still has p.version.
// Otherwise it returns [skiff.ErrConflict].
func (p *position) write(ctx context.Context, db *skiff.DB, key []byte, events *leveldb.Batch) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	var positionBatch leveldb.Batch
	positionBatch.Put(key, p.encode())
	version, err := db.WriteIf(ctx, events,
		db.Extension(positionExtension).Also(&positionBatch, skiff.IfVersion(key, p.version)))
	if err == nil {
		p.version = version
	}
	return err
}

// positionRetention is how long a part's position is kept after its last update. After that, a
// rolled-back directory would deliver its events a second time.
const positionRetention = 365 * 24 * time.Hour

// firstRelease is earlier than any correctly set clock. An earlier time comes from a clock that was
// never set: machines without a battery start in 1970 or 2000.
var firstRelease = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

// removeOldPositions garbage-collects positions (records of delivery progress) under a prefix that
// are older than positionRetention, by the cluster's clock. Thousands of outboxes can share a
// prefix, and each of them calls it. So it checks only a few, from a random starting point.
func removeOldPositions(ctx context.Context, db *skiff.DB, prefix []byte) error {
	const maxChecked = 100
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	now, err := clusterTime(ctx, db)
	if err != nil || now.IsZero() {
		return err
	}

	positions := db.Extension(positionExtension).WithContext(ctx)
	randomStart := part{prefix: string(prefix), name: newPartName()}.positionKey()
	it := positions.NewIterator(&util.Range{Start: randomStart, Limit: util.BytesPrefix(prefix).Limit}, nil)
	defer it.Release()

	for range maxChecked {
		var p position
		if !it.Next() || json.Unmarshal(it.Value(), &p) != nil {
			break
		}

		clockWasUnset := p.Reported.Before(firstRelease) // the position's age is then unknown
		if now.Sub(p.Reported) < positionRetention || clockWasUnset {
			continue
		}

		var b leveldb.Batch
		b.Delete(it.Key())
		_, err := positions.InBackground().WriteIf(ctx, &b,
			skiff.IfValue(slices.Clone(it.Key()), slices.Clone(it.Value())))
		if err != nil && !errors.Is(err, skiff.ErrConflict) {
			return err
		}
	}
	return it.Error()
}

// Info describes an outbox, as recorded in the cluster.
type Info struct {
	Prefix []byte `json:"prefix"` // Options.Prefix
	// Name is the random suffix of the events' keys. It changes with each Open.
	Name    string `json:"name"`
	Pending int64  `json:"pending"` // number of undelivered events at the time Reported
	// Until is the time up to which all events have been delivered, by the clock of the outbox's
	// machine. If that clock was more than a day ahead of the cluster's, and is then set back by
	// more than a day, events get correct timestamps from the next connection on. Earlier events
	// keep their keys. The outbox logs a warning, because a reader that relies on Until may already
	// have passed the new timestamps.
	Until time.Time `json:"until"`
	// Reported is when the outbox last updated this information. A connected outbox does so at
	// least once a minute.
	Reported time.Time `json:"reported"`
}

// List returns the outboxes that deliver to a cluster, sorted by prefix. It includes outboxes that
// have not reported for a long time; the reader decides which to wait for. If prefixes are given,
// List returns only the outboxes under them, and needs read permission only for them.
func List(ctx context.Context, db *skiff.DB, prefixes ...[]byte) (all []Info, err error) {
	if len(prefixes) == 0 {
		prefixes = [][]byte{nil}
	}
	return reopen.Value(func() ([]Info, error) { return listUnder(ctx, db, prefixes) })
}

func listUnder(ctx context.Context, db *skiff.DB, prefixes [][]byte) (all []Info, err error) {
	for _, prefix := range prefixes {
		it := db.Extension(positionExtension).WithContext(ctx).NewIterator(util.BytesPrefix(prefix), nil)
		for it.Next() {
			var p position
			key := it.Key()
			nameStart := len(key) - partNameLength // the key is prefix, separator, name
			isPositionKey := nameStart >= 1 && key[nameStart-1] == separator[0]
			if !isPositionKey || json.Unmarshal(it.Value(), &p) != nil {
				continue // any client with write permission can store other data here
			}

			if !p.Done { // otherwise the outbox now reports under a newer name
				all = append(all, Info{
					Prefix:   slices.Clone(key[:nameStart-1]),
					Name:     string(key[nameStart:]),
					Pending:  p.Pending,
					Until:    p.Until,
					Reported: p.Reported,
				})
			}
		}

		it.Release()
		if err := it.Error(); err != nil {
			return nil, err
		}
	}
	return all, nil
}
