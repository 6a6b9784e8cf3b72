package membership

import (
	"errors"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// TestDecideJoining checks whether a node must be added to a cluster, depending on its directory
// and its options.
func TestDecideJoining(t *testing.T) {
	peers, join := threeAddrs[1:], []string{addrB}
	for _, test := range []struct {
		name    string
		gone    string
		empty   bool
		config  Config
		joining bool
		join    []string
		err     error
	}{
		{"an initial member", "", true, Config{Peers: peers}, false, nil, nil},
		{"an initial member restarts", "", false, Config{Peers: peers}, false, nil, nil},
		{"a new node", "", true, Config{Join: join}, true, join, nil},
		{"a new node that waits", "", true, Config{AwaitJoin: true}, true, nil, nil},
		{"a member that has joined", "", false, Config{Join: join}, false, join, nil},
		{"a new node that joins itself", "", true, Config{Join: threeAddrs[:1]}, false, nil, ErrJoinsItself},
		{"one that waits, and lists itself", "", true, Config{Join: threeAddrs[:1], AwaitJoin: true}, true, threeAddrs[:1], nil},
		{"removed", datadir.Removed, false, Config{Peers: peers}, false, nil, errs.ErrNodeRemoved},
		{"removed, and joins again", datadir.Removed, false, Config{Join: join}, true, join, nil},
		{"removed, and waits", datadir.Removed, false, Config{AwaitJoin: true}, true, nil, nil},
		{"left", datadir.Left, false, Config{Peers: peers}, false, nil, errs.ErrNodeRemoved},
		{"left because it stopped", datadir.Left, false, Config{Peers: peers, LeaveOnStop: true}, true, peers, nil},
		{
			"removed, and leaves when it stops", datadir.Removed, false,
			Config{Peers: peers, LeaveOnStop: true}, false, nil, errs.ErrNodeRemoved,
		},
		{"may have left", datadir.Leaving, false, Config{Peers: peers}, false, nil, nil},
	} {
		test.config.Address = addrA
		joining, join, err := decideJoining(datadir.Identity{Gone: test.gone}, test.empty, test.config)
		if joining != test.joining || !slices.Equal(join, test.join) || !errors.Is(err, test.err) {
			t.Errorf("%s: joining %v by %v, %v; want %v by %v, %v", test.name, joining, join, err, test.joining, test.join, test.err)
		}
	}
}

// TestStartupJoinRequest checks the request that a starting node sends to the leader.
func TestStartupJoinRequest(t *testing.T) {
	join := []string{addrB}
	members := func(self statemachine.Member) statemachine.Members {
		return statemachine.Members{Index: 1, List: []statemachine.Member{self, {Address: addrB, Voter: true}}}
	}
	voter, nonvoter := members(statemachine.Member{Address: addrA, Voter: true}), members(statemachine.Member{Address: addrA})
	for _, test := range []struct {
		name    string
		config  Config
		joining bool
		from    string
		members statemachine.Members
		want    JoinRequest
		wanted  bool
	}{
		{"an initial member", Config{}, false, "", voter, JoinRequest{}, false},
		{"a new node", Config{Join: join}, true, "", statemachine.Members{}, JoinRequest{}, true},
		{"a new replica", Config{Join: join, Nonvoter: true}, true, "", statemachine.Members{}, JoinRequest{Nonvoter: true}, true},
		{"one that waits to be taken in", Config{AwaitJoin: true}, true, "", statemachine.Members{}, JoinRequest{}, false},
		{"a member", Config{Join: join}, false, "", voter, JoinRequest{}, false},
		{"one whose promotion was interrupted", Config{Join: join}, false, "", nonvoter, JoinRequest{}, true},
		{"a standby", Config{Join: join}, false, "", nonvoter, JoinRequest{}, false},
		{"a replica", Config{Join: join, Nonvoter: true}, false, "", nonvoter, JoinRequest{}, false},
		{"one that has moved", Config{}, false, addrC, voter, JoinRequest{From: addrC}, true},
	} {
		test.config.Address, test.want.Address = addrA, addrA
		got, wanted := startupJoinRequest(test.config, test.joining, test.from, false, test.name == "a standby", test.members)
		if wanted != test.wanted || wanted && got != test.want {
			t.Errorf("%s: %+v, %v; want %+v, %v", test.name, got, wanted, test.want, test.wanted)
		}
	}
}

// TestDecideRemoval checks whether a process that was admitted by entry 10 has to stop, depending on
// its status.
func TestDecideRemoval(t *testing.T) {
	for _, test := range []struct {
		name   string
		status Status
		want   error
	}{
		{"a member", Status{Member: true, Index: 12}, nil},
		{"removed", Status{Index: 12}, errs.ErrNodeRemoved},
		{"no member before it was admitted", Status{Index: 9}, nil},
		{"replaced", Status{Member: true, Replaced: true, Index: 12}, errs.ErrNodeReplaced},
		{"replaced, and the other was removed", Status{Replaced: true, Index: 12}, errs.ErrNodeReplaced},
	} {
		if got := test.status.expulsion(10); got != test.want {
			t.Errorf("%s: %v, want %v", test.name, got, test.want)
		}
	}
	if err := (Status{}).expulsion(0); err != nil {
		t.Errorf("an initial member that has applied nothing: %v", err)
	}
}

// TestNodesToAskForStatus checks which node A asks whether it is still a member.
func TestNodesToAskForStatus(t *testing.T) {
	follows := func(addr, leader string) Hello { return Hello{Address: addr, Leader: leader} }
	for _, test := range []struct {
		name    string
		leader  string // the leader according to A
		answers []Hello
		want    string
	}{
		{"no replies", "", nil, ""},
		{"no leader", "", []Hello{follows(addrB, "")}, ""},
		{"C leads", "", []Hello{follows(addrB, addrC)}, addrC},
		{"A leads", addrA, []Hello{follows(addrB, addrA)}, ""},
		{"another process leads at A's address", "", []Hello{follows(addrB, addrA)}, addrB},
		{"it did until C was elected", "", []Hello{follows(addrB, addrA), follows(addrC, addrC)}, addrC},
	} {
		for answers := range permutations(test.answers) {
			if got := statusSource(addrA, test.leader, answers); got != test.want {
				t.Errorf("%s: %q, want %q", test.name, got, test.want)
			}
		}
	}
}

// TestAdmittingLeader checks which leader admits A, and to which cluster.
func TestAdmittingLeader(t *testing.T) {
	one := wire.ClusterID{1}
	member := func(leader string, id wire.ClusterID, members ...string) Hello {
		return Hello{Address: addrB, Leader: leader, Cluster: id, Members: members}
	}
	for _, test := range []struct {
		name    string
		answers []Hello
		want    string
	}{
		{"no replies", nil, ""},
		{"a cluster without a leader", []Hello{member("", one, threeAddrs...)}, ""},
		{"a cluster without a name", []Hello{member(addrB, wire.ClusterID{}, threeAddrs...)}, ""},
		{"a cluster without this node", []Hello{member(addrB, one, addrB, addrC)}, ""},
		{"its cluster", []Hello{member("", one, threeAddrs...), member(addrC, one, threeAddrs...)}, addrC},
	} {
		leader, cluster, err := admittingLeader(addrA, test.answers)
		if leader != test.want || (err == nil) != (test.want != "") || err == nil && cluster != one {
			t.Errorf("%s: %q in %s, %v; want %q", test.name, leader, cluster, err, test.want)
		}
	}
}

// The only voter changes its own address. All other nodes ask a leader.
func TestMoveOnlyVoter(t *testing.T) {
	server := func(addr string, s raft.ServerSuffrage) raft.Server {
		return raft.Server{ID: raft.ServerID(addr), Address: raft.ServerAddress(addr), Suffrage: s}
	}
	for _, test := range []struct {
		name    string
		servers []raft.Server
		moves   bool
	}{
		{"alone", []raft.Server{server(addrA, raft.Voter)}, true},
		{"with a replica", []raft.Server{server(addrB, raft.Nonvoter), server(addrA, raft.Voter)}, true},
		{"one of two", []raft.Server{server(addrA, raft.Voter), server(addrB, raft.Voter)}, false},
		{"a replica", []raft.Server{server(addrA, raft.Nonvoter), server(addrB, raft.Voter)}, false},
		{"it has moved already", []raft.Server{server(addrC, raft.Voter)}, false},
		{"no configuration", nil, false},
	} {
		c := raft.Configuration{Servers: slices.Clone(test.servers)}
		moves := moveOnlyVoter(c, addrA, addrC)
		has := slices.Contains(voters(c.Servers), addrC) && !slices.Contains(addresses(c.Servers), addrA)
		if moves != test.moves || moves && !has || !moves && !slices.Equal(c.Servers, test.servers) {
			t.Errorf("%s: moves %v, to %v; want it to move: %v", test.name, moves, c.Servers, test.moves)
		}
	}
}

func TestPeersToAsk(t *testing.T) {
	if got := peersToAsk(addrA, threeAddrs, []string{addrB, "elsewhere"}); !slices.Equal(got, []string{addrB, addrC, "elsewhere"}) {
		t.Errorf("got %v, want %s, %s and elsewhere", got, addrB, addrC)
	}
}

// TestSplitBrainChecks checks which clusters prevent a node with data from starting.
func TestSplitBrainChecks(t *testing.T) {
	alone, three := threeAddrs[:1], threeAddrs
	with := Hello{Members: three}
	without := Hello{Members: threeAddrs[1:]}
	for _, test := range []struct {
		name    string
		config  Config
		members []string
		answer  Hello // the reply of every peer
		refuses []string
	}{
		{"its peers are in its cluster", Config{Peers: threeAddrs[1:]}, three, with, nil},
		{"its peers have bootstrapped a cluster with it", Config{Peers: threeAddrs[1:]}, alone, with, []string{addrB, addrC}},
		{"its peers have bootstrapped a cluster without it", Config{Peers: threeAddrs[1:]}, alone, without, nil},
		{"its peers have not bootstrapped", Config{Peers: threeAddrs[1:]}, alone, Hello{}, nil},
		{"it is told to join another cluster", Config{Join: threeAddrs[:2]}, alone, without, []string{addrB}},
		{"it has joined the cluster", Config{Join: threeAddrs[1:]}, three, with, nil},
	} {
		test.config.Address = addrA
		var refuses []string
		for _, q := range splitBrainChecks(test.config, test.members) {
			if q.conflicts(test.answer) {
				refuses = append(refuses, q.peers...)
			}
		}
		if !slices.Equal(refuses, test.refuses) {
			t.Errorf("%s: %v, want %v", test.name, refuses, test.refuses)
		}
	}

	own, other, before := wire.ClusterID{1}, wire.ClusterID{2}, wire.ClusterID{3}
	for id, foreign := range map[wire.ClusterID]bool{own: false, other: true, before: false} {
		if got := isForeign(id, own, before.String()); got != foreign {
			t.Errorf("cluster %s is foreign: %v, want %v", id, got, foreign)
		}
	}
}
