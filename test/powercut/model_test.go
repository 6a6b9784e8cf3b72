package powercut

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/payload"
)

// Each writer makes one write at a time, and numbers them from 1. The content of a write follows
// from the writer and the number, so a count per writer describes the whole expected state.

const writers = 4

// counts is the number of writes of each writer.
type counts [writers]uint64

// checkCount returns an error unless a writer has all its acknowledged writes, and at most the one
// that was in flight.
func checkCount(writer int, found, acknowledged uint64) error {
	switch {
	case found < acknowledged:
		return fmt.Errorf("writer %d has lost writes: found %d, acknowledged %d", writer, found, acknowledged)
	case found > acknowledged+1:
		return fmt.Errorf("writer %d has writes that it never made: found %d, acknowledged %d", writer, found, acknowledged)
	}
	return nil
}

// change is a put or a deletion.
type change struct {
	key  string
	size int // of the value; negative for a deletion
	seed uint64
}

// changesOf returns the changes of a write. Most values are within a sector or two, and a few span
// hundreds of blocks.
func changesOf(writer int, number uint64) (changes []change) {
	r := rand.New(rand.NewPCG(uint64(writer), number))
	for range 1 + r.IntN(6) {
		c := change{key: fmt.Sprintf("%d/%03d", writer, r.IntN(120)), seed: r.Uint64()}
		switch kind := r.IntN(200); {
		case kind < 40:
			c.size = -1
		case kind < 41:
			c.size = 200<<10 + r.IntN(1<<20)
		case kind < 65:
			c.size = r.IntN(40 << 10)
		default:
			c.size = r.IntN(600)
		}
		changes = append(changes, c)
	}
	return changes
}

func (c change) value() []byte { return payload.Any(c.seed, c.size) }

func countKey(writer int) []byte { return fmt.Append(nil, "count/", writer) }

// writeBatch makes a write as one batch, which also stores its number.
func writeBatch(db *skiff.DB, writer int, number uint64) error {
	batch := new(leveldb.Batch)
	for _, c := range changesOf(writer, number) {
		if c.size < 0 {
			batch.Delete([]byte(c.key))
		} else {
			batch.Put([]byte(c.key), c.value())
		}
	}
	batch.Put(countKey(writer), fmt.Append(nil, number))
	return db.Write(batch, nil)
}

// countBatches returns how many batches of a writer db has. It returns an error unless the writer's
// keys are exactly the result of those batches.
func countBatches(db *skiff.DB, writer int) (count uint64, err error) {
	text, err := db.Get(countKey(writer), nil)
	if err == nil {
		count, err = strconv.ParseUint(string(text), 10, 64)
	}
	if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
		return 0, err
	}

	want := map[string]change{}
	for number := range count {
		for _, c := range changesOf(writer, number+1) {
			if c.size < 0 {
				delete(want, c.key)
			} else {
				want[c.key] = c
			}
		}
	}

	it := db.NewIterator(util.BytesPrefix(fmt.Append(nil, writer, "/")), nil)
	defer it.Release()
	for it.Next() {
		c, expected := want[string(it.Key())]
		if !expected || !bytes.Equal(it.Value(), c.value()) {
			return 0, fmt.Errorf("key %s is wrong after write %d", it.Key(), count)
		}
		delete(want, c.key)
	}
	if it.Error() == nil && len(want) > 0 {
		return 0, fmt.Errorf("writer %d lacks %d keys after write %d", writer, len(want), count)
	}
	return count, it.Error()
}

const eventPrefix = "events/"

// eventOf returns a write as an event for an outbox. Its first byte is the writer.
func eventOf(writer int, number uint64) []byte {
	c := changesOf(writer, number)[0]
	c.size = min(max(c.size, 0), 100<<10)
	return append(binary.BigEndian.AppendUint64([]byte{byte(writer)}, number), c.value()...)
}

// countEvents returns how many events of a writer db has. It returns an error unless each is there
// once, intact and in order.
func countEvents(db *skiff.DB, writer int) (count uint64, err error) {
	it := db.NewIterator(util.BytesPrefix([]byte(eventPrefix)), nil)
	defer it.Release()
	for it.Next() {
		if !bytes.HasPrefix(it.Value(), []byte{byte(writer)}) {
			continue
		}
		if count++; !bytes.Equal(it.Value(), eventOf(writer, count)) {
			return 0, fmt.Errorf("key %s is not event %d of writer %d", it.Key(), count, writer)
		}
	}
	return count, it.Error()
}
