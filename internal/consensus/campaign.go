package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// ErrDeposed means that a node is not, or is no longer, the leader of a term.
var ErrDeposed = errors.New("this node no longer leads")

// RequestVote implements raft.Transport. It requests a peer's vote, and reports the outcome to the
// election timer.
func (t *Transport) RequestVote(
	id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	args = t.dropStaleTransferFlag(args)
	election := t.elections.electionOfTerm(args.Term)
	if args.LeadershipTransfer { // a transfer has no pre-vote of its own
		t.openSpareConnection(id, to, raft.RequestPreVoteRequest{
			RPCHeader:    args.RPCHeader,
			Term:         args.Term,
			LastLogIndex: args.LastLogIndex,
			LastLogTerm:  args.LastLogTerm,
		})
	}

	voter := t.Match.recipient(id)
	err := t.requestVote(id, to, args, resp)
	t.elections.voteEnded(election, err == nil, err == nil && resp.Granted)
	if err == nil {
		t.Match.voted(voter, resp.Term)
	}
	return errors.Join(err, t.member.MayCampaign()) // discard the vote if this member may no longer campaign
}

// requestVote sends a vote request, unless this member may not campaign. It retries after a
// timeout, until the term has a leader or is over. The voter may still be writing its vote to disk,
// and gives the same reply to a duplicate (raft.go, requestVote).
func (t *Transport) requestVote(
	id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	for start := time.Now(); ; {
		if err := errors.Join(t.member.Permit(args), t.member.MayCampaign(), t.mayRequestVotes(args)); err != nil {
			return err
		}

		sent := time.Now()
		err := t.retryIfStale(func() error { return t.NetworkTransport.RequestVote(id, to, args, resp) })
		if !t.timedOut(sent, err) {
			return err
		}

		electionOver := t.member.Term() != args.Term || t.member.Leader() != ""
		if electionOver || time.Since(start) > maxElectionTimeout {
			return err
		}
	}
}

// timedOut reports whether a request has timed out on an open connection. It goes by the elapsed
// time, because raft's decoder hides the type of the error.
func (t *Transport) timedOut(sent time.Time, err error) bool {
	return err != nil && !errors.Is(err, errs.ErrUnreachable) && time.Since(sent) >= t.config.Timeout
}

// wakeDelay is how long a granted pre-vote is held back after the election timeout was extended. It
// lets raft's main goroutine restart its timer before it receives the pre-vote. If both were
// pending, its select would choose at random.
const wakeDelay = 10 * time.Millisecond

// RequestPreVote implements raft.WithPreVote. It requests a peer's pre-vote, unless this member
// must not campaign. Once a majority has granted pre-votes, it extends the election timeout if the
// disks are slow; see election.go.
func (t *Transport) RequestPreVote(
	id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	election := t.elections.electionOfPreVote(args)
	if err := t.mayRequestPreVotes(args); err != nil {
		return err
	}

	t.openSpareConnection(id, to, *args)
	err := errors.Join(t.requestPreVote(id, to, args, resp), t.member.MayCampaign())
	resp.Granted = resp.Granted && !t.yields()
	if err == nil && resp.Granted && t.elections.preVoteGranted(election) {
		time.Sleep(wakeDelay)
	}
	return err
}

func (t *Transport) mayRequestPreVotes(r *raft.RequestPreVoteRequest) error {
	return errors.Join(t.member.Permit(r), t.member.MayCampaign(), t.elections.mayPreVote())
}

// requestPreVote sends a pre-vote request. It changes no term or vote, so a retry is safe.
func (t *Transport) requestPreVote(
	id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	return t.retryIfStale(func() error { return t.NetworkTransport.RequestPreVote(id, to, args, resp) })
}

// openSpareConnection sends an extra pre-vote request during a failover or a transfer, and ignores the
// reply. That leaves a second connection in raft's pool. The winner needs one for entries and one
// for heartbeats, and steps down unless it gets a reply within HeartbeatTimeout. Between regions,
// that is too short to dial first.
func (t *Transport) openSpareConnection(id raft.ServerID, to raft.ServerAddress, args raft.RequestPreVoteRequest) {
	if lost, _ := t.LatestLeader(); lost != "" && lost != string(to) {
		t.wg.Go(func() { _ = t.requestPreVote(id, to, &args, new(raft.RequestPreVoteResponse)) })
	}
}

// dropStaleTransferFlag clears the LeadershipTransfer flag of a vote request, unless the leader of
// the immediately preceding term requested this election. If a heartbeat arrives while raft handles
// a TimeoutNow, raft does not become a candidate, but the flag stays set for its next election
// (raft.go, timeoutNow). Voters would then vote against a leader that relies on its lease.
func (t *Transport) dropStaleTransferFlag(r *raft.RequestVoteRequest) *raft.RequestVoteRequest {
	// transferTerm is the latest term whose leader asked this member to take over.
	if !r.LeadershipTransfer || r.Term == t.transferTerm.Load()+1 {
		return r
	}
	cleared := *r
	cleared.LeadershipTransfer = false
	return &cleared
}

// ErrOtherTerm means that a leadership transfer was requested for a term other than the current
// term.
var ErrOtherTerm = errors.New("a later term has begun")

// Campaign starts an election at the request of the given term's leader, as part of a leadership
// transfer. If this member refuses, the error matches errs.ErrPeerRefused, and also [ErrOtherTerm] if
// that is not the current term. If the term changes during the call, raft's vote requests lose the
// LeadershipTransfer flag; see dropStaleTransferFlag.
func (t *Transport) Campaign(ctx context.Context, term uint64) error {
	request := &raft.TimeoutNowRequest{RPCHeader: t.header()}
	if err := errors.Join(t.member.Permit(request), t.member.MayCampaign()); err != nil {
		return errs.WithCause(errs.ErrPeerRefused, err)
	}
	if current := t.member.Term(); current != term {
		return fmt.Errorf("%w: %w: the leader of term %d transfers its leadership, and this is term %d",
			errs.ErrPeerRefused, ErrOtherTerm, term, current)
	}

	t.transferTerm.Store(term)
	answer := make(chan raft.RPCResponse, 1)
	for requests := t.rpcs; ; requests = nil { // send the request once, then wait for the reply
		select {
		case requests <- raft.RPC{Command: request, RespChan: answer}:
		case a := <-answer:
			return a.Error
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// CampaignNow starts an election without waiting for HeartbeatTimeout, unless raft has received a
// request from a leader. It has no effect on a leader.
func (r *Raft) CampaignNow() error {
	r.reloadMu.Lock()
	defer r.reloadMu.Unlock()
	instance := r.raft.Load()
	return reloadAndWake(instance, instance.ReloadableConfig())
}

// setElectionTimeout changes raft's election timeout, and restarts the timer of a candidate.
func (r *Raft) setElectionTimeout(timeout time.Duration) {
	r.reloadMu.Lock()
	defer r.reloadMu.Unlock()
	instance := r.raft.Load()
	if instance == nil || r.electionTimeout == timeout {
		return
	}

	r.electionTimeout = timeout
	c := instance.ReloadableConfig()
	c.ElectionTimeout = max(timeout, c.HeartbeatTimeout) // HeartbeatTimeout includes the grace
	if err := reloadAndWake(instance, c); err != nil {
		r.config.Node.Warn(err, "the election timeout was not changed")
	}
}

// reloadAndWake applies a configuration, and makes a follower or candidate check its timers. raft
// does that only when HeartbeatTimeout decreases (api.go, ReloadConfig), so it is first increased.
func reloadAndWake(instance *raft.Raft, c raft.ReloadableConfig) error {
	// ReloadConfig rejects a LeaderLeaseTimeout above HeartbeatTimeout; see setGrace.
	before := editConfig(instance, func(c *raft.Config) { c.LeaderLeaseTimeout = c.HeartbeatTimeout })
	defer editConfig(instance, func(c *raft.Config) { c.LeaderLeaseTimeout = before.LeaderLeaseTimeout })

	longer := c
	longer.HeartbeatTimeout++
	longer.ElectionTimeout = max(c.ElectionTimeout, longer.HeartbeatTimeout)
	return errors.Join(instance.ReloadConfig(longer), instance.ReloadConfig(c))
}
