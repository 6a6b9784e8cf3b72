package session

import (
	"errors"
	"fmt"
	"slices"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// A group takes the writes that are waiting when it is formed, up to these limits. A single write
// may exceed them.
const (
	// maxGroupBytes limits the encoded writes of a group. It is small because raft batches by entry
	// count, not by bytes: a lagging follower gets 64 entries per request by default, and they must
	// arrive within one request timeout.
	maxGroupBytes = 256 << 10
	// MaxGroupReads limits the total [CheckCost] of a group. The state machine applies nothing else
	// while it checks conditions.
	MaxGroupReads = 1 << 20
	// maxGroupConditions limits the number of conditions in a group.
	maxGroupConditions = 1 << 10
)

// Write is a write with its options, for [Writer.Write]. It is not safe for concurrent use.
type Write struct {
	command.Write
	encoded []byte // nil until encode is called, so that a refused write costs little
	access  bool   // encoded is a change of permissions, see NewAccessChange

	// Versioned is set if the caller uses the returned version. All writes in one log entry get the
	// same version, so a later write of the same keys must go into another entry.
	Versioned bool
	// Keep makes the cluster retain the result after the caller has received it, for as long as it
	// retains the result of a write with an unknown outcome. See [Receipt.Kept].
	Keep bool
	// Token is set if this write is a retry of an earlier write with an unknown outcome. It is the
	// retry token from that write's error.
	Token *Token
	// Background marks a low-priority write, which the leader delays in favor of other writes.
	// Background and normal writes must use separate Writers.
	Background bool
	// Shared, if not nil, tracks the write for callers that may leave without canceling it.
	Shared *Shared
}

// NewWrite returns w without options. The caller must not modify w while it uses the result.
func NewWrite(w command.Write) *Write { return &Write{Write: w} }

// NewAccessChange returns a write that changes permissions instead of keys.
func NewAccessChange(changes []access.Change) *Write {
	return &Write{encoded: access.EncodeChanges(changes), access: true}
}

// NotSent returns the error of w if cause has kept it from being sent. That says nothing about the
// earlier attempt of a write with a retry token.
func (w *Write) NotSent(cause error) error {
	switch {
	case w.Token != nil:
		return UnknownOutcome(*w.Token, fmt.Errorf("cannot send the write again: %w", cause))
	case errors.Is(cause, errs.ErrDenied):
		return cause
	}
	return errs.WithCause(errs.ErrNotApplied, cause)
}

// AccessChanges returns the encoded changes of permissions, if w comes from [NewAccessChange].
func (w *Write) AccessChanges() (encoded []byte, ok bool) {
	if !w.access {
		return nil, false
	}
	return w.encoded, true
}

// encode sets and returns w.encoded.
func (w *Write) encode() []byte {
	if w.encoded == nil {
		w.encoded = command.EncodeWrite(w.Write)
	}
	return w.encoded
}

// IsLarge reports whether the write takes the leader much longer than a small write. The leader
// delays large writes in favor of small writes, so the two must use separate Writers.
func (w *Write) IsLarge() bool {
	isLarge := func(bytes int) bool { return command.Cost(len(w.Conditions), len(w.Ops), bytes) >= command.Large }

	mostBytes := opOverhead // a bound on the encoded size
	for _, op := range w.Ops {
		mostBytes += len(op.Key) + len(op.Value) + opOverhead
	}
	for _, c := range w.Conditions {
		mostBytes += len(c.Key) + len(c.Value) + len(c.Limit) + 2*opOverhead
	}
	return isLarge(mostBytes) && isLarge(len(w.encode()))
}

// groupBuilder tracks the totals of a group that is being formed, to decide how many of the waiting
// writes fit.
type groupBuilder struct {
	writes, bytes     int
	reads, conditions int             // total CheckCost, and number of conditions
	alone             bool            // the first write must have the group to itself
	unindexed         []*pendingWrite // versioned writes whose keys are not yet in versionedKeys
	versionedKeys     map[string]bool // keys that the versioned writes modify
}

// add adds a write to the group if it fits, and reports whether it did. The first write always
// fits.
func (g *groupBuilder) add(w *pendingWrite) bool {
	reads := CheckCost(w.Conditions)
	if g.writes > 0 {
		needsOwnGroup := g.alone || w.alone
		exceedsLimits := g.writes == command.MaxWrites ||
			g.bytes+len(w.encode()) > maxGroupBytes ||
			g.reads+reads > MaxGroupReads ||
			g.conditions+len(w.Conditions) > maxGroupConditions
		if needsOwnGroup || exceedsLimits || g.overwritesVersionedKey(w) {
			return false
		}
	}

	g.writes++
	g.bytes += len(w.encode())
	g.reads += reads
	g.conditions += len(w.Conditions)
	g.alone = w.alone
	if w.Versioned {
		g.unindexed = append(g.unindexed, w)
	}
	return true
}

// overwritesVersionedKey reports whether w modifies a key that a write with Write.Versioned in the
// group also modifies. The group is one log entry, so both writes would get the same version.
func (g *groupBuilder) overwritesVersionedKey(w *pendingWrite) bool {
	if len(g.unindexed) > 0 && g.versionedKeys == nil {
		g.versionedKeys = map[string]bool{}
	}

	// Index the keys lazily, not in add: a write with thousands of keys often fills its group, and
	// then the index is never used.
	for _, v := range g.unindexed {
		for _, op := range v.Ops {
			if !keyspace.IsLeaseUsed(op.Key) { // a marker that all writes under a lease set
				g.versionedKeys[string(op.Key)] = true
			}
		}
	}
	g.unindexed = nil

	return g.versionedKeys != nil && slices.ContainsFunc(w.Ops, func(op command.Op) bool {
		return g.versionedKeys[string(op.Key)]
	})
}

// ReadOverhead is the cost, in bytes, that each key in a read set adds to the length of its
// internal key (see package keyspace). The internal key of a user key has a one-byte prefix, so a
// user key costs its length plus 16.
const ReadOverhead = 15

// ReadCost returns the size in bytes of the read set that conditions describe: their keys and range
// limits, plus ReadOverhead per condition.
func ReadCost(conditions []command.Condition) int {
	conditions, _ = command.WithoutExpiryCheck(conditions) // not the caller's own
	cost := 0
	for _, c := range conditions {
		cost += len(c.Key) + len(c.Limit) + ReadOverhead
	}
	return cost
}

// valueCost is the extra cost of a value comparison, for which the state machine must read the
// value.
const valueCost = 4 << 10

// CheckCost estimates how many bytes the state machine must read to check conditions.
func CheckCost(conditions []command.Condition) int {
	cost := ReadCost(conditions)
	for _, c := range conditions {
		if c.Kind == command.CondValue {
			cost += valueCost
		}
	}
	return cost
}
