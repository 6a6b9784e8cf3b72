package consensus

import (
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

func TestChangeQueueOrder(t *testing.T) {
	servers := []raft.Server{
		{ID: "voter", Suffrage: raft.Voter},
		{ID: "promoted", Suffrage: raft.Voter}, // the queue asks only when it chooses
		{ID: "standby", Suffrage: raft.Nonvoter},
	}
	var q changeQueue
	tickets := map[string]*changeTicket{}
	for _, member := range []string{"first", "joiner", "standby", "canceled", "promoted", "voter"} {
		tickets[member] = q.enter(member)
	}
	q.exit(tickets["canceled"], servers)

	var got []string
	for q.holder != nil {
		<-q.holder.granted
		got = append(got, q.holder.member)
		q.exit(q.holder, servers)
	}

	if want := []string{"first", "promoted", "voter", "joiner", "standby"}; !slices.Equal(got, want) {
		t.Errorf("got the order %q, want %q", got, want)
	}
}

func TestChangeQueueServesOthersWhileVotersRetry(t *testing.T) {
	servers := []raft.Server{{ID: "voter", Suffrage: raft.Voter}}
	var q changeQueue
	q.enter("voter")
	joiner := q.enter("joiner")

	for range 1 + maxOvertaken {
		q.enter("voter")
		q.exit(q.holder, servers)
	}

	if q.holder != joiner {
		t.Errorf("a %s holds the mutex, want the joiner", q.holder.member)
	}
}
