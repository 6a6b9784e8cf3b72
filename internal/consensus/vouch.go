package consensus

import "github.com/hashicorp/raft"

// A read index is valid if a majority was still in the leader's term after the read began. No later
// leader can then have committed anything before the read. Normally the replies to heartbeats prove
// that. But a follower can vouch for the term in its request for a read index. With three voters, it
// and the leader are a majority, and the read takes one round trip instead of two.
//
// A vouch is weaker than a heartbeat's reply, and is never recorded in [Acks]. The leader does not
// know when it was made, so it proves nothing for other reads. It promises nothing about future
// votes, so it extends no lease.
//
// Package internal/testing/readmodel checks this protocol by exhaustive search, with up to four
// nodes, three terms and two membership changes. It omits snapshots and rolled-back disks, and
// assumes that terms never fall. If you change a check here, or their order, change the model too.

// Follows returns the term in which this member would now accept a heartbeat from leader, or 0.
// This member has then neither voted nor accepted entries in a later term.
func (t *Transport) Follows(leader string) (term uint64) {
	latest, term := t.LatestLeader()
	if latest != leader || t.stickiness.expired() {
		return 0
	}
	heartbeat := &raft.AppendEntriesRequest{Addr: []byte(leader), Term: term}
	if t.member.Permit(heartbeat) != nil || t.completeness.check(heartbeat) != nil {
		return 0
	}
	if t.member.Term() != term { // a vote raises raft's term before the next leader is known
		return 0
	}
	return term
}

// VouchedIndex is ReadIndex without heartbeats. term is the result of [Transport.Follows] on
// follower, and the index is valid only for reads that began before that call. If ok is false, the
// caller must use ReadIndex. It must also check that the follower's process has not been replaced.
func (r *Raft) VouchedIndex(follower string, term uint64) (index uint64, ok bool) {
	if ready, err := r.Term(); err != nil || ready != term {
		return 0, false
	}
	index, err := r.lastCommittedWrite()
	if err != nil || !r.isMajorityWith(follower) {
		return 0, false
	}
	return index, member{r}.MayLead(term) == nil // checks the term again
}

// isMajorityWith reports whether this member and peer are a majority of the latest configuration.
func (r *Raft) isMajorityWith(peer string) bool {
	voters, agree := Voters(r.Servers()), 0
	for _, s := range voters {
		if string(s.ID) == peer || string(s.ID) == r.config.Self {
			agree++
		}
	}
	return agree > len(voters)/2
}
