package command

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"sort"

	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// A write says when its keys expire by operations on their attachments (keyspace.Attachment), and by
// one condition. Below [LevelExpiry], they are ordinary operations, and a condition that always
// holds. So a writer need not know the cluster's level, except for [KeepExpiry].
//
// [Write.Classify] decodes the operations, and [WithoutExpiryCheck] the condition.

// An expiry is 0 for a permanent key, a deadline in microseconds since 1970 by the cluster's clock,
// or one of these. The numbers are part of the format. A deadline is only information: the lease
// decides when the key is deleted.
const (
	ExpiryLeased  = -1 // the key was written under an explicit lease
	ExpiryUnknown = -2 // the key has a lease, and its writer has not said of which kind
	ExpiryKept    = -3 // only in a write and in the feed: as before the write
	ExpiryEnded   = -4 // only in the feed: the end of its lease has deleted the key
)

// ExpirySize is the size of an attachment's value, in bytes.
const ExpirySize = 8

// Lifetime is what a write says about the end of a key. The zero value makes the key permanent.
type Lifetime struct {
	Lease  uint64
	Expiry int64
}

// NeedsAttachment reports whether l names a lease that can exist, and so can delete the key.
func (l Lifetime) NeedsAttachment() bool { return l.Lease != 0 && l.Lease != SuspendedLease }

// Attach returns the operation that attaches the key of op to a lease. If op is a deletion, it
// deletes the attachment.
func Attach(op Op, l Lifetime) Op {
	attach := Op{Kind: op.Kind, Key: keyspace.Attachment(l.Lease, op.Key)}
	if op.Kind != OpDelete && l.Expiry != ExpiryUnknown {
		attach.Value = binary.BigEndian.AppendUint64(nil, uint64(l.Expiry))
	}
	return attach
}

// AttachedExpiry returns the expiry in the value of an attachment. Up to 0.19.0, the value is empty.
func AttachedExpiry(value []byte) int64 {
	if len(value) != ExpirySize {
		return ExpiryUnknown
	}
	if expiry := int64(binary.BigEndian.Uint64(value)); expiry > 0 || expiry == ExpiryLeased {
		return expiry
	}
	return ExpiryUnknown
}

// KeepExpiry returns the instruction that a put or an append keeps the lease and the expiry of its
// key. The write is rejected if the key does not exist.
func KeepExpiry(op Op) Op { return Op{Kind: op.Kind, Key: keyspace.Attachment(0, op.Key)} }

// DropExpiry returns the instruction that a key becomes permanent. It exempts the key from
// [ExpiryCheck].
func DropExpiry(key []byte) Op { return Op{Kind: OpDelete, Key: keyspace.Attachment(0, key)} }

// SuspendedLease is an ID that no lease has. A key whose lease does not exist has a suspended TTL:
// it reports its expiry, but nothing deletes it. The TTLs in a mirror's copy are suspended, because
// only the source decides when the keys expire.
const SuspendedLease = math.MaxUint64

// Release returns the instruction that ends the suspension of a key's TTL. The key gets the lifetime
// which later operations of the write name for it, or else becomes permanent. It keeps its value
// and its version. The instruction has no effect on a key without a suspended TTL, or with an owner.
func Release(key []byte) Op { return Op{Kind: OpDelete, Key: keyspace.Attachment(SuspendedLease, key)} }

// ExpiryCheck, as the last condition of a write, asks the state machine to reject the write if it
// would make a key permanent by omission: the key has a lease, a condition covers it, and the write
// puts it without a [Lifetime]. Every role may use the condition.
var ExpiryCheck = Condition{Kind: CondVersion, Key: keyspace.Lease(0)}

// WithoutExpiryCheck returns conditions without a final [ExpiryCheck], and whether they had one.
func WithoutExpiryCheck(conditions []Condition) (others []Condition, checks bool) {
	last := len(conditions) - 1
	if last < 0 || conditions[last].Kind != CondVersion || !bytes.Equal(conditions[last].Key, ExpiryCheck.Key) {
		return conditions, false
	}
	return conditions[:last], true
}

// Lifetimes returns the lifetimes that w names, by internal key. The last one of a key counts. The
// result is nil for an ordinary write.
func (w Write) Lifetimes() (byKey map[string]Lifetime) {
	for i := range w.Ops {
		op := &w.Ops[i]
		var l Lifetime
		instruction, key := w.Classify(op)
		switch instruction {
		case TTLNone:
			continue
		case TTLAttach, TTLSuspend, TTLLabel:
			l = Lifetime{Lease: keyspace.AttachedTo(op.Key), Expiry: AttachedExpiry(op.Value)}
		case TTLKeep:
			l.Expiry = ExpiryKept
		case TTLUnlabel:
			if op.Kind != OpDelete { // for a put of the key in the same write, it counts as TTLKeep
				l.Expiry = ExpiryKept
			}
		case TTLDetach, TTLDrop, TTLRelease: // the key is permanent
		}

		if byKey == nil {
			byKey = make(map[string]Lifetime, len(w.Ops)/2)
		}
		byKey[string(key)] = l
	}
	return byKey
}

// IsKeepers reports whether w ends with the fencing condition of the leader that manages the leases.
// The deletions of such a write are expiries. Only it can have [TTLLabel] and [TTLUnlabel].
func (w Write) IsKeepers() bool {
	return len(w.Conditions) > 0 && bytes.Equal(w.Conditions[len(w.Conditions)-1].Key, keyspace.LeaseKeeper)
}

// ReadSet holds the keys that a write has read and found: those that a condition names, or has in its
// range. It leaves out keys that must be absent, since they have no lease.
type ReadSet struct {
	few    []Condition
	sorted []keySpan // replaces few for many conditions
}

// keySpan holds the key start, and the keys in [start, limit).
type keySpan struct{ start, limit []byte }

func (s keySpan) has(key []byte) bool {
	order := bytes.Compare(s.start, key)
	return order == 0 || order < 0 && bytes.Compare(key, s.limit) < 0
}

// spanOf returns the keys that may exist if a condition holds, unless there are none.
func spanOf(c Condition) (s keySpan, ok bool) {
	absent := c.Kind == CondVersion && c.Version == 0
	emptyRange := c.Kind == CondRange && bytes.Compare(c.Key, c.Limit) >= 0
	return keySpan{c.Key, c.Limit}, !absent && !emptyRange
}

// NewReadSet returns the read set of conditions. For a few conditions, it does not allocate.
func NewReadSet(conditions []Condition) ReadSet {
	const few = 8
	if len(conditions) <= few {
		return ReadSet{few: conditions}
	}

	spans := make([]keySpan, 0, len(conditions))
	for _, c := range conditions {
		if s, ok := spanOf(c); ok {
			spans = append(spans, s)
		}
	}
	slices.SortFunc(spans, func(a, b keySpan) int { return bytes.Compare(a.start, b.start) })

	// Spans can overlap. Each takes the greatest limit so far, so that one lookup decides.
	for i := 1; i < len(spans); i++ {
		if bytes.Compare(spans[i].limit, spans[i-1].limit) < 0 {
			spans[i].limit = spans[i-1].limit
		}
	}
	return ReadSet{sorted: spans}
}

// Rewrites reports whether op puts a key of the set.
func (r ReadSet) Rewrites(op Op) bool {
	if op.Kind != OpPut {
		return false
	}
	for _, c := range r.few {
		if s, ok := spanOf(c); ok && s.has(op.Key) {
			return true
		}
	}

	after := sort.Search(len(r.sorted), func(i int) bool { return bytes.Compare(r.sorted[i].start, op.Key) > 0 })
	return after > 0 && r.sorted[after-1].has(op.Key)
}
