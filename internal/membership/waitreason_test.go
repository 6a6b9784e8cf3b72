package membership

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

const (
	addrA = "/ip4/10.0.0.1/tcp/9490"
	addrB = "/ip4/10.0.0.2/tcp/9490"
	addrC = "/ip4/10.0.0.3/tcp/9490"
)

var (
	threeAddrs = []string{addrA, addrB, addrC}
	started    = wire.Start{Number: 1}
)

// TestWaitingFor checks the error of node A for each reason to wait.
func TestWaitingFor(t *testing.T) {
	refused := fmt.Errorf("%w: %s: %w", errs.ErrUnreachable, addrB, syscall.ECONNREFUSED)
	member := func(h Hello) Hello {
		h.Address, h.Members, h.Voters, h.Established, h.Start = addrA, threeAddrs, threeAddrs, true, started
		return h
	}
	const hadData = "if there was data before, add no spare machine: " +
		"any 3 nodes without data bootstrap a new, empty cluster; start a machine that still has the data"
	for _, test := range []struct {
		name string
		s    waitState
		down map[string]error
		want string // "…" stands for the rest
	}{
		{"no replies", waitState{Self: Hello{Address: addrA, Initial: threeAddrs}}, map[string]error{addrB: refused},
			"waiting for 2 of 3 initial members: 10.0.0.2:9490 connection refused, 10.0.0.3:9490 has not answered yet"},
		{"a problem is known", waitState{Self: Hello{Address: addrA, Initial: threeAddrs}, Problem: errs.ErrPeersDisagree}, nil,
			errs.ErrPeersDisagree.Error()},
		{"for whoever takes it in", waitState{Self: Hello{Address: addrA, Waiting: true}}, nil,
			"waiting until a member adds this node (skiff join 10.0.0.1:9490)"},
		{"at an address without a short form", waitState{Self: Hello{Address: "/dns4/a.example/tcp/9490", Waiting: true}}, nil,
			"waiting until a member adds this node (skiff join /dns4/a.example/tcp/9490)"},
		{"for those that it is to join", waitState{
			Self:    Hello{Address: addrA, Waiting: true},
			Join:    threeAddrs[1:],
			Answers: []Hello{{Address: addrB, Waiting: true}, {Address: addrC, Members: []string{addrC}}},
		}, nil, "waiting to be added by 2 of 2 members: 10.0.0.2:9490 is in no cluster itself, 10.0.0.3:9490 has no leader"},
		{"for all initial members", waitState{
			Self:    Hello{Address: addrA, Initial: threeAddrs, Expect: 3},
			Answers: []Hello{{Address: addrB}},
		}, nil,
			"waiting for 1 of 3 initial members: 10.0.0.3:9490 has not answered yet; all have to answer once: " +
				"at the first start, if one will not come, leave it out of Peers (--peer) everywhere, and join it later; " + hadData},
		{"for other initial members", waitState{
			Self:      Hello{Address: addrA, Expect: 3},
			Discovers: true,
			Answers:   []Hello{{Address: addrB}, {Address: addrC, Waiting: true}},
		}, nil,
			"waiting until 3 nodes without data find each other (--expect), or a cluster; so far: 10.0.0.1:9490, 10.0.0.2:9490; " +
				"10.0.0.3:9490 only joins a cluster, since it has no --expect; " +
				hadData},
		{"while there are too many initial members", waitState{
			Self:      Hello{Address: addrA, Expect: 2},
			Discovers: true,
			Answers:   []Hello{{Address: addrB}, {Address: addrC}},
		}, nil,
			"3 nodes without data are here, 10.0.0.1:9490, 10.0.0.2:9490, 10.0.0.3:9490, " +
				"and 2 are expected to bootstrap a cluster (--expect): stop the others until it has a leader, then they join it; " +
				"if there was data before, add no spare machine: " +
				"any 2 nodes without data bootstrap a new, empty cluster; start a machine that still has the data"},
		{"while an address has a typo", waitState{
			Self:         Hello{Address: addrA, Initial: threeAddrs, Expect: 3},
			Discovers:    true,
			DiscoveryErr: io.EOF,
			Join:         threeAddrs[1:2],
			Answers:      []Hello{{Address: addrB}},
		}, nil,
			"waiting for 1 of 3 initial members: 10.0.0.3:9490 has not answered yet; " +
				"each of them has to find all others; addresses may be missing: EOF; " + hadData},
		{"for voters, after it has joined", waitState{Self: member(Hello{Expect: 3}), Admitted: true, Discovers: true}, nil,
			"waiting for 3 voters: there is no leader yet"},
		{"after initial members have lost their disks", waitState{
			Self:     Hello{Address: addrA, Initial: threeAddrs, Members: threeAddrs, Voters: threeAddrs, Expect: 3, Agreed: true},
			Admitted: true,
			Answers:  []Hello{{Address: addrB, Initial: threeAddrs, Expect: 3}, {Address: addrC, Initial: threeAddrs, Expect: 3}},
		}, nil, "10.0.0.2:9490, 10.0.0.3:9490 have lost their disks while the cluster was bootstrapped, and there is no data yet…"},
		{"for addresses", waitState{Self: Hello{Address: addrA, Waiting: true}, Discovers: true, DiscoveryErr: io.EOF}, nil,
			"waiting for other nodes, and their addresses are not known: EOF"},
		{"for anybody at them", waitState{Self: Hello{Address: addrA, Waiting: true}, Discovers: true}, nil,
			"waiting to be added by a member, and discovery finds no address of another node"},
		{"for a discovered host", waitState{
			Self:      Hello{Address: addrA, Waiting: true},
			Discovers: true,
			Contact:   contactFailure{address: addrB, err: context.DeadlineExceeded},
		}, nil, "waiting to be added by a member, and no discovered address leads to one: 10.0.0.2:9490 does not answer"},
		{"for voters", waitState{Self: member(Hello{}), Admitted: true}, map[string]error{
			addrB: &net.DNSError{Err: "no such host"}, addrC: context.DeadlineExceeded,
		}, "waiting for 2 of 3 voters: 10.0.0.2:9490 no such host, 10.0.0.3:9490 does not answer"},
		{"for an election", waitState{
			Self:     member(Hello{}),
			Admitted: true,
			Recent:   true,
			Answers:  []Hello{{Address: addrB, Start: started}, {Address: addrC, Start: started}},
		}, nil, "waiting for 3 voters: all are reachable, but there is no leader yet"},
		{"for voters whose connections are still open", waitState{Self: member(Hello{}), Admitted: true, Recent: true}, nil,
			"waiting for 2 of 3 voters: 10.0.0.2:9490 does not answer, 10.0.0.3:9490 does not answer"},
		{"for voters of another cluster", waitState{Self: member(Hello{}), Admitted: true}, map[string]error{addrB: rpc.ErrOtherCluster},
			"…; 10.0.0.2:9490 is in another cluster; if that was recovered or restored, this is an old node: " +
				"stop it, move its directory away and start it with Join (--join 10.0.0.2:9490), which loses what is here only; " +
				"to make this data the cluster again, and lose what is there only, " +
				"stop all nodes, run 'skiff recover DIR --as-single' on this node's directory, start it, " +
				"move the others' directories away, and let them join it (--join 10.0.0.1:9490)"},
		{"after it has moved", waitState{Self: member(Hello{MovedFrom: "/ip4/10.0.0.9/tcp/9490"}), Admitted: true}, nil,
			"…if most members have moved at once, stop all nodes and run 'skiff relocate' on each data directory"},
		{"for the leader", waitState{Self: member(Hello{Leader: addrB}), Admitted: true}, nil,
			"waiting until the leader, 10.0.0.2:9490, is ready"},
		{"for more voters", waitState{Self: member(Hello{Leader: addrB}), Admitted: true, ReadyVoters: 3}, nil,
			"waiting until 3 voters answer the leader, 10.0.0.2:9490 (ReadyVoters)"},
		{"after a rollback", waitState{Self: member(Hello{Leader: addrB}), RolledBack: true}, map[string]error{addrB: refused},
			errs.ErrRolledBack.Error() + ": a majority of others has to readmit it; " +
				"waiting for 2 of 2 voters: 10.0.0.2:9490 connection refused, 10.0.0.3:9490 has not answered yet"},
		{"for data that is lost", waitState{
			Self:     member(Hello{}),
			Admitted: true,
			Answers:  []Hello{{Address: addrB}, {Address: addrC}},
		}, nil, "2 of 3 voters (" + addrB + ", " + addrC + ") have an empty data directory or were rolled back…"},
	} {
		test.s.Failure = func(peer string) error { return test.down[peer] }
		got := waitingFor(test.s).Error()
		before, isBefore := strings.CutSuffix(test.want, "…")
		after, isAfter := strings.CutPrefix(test.want, "…")
		if got != test.want && (!isBefore || !strings.HasPrefix(got, before)) && (!isAfter || !strings.HasSuffix(got, after)) {
			t.Errorf("%s:\n got %s\nwant %s", test.name, got, test.want)
		}
	}
}

// A wiped node warns of a second bootstrap only while it knows no leader.
func TestWaitingAfterWipe(t *testing.T) {
	const warning = "a new, empty cluster"
	reply := func(leader string) []Hello {
		h := follower()
		h.Leader = leader
		return []Hello{h}
	}

	for name, test := range map[string]struct {
		state waitState
		want  string
	}{
		"no reply":       {state: waitState{Recent: true}, want: warning},
		"no leader":      {state: waitState{Recent: true, Answers: reply("")}, want: warning},
		"an old reply":   {state: waitState{Answers: reply(addrC)}, want: warning},
		"it had led":     {state: waitState{Recent: true, Answers: reply(addrA)}, want: warning},
		"leader's reply": {state: waitState{Recent: true, Answers: reply(addrB)}, want: "10.0.0.2:9490 is the leader"},
		"follower's reply": {
			state: waitState{Recent: true, Answers: reply(addrC)},
			want:  "waiting for the cluster's data from the leader, 10.0.0.3:9490: connection refused",
		},
		"admitted": {
			state: waitState{Self: Hello{Leader: addrB}, Admitted: true},
			want:  "waiting for the cluster's data from the leader, 10.0.0.2:9490",
		},
	} {
		for _, discovers := range []bool{false, true} {
			s := test.state
			s.Self.Address, s.Self.Expect, s.Discovers = addrA, 3, discovers
			s.Failure = func(peer string) error { return map[string]error{addrC: syscall.ECONNREFUSED}[peer] }
			if !discovers {
				s.Self.Initial = threeAddrs
			}

			got := waitingFor(s).Error()
			if !strings.Contains(got, test.want) || test.want != warning && strings.Contains(got, warning) {
				t.Errorf("%s, with discovery %v: got %q, want %q and no other warning", name, discovers, got, test.want)
			}
		}
	}
}

// The same reason is logged again after ten minutes, and a new reason after ten seconds.
func TestWaitLogLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r WaitLogLimiter
		for _, step := range []struct {
			after  time.Duration
			reason string
			due    bool
		}{
			{0, "a", true},
			{time.Minute, "a", false},
			{0, "b", true},
			{9 * time.Second, "a", false},
			{time.Second, "a", true},
			{10*time.Minute - time.Second, "a", false},
			{time.Second, "a", true},
		} {
			time.Sleep(step.after)
			if got := r.Due(step.reason); got != step.due {
				t.Errorf("%s after %v: due %v, want %v", step.reason, step.after, got, step.due)
			}
		}
		if !r.Stop() {
			t.Error("the first Stop returned false, want true")
		}
		if r.Stop() {
			t.Error("the second Stop returned true, want false")
		}
		if !r.Due("a") {
			t.Error("a reason is not due at once after Stop")
		}
	})
}

// Quorum is lost if the voters that still have their data are not a majority.
func TestQuorumLost(t *testing.T) {
	here := Hello{Address: addrA, Voters: threeAddrs, Established: true, Start: started}
	wiped := Hello{Address: addrA, Initial: threeAddrs, Established: true}
	has := func(addr string) Hello { return Hello{Address: addr, Voters: threeAddrs, Start: started} }
	lacks := func(addr string) Hello { return Hello{Address: addr} }
	leads := has(addrB)
	leads.Leader = addrB
	for _, test := range []struct {
		name    string
		self    Hello
		answers []Hello
		lost    bool
	}{
		{"no replies", here, nil, false},
		{"one of three", here, []Hello{has(addrB), lacks(addrC)}, false},
		{"two of three", here, []Hello{lacks(addrB), lacks(addrC)}, true},
		{"this node only", wiped, []Hello{has(addrB), has(addrC)}, false},
		{"this node and another, of whose vote it hears", wiped, []Hello{has(addrB), lacks(addrC)}, true},
		{"the voters are unknown", wiped, []Hello{lacks(addrB), lacks(addrC)}, false},
		{"two without a vote", here, []Hello{lacks("d"), lacks("e")}, false},
		{"there is a leader", wiped, []Hello{leads, lacks(addrC)}, false},
		{"there has been no leader", Hello{Address: addrA, Voters: threeAddrs}, []Hello{lacks(addrB), lacks(addrC)}, false},
	} {
		for answers := range permutations(test.answers) {
			if err := quorumLost(test.self, answers); (err != nil) != test.lost {
				t.Errorf("%s: %v, want lost: %v", test.name, err, test.lost)
			}
		}
	}
}

func TestOneCluster(t *testing.T) {
	one, other := wire.ClusterID{1}, wire.ClusterID{2}
	in := func(addr string, id wire.ClusterID) Hello { return Hello{Address: addr, Cluster: id} }
	for _, test := range []struct {
		name    string
		answers []Hello
		ok      bool
	}{
		{"one", []Hello{in(addrB, one), in(addrC, one)}, true},
		{"two", []Hello{in(addrB, one), in(addrC, other)}, false},
		{"one has no name yet", []Hello{in(addrB, one), in(addrC, wire.ClusterID{})}, true},
		{"the other was not named by the operator", []Hello{in(addrB, one), in("elsewhere", other)}, true},
	} {
		if err := checkOneCluster(threeAddrs, test.answers); errors.Is(err, errs.ErrPeersDisagree) == test.ok {
			t.Errorf("%s: got %v, want ErrPeersDisagree: %v", test.name, err, !test.ok)
		}
	}
}

func TestUnreachableNodeWithAHostNameSuspectsDNS(t *testing.T) {
	const leader = "/dns/skiff-0.skiff/tcp/9490"
	for self, want := range map[string]bool{"/dns/skiff-1.skiff/tcp/9490": true, "/ip4/10.0.0.2/tcp/9490": false} {
		members := []string{leader, self}
		got := waitingFor(waitState{
			Self:     Hello{Address: self, Voters: members},
			Answers:  []Hello{{Address: leader, Leader: leader, Members: members}},
			Admitted: true,
			Recent:   true,
			Failure:  func(string) error { return nil },
		}).Error()
		if !strings.Contains(got, "nothing arrives here") || strings.Contains(got, "DNS") != want ||
			strings.Contains(got, "restart it") != want {
			t.Errorf("got %q, want a hint about DNS: %t", got, want)
		}
	}
}
