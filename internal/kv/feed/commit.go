package feed

import (
	"slices"
	"sync"

	"github.com/syndtr/goleveldb/leveldb/util"
)

// Commit holds the changes of one log entry. It is shared between watchers and immutable.
type Commit struct {
	_msgpack struct{} `msgpack:",as_array"` //nolint:unused // read by msgpack

	Index   uint64
	Time    int64 // microseconds since 1970, 0 if not known
	Changes []Change
	// Previous means that the changes include the previous values, for the keys for which the state
	// store retains them.
	Previous bool

	// Hash is the entry's hash. In a commit without changes, it is the hash of the last write up to
	// Index, see [Position]. It is sent separately, because a struct encoded as an array cannot
	// gain fields.
	Hash uint64 `msgpack:"-"`
}

// Position is the point in the history after the entry at Index. Hash identifies the last write up
// to that entry. It distinguishes histories of equal length, for example after a cluster was rolled
// back and accepted other writes. Hash is 0 if it is unknown, and while some members run a version
// that cannot read it.
type Position struct{ Index, Hash uint64 }

// Position returns the point from which a watch resumes after this commit.
func (c *Commit) Position() Position { return Position{c.Index, c.Hash} }

// SetHashes fills in Commit.Hash, which is transmitted separately from the commits.
func SetHashes(commits []Commit, hashes []uint64) {
	for i := range min(len(commits), len(hashes)) {
		commits[i].Hash = hashes[i]
	}
}

// Change is a write to one key.
type Change struct {
	_msgpack struct{} `msgpack:",as_array"` //nolint:unused // read by msgpack

	Name    []byte // the internal key, with the prefix of its key space; see package keyspace
	Value   []byte
	Deleted bool

	Previous        []byte // the previous value; nil if it was too large
	PreviousVersion uint64 // 0: the key did not exist

	Expiry int64 `msgpack:"-"` // see command.ExpiryLeased; sent separately, like Commit.Hash

	deferred *deferredValue // replaces Value until [Commit.Resolved]
}

// deferredValue is a value that is costly to produce. All copies of its change share it.
type deferredValue struct {
	size int
	get  func() ([]byte, error)
}

// Defer replaces the change's value by one of size bytes that get returns, such as the plain form of
// a compressed value. get is called at most once, and only if a watcher receives the change.
func (ch *Change) Defer(size int, get func() ([]byte, error)) {
	ch.Value, ch.deferred = nil, &deferredValue{size: size, get: sync.OnceValues(get)}
}

// Resolved returns a commit in which each change has its value; see [Change.Defer].
func (c Commit) Resolved() (Commit, error) {
	if !slices.ContainsFunc(c.Changes, func(ch Change) bool { return ch.deferred != nil }) {
		return c, nil
	}

	c.Changes = slices.Clone(c.Changes) // other watchers share them
	for i, ch := range c.Changes {
		if ch.deferred == nil {
			continue
		}
		value, err := ch.deferred.get()
		if err != nil {
			return Commit{}, err
		}
		c.Changes[i].Value, c.Changes[i].deferred = value, nil
	}
	return c, nil
}

// Expiries returns Change.Expiry of all changes, in order and without the zeros at the end.
func Expiries(commits []Commit) (all []uint64) {
	position := 0
	for _, c := range commits {
		for _, ch := range c.Changes {
			if ch.Expiry != 0 {
				all = append(all, make([]uint64, position-len(all))...)
				all = append(all, uint64(ch.Expiry))
			}
			position++
		}
	}
	return all
}

// SetExpiries is the inverse of Expiries.
func SetExpiries(commits []Commit, all []uint64) {
	for _, c := range commits {
		for i := 0; i < len(c.Changes) && len(all) > 0; i++ {
			c.Changes[i].Expiry, all = int64(all[0]), all[1:]
		}
	}
}

// Size returns the approximate memory use of a commit, in bytes. Deferred values count in full.
func (c *Commit) Size() (n int) {
	const changeOverhead = 128
	for _, ch := range c.Changes {
		n += len(ch.Name) + len(ch.Value) + len(ch.Previous) + changeOverhead
		if ch.deferred != nil {
			n += ch.deferred.size
		}
	}
	return n
}

// Part returns a commit with only the changes in the ranges. It may have no changes.
func (c *Commit) Part(ranges []util.Range) Commit {
	isOutside := func(ch Change) bool { return !containsAny(ranges, ch.Name) }
	if !slices.ContainsFunc(c.Changes, isOutside) {
		return *c // all changes are in the ranges, so share the slice
	}
	part := Commit{Index: c.Index, Time: c.Time, Previous: c.Previous, Hash: c.Hash}
	for _, ch := range c.Changes {
		if containsAny(ranges, ch.Name) {
			part.Changes = append(part.Changes, ch)
		}
	}
	return part
}
