package link

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
)

// writes says which writes to a key a state includes: of each site, all up to a version. It is a version vector
// (Parker et al., Detection of Mutual Inconsistency in Distributed Systems, 1983). It is never changed in place.
type versionVector map[string]uint64

// with returns the writes with those of a site up to a version.
func (w versionVector) with(site string, version uint64) versionVector {
	return w.union(versionVector{site: version})
}

func (w versionVector) union(other versionVector) versionVector {
	all := make(versionVector, len(w)+len(other))
	maps.Copy(all, w)
	for site, version := range other {
		all[site] = max(all[site], version)
	}
	return all
}

// includes reports whether all of other are in w.
func (w versionVector) includes(other versionVector) bool {
	for site, version := range other {
		if w[site] < version {
			return false
		}
	}
	return true
}

// state is what a cluster has under a key, or that it was deleted.
type state struct {
	record
	value []byte // nil if deleted
}

// record is what is stored about a state. The first part is the same in all clusters that have the state.
type record struct {
	Writes  versionVector
	Time    int64  `json:",omitempty"` // microseconds since 1970; fixed by the cluster that made the write
	Deleted bool   `json:",omitempty"`
	Sum     []byte `json:",omitempty"` // of the value

	// The rest is about one cluster. Version is that of the value or deletion that the record describes, 0 if it is
	// the record's own: a link writes both together. After any other write, the record describes a version that
	// there is no more. Gone is the version of the latest deletion that a link has made. A placeholder
	// describes nothing: it has noVersion and no Sum, see site.reserve and site.expect.
	Version uint64 `json:",omitempty"`
	Gone    uint64 `json:",omitempty"`
}

// sumOf returns a hash of a value, nil for a deletion.
func hashOf(value []byte) []byte {
	if value == nil {
		return nil
	}
	sum := sha256.Sum256(value)
	return sum[:16]
}

func (r *record) encode() ([]byte, error) { return json.Marshal(r) }

func decodeRecord(b []byte) (r record, err error) {
	if err := json.Unmarshal(b, &r); err != nil {
		return r, fmt.Errorf("record of a link: %w", err)
	}
	return r, nil
}

// sameValue reports whether two records are of the same value, or both of deletions.
func (r *record) sameValue(other *record) bool {
	return r.Deleted == other.Deleted && bytes.Equal(r.Sum, other.Sum)
}

// later orders versions by time. All clusters have the same order, also for equal times.
func (r *record) later(other *record) bool {
	switch {
	case r.Time != other.Time:
		return r.Time > other.Time
	case r.Deleted != other.Deleted:
		return other.Deleted
	}
	return bytes.Compare(r.Sum, other.Sum) > 0
}

// relation says what two states know of each other.
type order int

const (
	identical  order = iota
	newer            // the first state includes the second one
	older            // the second state includes the first one
	concurrent       // neither includes the other one
)

func compareRecords(a, b *record) order {
	x, y := a.Writes.includes(b.Writes), b.Writes.includes(a.Writes)
	switch {
	case x && y && a.Time == b.Time && a.sameValue(b):
		return identical
	case x && y: // two verdicts about one conflict: all clusters pick the same
		if a.later(b) {
			return newer
		}
		return older
	case x:
		return newer
	case y:
		return older
	}
	return concurrent
}

// verdict returns a state that includes both, with the value, or the deletion, of the given one.
func supersede(a, b, chosen state) state {
	chosen.Writes = a.Writes.union(b.Writes)
	chosen.Time = max(a.Time, b.Time)
	return chosen
}
