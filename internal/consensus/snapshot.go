package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"

	"github.com/hashicorp/raft"
)

// Snapshot must be implemented by the snapshots that raft's snapshot store opens on a leader. The
// state is sent on a separate connection, and the follower replies with a token. raft's own
// InstallSnapshot request then carries only that token.
type Snapshot interface {
	io.ReadCloser
	// Send sends the state over a connection and returns its token.
	Send(ctx context.Context, to string, c net.Conn) (token []byte, err error)
	// TakeHold transfers ownership of the hold on the log entries after the snapshot. The caller
	// must then release the hold, and Close no longer does.
	TakeHold() Hold
}

// Hold protects the log entries that a follower needs after a snapshot from compaction. It expires
// unless Advance is called regularly.
type Hold interface {
	// Advance renews the hold, for a follower that has the log up to index.
	Advance(index uint64)
	// IsRedundant reports whether the log keeps the follower's next entries without the hold too.
	IsRedundant() bool
	Release()
}

// InstallSnapshot implements raft.Transport. It sends the state on a separate connection, and gets
// a token for it from the follower. raft's own request then carries only that token; see
// [Snapshot]. raft calls it on the peer's replication goroutine. Heartbeats continue during the
// transfer.
func (t *Transport) InstallSnapshot(
	id raft.ServerID, to raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	snapshot, ok := data.(Snapshot)
	if !ok {
		return fmt.Errorf("send a snapshot that is a %T", data)
	}

	if t.Unreachable(id) && t.member.MayWait(id, args.Term) {
		// Do not keep a snapshot open while waiting. raft opens the latest one when it retries.
		_ = snapshot.Close() // nothing was sent
		if err := t.awaitPeer(id, args.Term); err != nil {
			return err
		}
		return fmt.Errorf("%s did not answer", to)
	}

	token, err := t.SendSnapshot(string(to), snapshot)
	if err != nil {
		// A follower in a later term refuses the state. raft ignores the term in replies to heartbeats
		// (replication.go, heartbeat), so only this reply can make it step down.
		if term := t.termOf(id, to, args); term > args.Term {
			resp.Term = term
			return nil
		}
		return fmt.Errorf("send snapshot to %s: %w", to, err)
	}

	if err := t.member.MayLead(args.Term); errors.Is(err, ErrDeposed) {
		return err // ignore other errors, such as a briefly hung disk: the state is already sent
	}
	withToken := *args
	withToken.Size = int64(len(token))
	if err := t.NetworkTransport.InstallSnapshot(id, to, &withToken, resp, bytes.NewReader(token)); err != nil {
		return err
	}
	if resp.Success {
		t.startCatchUp(id, snapshot.TakeHold(), args.LastLogIndex)
	}
	return nil
}

// termOf returns a follower's term, or 0 if it does not reply. It asks with a heartbeat of the
// request's sender, so that the follower's [deposeGuard] applies.
func (t *Transport) termOf(id raft.ServerID, to raft.ServerAddress, request *raft.InstallSnapshotRequest) uint64 {
	var reply raft.AppendEntriesResponse
	if t.appendEntries(id, to, &raft.AppendEntriesRequest{
		RPCHeader: request.RPCHeader,
		Term:      request.Term,
	}, &reply) != nil {
		return 0
	}
	return reply.Term
}

// SendSnapshot sends a state to a member, and returns the token by which the member identifies that
// state. The member uses the state only after raft has sent it the token.
func (t *Transport) SendSnapshot(to string, s Snapshot) ([]byte, error) {
	c, err := t.network.DialSnapshot(t.ctx, to)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }() // the token confirms that everything has arrived
	defer context.AfterFunc(t.ctx, func() { _ = c.Close() })()

	token, err := s.Send(t.ctx, to, c)
	if errors.Is(err, io.EOF) {
		err = errors.New("the follower aborted the transfer; see its log for the cause")
	}
	return token, err
}

// startCatchUp keeps h, which protects from compaction the log entries that a follower needs after
// it has installed a snapshot at index.
func (t *Transport) startCatchUp(id raft.ServerID, h Hold, index uint64) {
	t.endCatchUp(id)
	h.Advance(index)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.catchUps[id] = h
}

// continueCatchUp renews the [Hold] that protects a follower's next log entries from compaction, if
// there is one, so that it does not expire.
func (t *Transport) continueCatchUp(id raft.ServerID, match uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.catchUps[id]; h != nil {
		h.Advance(match)
	}
}

// trackCatchUp is called for each request that a follower has accepted on a pipeline. It keeps the
// follower's [Hold] until the follower has caught up. An open pipeline does not prove that: if a
// write was in flight when the transfer began, raft opens it one request after the snapshot.
//
// Nor does the request's commit index suffice, because much can be written while a large request is
// in transit. IsRedundant alone would release a follower that is falling behind, and nothing would
// warn of its next transfer.
func (t *Transport) trackCatchUp(id raft.ServerID, accepted *raft.AppendEntriesRequest) {
	t.mu.Lock()
	defer t.mu.Unlock()
	h := t.catchUps[id]
	if h == nil {
		return
	}

	match := lastIndexOf(accepted)
	h.Advance(match)

	isFull := len(accepted.Entries) == t.config.MaxAppendEntries // more may be waiting; see advance
	if !isFull && match >= accepted.LeaderCommitIndex && h.IsRedundant() {
		h.Release()
		delete(t.catchUps, id)
	}
}

// endCatchUp allows compaction of the log entries that startCatchUp kept for a follower, if any.
func (t *Transport) endCatchUp(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if h := t.catchUps[id]; h != nil {
		h.Release()
		delete(t.catchUps, id)
	}
}
