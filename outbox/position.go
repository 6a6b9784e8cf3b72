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
)

// extension has the positions of all outboxes, under the prefix of their events and the name of the part.
const extension = "user/outbox"

// position is how far a part has been delivered. It is written together with the events. New fields can be added.
type position struct {
	Last uint64 `json:"last"` // the number of the last event
	Key  []byte `json:"key"`  // that of the last event, which differs in a clone of a running machine

	Pending  int64     `json:"pending"`
	Until    time.Time `json:"until"`    // all events that were put before are delivered
	Reported time.Time `json:"reported"` // when the position was written, by the clock of the outbox
	Done     bool      `json:"done"`     // the outbox goes on with another part

	version uint64
}

// separator stands between the prefix and the name. Without it, the position of an outbox could be below a longer prefix that
// another role may write.
const separator = "\x00"

func (p part) positionKey() []byte { return []byte(p.prefix + separator + p.name) }

func (p *position) encode() []byte {
	text, _ := json.Marshal(p) // it has nothing that cannot be encoded
	return text
}

// readPosition returns the position of a part, the zero value if there is none.
func readPosition(ctx context.Context, db *skiff.DB, key []byte) (p position, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	text, version, err := db.Extension(extension).GetVersioned(ctx, key)
	switch {
	case errors.Is(err, leveldb.ErrNotFound):
		return p, nil
	case errors.Is(err, skiff.ErrDenied): // it names the right to read, which is not enough
		prefix := key[:bytes.LastIndex(key, []byte(separator))]
		return p, fmt.Errorf("an outbox needs the right to write all keys that begin with %q: %w", prefix, err)
	case err == nil:
		err = json.Unmarshal(text, &p)
	}
	p.version = version
	return p, err
}

// write writes a position, and events, if the position is still that of its version. Otherwise the error is a
// [skiff.ErrConflict].
func (p *position) write(ctx context.Context, db *skiff.DB, key []byte, events *leveldb.Batch) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var own leveldb.Batch
	own.Put(key, p.encode())
	version, err := db.WriteIf(ctx, events, db.Extension(extension).Also(&own, skiff.IfVersion(key, p.version)))
	if err == nil {
		p.version = version
	}
	return err
}

// positionRetention is how long the position of a part is kept after its last use. A directory that was put back to an older state
// delivers its events again after that.
const positionRetention = 365 * 24 * time.Hour

// firstRelease is before the time of any clock that was ever set. Machines without a battery begin in 1970 or 2000.
var firstRelease = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

// removeOld removes some positions below a prefix that have not been used for long. It looks at few of them, from a random one
// on: others do the same, and thousands of outboxes can have one prefix. The cluster's time counts.
func removeOld(ctx context.Context, db *skiff.DB, prefix []byte) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	now, err := clusterTime(ctx, db)
	if err != nil || now.IsZero() {
		return err
	}
	own := db.Extension(extension).WithContext(ctx)
	it := own.NewIterator(&util.Range{Start: part{prefix: string(prefix), name: newPart()}.positionKey(), Limit: util.BytesPrefix(prefix).Limit}, nil)
	defer it.Release()
	for range 100 {
		var p position
		if !it.Next() || json.Unmarshal(it.Value(), &p) != nil {
			break
		}
		if now.Sub(p.Reported) < positionRetention || p.Reported.Before(firstRelease) {
			continue
		}
		var b leveldb.Batch
		b.Delete(it.Key())
		_, err := own.InBackground().WriteIf(ctx, &b, skiff.IfValue(slices.Clone(it.Key()), slices.Clone(it.Value())))
		if err != nil && !errors.Is(err, skiff.ErrConflict) {
			return err
		}
	}
	return it.Error()
}

// Info is what a cluster knows about an outbox.
type Info struct {
	Prefix []byte `json:"prefix"` // Options.Prefix
	// Name is random, and ends the keys of the events. An outbox gets a new one at each Open.
	Name    string `json:"name"`
	Pending int64  `json:"pending"` // events that waited for their delivery at the time Reported
	// Until is the time up to which everything has been delivered, by the clock of the outbox's machine.
	Until time.Time `json:"until"`
	// Reported is when the outbox has last written here. One that is connected does so at least each minute.
	Reported time.Time `json:"reported"`
}

// List returns the outboxes whose events are in a cluster, ordered by prefix. Those that have been silent for long are there
// too: the reader decides for which ones to wait. With prefixes, only outboxes below one of them are listed, which needs no
// right to read other keys.
func List(ctx context.Context, db *skiff.DB, prefixes ...[]byte) (all []Info, err error) {
	if len(prefixes) == 0 {
		prefixes = [][]byte{nil}
	}
	for _, prefix := range prefixes {
		it := db.Extension(extension).WithContext(ctx).NewIterator(util.BytesPrefix(prefix), nil)
		for it.Next() {
			var p position
			key := it.Key()
			name := len(key) - partLength
			if name < 1 || key[name-1] != separator[0] || json.Unmarshal(it.Value(), &p) != nil {
				continue // whoever may write there can have written something else
			}
			if !p.Done {
				all = append(all, Info{slices.Clone(key[:name-1]), string(key[name:]), p.Pending, p.Until, p.Reported})
			}
		}
		it.Release()
		if err := it.Error(); err != nil {
			return nil, err
		}
	}
	return all, nil
}
