package consensus

import (
	"bytes"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// Committed means that the leader of a term has committed an entry.
type Committed struct {
	Leader string
	Term   uint64 // the leader's term

	Index, EntryTerm uint64 // the position of the entry
}

// commitNotifier passes the leader's commit index to a follower's raft when a read needs it. An
// AppendEntries carries a commit index that covers only earlier entries. Normally a follower learns
// that the last entries are committed from the next empty AppendEntries, up to CommitTimeout later.
//
// commitNotifier injects a request that the leader could have sent. The request has no entries, and
// names the committed entry as PrevLogEntry, so that raft checks that entry against its own log.
type commitNotifier struct {
	t *Transport

	mu      sync.Mutex
	running bool
	next    *Committed // the pending notification, or nil

	// awaitingEntry is a notification for an entry that has not arrived yet, or nil.
	awaitingEntry atomic.Pointer[Committed]
}

// Commit tells a follower's raft that an entry is committed, so that a read need not wait for the
// leader's next AppendEntries. It does nothing if a notification for a later entry is pending. It
// does not block.
func (t *Transport) Commit(c Committed) {
	n := &t.commits
	n.mu.Lock()
	defer n.mu.Unlock()

	if n.next == nil || n.next.Index < c.Index {
		n.next = &c
	}
	if !n.running {
		n.running = true
		t.wg.Go(n.run)
	}
}

// Stored must be called after entries from a leader have been written to the log. It repeats a
// Commit that came before its entry.
func (t *Transport) Stored() {
	if c := t.commits.awaitingEntry.Swap(nil); c != nil {
		t.Commit(*c)
	}
}

// run passes the pending notifications to raft, until there are no more.
func (n *commitNotifier) run() {
	for c := n.take(); c != nil; c = n.take() {
		n.t.injectCommit(*c)
	}
}

// take removes and returns the pending notification. If it returns nil, run must exit.
func (n *commitNotifier) take() *Committed {
	n.mu.Lock()
	defer n.mu.Unlock()

	c := n.next
	if n.t.ctx.Err() != nil {
		c = nil
	}
	n.next = nil
	n.running = c != nil
	return c
}

// hasEntry reports whether the log has an entry with this index and term.
func (t *Transport) hasEntry(index, term uint64) bool {
	var entry raft.Log
	return t.log.GetLog(index, &entry) == nil && entry.Term == term
}

// injectedMark replaces the field Leader of an injected request, like busyLeaderMark. Such a request
// is no sign that the leader lives: a slow disk can delay it until after the leader's crash.
var injectedMark = []byte("injected")

func isInjected(r *raft.AppendEntriesRequest) bool {
	return bytes.Equal(r.Leader, injectedMark) //nolint:staticcheck // see markIfBusy
}

// injectCommit passes c to raft as an empty AppendEntries, and does not wait for raft's reply. If
// the log does not have the entry yet, it saves c for Stored to repeat.
func (t *Transport) injectCommit(c Committed) {
	if !t.hasEntry(c.Index, c.EntryTerm) {
		if first, err := t.log.FirstIndex(); err != nil || first > c.Index {
			return // the entry was compacted into a snapshot
		}
		t.commits.awaitingEntry.Store(&c)
		// Check again: the entry may have arrived just before the Store, unnoticed by Stored.
		if !t.hasEntry(c.Index, c.EntryTerm) {
			return
		}
		if t.commits.awaitingEntry.Swap(nil) == nil {
			return // Stored has taken the notification, and repeats it
		}
	}

	address := t.EncodePeer(raft.ServerID(c.Leader), raft.ServerAddress(c.Leader))
	answer := make(chan raft.RPCResponse, 1) // not read
	t.Receive(raft.RPC{RespChan: answer, Command: &raft.AppendEntriesRequest{
		ProtocolVersion:   raft.ProtocolVersionMax,
		ID:                []byte(c.Leader),
		Addr:              address,
		Term:              c.Term,
		Leader:            injectedMark, //nolint:staticcheck // see markIfBusy
		PrevLogEntry:      c.Index,
		PrevLogTerm:       c.EntryTerm,
		LeaderCommitIndex: c.Index,
	}})
}
