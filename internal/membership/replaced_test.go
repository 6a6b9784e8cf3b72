package membership

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
)

// admissions is a state that contains only the admitted processes.
type admissions map[string]statemachine.Admission

func (a admissions) Members() (none statemachine.Members)    { return none }
func (admissions) Applied() uint64                           { return 0 }
func (a admissions) Store() *storage.Store                   { return nil }
func (a admissions) Location(string) (none command.Location) { return none }

func (a admissions) Admitted(address string) (statemachine.Admission, bool) {
	admitted, known := a[address]
	return admitted, known
}

// The most recently admitted process at an address replaces the earlier processes. A lagging node
// may not know of the latest admission, and still accepts that process.
func TestReplacedProcesses(t *testing.T) {
	at := func(incarnation byte, term, index uint64) wire.Identity {
		return wire.Identity{Incarnation: wire.Incarnation{incarnation}, Term: term, Index: index}
	}
	inState := newMember(Config{
		Cluster: &ClusterID{},
		State:   admissions{"a": {Incarnation: [16]byte{2}, Term: 3, Index: 10}},
		Fence:   NewFence(func() {}),
	})
	inLog := newMember(Config{
		Cluster: &ClusterID{},
		State:   admissions{"a": {Incarnation: [16]byte{9}, Term: 1, Index: 7}},
		Fence:   NewFence(func() {}),
	})
	inLog.config.Fence.Appending([]*raft.Log{{Index: 10, Term: 3, Data: command.EncodeAdmit("a", []byte{0: 2, 15: 0})}})
	for _, test := range []struct {
		name string
		who  wire.Identity
		want bool
	}{
		{"the initial member", at(1, 0, 0), true},
		{"one from before", at(1, 3, 9), true},
		{"one of an earlier term, whose log was longer", at(1, 2, 99), true},
		{"two at once", at(1, 3, 10), true},
		{"the one that counts", at(2, 3, 12), false},
		{"the one that counts, before it knows", at(2, 0, 0), false},
		{"one from after that", at(3, 3, 11), false},
		{"one of a later term, whose log was shorter", at(3, 4, 8), false},
	} {
		for _, m := range []*Member{inState, inLog} {
			if got := m.RollbackDetector.Replaced("a", rpc.HandshakeID{Identity: test.who}); got != test.want {
				t.Errorf("%s is replaced: %v, want %v", test.name, got, test.want)
			}
			if m.RollbackDetector.Replaced("b", rpc.HandshakeID{Identity: test.who}) {
				t.Errorf("%s is replaced at an address without admissions", test.name)
			}
		}
	}
}

// An initial member is accepted even before it has the cluster ID, but a process at its address
// that has lost its data is not. Until the cluster has an ID, any process may bootstrap it.
func TestInitialMemberThatLostItsData(t *testing.T) {
	cluster, founder, empty := wire.ClusterID{1}, wire.Incarnation{1}, wire.Incarnation{2}
	for _, test := range []struct {
		name     string
		own      wire.ClusterID
		met      wire.Incarnation
		cluster  wire.ClusterID
		process  wire.Incarnation
		replaced bool
	}{
		{"the initial member", cluster, founder, cluster, founder, false},
		{"the initial member, before it has the ID", cluster, founder, wire.ClusterID{}, founder, false},
		{"an initial member without a recorded start", cluster, wire.Incarnation{}, wire.ClusterID{}, founder, false},
		{"a process without data", cluster, founder, wire.ClusterID{}, empty, true},
		{"a process without data, after its admission", cluster, founder, cluster, empty, false},
		{"a process without data, while there is no cluster", wire.ClusterID{}, founder, wire.ClusterID{}, empty, false},
	} {
		m := newMember(Config{Cluster: &ClusterID{}, State: admissions{}, Fence: NewFence(func() {})})
		m.config.Cluster.Store(&test.own)
		if test.met != (wire.Incarnation{}) {
			m.RollbackDetector.peers.recordStart("a", test.met, wire.Start{Number: 1})
		}
		process := rpc.HandshakeID{ClusterID: test.cluster, Identity: wire.Identity{Incarnation: test.process}}
		if got := m.RollbackDetector.Replaced("a", process); got != test.replaced {
			t.Errorf("%s: replaced is %v, want %v", test.name, got, test.replaced)
		}
	}
}
