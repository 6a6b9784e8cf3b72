package link

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"maps"
)

// versionVector maps a cluster's id to a version, and stands for all its writes up to that (Parker
// et al., Detection of Mutual Inconsistency in Distributed Systems, 1983). It is immutable.
type versionVector map[string]uint64

func (v versionVector) with(siteID string, version uint64) versionVector {
	return v.union(versionVector{siteID: version})
}

func (v versionVector) union(other versionVector) versionVector {
	all := make(versionVector, len(v)+len(other))
	maps.Copy(all, v)
	for siteID, version := range other {
		all[siteID] = max(all[siteID], version)
	}
	return all
}

func (v versionVector) includes(other versionVector) bool {
	for siteID, version := range other {
		if v[siteID] < version {
			return false
		}
	}
	return true
}

// state is a key's value, or its deletion, with the record that describes it.
type state struct {
	record
	value    []byte // nil if deleted
	inferred bool   // a deletion that only the knowledge shows; see mergeInput
	original bool   // it was read from a cluster that has, or had, the id of its origin
}

// record is the stored metadata of a key or group. The record of a deletion is a tombstone.
type record struct {
	Writes  versionVector // the writes that this state is, or supersedes
	Time    int64         `json:",omitempty"` // of the write, in microseconds since 1970
	Deleted bool          `json:",omitempty"`
	Sum     []byte        `json:",omitempty"` // hash of the value

	lifetime
	// MadePermanent is set if the value has won a conflict, and the loser has made the key permanent.
	// It has the loser's writes. A permanent lifetime has no Since that could tell the same.
	MadePermanent versionVector `json:",omitempty"`

	Expired bool `json:",omitempty"` // the deletion was the end of a TTL or lease
	// Released marks a copy that expires by itself, see ExpireCopies. That is local to a cluster, but
	// the tombstone of such an expiry has the mark everywhere.
	Released bool `json:",omitempty"`

	// Version and Gone are local to a cluster. The record describes the key as it was at Version,
	// so any later change is a user's. 0 means the record's own version: a link wrote value and
	// record together. Gone is the version of the latest deletion that a link made.
	Version uint64 `json:",omitempty"`
	Gone    uint64 `json:",omitempty"`
}

// noVersion is the Version of a record that describes no change in its own cluster. No key has it:
// the first log entry is the initial configuration. Stored placeholders have it too,
// which are a tombstone without writes, or a live record without a Sum that matches no value.
const noVersion = 1

func hashOf(value []byte) []byte {
	if value == nil {
		return nil
	}
	sum := sha256.Sum256(value)
	return sum[:16]
}

// describes reports whether r is still current for a key with this value and version. An absent
// key has a nil value and version 0.
func (r *record) describes(value []byte, version uint64) bool {
	return r.Deleted == (value == nil) && version <= r.Version && bytes.Equal(r.Sum, hashOf(value))
}

// afterWrite returns the state after a user's write in cluster siteID that follows r. Its version
// vector entry and its timestamp always increase, even if a clock or cluster was rolled back.
func (r *record) afterWrite(siteID string, value []byte, version uint64, timestamp int64) state {
	return state{
		value:   value,
		Writes:  r.Writes.with(siteID, max(version, r.Writes[siteID]+1)),
		Time:    max(timestamp, r.Time+1),
		Deleted: value == nil,
		Sum:     hashOf(value),
		Version: version,
		Gone:    r.Gone,
	}
}

func (r *record) sameValue(other *record) bool {
	return r.Deleted == other.Deleted && bytes.Equal(r.Sum, other.Sum)
}

// isLaterThan is the last-writer-wins order. It breaks ties in the same way in all clusters.
func (r *record) isLaterThan(other *record) bool {
	switch {
	case r.Time != other.Time:
		return r.Time > other.Time
	case r.Deleted != other.Deleted:
		return other.Deleted
	}
	return cmp.Or(bytes.Compare(r.Sum, other.Sum), r.compare(other.lifetime)) > 0
}

type order int

const (
	identical order = iota
	newer
	older
	concurrent
)

// includes reports whether r is other, or supersedes it. A state is never earlier than a value that it
// supersedes. If the vectors say so, a rollback has reused versions, and the two states conflict. A
// state can be earlier than a tombstone: a cluster that has removed one no longer knows its time.
func (r *record) includes(other *record) bool {
	return r.Writes.includes(other.Writes) && (other.Deleted || r.Time >= other.Time)
}

func compareRecords(a, b *record) order {
	aIncludesB, bIncludesA := a.includes(b), b.includes(a)
	switch {
	case aIncludesB && bIncludesA && a.Time == b.Time && a.sameValue(b) && (a.Deleted || a.lifetime == b.lifetime):
		return identical
	case aIncludesB && (!bIncludesA || a.isLaterThan(b)): // equal vectors: one conflict, resolved twice
		return newer
	case bIncludesA:
		return older
	}
	return concurrent
}
