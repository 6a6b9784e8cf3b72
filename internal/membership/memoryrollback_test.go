package membership

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A member whose memory was rolled back stops when a peer has recorded more progress for this
// process than it has. A healthy member keeps running, whatever its peers recorded before its
// start.
func TestMemoryRollback(t *testing.T) {
	type remembered struct{ term, index uint64 }
	for _, test := range []struct {
		name    string
		reports []remembered // one per connection; the node's last entry is index 3, term 1
		stops   bool
	}{
		{"as far as it is", []remembered{{1, 1}, {1, 3}}, false},
		{"a later entry", []remembered{{1, 3}, {1, 4}}, true},
		{"an entry of a later term", []remembered{{1, 3}, {2, 3}}, true},
		{"from before the start, of a history that is gone", []remembered{{4, 9}, {4, 9}, {4, 8}}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.hasLog(3)
			w.apply(3)
			w.commit, w.identity.ClusterID = 3, wire.ClusterID{1}.String()
			w.identity.Start = 1 // so this is a restart
			m := w.open(Config{Peers: threeAddrs[1:]})

			for _, r := range test.reports {
				m.RollbackDetector.PeerConnected(addrB, rpc.HandshakeID{ClusterID: wire.ClusterID{1}}, wire.Greeting{
					Recalled: wire.Progress{Incarnation: m.Identity().Incarnation, Start: m.thisStart, Term: r.term, Index: r.index},
				}, false)
			}

			if errors.Is(w.failure, errMemoryRolledBack) != test.stops {
				t.Errorf("%s: got the failure %v, want errMemoryRolledBack: %v", test.name, w.failure, test.stops)
			}
			if err := m.Permit(&raft.AppendEntriesRequest{Term: 9}); (err != nil) != test.stops {
				t.Errorf("%s: Permit returned %v, want a refusal: %v", test.name, err, test.stops)
			}
		})
	}
}

// The first process on a data directory connects to its peers before it knows the cluster's ID, so
// their first report may be the one that reveals a rollback. Entries up to its admission do not
// count, because a removed member at the same address may have acknowledged them.
func TestMemoryRollbackOfFirstProcess(t *testing.T) {
	for _, test := range []struct {
		name               string
		admitted, reported uint64 // log indexes in term 1; the node's log ends at 3
		stops              bool
	}{
		{name: "an initial member's own entries", reported: 3},
		{name: "a later entry of an initial member", reported: 4, stops: true},
		{name: "entries up to the admission", admitted: 9, reported: 9},
		{name: "an entry after the admission", admitted: 9, reported: 10, stops: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.hasLog(3)
			w.commit, w.identity.ClusterID = 3, wire.ClusterID{1}.String()
			if test.admitted > 0 {
				w.identity.AdmittedTerm, w.identity.AdmittedIndex = 1, test.admitted
			}
			m := w.open(Config{Peers: threeAddrs[1:]})
			m.RollbackDetector.PeerConnected(addrB, rpc.HandshakeID{ClusterID: wire.ClusterID{1}}, wire.Greeting{
				Recalled: wire.Progress{Incarnation: m.Identity().Incarnation, Start: m.thisStart, Term: 1, Index: test.reported},
			}, false)
			if errors.Is(w.failure, errMemoryRolledBack) != test.stops {
				t.Errorf("%s: the node's failure is %v, want errMemoryRolledBack: %v", test.name, w.failure, test.stops)
			}
		})
	}
}

// A leader's progress is recorded under the leader's own term. raft may still name that leader in
// the next candidate's term. A record under that later term, which the leader does not know yet,
// would make the leader conclude that it was rolled back.
func TestProgressOfAnOldLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.hasLog(3)
		w.leader, w.heard, w.commit = addrB, 1, 3
		m := w.open(Config{Peers: threeAddrs[1:]})
		m.RollbackDetector.peers.recordStart(addrB, wire.Incarnation{1}, wire.Start{Number: 1})
		for _, term := range []uint64{1, 2} {
			require.NoError(t, w.log.SetTerm(term))
			m.RollbackDetector.SaveProgress()
			if got := m.RollbackDetector.peers.of(addrB); got.Term != 1 || got.Index != 3 {
				t.Errorf("in term %d, the progress of the leader of term 1 is %+v, want index 3 of term 1", term, got)
			}
		}
	})
}

// The peer that has revealed a memory rollback may be down when the node restarts. The only voter
// must not wait for a readmission, which nobody could grant.
func TestMemoryRollbackSurvivesRestart(t *testing.T) {
	for voters, wantAdmitted := range map[int]bool{3: false, 1: true} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.hasLog(3)
			w.servers = serversOf(threeAddrs[:voters]...)
			w.commit, w.identity.ClusterID = 3, wire.ClusterID{1}.String()
			m := w.open(Config{Peers: threeAddrs[1:]})
			m.RollbackDetector.PeerConnected(addrB, rpc.HandshakeID{ClusterID: wire.ClusterID{1}}, wire.Greeting{
				Recalled: wire.Progress{Incarnation: m.Identity().Incarnation, Start: m.thisStart, Term: 1, Index: 4},
			}, false)
			if !errors.Is(w.failure, errMemoryRolledBack) {
				t.Fatalf("%d voters: got the failure %v, want a memory rollback", voters, w.failure)
			}
			if got := w.open(Config{Peers: threeAddrs[1:]}).Admitted(); got != wantAdmitted {
				t.Errorf("%d voters: after a restart, Admitted is %v, want %v", voters, got, wantAdmitted)
			}
		})
	}
}
