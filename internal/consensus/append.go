package consensus

import (
	"time"

	"github.com/hashicorp/raft"
)

// maxAppendBytes limits the total size of the entries in one AppendEntries. A larger entry is sent
// alone. raft itself limits only the number of entries, and resends the whole message after a lost
// connection.
const maxAppendBytes = 1 << 20

// maxSplitBytes limits the entries that are taken from one of raft's requests, and sent in parts.
// They stay in memory, and the follower gets no newer commit index, until all of them are sent.
const maxSplitBytes = 32 * maxAppendBytes

// AppendEntries implements raft.Transport. It sends a heartbeat, or entries to a follower that is
// not on a pipeline. It delays a heartbeat until it is due; see idleIntervals. It holds back other
// requests while the follower is unreachable; see liveness.
func (t *Transport) AppendEntries(
	id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if isHeartbeat(args) {
		t.awaitHeartbeatDue(id)
		return t.appendEntries(id, to, t.markIfBusy(args), resp)
	}

	if t.Unreachable(id) {
		trimEntries(args, maxAppendBytes) // the request stays in memory for the whole outage
		if err := t.awaitPeer(id, args.Term); err != nil {
			return err
		}
	}
	return t.appendInParts(id, to, args, resp)
}

// appendInParts sends a request in parts of maxAppendBytes, and replaces it with the last part that
// the follower has accepted. raft continues after that part. If only the first part were sent, raft
// would read 64 entries of 1 MiB from the disk for each one that it sends.
func (t *Transport) appendInParts(
	id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	trimEntries(args, maxSplitBytes)
	parts := splitRequest(args)

	*args = *parts[0]
	if err := t.appendEntries(id, to, args, resp); err != nil || !resp.Success {
		return err
	}

	for _, part := range parts[1:] {
		if !mayFollow(args, part) || !t.tryAppend(id, to, part) {
			break // raft sends that part again, and handles any failure
		}
		*args = *part
	}
	return nil
}

// mayFollow reports whether the next part may be sent before raft has the reply to the accepted one.
// Its entries must be committed, so that no commit waits for that reply.
func mayFollow(accepted, next *raft.AppendEntriesRequest) bool {
	isAdjacent := next.PrevLogEntry == lastIndexOf(accepted) // false after skipAhead
	return isAdjacent && lastIndexOf(next) <= next.LeaderCommitIndex
}

// tryAppend sends a request, and reports whether the follower has accepted it.
func (t *Transport) tryAppend(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest) bool {
	var reply raft.AppendEntriesResponse
	err := t.appendEntries(id, to, args, &reply)
	return err == nil && reply.Success
}

// lastIndexOf returns the match index of a follower that has accepted a request.
func lastIndexOf(r *raft.AppendEntriesRequest) uint64 { return r.PrevLogEntry + uint64(len(r.Entries)) }

// appendEntries sends a request if this member may still lead. It records whether the follower is
// reachable (liveness), what it has accepted (Acks), and its match index. It reports accepted
// entries to raft only after they are on this member's disk too.
func (t *Transport) appendEntries(
	id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	if err := t.member.MayLead(args.Term); err != nil {
		return err
	}

	heartbeat := isHeartbeat(args)
	request, follower := t.Acks.begin(args.Term), t.Match.recipient(id)
	if !isMarkedBusy(args) { // a busy leader wants its followers to wait, so that mark binds
		args.Leader = request.mark() //nolint:staticcheck // see markIfBusy
	}

	err := t.sendEntries(id, to, args, resp)
	if err == nil && !resp.Success && !heartbeat {
		t.skipAhead(id, to, args, resp) // may turn the rejection into a success
	}
	if heartbeat {
		t.recordLiveness(id, request, err)
	}
	if err != nil || !resp.Success {
		return err
	}

	if heartbeat && t.lateForCPU(request, resp) {
		request.lateAt = time.Now()
	}
	t.Acks.record(id, request)
	if !heartbeat {
		t.Match.record(follower, args)
	}

	if n := len(args.Entries); n > 0 {
		t.continueCatchUp(id, args.Entries[n-1].Index)
		return t.log.AwaitStored(t.ctx.Done(), args.Entries[n-1].Index)
	}
	return nil
}

// sendEntries sends a request, and resends it unchanged if it has entries and times out while the
// follower still replies to heartbeats. The follower's disk may be slow, and the follower accepts a
// duplicate without another write. raft would add new entries to each retry, so that every retry
// would need a write, and would time out too.
func (t *Transport) sendEntries(
	id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) error {
	for {
		sent := time.Now()
		err := t.NetworkTransport.AppendEntries(id, to, args, resp)
		if len(args.Entries) == 0 || !t.timedOut(sent, err) {
			return err
		}

		mayResend := !t.Unreachable(id) && t.member.MayWait(id, args.Term) && t.member.MayLead(args.Term) == nil
		if !mayResend {
			return err
		}
	}
}

// skipAhead is called after a follower has rejected a request. A follower that has repaired its
// state from another member can be ahead of the request, without having the earlier entries in its
// log. raft only searches backwards, entry by entry, and would end up sending a snapshot.
//
// So skipAhead checks whether the follower's last entry is also in this log. If it is, both logs
// are equal up to that entry (Log Matching, Raft paper, section 5.3). skipAhead then rewrites the
// request and the reply as if the follower had just accepted that entry, and raft continues after
// it.
func (t *Transport) skipAhead(
	id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) {
	followerIsAhead := resp.Term == args.Term && resp.LastLog > args.PrevLogEntry
	if !followerIsAhead || !t.recordSkipAttempt(id, Match{Term: args.Term, Index: resp.LastLog}) {
		return
	}

	last := new(raft.Log) // this log's entry at the follower's last index
	if t.log.GetLog(resp.LastLog, last) != nil || t.member.MayLead(args.Term) != nil {
		return
	}

	check := raft.AppendEntriesRequest{
		RPCHeader:    args.RPCHeader,
		Term:         args.Term,
		PrevLogEntry: last.Index,
		PrevLogTerm:  last.Term,
	}
	var answer raft.AppendEntriesResponse
	if t.NetworkTransport.AppendEntries(id, to, &check, &answer) == nil && answer.Success {
		args.PrevLogEntry = last.Index - 1
		args.Entries = []*raft.Log{last}
		*resp = answer
	}
}

// recordSkipAttempt records that skipAhead checks a follower's last entry. attempt holds the
// leader's term and the index of that entry. It returns false if the previous attempt was the same.
// A follower with conflicting entries rejects many requests in a row, and one check is enough.
func (t *Transport) recordSkipAttempt(id raft.ServerID, attempt Match) (isNew bool) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.skips == nil {
		t.skips = map[raft.ServerID]Match{}
	}
	isNew = t.skips[id] != attempt
	t.skips[id] = attempt
	return isNew
}

// trimEntries shortens a request to maxBytes. raft continues after the last remaining entry.
func trimEntries(args *raft.AppendEntriesRequest, maxBytes int) {
	n := entriesThatFit(args.Entries, maxBytes)
	clear(args.Entries[n:]) // free the memory, because the request may be held for a long time
	args.Entries = args.Entries[:n]
}

// splitRequest divides a request into consecutive requests of at most maxAppendBytes.
func splitRequest(args *raft.AppendEntriesRequest) (parts []*raft.AppendEntriesRequest) {
	for rest := *args; ; {
		part, n := rest, entriesThatFit(rest.Entries, maxAppendBytes)
		part.Entries, rest.Entries = rest.Entries[:n], rest.Entries[n:]
		parts = append(parts, &part)
		if len(rest.Entries) == 0 {
			return parts
		}
		rest.PrevLogEntry, rest.PrevLogTerm = part.Entries[n-1].Index, part.Entries[n-1].Term
	}
}

// entriesThatFit returns how many leading entries fit into maxBytes. The first one always does.
func entriesThatFit(entries []*raft.Log, maxBytes int) int {
	size := 0
	for i, l := range entries {
		if size += len(l.Data); i > 0 && size > maxBytes {
			return i
		}
	}
	return len(entries)
}
