// Package lease tracks keep-alives at the leader, and expires leases. The leader does that, by its
// own monotonic clock.
//
// The state has a record for each lease, and a key for each name that a lease is attached to, see package keyspace. Writers
// attach names in the same write that sets them, on the condition that the lease's record exists. The end of a lease deletes the
// names that still have the version which was attached.
//
// Invariants:
//
//   - A leader that begins to decide writes a record of its own, the keeper. Everything that it writes about leases later has the
//     condition that the keeper is still the same. So what an earlier leader has decided has no effect any more.
//   - A new leader lets each lease live for as long as its record says, counted from after it has become the keeper.
//   - A renewal is confirmed after this leader has proved, since the renewal arrived, that it leads and is the keeper, and when the
//     record says that the lease has its whole time left. Neither holds while a write about the lease is going on.
package lease

import (
	"errors"
	"time"

	"github.com/skiffdb/skiff/internal/statemachine/access"
)

// ErrNotKeeper means that this node does not decide about leases any more. The request may be repeated at the next leader.
var ErrNotKeeper = errors.New("another leader has taken over the leases")

const (
	// MaxLeases bounds the leases of a cluster, which its leader has in memory.
	MaxLeases = 1 << 18
	// moreShort is how many more there can be of at most short, such as those of locks. Longer ones, as most keys that expire have, do not take their places.
	moreShort = 1 << 16
	short     = time.Minute
	// MaxTTL bounds the time of a lease.
	MaxTTL = 100 * 365 * 24 * time.Hour
)

// Op is what a request asks for. The numbers are part of the protocol.
type Op uint8

const (
	Grant Op = 1 // begins a lease of TTL
	Renew Op = 2 // makes it last for its whole time again
	Look  Op = 3 // returns what is left of it
	End   Op = 4 // ends it, and deletes its keys
	List  Op = 5 // returns leases with an id above ID
)

// Request is a request to the leader.
type Request struct {
	Op  Op
	ID  uint64
	TTL time.Duration

	// A Grant with a Name also appends Value to that under the lease, for the Caller and in the same write. The one who asks has chosen
	// ID, so the request can be repeated. Leaders before version 0.7.0 return a lease with another ID, and append nothing.
	Name, Value []byte        `msgpack:",omitempty"`
	Caller      access.Caller `msgpack:",omitempty"`
	CheckFirst  bool          `msgpack:",omitempty"` // requests Reply.First
}

// Reply has the lease that the request was about, or the list.
type Reply struct {
	Lease  Lease
	Leases []Lease
	First  bool `msgpack:",omitempty"` // see [WithFirstCheck]
}

// Lease is the status of a lease.
type Lease struct {
	ID        uint64
	TTL, Left time.Duration
	Key       []byte // the name of its first key; only in a list, and from a Grant with a Name
	MoreKeys  bool   `msgpack:",omitempty"` // Key is not the only one; only in a list
}

// pageSize is how many leases a list has at most.
const pageSize = 1000

// noteEvery returns how often the log gets a record of what is left of a lease that nobody renews. A new leader lets the lease live
// longer by at most that.
func noteEvery(ttl time.Duration) time.Duration { return max(time.Minute, ttl/10) }

// firstNote is when the log gets the first such record after a renewal, or from a new leader. So all leases end if each leader stays
// for that long.
const firstNote = 2 * maxRenewEvery

// maxRenewEvery bounds RenewEvery, so that who renews a lease needs no write for it.
const maxRenewEvery = 20 * time.Second

// RenewEvery returns how often the holder of a lease should renew it: several times during the lease, and before the leader has to
// note in the log what is left.
func RenewEvery(ttl time.Duration) time.Duration { return min(ttl/3, maxRenewEvery) }
