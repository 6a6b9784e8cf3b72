package protocol

import (
	"fmt"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// ClusterView describes a cluster to a client. Every client requests it when connecting and
// periodically, so it must be much cheaper than statistics.
type ClusterView struct {
	ClusterID wire.ClusterID // zero while not known
	Leader    string         // empty if none is known
	Members   []string
	Waiting   string // why the node is not a member yet; empty for a member
	Node      string `msgpack:",omitempty"` // the node's own address, which may differ from the dialled address
	Level     uint64 `msgpack:",omitempty"` // the feature level of the node's state
	Term      uint64 `msgpack:",omitempty"` // the node's Raft term
}

// ScanRequest requests a page of pairs from one end of a range in a view.
type ScanRequest struct {
	View     uint64
	Range    util.Range // a nil Limit is open-ended
	Backward bool       // from the end of the range, in descending order
	MaxBytes int        // page size as ScanSize counts it; capped at MaxScanBytes
	// KeysOnly omits the values. They still count towards MaxBytes, which bounds the node's reads.
	KeysOnly bool
	// MaxPairs also ends the page, unless it is 0.
	MaxPairs int `msgpack:",omitempty"`
}

// ScanReply holds the pairs in iteration order. [ScanWriter] encodes it, and [DecodeScan] decodes
// it.
type ScanReply struct {
	Pairs []Pair
	// End means that the range has no further pairs. Nodes set it only for KeysOnly. Otherwise the
	// client can tell by the page's size.
	End bool `msgpack:",omitempty"`

	Expiries Numbers `msgpack:",omitempty"` // of the first pairs; the others have none
}

// Pair is a key with its value and version.
type Pair struct {
	_msgpack struct{} `msgpack:",as_array"` //nolint:unused // read by msgpack

	Key, Value []byte
	Version    uint64
	Expiry     int64 `msgpack:"-"` // from ScanReply.Expiries
}

// HashRequest requests a hash of the first pairs of a range in a view, see package rangehash.
type HashRequest struct {
	View  uint64
	Range util.Range // of internal keys, see package keyspace
	Trim  int        // number of leading bytes of each key that are not hashed
	Size  int64      // bytes of keys and values after which to stop; capped at MaxHashBytes
}

// MaxHashBytes bounds the time that a HashRequest takes.
const MaxHashBytes = 8 << 20

// MaxScanBytes is the maximum size of a page, even if the client requests more. The last pair may
// exceed it.
const MaxScanBytes = 1 << 20

// ScanSize returns how many bytes a pair counts towards a page. Nodes stop before the end of the
// range only when the page has reached the requested size, or MaxPairs. A smaller page therefore
// tells the client that there are no more pairs.
func ScanSize(key, value []byte) int { return len(key) + len(value) + 16 }

// HistoryRequest asks another member for the changes in some ranges of internal keys, from the log
// index From onwards.
type HistoryRequest struct {
	From   uint64
	Ranges []util.Range
	// OnlyHash requests nothing but HistoryReply.Before, the hash of the last write before From.
	OnlyHash bool
}

// HistoryReply holds the changes before the index Next. If Next equals the requested index, the
// node no longer has that entry, and Oldest is the first index of its log.
type HistoryReply struct {
	Commits      []feed.Commit
	Next, Oldest uint64
	Hashes       []uint64 // of the commits
	Before       uint64   // hash of the last write before the requested index, 0 if it is not known
	Expiries     []uint64 `msgpack:",omitempty"` // see [feed.Expiries]
}

// WatchRequest requests the next changes in some ranges of internal keys. The node keeps the watch
// open for the next request, under an ID that the client chooses.
type WatchRequest struct {
	ID     uint64
	Ranges []util.Range
	// After is the log index up to which the client has all changes. If Now is set, the watch
	// starts after the latest entry instead, and the reply contains that index.
	After uint64
	Now   bool
	// Hash identifies the last write up to After, see [feed.Position].
	Hash uint64
	// Begin is set in the first request, to which the node replies without waiting for changes.
	Begin bool
	// Progress is the interval of progress notifications.
	Progress time.Duration
	Previous bool // include previous values
}

// Bounds of the ranges of a watch.
const (
	maxWatchRanges = 64
	maxWatchBytes  = 1 << 20 // total size of all start and limit keys
)

// RangesSize returns the total size of the ranges' start and limit keys, in bytes.
func RangesSize(ranges []util.Range) (n int) {
	for _, r := range ranges {
		n += len(r.Start) + len(r.Limit)
	}
	return n
}

// CheckRanges returns ErrRejected if a watch's ranges are too many or too large.
func CheckRanges(ranges []util.Range) error {
	size := RangesSize(ranges)
	if len(ranges) > maxWatchRanges || size > maxWatchBytes {
		return fmt.Errorf("%w: a watch of %d ranges with %d bytes; the limit is %d ranges with %d bytes",
			errs.ErrRejected, len(ranges), size, maxWatchRanges, maxWatchBytes)
	}
	return nil
}

// WatchReply holds the changes up to Index. A reply without commits is a progress notification.
// Stale means that the node cannot confirm that Index is recent.
type WatchReply struct {
	Commits []feed.Commit
	Index   uint64
	Stale   bool
	// Hashes holds the hash of each commit, or the hash for Index if there are no commits.
	Hashes []uint64
	// Shared means that the client may request the next changes with MethodPoll.
	Shared bool `msgpack:",omitempty"`

	Expiries []uint64 `msgpack:",omitempty"` // see [feed.Expiries]
}

// Position returns the point from which a watch resumes after this reply: the log index up to which
// the reply contains all changes, and the last hash in the reply.
func (r *WatchReply) Position() feed.Position {
	p := feed.Position{Index: r.Index}
	if n := len(r.Hashes); n > 0 {
		p.Hash = r.Hashes[n-1]
	}
	return p
}

// MaxViews is the maximum number of open views per connection.
const MaxViews = 1024
