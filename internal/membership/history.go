package membership

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/storage"
)

// If the disks of a majority are rolled back, that majority can lose committed entries and commit
// different entries instead. Terms do not always reveal this, because the majority reuses the same
// term numbers. Nodes therefore compare the contents of entries.

// Entry identifies an entry that a node has applied.
type Entry struct {
	Index, Term uint64
	// Sum is a hash of the entry's content, including its timestamp. Two entries have the same Sum
	// only if the same leader wrote them, and then all earlier entries are equal too. Sum is 0 if
	// the entry has been compacted out of the log.
	Sum uint64
}

// Relation is the result of looking up another node's Entry in the local log.
type Relation uint8

// The relations. The result is Unknown if the log starts after the entry's index.
const (
	Unknown Relation = iota
	Same             // the log has this entry
	Other            // the log has a different entry at that index
	Missing          // the log is too short to contain the entry
)

// Comparison is the reply to a request to compare an Entry.
type Comparison struct {
	Has     Relation // whether the replying node has the entry
	Applied Entry    // the last entry that the replying node has applied
	// Committed means that the replying node is a leader that has committed an entry in its term. A
	// majority therefore has its log.
	Committed bool
}

// sumOf returns the Entry.Sum of a log entry: the CRCs of its extensions and its data. It is never
// 0, because 0 stands for an unknown sum.
func sumOf(entry *raft.Log) uint64 {
	table := crc32.MakeTable(crc32.Castagnoli)
	extensionsSum := uint64(crc32.Checksum(entry.Extensions, table))
	dataSum := uint64(crc32.Checksum(entry.Data, table))
	return max(1, extensionsSum<<32|dataSum)
}

// relate compares e with local, this node's entry at the same index. local is nil if the log has no
// entry there. last is the last index of the log.
func relate(e Entry, last uint64, local *raft.Log) Relation {
	switch {
	case local == nil && last < e.Index:
		return Missing
	case local == nil:
		return Unknown // the entry was compacted
	case local.Term != e.Term || e.Sum != 0 && e.Sum != sumOf(local):
		return Other
	}
	return Same
}

// relate looks up another node's entry in this node's log.
func (m *RollbackDetector) relate(e Entry) (Relation, error) {
	last, err := m.lastIndex()
	if err != nil {
		return Unknown, err
	}
	var entry raft.Log
	err = m.config.Log.Committed(e.Index, &entry)
	if errors.Is(err, raft.ErrLogNotFound) {
		return relate(e, last, nil), nil
	}
	return relate(e, last, &entry), err
}

// lastApplied returns the last entry that this node has applied, or the zero Entry.
func (m *RollbackDetector) lastApplied() (e Entry, err error) {
	at, err := m.config.State.Store().Applied()
	if err != nil || at.Index == 0 {
		return e, err
	}
	e = Entry{Index: at.Index, Term: at.Term}
	var entry raft.Log
	err = m.config.Log.Committed(at.Index, &entry)
	if errors.Is(err, raft.ErrLogNotFound) {
		return e, nil // compacted: Sum stays 0
	}
	e.Sum = sumOf(&entry)
	return e, err
}

// ServeCompare handles a request to compare e with this node's log. committed means that this node
// is a leader that has committed an entry in its term.
func (m *RollbackDetector) ServeCompare(e Entry, committed bool) (c Comparison, err error) {
	c.Committed = committed
	if c.Has, err = m.relate(e); err != nil {
		return c, err
	}
	c.Applied, err = m.lastApplied()
	return c, err
}

// MayFollow returns an error if the leader of the given term lacks the last entry that this node
// has applied. If a majority has that leader's log, the cluster has committed different entries,
// and MayFollow stops the node. Any other leader may still turn out to have no majority.
//
// The leader need not have entries of later terms: such a leader was deposed after it sent its
// request. A node that is not admitted skips the check. The error wraps consensus.ErrUnanswered if
// this node cannot read its last applied entry, or if the leader does not reply.
func (m *RollbackDetector) MayFollow(ctx context.Context, leader string, term uint64) error {
	applied, err := m.lastApplied()
	if err == nil && (applied.Index == 0 || applied.Term > term || !m.Admitted()) {
		return nil
	}
	var reply Comparison
	if err == nil {
		reply, err = m.config.Network.Compare(ctx, leader, applied)
	}
	if err != nil {
		m.config.Logger.Debug("cannot compare the log with the leader's", "leader", leader, "err", err)
		return fmt.Errorf("%w: %w", consensus.ErrUnanswered, err)
	}
	if lacksEntry := reply.Has == Other || reply.Has == Missing; !lacksEntry {
		return nil
	}
	if reply.Committed {
		m.config.Node.Diverged(applied.Index)
	}
	return fmt.Errorf("%s lacks entry %d of term %d", leader, applied.Index, applied.Term)
}

// contradicts reports whether the peer and this node have different entries at an index that one of
// them has applied. It returns false if they cannot be compared.
func (m *RollbackDetector) contradicts(ctx context.Context, peer string) bool {
	applied, err := m.lastApplied()
	if err != nil || applied.Index == 0 {
		return false
	}
	ctx, cancel := sched.WithTimeout(ctx, m.config.RPCTimeout)
	defer cancel()
	reply, err := m.config.Network.Compare(ctx, peer, applied)
	if err != nil {
		return false
	}
	if reply.Applied.Index < applied.Index { // the peer is behind: compare its last applied entry instead
		reply.Has, err = m.relate(reply.Applied)
	}
	return err == nil && reply.Has == Other
}

// isAhead reports whether the peer has applied an entry that this node's log lacks. It returns false
// if the peer does not reply.
func (m *RollbackDetector) isAhead(ctx context.Context, peer string) bool {
	ctx, cancel := sched.WithTimeout(ctx, m.config.RPCTimeout)
	defer cancel()
	reply, err := m.config.Network.Compare(ctx, peer, Entry{}) // only the peer's own position matters
	return err == nil && !m.logReaches(storage.Position{Index: reply.Applied.Index, Term: reply.Applied.Term})
}
