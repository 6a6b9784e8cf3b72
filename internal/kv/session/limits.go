package session

import (
	"fmt"

	"github.com/skiffdb/skiff/internal/base/problem"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/indexing"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// Limits are the maximum sizes of a write in bytes, as package skiff documents them. The DB handle
// checks them, and the node that serves a client checks them again.
type Limits struct {
	Key, Value, Batch, Reads int // MaxKeySize, MaxValueSize, MaxBatchSize and MaxReadSet
}

// LimitsRequest asks a node for its [Limits], and optionally about the indexes of a range. A node of
// 0.20.0 ignores it, and replies as if there were no indexes.
type LimitsRequest struct {
	Keys    *util.Range // internal keys; nil asks only for the limits
	Entries int         // see LimitsReply.End; 0 asks for LimitsReply.Indexes instead
}

// LimitsReply answers a [LimitsRequest]. It says nothing about a range that the caller may not read.
type LimitsReply struct {
	Limits `msgpack:",inline"`

	// End is where a deletion of the range must end, if it may remove only Entries entries of indexes.
	// It is nil if the whole range has no more.
	End []byte `msgpack:",omitempty"`
	// Indexes are those of the range that the caller may read.
	Indexes []indexing.Index `msgpack:",omitempty"`
}

// opOverhead is an upper bound for what the encoding adds to a key and a value.
const opOverhead = 16

// The owner of a prefix, such as a mirror, writes copies of other writes, with longer keys and a
// record of its position. The owner gets higher limits, so that the copy of any valid write fits.
const (
	ownerKeyExtra      = 1 << 10 // bytes added to Limits.Key
	ownerBatchDivisor  = 8       // Limits.Batch grows by 1/8
	maxUncountedPrefix = 64      // prefix bytes per key that Limits.Batch does not count
)

// ForOwner returns the higher limits for a write by the owner of a key prefix, such as a mirror. An
// owner copies other writes, with longer keys, and the copy of any valid write must fit.
func (l Limits) ForOwner() Limits {
	l.Key += ownerKeyExtra
	l.Batch += l.Batch / ownerBatchDivisor
	return l
}

// ownerAllowance reports whether the write is made by the owner of a prefix, such as a mirror. An
// owner's write has a condition on the prefix's record in keyspace.Owners. uncountedBytes is the
// number of leading bytes of each key that do not count towards Limits.Batch.
func ownerAllowance(conditions []command.Condition) (uncountedBytes int, byOwner bool) {
	for _, c := range conditions {
		if keyspace.Owners.Has(c.Key) {
			prefix := keyspace.Owners.Key(c.Key)
			uncountedBytes = max(uncountedBytes, min(len(prefix), maxUncountedPrefix))
			byOwner = true
		}
	}
	return uncountedBytes, byOwner
}

// MaxOpsSize returns a size above which operations cannot fit into a write with these conditions. It
// applies to the [Size] of the operations alone, which counts their whole keys.
func (l Limits) MaxOpsSize(conditions []command.Condition) int {
	uncountedBytes, byOwner := ownerAllowance(conditions)
	if !byOwner {
		return l.Batch
	}

	batch := l.ForOwner().Batch
	maxOps := batch / opOverhead
	return batch + maxOps*uncountedBytes
}

// Check returns an error if a write exceeds the limits. The error names each limit that the write
// exceeds. The owner of a key prefix, such as a mirror, gets higher limits.
func (l Limits) Check(w command.Write) error {
	if _, byOwner := ownerAllowance(w.Conditions); byOwner {
		l = l.ForOwner()
	}

	var largestKey, largestValue int
	for _, op := range w.Ops {
		size := keySize(op)
		if indexing.Space.Has(op.Key) { // any valid row can be indexed, and its entries deleted
			size -= indexing.MaxOverhead
		}
		largestKey = max(largestKey, size)
		largestValue = max(largestValue, valueSize(op))
	}

	var exceeded error
	if largestKey > l.Key {
		exceeded = AddExcess(exceeded, problem.MaxKeySize, "key of %d bytes, the limit is %d", largestKey, l.Key)
	}
	if largestValue > l.Value {
		exceeded = AddExcess(exceeded, problem.MaxValueSize,
			"value of %d bytes, the limit is %d", largestValue, l.Value)
	}
	if ReadCost(w.Conditions) > l.Reads {
		exceeded = AddExcess(exceeded, problem.MaxReadSet, readSetExcess, l.Reads)
	}
	if total := Size(w); total > l.Batch {
		exceeded = AddExcess(exceeded, problem.MaxBatchSize, "batch of %d bytes, the limit is %d", total, l.Batch)
	}
	if exceeded != nil {
		return exceeded
	}

	return checkNoDuplicateValueConditions(w.Conditions)
}

// Size returns how many bytes of a write count towards Limits.Batch. If the writer owns a key
// prefix, as a mirror does, the first bytes of that prefix are not counted in the keys of
// operations.
func Size(w command.Write) (total int) {
	uncountedBytes, _ := ownerAllowance(w.Conditions)
	for _, op := range w.Ops {
		total += max(keySize(op)-uncountedBytes, 0) + valueSize(op) + opOverhead
	}

	conditions, _ := command.WithoutExpiryCheck(w.Conditions) // not the caller's own
	for _, c := range conditions {
		total += len(c.Key) + len(c.Value) + len(c.Limit) + 2*opOverhead
	}
	return total
}

// keySize returns how many bytes of an operation count towards Limits.Key. For the record that
// attaches a key to a lease, only the attached key counts.
func keySize(op command.Op) int {
	key := op.Key
	if attached, ok := keyspace.Attached(key); ok {
		key = attached
	}
	// The key space prefix of a user key is free. Other key spaces pay for their longer prefixes.
	size := len(key) - len(keyspace.Users)
	if op.Kind == command.OpAppend {
		size += command.SuffixLen // the suffix that the state machine generates
	}
	return size
}

// valueSize returns how many bytes of an operation count towards Limits.Value. The expiry in an
// attachment fits into opOverhead.
func valueSize(op command.Op) int {
	if _, isAttachment := keyspace.Attached(op.Key); isAttachment && len(op.Value) == command.ExpirySize {
		return 0
	}
	return len(op.Value)
}

// checkNoDuplicateValueConditions returns an error if there are two conditions on the value of one
// key, which the state machine would read twice.
func checkNoDuplicateValueConditions(conditions []command.Condition) error {
	compared := map[string]bool{}
	for _, c := range conditions {
		if c.Kind != command.CondValue {
			continue
		}
		if compared[string(c.Key)] {
			return fmt.Errorf("two conditions on the value of key %s", keyspace.Describe(c.Key))
		}
		compared[string(c.Key)] = true
	}
	return nil
}

// CheckAll checks the writes of one command. If there are several writes, the bytes that their
// conditions read ([CheckCost]) must not exceed MaxGroupReads. A Writer never batches more than
// that.
func (l Limits) CheckAll(writes []command.Write) error {
	reads := 0
	for _, w := range writes {
		if err := l.Check(w); err != nil {
			return err
		}
		reads += CheckCost(w.Conditions)
	}
	if len(writes) > 1 && reads > MaxGroupReads {
		return fmt.Errorf("the conditions of these writes read %d bytes in total, the limit is %d",
			reads, MaxGroupReads)
	}
	return nil
}

// AddExcess adds an exceeded limit to the error for earlier ones, which may be nil. limit is a
// problem's code, such as [problem.MaxKeySize].
func AddExcess(earlier error, limit, format string, args ...any) error {
	err := problem.Mark(limit, fmt.Errorf("%s (%s)", fmt.Sprintf(format, args...), limit))
	if earlier != nil {
		return fmt.Errorf("%w; %w", earlier, err)
	}
	return err
}

const readSetExcess = "the read set exceeds the limit of %d bytes"

// ReadSetError is the error for a read set that exceeds l.Reads.
func (l Limits) ReadSetError() error {
	return AddExcess(nil, problem.MaxReadSet, readSetExcess, l.Reads)
}

// WriteSetError is the error for a transaction whose writes exceed l.Batch.
func (l Limits) WriteSetError() error {
	return AddExcess(nil, problem.MaxBatchSize, "the transaction's writes exceed the limit of %d bytes", l.Batch)
}
