package consensus

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/sched"
)

// deposeGuard keeps a member that has just started from deposing a leader of an earlier term too
// early.
//
// Normally such a leader is stale, or has merely missed the later term. raft replies with the later
// term, which deposes the leader. But the disks of a majority may have been rolled back, and that
// majority may have continued in terms that this member left long ago. This member would then
// depose their leader, win the election with its longer log, and undo the majority's commits since
// the rollback.
//
// So a member that knows no leader, and has not followed one since its start, first asks each such
// leader to prove that a majority follows it. If a leader proves that and has a different history,
// the member stops.
type deposeGuard struct {
	mu     sync.Mutex
	leader string // the leader that was asked last
	term   uint64 // that leader's term
	err    error  // nil if this member may depose that leader
}

// errUnproven rejects a leader of an earlier term while its proof of leadership is pending.
var errUnproven = errors.New("this member is in a later term, and is checking whether a majority follows the sender")

// mayDepose returns an error if raft must not see a leader's request yet, because raft's reply
// could depose that leader. This concerns only a leader of an earlier term, while this member knows
// no leader and has not followed one since its start. mayDepose then asks that leader, in the
// background, to prove that a majority follows it.
func (t *Transport) mayDepose(request any) error {
	r, ok := request.(*raft.AppendEntriesRequest)
	if !ok || r.Term >= t.member.Term() {
		return nil
	}
	if _, followedTerm := t.LatestLeader(); followedTerm > 0 || t.member.Leader() != "" {
		return nil // this member has followed a leader, or knows one; see deposeGuard
	}
	guard := &t.deposeGuard
	leader := string(r.Addr)
	guard.mu.Lock()
	defer guard.mu.Unlock()
	if guard.leader != leader || guard.term != r.Term {
		guard.leader, guard.term = leader, r.Term
		guard.err = errUnproven
		t.wg.Go(func() { t.askForProof(leader, r.Term) })
	}
	return guard.err
}

// askForProof asks a leader of an earlier term to prove that a majority follows it, and stores the
// result for mayDepose. A leader that does not reply may be deposed.
func (t *Transport) askForProof(leader string, term uint64) {
	ctx, cancel := sched.WithTimeout(t.ctx, t.config.Timeout)
	defer cancel()
	err := t.member.MayFollow(ctx, leader, term)
	if errors.Is(err, ErrUnanswered) {
		err = nil
	}
	guard := &t.deposeGuard
	guard.mu.Lock()
	defer guard.mu.Unlock()
	if guard.leader == leader && guard.term == term {
		guard.err = err
	}
}
