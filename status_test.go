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

	member := func(i int, state State, term, last uint64) statusAnswer {
		return statusAnswer{
			member: Member{Address: fmt.Sprint(i), Voter: true},
			status: &status{Stats: Stats{State: state, Term: term, LastIndex: last}, LastContact: time.Minute},
		}
	}
	leader := func(i int, term, last uint64) statusAnswer {
		a := member(i, StateLeader, term, last)
		a.status.LastContact, a.status.Contacts = 0, map[string]time.Duration{"1": time.Second, "2": 2 * time.Second}
		return a
	}
	lost := func(i int) statusAnswer {
		return statusAnswer{member: Member{Address: fmt.Sprint(i)}, err: ErrUnreachable}
	}
	type lag struct {
		entries, bytes int64
		contact        time.Duration
	}
	unknown := lag{-1, -1, -1}
	for name, test := range map[string]struct {
		answers []statusAnswer
		want    []lag
	}{
		"behind": {
			[]statusAnswer{leader(0, 2, 10), member(1, StateFollower, 2, 10), member(2, StateFollower, 2, 6), member(3, StateFollower, 2, 3)},
			[]lag{{0, 0, 0}, {0, 0, time.Second}, {4, 400, 2 * time.Second}, {7, 700, time.Minute}},
		},
		"entries from before the start": {
			[]statusAnswer{leader(0, 2, 10), member(1, StateFollower, 2, 2)},
			[]lag{{0, 0, 0}, {8, -1, time.Second}},
		},
		"entries that only others have": {
			[]statusAnswer{leader(0, 2, 12), member(1, StateFollower, 2, 9), member(2, StateFollower, 2, 12)},
			[]lag{{0, 0, 0}, {3, -1, time.Second}, {0, 0, 2 * time.Second}},
		},
		"ahead of a leader that was asked earlier": {
			[]statusAnswer{leader(0, 2, 9), member(1, StateFollower, 2, 10)},
			[]lag{{0, 0, 0}, {0, 0, time.Second}},
		},
		"a leader of the past": {
			[]statusAnswer{leader(0, 2, 10), leader(1, 1, 4), lost(2)},
			[]lag{{0, 0, 0}, {6, 600, time.Second}, {-1, -1, 2 * time.Second}},
		},
		"no leader": {
			[]statusAnswer{member(0, StateCandidate, 2, 10), member(1, StateFollower, 2, 4), lost(2)},
			[]lag{{-1, -1, time.Minute}, {-1, -1, time.Minute}, unknown},
		},
	} {
		peers := describePeers(test.answers, log)
		if len(peers) != len(test.want) {
			t.Fatalf("%s: got %d peers, want %d", name, len(peers), len(test.want))
		}
		for i, p := range peers {
			if got := (lag{p.Lag, p.LagBytes, p.LastContact}); got != test.want[i] {
				t.Errorf("%s: peer %d is behind by %v, want %v", name, i, got, test.want[i])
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
			t.Errorf("%v: %+v", test.err, p)
		}
	}
}
