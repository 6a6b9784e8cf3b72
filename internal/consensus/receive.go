package consensus

import (
	"bytes"
	"errors"
	"io"
	"net"

	"github.com/hashicorp/raft"
)

// Consumer implements raft.Transport. It returns the inbound requests that have passed all checks.
func (t *Transport) Consumer() <-chan raft.RPC { return t.rpcs }

// receive passes requests from the network to raft, filtering out requests that raft must not see.
func (t *Transport) receive() {
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			if _, snapshot := rpc.Command.(*raft.InstallSnapshotRequest); snapshot {
				t.wg.Go(func() { t.passSnapshot(rpc) })
			} else {
				t.Receive(rpc)
			}
		case <-t.ctx.Done():
			return
		}
	}
}

// Receive handles a request as if it had come from the network.
func (t *Transport) Receive(rpc raft.RPC) {
	if r, ok := rpc.Command.(*raft.RequestPreVoteRequest); ok && r.Term == pollTerm {
		t.wg.Go(func() { t.answerPoll(rpc, r) })
		return
	}

	switch r := rpc.Command.(type) {
	case *raft.RequestPreVoteRequest:
		t.candidateTerm.Store(r.Term)
	case *raft.RequestVoteRequest:
		t.candidateTerm.Store(r.Term)
	}

	t.afterSenderCheck(t.yieldIfGranted(rpc, false /* isPoll */), t.handle)
}

// CandidateTerm returns the term that the latest vote or pre-vote request has asked for, whatever
// the reply was. It is 0 if none has arrived since the start.
func (t *Transport) CandidateTerm() uint64 { return t.candidateTerm.Load() }

// handle passes an inbound request to raft, unless the request is refused, or asks for a vote too
// soon after a leader's request (leader stickiness).
func (t *Transport) handle(rpc raft.RPC) {
	if t.refuseOrAdjust(rpc) {
		return
	}
	t.bypassVoterCheck(rpc.Command)
	rpc, allowed := t.considerVote(rpc, t.member.Leader())
	if !allowed {
		return
	}
	t.toRaft(rpc)
}

// toRaft hands a request to raft's main goroutine, or fails it if the transport stops first.
func (t *Transport) toRaft(rpc raft.RPC) {
	select {
	case t.rpcs <- rpc:
	case <-t.ctx.Done():
		rpc.Respond(nil, net.ErrClosed)
	}
}

// passSnapshot reads the body of an InstallSnapshot request, and then passes the request on. The
// body is only a short token for a state that was sent separately; see [Snapshot]. raft would read
// the token on its main goroutine, and a slow sender could block that.
func (t *Transport) passSnapshot(rpc raft.RPC) {
	token, err := io.ReadAll(io.LimitReader(rpc.Reader, MaxToken))
	if err == nil {
		_, err = io.Copy(io.Discard, rpc.Reader) // if the request announces more than a token, Receive rejects it
	}
	if err != nil {
		rpc.Respond(nil, err)
		return
	}
	rpc.Reader = bytes.NewReader(token)
	t.Receive(rpc)
}

// SetHeartbeatHandler implements raft.Transport. Heartbeats bypass Consumer and raft's main
// goroutine, which can be busy.
//
// Heartbeats of a later term must not bypass the main goroutine. Handled concurrently, such a
// heartbeat could depose a leader and raise its term just before the leader appends an entry. The
// leader would append the entry in the new term, which belongs to another leader. Two different
// entries would then have the same index and term, and raft would treat them as equal
// (hashicorp/raft issue 695).
func (t *Transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	checked := func(rpc raft.RPC) {
		t.askSender(rpc.Command) // a heartbeat does not change the log, so it need not wait for the reply
		switch r, ok := rpc.Command.(*raft.AppendEntriesRequest); {
		case t.refuseOrAdjust(rpc): // refused, and already answered
		case ok && r.Term > t.member.Term():
			t.toRaft(rpc)
		default:
			if ok && r.Term == t.member.Term() && isMarkedBusy(r) {
				t.member.WaitForBusyLeader()
			}
			t.heartbeatLock.lock()
			defer t.heartbeatLock.unlock() // handle may end the goroutine, see raftlog's guardedStable
			t.handleAndMark(rpc, handle)
		}
	}
	t.handleHeartbeat.Store(&checked)
	t.NetworkTransport.SetHeartbeatHandler(checked)
}

// refuseOrAdjust responds with an error to a request that raft must not see, and reports whether it
// did. It also adjusts accepted AppendEntries requests to work around raft.
func (t *Transport) refuseOrAdjust(rpc raft.RPC) bool {
	if err := t.admitRequest(rpc.Command); err != nil {
		rpc.Respond(nil, err)
		return true
	}
	if r, ok := rpc.Command.(*raft.AppendEntriesRequest); ok {
		t.adjustAppend(r)
	}
	return false
}

// admitRequest returns an error for an inbound request that raft must not see. It records a
// leader's request that passes, for leader stickiness.
func (t *Transport) admitRequest(request any) error {
	if err := CheckRequest(request); err != nil {
		return err
	}
	if err := t.member.Permit(request); err != nil {
		return err
	}
	if err := t.completeness.check(request); err != nil { // the sender lacks applied entries
		return err
	}
	if err := t.mayDepose(request); err != nil { // raft's reply could depose a leader too early
		return err
	}
	if _, ok := request.(*raft.TimeoutNowRequest); ok {
		return errNoTerm
	}
	return t.recordRequest(request)
}

// adjustAppend rewrites an inbound AppendEntries request to work around raft.
func (t *Transport) adjustAppend(r *raft.AppendEntriesRequest) {
	// Limit the commit index to the entries that the leader knows this member to have (Raft paper,
	// figure 2, AppendEntries 5). raft limits it to the end of the log, where there may be
	// conflicting entries that the comparison with PrevLogEntry would have removed.
	r.LeaderCommitIndex = min(r.LeaderCommitIndex, r.PrevLogEntry+uint64(len(r.Entries)))
	// If the previous entry is the last entry of the snapshot, it is known to match, but is not in
	// the log. With a PrevLogEntry of 0, raft skips the comparison.
	if t.log.AtBase(r.PrevLogEntry, r.PrevLogTerm) {
		r.PrevLogEntry, r.PrevLogTerm = 0, 0
	}
}

// errNoTerm rejects raft's own TimeoutNow request, which carries no term. A delayed TimeoutNow
// could get this member elected during the lease of a newer leader. Skiff uses [Transport.Campaign]
// instead.
var errNoTerm = errors.New("TimeoutNow request without a term")
