package membership

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// TestAdmissionCheck checks which requests raft receives before a node is admitted, and after it
// was admitted by entry 10 of term 3.
func TestAdmissionCheck(t *testing.T) {
	entries := func(term uint64) any { return &raft.AppendEntriesRequest{Term: term} }
	install := func(term uint64) any { return &raft.InstallSnapshotRequest{Term: term} }
	vote := func(term uint64) any { return &raft.RequestVoteRequest{Term: term} }
	preVote := func(term uint64) any { return &raft.RequestPreVoteRequest{Term: term} }
	timeoutNow := &raft.TimeoutNowRequest{}
	for _, test := range []struct {
		name    string
		request any
		last    uint64
		ok      bool
	}{
		{"entries of a deposed leader", entries(2), 0, false},
		{"entries of the leader", entries(3), 0, true},
		{"entries of a later leader", entries(4), 0, true},
		{"a state of a deposed leader", install(2), 0, false},
		{"a state of the leader", install(3), 0, true},
		{"a vote, with too short a log", vote(4), 9, false},
		{"a vote in the term of its admission", vote(3), 10, false},
		{"a vote in an earlier term", vote(2), 10, false},
		{"a vote", vote(4), 10, true},
		{"a vote to come, with too short a log", preVote(4), 9, false},
		{"a vote to come in the term of its admission", preVote(3), 10, false},
		{"a vote to come", preVote(4), 10, true},
		{"a hand-over, with too short a log", timeoutNow, 9, false},
		{"a hand-over", timeoutNow, 10, true},
	} {
		a := admission{logReaches: logTo(test.last)}
		if a.check(test.request) == nil {
			t.Errorf("%s: seen before it was admitted", test.name)
		}
		a.grant(storage.Position{Index: 10, Term: 3})
		if err := a.check(test.request); (err == nil) != test.ok {
			t.Errorf("%s: %v, want it seen: %v", test.name, err, test.ok)
		}
		founder := admission{logReaches: a.logReaches}
		founder.grant(storage.Position{})
		if err := founder.check(test.request); err != nil {
			t.Errorf("%s: an initial member: %v", test.name, err)
		}
	}
}

// A node that was admitted at index 10 in term 3 votes if its log is at least as up-to-date.
func TestLogReachesAdmission(t *testing.T) {
	for _, test := range []struct {
		name            string
		last, committed uint64
		terms           map[uint64]uint64 // terms of the entries that the log store has
		can             bool
	}{
		{name: "an empty log"},
		{name: "shorter", last: 9, terms: map[uint64]uint64{9: 3}},
		{name: "the same", last: 10, terms: map[uint64]uint64{10: 3}, can: true},
		{name: "longer, but older", last: 12, terms: map[uint64]uint64{10: 2, 12: 2}},
		{name: "longer, compacted", last: 12, committed: 11, terms: map[uint64]uint64{12: 3}, can: true},
		{name: "the same, all compacted", last: 10, committed: 10, can: true},
		{name: "longer, but truncated since", last: 12, committed: 8, terms: map[uint64]uint64{8: 2}},
		{name: "longer, but emptied since", last: 12, committed: 8},
		{name: "shorter, of a later leader", last: 8, terms: map[uint64]uint64{8: 4}, can: true},
	} {
		log := raft.NewInmemStore()
		for index, term := range test.terms {
			require.NoError(t, log.StoreLog(&raft.Log{Index: index, Term: term}))
		}

		got := reaches(test.last, test.committed, log.GetLog, storage.Position{Index: 10, Term: 3})
		if got != test.can {
			t.Errorf("%s: %v, want %v", test.name, got, test.can)
		}
	}
}

// logTo returns an admission.logReaches for a log whose last index is last.
func logTo(last uint64) func(storage.Position) bool {
	return func(p storage.Position) bool { return last >= p.Index }
}

// A restarted node has forgotten which leader it last replied to. That leader may still rely on its
// lease. Until the lease expires, the node must not help elect another leader, except in a
// leadership transfer.
func TestNoVoteDuringPossibleLease(t *testing.T) {
	const silent = time.Hour
	vote := &raft.RequestVoteRequest{Term: 4}
	handedOver := &raft.RequestVoteRequest{Term: 4, LeadershipTransfer: true}
	for _, test := range []struct {
		name          string
		request       any
		within, after bool // whether raft receives the request
	}{
		{"entries", &raft.AppendEntriesRequest{Term: 4}, true, true},
		{"a state", &raft.InstallSnapshotRequest{Term: 4}, true, true},
		{"a vote", vote, false, true},
		{"a vote to come", &raft.RequestPreVoteRequest{Term: 4}, false, true},
		{"a vote in a leadership transfer", handedOver, true, true},
		{"a hand-over", &raft.TimeoutNowRequest{}, true, true},
	} {
		for _, entry := range []storage.Position{{}, {Index: 10, Term: 3}} {
			a := admission{logReaches: logTo(10), noVotesUntil: time.Now().Add(silent)}
			a.grant(entry)
			if err := a.check(test.request); (err == nil) != test.within {
				t.Errorf("%s, after the start: %v, want it seen: %v", test.name, err, test.within)
			}

			a.noVotesUntil = time.Now()
			if err := a.check(test.request); (err == nil) != test.after {
				t.Errorf("%s, later: %v, want it seen: %v", test.name, err, test.after)
			}
		}
	}

	tooEarly := admission{logReaches: logTo(9), noVotesUntil: time.Now().Add(silent)}
	tooEarly.grant(storage.Position{Index: 10, Term: 3})
	if tooEarly.check(handedOver) == nil {
		t.Error("a vote in a leadership transfer was granted although the log is too short")
	}
}
