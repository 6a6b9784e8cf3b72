package consensus

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// changeQueue is the mutex of configuration changes. It serves voters before all other members, and
// each of the two in the order of arrival. The zero value is ready to use.
//
// Each change takes a commit, and a stopping voter has only seconds to leave. Behind the standbys of
// a large scale-down or rollout, it would stop with its vote.
type changeQueue struct {
	mu        sync.Mutex
	holder    *changeTicket // nil if the mutex is free
	waiting   []*changeTicket
	overtaken int // the voters that were served in a row, while another member waited
}

// maxOvertaken is how many voters in a row may go first. Two callers that retry a removal, which keeps
// failing, would otherwise hold the mutex in turns, and block all other changes.
const maxOvertaken = 3

// A changeTicket is a caller's place in a changeQueue.
type changeTicket struct {
	member  string
	granted chan struct{} // closed when the caller holds the mutex
}

// enter queues a caller. It must call exit, even if it gives up waiting.
func (q *changeQueue) enter(member string) *changeTicket {
	q.mu.Lock()
	defer q.mu.Unlock()

	t := &changeTicket{member: member, granted: make(chan struct{})}
	q.waiting = append(q.waiting, t)
	if q.holder == nil {
		q.grant(0)
	}
	return t
}

// exit removes a caller, and passes the mutex on if the caller has held it. The current
// configuration, servers, chooses the next holder, because a standby can be promoted while it waits.
func (q *changeQueue) exit(t *changeTicket, servers []raft.Server) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if t != q.holder {
		q.waiting = slices.DeleteFunc(q.waiting, func(other *changeTicket) bool { return other == t })
		return
	}

	q.holder = nil
	voters := Addresses(Voters(servers))
	firstVoter := slices.IndexFunc(q.waiting, func(t *changeTicket) bool { return slices.Contains(voters, t.member) })
	firstOther := slices.IndexFunc(q.waiting, func(t *changeTicket) bool { return !slices.Contains(voters, t.member) })
	switch {
	case firstVoter >= 0 && firstOther >= 0 && q.overtaken < maxOvertaken:
		q.overtaken++
		q.grant(firstVoter)
	case len(q.waiting) > 0:
		q.overtaken = 0
		q.grant(max(firstOther, 0))
	}
}

// grant gives the mutex to the caller at position i. The caller of grant holds q.mu.
func (q *changeQueue) grant(i int) {
	q.holder = q.waiting[i]
	q.waiting = slices.Delete(q.waiting, i, i+1)
	close(q.holder.granted)
}
