package protocol

import (
	"fmt"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// ClusterView is what a client needs to know about a cluster. All clients ask for it when they
// connect and regularly, so it has to be cheap, unlike statistics.
type ClusterView struct {
	ClusterID wire.ClusterID // zero while not known
	Leader    string         // empty if none is known
	Members   []string
	Waiting   string // why the node is not a member yet; empty for a member
	Node      string `msgpack:",omitempty"` // the node's own address, which can be another one than the client has dialled
}

// ScanRequest requests the pairs from one end of a range in a view.
type ScanRequest struct {
	View     uint64
	Range    util.Range // a nil Limit is open-ended
	Backward bool       // from the end of the range, in descending order
	MaxBytes int
	// KeysOnly leaves values out. They count towards MaxBytes nevertheless, which bounds what the node reads. Older nodes
	// send them.
	KeysOnly bool
}

// ScanReply has the pairs in the order of the iteration. [ScanWriter] writes it, and [DecodeScan] reads it.
type ScanReply struct{ Pairs []Pair }

// Pair is a key with its value and version.
type Pair struct {
	_msgpack struct{} `msgpack:",as_array"` //nolint:unused // read by msgpack

	Key, Value []byte
	Version    uint64
}

// HashRequest requests a hash of the pairs from the beginning of a range in a view on, see package rangehash.
type HashRequest struct {
	View  uint64
	Range util.Range // of names
	Trim  int
	Size  int64 // at most MaxHashBytes count
}

// MaxHashBytes bounds the time that a HashRequest takes.
const MaxHashBytes = 8 << 20

// MaxScanBytes is the maximum size of a piece, also if the client requests more. One pair may
// exceed it.
const MaxScanBytes = 1 << 20

// ScanSize is what a pair counts in a piece. A node of any version ends a piece early only when its pairs count as much as
// the request allows, so clients know from a smaller one that there are no more pairs.
func ScanSize(key, value []byte) int { return len(key) + len(value) + 16 }

// HistoryRequest requests what log entries from an index on have changed in some ranges of names.
type HistoryRequest struct {
	From   uint64
	Ranges []util.Range
	// OnlyHash requests nothing but HistoryReply.Before. Members of earlier versions ignore it.
	OnlyHash bool
}

// HistoryReply has the changes before the entry at Next. If Next is the requested index, the node does
// not have the entry any more, and Oldest is the first one of its log.
type HistoryReply struct {
	Commits      []feed.Commit
	Next, Oldest uint64
	Hashes       []uint64 // of the commits
	Before       uint64   // hash of the last write before the requested index, 0 if it is not known
}

// WatchRequest requests the next changes in some ranges of names. The node keeps the watch under an id
// that the client has chosen, for the next request.
type WatchRequest struct {
	ID     uint64
	Ranges []util.Range
	// After is the log index up to which the client has everything. With Now the watch begins after the
	// latest entry instead. The reply has the index.
	After uint64
	Now   bool
	// Hash is that of the last write up to After, see [feed.Place].
	Hash uint64
	// Begin is set in the first request. The node answers at once.
	Begin bool
	// Progress is the time without changes after which the node answers, unless the client asks with MethodMarks.
	Progress time.Duration
	Previous bool // with previous values
	Marks    bool // the client asks with MethodMarks; nodes before version 0.7.0 do not know it
}

// MarksRequest asks for progress marks of watches whose requests wait at the node.
type MarksRequest struct{ IDs []uint64 }

// MarksReply has a state for each watch of the request.
type MarksReply struct {
	// Index is that of an entry with everything that was acknowledged before the request, and Hash that of the last write
	// up to it. Stale means that the node cannot prove that there is nothing later; then there are no states.
	Index, Hash uint64
	Stale       bool
	States      []byte
}

// States of a watch in a MarksReply.
const (
	WatchBehind  byte = iota // changes are on the way, or the node does not know yet
	WatchCurrent             // there were no changes up to Index
	WatchEnded               // the client has to begin it again, which returns the error if there is one
)

// Bounds of the ranges of a watch.
const (
	maxWatchRanges = 64
	maxWatchBytes  = 1 << 20 // of all ends of ranges
)

// RangesSize returns how many bytes the names of ranges have.
func RangesSize(ranges []util.Range) (n int) {
	for _, r := range ranges {
		n += len(r.Start) + len(r.Limit)
	}
	return n
}

// CheckRanges returns an error if a watch has too many ranges.
func CheckRanges(ranges []util.Range) error {
	size := RangesSize(ranges)
	if len(ranges) > maxWatchRanges || size > maxWatchBytes {
		return fmt.Errorf("%w: a watch of %d ranges with %d bytes; there can be %d with %d", errs.ErrRejected, len(ranges), size, maxWatchRanges, maxWatchBytes)
	}
	return nil
}

// WatchReply has the changes up to the entry at Index. It has none if there were none for a while, or
// if the node cannot prove that Index is recent.
type WatchReply struct {
	Commits []feed.Commit
	Index   uint64
	Stale   bool
	// Hashes are those of the commits, or the one for Index if there are none. Nodes of earlier versions
	// send none.
	Hashes []uint64
	// Shared means that the client may request the next changes with MethodPoll. Nodes up to
	// version 0.8.0 never set it.
	Shared bool `msgpack:",omitempty"`
}

// Place returns the place up to which the reply has the changes.
func (r *WatchReply) Place() feed.Place {
	p := feed.Place{Index: r.Index}
	if n := len(r.Hashes); n > 0 {
		p.Hash = r.Hashes[n-1]
	}
	return p
}

// MaxViews is the maximum number of open views per connection.
const MaxViews = 1024
