package skiff

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Lag is measured against the leader with the highest term. The lag in bytes comes from the log of
// the node that is asked. Here that log has entries 1 to 10, of 100 bytes each, and the node has
// written entries 4 to 10 since it started.
func TestLagBehindLatestLeader(t *testing.T) {
	store := raft.NewInmemStore()
	entries := make([]*raft.Log, 10)
	for i := range entries {
		entries[i] = &raft.Log{Index: uint64(i + 1), Term: 1, Data: make([]byte, 100)}
	}
	require.NoError(t, store.StoreLogs(entries[:3]))
	log := logOver(store, raftlog.Config{Retention: keepOne})
	require.NoError(t, log.StoreLogs(entries[3:]))

	// member is a member's reply, and how far the member must then be reported to lag.
	type member struct {
		state       State // empty if the member is unreachable
		term, last  uint64
		wantEntries int64
		wantBytes   int64
		wantContact time.Duration
	}
	const unknown = -1

	// A leader has last heard from member 1 a second ago, and from member 2 two seconds ago. For the
	// other members, their own report counts, which is a minute.
	answer := func(i int, m member) statusAnswer {
		a := statusAnswer{member: Member{Address: fmt.Sprint(i), Voter: true}}
		stats := Stats{State: m.state, Term: m.term, LastIndex: m.last}
		switch m.state {
		case "":
			a.err = ErrUnreachable
		case StateLeader:
			a.status = &status{Stats: stats, Contacts: map[string]time.Duration{"1": time.Second, "2": 2 * time.Second}}
		default:
			a.status = &status{Stats: stats, LastContact: time.Minute}
		}
		return a
	}

	for name, members := range map[string][]member{
		"behind": {
			{state: StateLeader, term: 2, last: 10},
			{state: StateFollower, term: 2, last: 10, wantContact: time.Second},
			{state: StateFollower, term: 2, last: 6, wantEntries: 4, wantBytes: 400, wantContact: 2 * time.Second},
			{state: StateFollower, term: 2, last: 3, wantEntries: 7, wantBytes: 700, wantContact: time.Minute},
		},
		"entries from before the start": {
			{state: StateLeader, term: 2, last: 10},
			{state: StateFollower, term: 2, last: 2, wantEntries: 8, wantBytes: unknown, wantContact: time.Second},
		},
		"entries that only others have": {
			{state: StateLeader, term: 2, last: 12},
			{state: StateFollower, term: 2, last: 9, wantEntries: 3, wantBytes: unknown, wantContact: time.Second},
			{state: StateFollower, term: 2, last: 12, wantContact: 2 * time.Second},
		},
		"ahead of a leader that was asked earlier": {
			{state: StateLeader, term: 2, last: 9},
			{state: StateFollower, term: 2, last: 10, wantContact: time.Second},
		},
		"a leader of the past": {
			{state: StateLeader, term: 2, last: 10},
			{state: StateLeader, term: 1, last: 4, wantEntries: 6, wantBytes: 600, wantContact: time.Second},
			{wantEntries: unknown, wantBytes: unknown, wantContact: 2 * time.Second},
		},
		"no leader": {
			{state: StateCandidate, term: 2, last: 10, wantEntries: unknown, wantBytes: unknown, wantContact: time.Minute},
			{state: StateFollower, term: 2, last: 4, wantEntries: unknown, wantBytes: unknown, wantContact: time.Minute},
			{wantEntries: unknown, wantBytes: unknown, wantContact: unknown},
		},
	} {
		var answers []statusAnswer
		for i, m := range members {
			answers = append(answers, answer(i, m))
		}

		peers := describePeers(answers, log)

		if len(peers) != len(members) {
			t.Fatalf("%s: got %d peers, want %d", name, len(peers), len(members))
		}
		for i, p := range peers {
			m := members[i]
			if p.Lag != m.wantEntries || p.LagBytes != m.wantBytes || p.LastContact != m.wantContact {
				t.Errorf("%s: peer %d lags by %d entries, %d bytes and %v; want %d, %d and %v",
					name, i, p.Lag, p.LagBytes, p.LastContact, m.wantEntries, m.wantBytes, m.wantContact)
			}
		}
	}
}

// A member that replies with an error is reported with that error, not as unreachable.
func TestPeersWithFailedMember(t *testing.T) {
	for _, test := range []struct {
		err       error
		connected bool
		role      State
	}{
		{protocol.EncodeError(ErrFailed), true, StateFailed},
		{protocol.EncodeError(ErrNotRunning), true, StateStopped},
		{protocol.EncodeError(protocol.ErrMalformed), true, ""},
		{ErrUnreachable, false, ""},
	} {
		p := describePeers([]statusAnswer{{err: test.err}}, nil)[0]
		if p.Connected != test.connected || p.Role != test.role || p.Error != test.err.Error() {
			t.Errorf("%v: got %+v, want that error, Connected = %t and Role = %v",
				test.err, p, test.connected, test.role)
		}
	}
}
