// Package lease grants, renews, revokes and expires leases. The leader tracks the keep-alives in
// memory, and measures expiry on its own monotonic clock.
//
// The replicated state holds one record per lease, and one attachment per key that is attached to a
// lease (see package keyspace). A writer attaches a key in the same write that sets the key, on the
// condition that the lease's record exists. When a lease is revoked or expires, each attached key
// is deleted if the header of its value still names the lease. A key without such a label (see
// label.go) is deleted if it still has the version that was attached.
//
// The record stores the TTL, the remaining time and the [Kind]. For a lease that is not renewed, the
// leader periodically writes the remaining time to the record (a checkpoint, as in etcd), so that
// leader changes do not extend the lease forever.
//
// Invariants:
//   - A leader takes over the leases by writing the keeper record. All its later lease writes are
//     conditional on the version of that record. This fences off the writes of earlier leaders.
//   - A new leader gives each lease the remaining time in its record, counted from after the
//     takeover. From a shared lease it subtracts the cluster's downtime; see downtime.go.
//   - A renewal is acknowledged only when two things hold. The leader has confirmed, after the
//     renewal arrived, that it is the leader and the keeper. And the record shows the full TTL as
//     the remaining time. Neither counts as true while a write for the lease is in flight.
package lease

import (
	"errors"
	"time"

	"github.com/skiffdb/skiff/internal/statemachine/access"
)

// ErrNotKeeper means that this node no longer manages the leases. The request may be retried at the
// new leader.
var ErrNotKeeper = errors.New("another leader has taken over the leases")

const (
	// MaxLeases limits the number of leases in a cluster. The leader keeps all of them in memory.
	MaxLeases = 1 << 18
	// extraShortLeases is the additional capacity for leases with a TTL of at most shortTTL, which
	// locks typically use. Longer leases, which most expiring keys use, cannot exhaust it.
	extraShortLeases = 1 << 16
	shortTTL         = time.Minute
	// MaxTTL is the longest TTL of a lease.
	MaxTTL = 100 * 365 * 24 * time.Hour
)

// Op is the operation of a request. The numbers are part of the wire protocol.
type Op uint8

const (
	Grant      Op = 1 // creates a lease with the given TTL
	Renew      Op = 2 // resets the remaining time to the TTL (keep-alive)
	TimeToLive Op = 3 // returns the remaining time
	Revoke     Op = 4 // deletes the lease and its keys
	List       Op = 5 // returns one page of the leases with IDs above ID
	Now        Op = 6 // returns the cluster's time
	Release    Op = 7 // deletes the lease, unless a key was ever attached to it
)

// Kind says how a lease is used. The numbers are part of the wire protocol, and of the record.
type Kind uint8

const (
	KindUnknown  Kind = 0 // the lease is from 0.19.0 or earlier
	KindExplicit Kind = 1 // the requester knows the ID, and may renew and revoke the lease
	KindShared   Kind = 2 // the lease belongs to a [Pool], so unrelated keys share it
)

// Request is a request to the leader.
type Request struct {
	Op  Op
	ID  uint64
	TTL time.Duration

	Kind Kind `msgpack:",omitempty"` // for Grant

	// If Name is set, Grant also appends Value under the prefix Name and attaches the new key to
	// the lease, in the same write and with the permissions of Caller. The requester chooses ID, so
	// that the request is idempotent.
	Name, Value []byte        `msgpack:",omitempty"`
	Caller      access.Caller `msgpack:",omitempty"`
	CheckFirst  bool          `msgpack:",omitempty"` // requests the key's [Position]
}

// Reply holds the lease that the request referred to, or the result of List.
type Reply struct {
	Lease  Lease
	Leases []Lease

	First       bool   `msgpack:",omitempty"` // see [Position]
	Head, Ahead []byte `msgpack:",omitempty"` // internal keys

	// Time is the cluster's time in microseconds since 1970, for Now and for the grant of a shared
	// lease. It is 0 if the leader does not know it.
	Time int64 `msgpack:",omitempty"`
}

// Lease is the status of a lease.
type Lease struct {
	ID        uint64
	TTL, Left time.Duration
	Key       []byte // internal key of the first attached key; set by List, and by Grant with a Name
	MoreKeys  bool   `msgpack:",omitempty"` // more keys are attached; set only by List
	Kind      Kind   `msgpack:",omitempty"`
}

// pageSize is the maximum number of leases in one reply to List.
const pageSize = 1000

// checkpointInterval returns how often the leader writes the remaining time of an unrenewed lease
// to its record. A leader change extends the lease by at most this interval.
func checkpointInterval(ttl time.Duration) time.Duration { return max(time.Minute, ttl/10) }

// firstCheckpoint is the delay of the first checkpoint after a grant, a renewal or a takeover. So
// every lease eventually expires, provided that each leader stays for this long.
const firstCheckpoint = 2 * maxRenewEvery

// maxRenewEvery limits RenewEvery, so that regular renewals arrive before the first checkpoint, and
// need no write.
const maxRenewEvery = 20 * time.Second

// RenewEvery returns how often the holder should renew a lease: several times per TTL, and before
// the leader has to write a checkpoint.
func RenewEvery(ttl time.Duration) time.Duration { return min(ttl/3, maxRenewEvery) }
