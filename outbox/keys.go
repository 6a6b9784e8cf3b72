package outbox

import (
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// timeFormat has a fixed width, so its lexical order is chronological.
const timeFormat = "2006-01-02T15:04:05.000000000Z"

// partNameLength is the length of a part's name: 65 random bits.
const partNameLength = 13

// newPartName returns a random name for a part, which is a run of events with its own delivery
// position. Each Open starts a part, so copies of an outbox's directory generate different keys.
func newPartName() string { return strings.ToLower(rand.Text())[:partNameLength] }

// eventKey returns the key of an event in the cluster: the prefix, the time, "-" and the part's
// name. That name is random, so events of different outboxes with equal times do not collide.
func eventKey(prefix []byte, at time.Time, part string) []byte {
	key := slices.Grow(slices.Clone(prefix), len(timeFormat)+1+len(part))
	return append(append(at.UTC().AppendFormat(key, timeFormat), '-'), part...)
}

// Between returns the key range of the events that were put at or after from, and before to, by all
// outboxes with the given prefix. Timestamps come from the clocks of the outboxes' machines.
func Between(prefix []byte, from, to time.Time) *util.Range {
	limit := func(t time.Time) []byte { return t.UTC().AppendFormat(slices.Clone(prefix), timeFormat) }
	return &util.Range{Start: limit(from), Limit: limit(to)}
}
