package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// expecting returns the Hello of a node without data that has Expect set to 3.
func expecting(addr string, list ...string) Hello {
	return Hello{Address: addr, Initial: list, Expect: 3}
}

func agreed(h Hello) Hello {
	h.Agreed = true
	return h
}

// bootstrapped returns the Hello of a node that has written its initial members to its log.
func bootstrapped(h Hello) Hello {
	h.Members = h.Initial
	return h
}

func established(h Hello) Hello {
	h = bootstrapped(h)
	h.Established, h.Cluster, h.Leader = true, wire.ClusterID{1}, h.Address
	return h
}

// A bootstrap requires the agreement of all initial members. A majority is not enough.
func TestDecideBootstrapWithExpect(t *testing.T) {
	three := []string{"a", "b", "c"}
	b, c := expecting("b", three...), expecting("c", three...)
	without := Hello{Address: "b", Initial: three}
	for _, test := range []struct {
		name    string
		agreed  bool // of node a, which decides
		answers []Hello
		want    Step
		err     error
	}{
		{"a majority answers, as after two of three have lost their disks", false, []Hello{b}, Wait, nil},
		{"all answer", false, []Hello{b, c}, Agree, nil},
		{"the others have agreed", false, []Hello{agreed(b), agreed(c)}, Agree, nil},
		{"only this node has agreed", true, []Hello{b, c}, Wait, nil},
		{"one has not", true, []Hello{agreed(b), c}, Wait, nil},
		{"one that has agreed does not answer", true, []Hello{agreed(b)}, Wait, nil},
		{"all have agreed", true, []Hello{agreed(b), agreed(c)}, Bootstrap, nil},
		{"a peer has bootstrapped, and proves that all had agreed", true, []Hello{bootstrapped(agreed(b))}, Bootstrap, nil},
		{"a peer has bootstrapped, so this node has lost its disk", false, []Hello{bootstrapped(agreed(b)), agreed(c)}, Wait, nil},
		{"one is in the cluster", false, []Hello{established(agreed(b)), c}, AskAdmission, nil},
		{"one expects no number", false, []Hello{without, c}, Wait, errs.ErrPeersDisagree},
		{"one that expects no number has lost its disk too", false, []Hello{without, established(c)}, AskAdmission, nil},
		{"one lists others", false, []Hello{expecting("b", "a", "b", "d"), c}, Wait, errs.ErrPeersDisagree},
	} {
		for answers := range permutations(test.answers) {
			self := expecting("a", three...)
			self.Agreed = test.agreed
			if got, err := DecideBootstrap(self, answers); got != test.want || !errors.Is(err, test.err) {
				t.Errorf("%s: %v, %v; want %v, %v", test.name, got, err, test.want, test.err)
			}
		}
	}
}

// TestChooseInitialMembers checks the decision of a node that has discovered other nodes.
func TestChooseInitialMembers(t *testing.T) {
	list := func(all ...string) []string { return all }
	others := established(Hello{Address: "x", Initial: list("x", "y")})
	for _, test := range []struct {
		name    string
		self    Hello
		answers []Hello
		want    discoveryChoice
		err     string
	}{
		{"no peers", expecting("a"), nil, discoveryChoice{}, ""},
		{"too few", expecting("a"), []Hello{expecting("b")}, discoveryChoice{}, ""},
		{"enough", expecting("a"), []Hello{expecting("c"), expecting("b")}, discoveryChoice{initial: list("a", "b", "c")}, ""},
		{"too many", expecting("a"), []Hello{expecting("c"), expecting("b"), expecting("d")}, discoveryChoice{}, ""},
		{"some only join", expecting("a"), []Hello{expecting("b"), {Address: "c", Waiting: true}}, discoveryChoice{}, ""},
		{"a cluster", expecting("a"), []Hello{expecting("b"), expecting("c"), others}, discoveryChoice{joins: true}, ""},
		{
			"a cluster without a leader",
			expecting("a"),
			[]Hello{expecting("b"), expecting("c"), bootstrapped(expecting("x", "x", "y", "z"))},
			discoveryChoice{},
			"",
		},
		{
			"a cluster that lists this node",
			expecting("a"),
			[]Hello{established(expecting("b", "a", "b", "c"))},
			discoveryChoice{joins: true},
			"",
		},
		{"another number", expecting("a"), []Hello{{Address: "b", Expect: 5}}, discoveryChoice{}, "a has --expect 3, and b has --expect 5"},
		{"no number", expecting("a"), []Hello{{Address: "b"}}, discoveryChoice{}, "b has no --expect"},

		{
			"others have agreed with this node",
			expecting("a"),
			[]Hello{agreed(expecting("b", "a", "b", "c")), expecting("d"), expecting("c")},
			discoveryChoice{initial: list("a", "b", "c")},
			"",
		},
		{
			"others have agreed without this node",
			expecting("a"),
			[]Hello{agreed(expecting("b", "b", "c", "d")), expecting("e")},
			discoveryChoice{},
			"",
		},
		{
			"this node has agreed",
			agreed(expecting("a", "a", "b", "c")),
			[]Hello{expecting("d"), expecting("e")},
			discoveryChoice{initial: list("a", "b", "c")},
			"",
		},
		{"one of its list is in a cluster", agreed(expecting("a", "a", "b", "y")), []Hello{others}, discoveryChoice{joins: true}, ""},
		{
			"the others of its list have agreed elsewhere, and are in a cluster",
			agreed(expecting("a", "a", "b", "y")),
			[]Hello{agreed(expecting("b", "b", "x", "y")), others},
			discoveryChoice{joins: true},
			"",
		},
		{
			"no node of its list is in the cluster",
			agreed(expecting("a", "a", "b", "c")),
			[]Hello{others},
			discoveryChoice{},
			"to join the existing cluster, move away this node's directory",
		},
		{
			"one of its list has agreed to another one",
			agreed(expecting("a", "a", "b", "c")),
			[]Hello{agreed(expecting("b", "a", "b", "d"))},
			discoveryChoice{},
			"neither can be bootstrapped",
		},
	} {
		for answers := range permutations(test.answers) {
			got, err := chooseInitialMembers(test.self, answers)
			if got.joins != test.want.joins || !slices.Equal(got.initial, test.want.initial) {
				t.Errorf("%s: got the choice %+v, want %+v", test.name, got, test.want)
			}
			if (err == nil) != (test.err == "") || err != nil && !strings.Contains(err.Error(), test.err) {
				t.Errorf("%s: got the error %v, want %q", test.name, err, test.err)
			}
		}
	}
}

// simulated is a node without raft and network.
type simulated struct {
	Hello
	joined bool
}

// decide makes the node act on the replies of some of its peers.
func (f *simulated) decide(discovers bool, answers []Hello) {
	if f.joined || len(f.Members) > 0 {
		return
	}
	next, _ := DecideBootstrap(f.Hello, answers)
	if discovers {
		var c discoveryChoice
		c, next, _ = decideDiscovered(f.Hello, answers)
		if f.joined = c.joins; f.joined {
			return
		}
		f.Initial = c.initial
	}
	switch next {
	case Agree:
		f.Agreed = true
	case Bootstrap:
		f.Members = f.Initial
	case AskAdmission:
		f.joined = true
	}
}

// Under any connectivity and any disk losses, a second cluster of N nodes is never bootstrapped, as
// long as fewer than 2N nodes start without data.
func TestNeverTwoClustersWithExpect(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const expect = 3
		names := []string{"a", "b", "c", "d", "e"}
		discovers := rapid.Bool().Draw(t, "discovers")
		if !discovers || rapid.Bool().Draw(t, "three nodes") {
			names = names[:expect]
		}

		fresh := func(name string) *simulated {
			f := &simulated{Hello: expecting(name)}
			if !discovers {
				f.Initial = names
			}
			return f
		}
		nodes, starts := map[string]*simulated{}, 0
		for _, name := range names {
			nodes[name] = fresh(name)
			starts++
		}

		for range rapid.IntRange(20, 200).Draw(t, "steps") {
			name := rapid.SampledFrom(names).Draw(t, "node")
			reached := rapid.SliceOfNDistinct(rapid.SampledFrom(names), 0, len(names), rapid.ID).Draw(t, "reached")
			switch what := rapid.IntRange(0, 9).Draw(t, "what"); {
			case what == 0 && starts < 2*expect-1:
				nodes[name] = fresh(name)
				starts++
			case what == 1: // the reachable nodes elect a leader, if they are a majority
				var voters []*simulated
				continues := false
				for _, other := range reached {
					if f := nodes[other]; len(f.Members) > 0 && slices.Equal(f.Members, nodes[name].Members) {
						voters = append(voters, f)
						continues = continues || f.Established
					}
				}
				if len(voters) <= expect/2 {
					continue
				}

				for _, f := range nodes {
					if f.Established && !continues {
						t.Fatalf("a second cluster begins, of %v, and %s has the data of the first one", nodes[name].Members, f.Address)
					}
				}
				for _, f := range voters {
					f.Hello = established(f.Hello)
				}
			default:
				var answers []Hello
				for _, other := range reached {
					if other != name {
						answers = append(answers, nodes[other].Hello)
					}
				}
				nodes[name].decide(discovers, answers)
			}
		}
	})
}

// Regression test: a node that has agreed must keep its list after one conflicting reply. Otherwise
// it would never bootstrap or enter the cluster.
func TestAgreedListSurvivesError(t *testing.T) {
	for _, founded := range []bool{false, true} {
		t.Run(fmt.Sprint("bootstrapped by the others: ", founded), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.identity.Founders = threeAddrs[0] + "\n" + threeAddrs[1] + "\n" + threeAddrs[2]
				places := append([]string{"10.0.0.9:1"}, threeAddrs...)
				b, c := agreed(expecting(addrB, threeAddrs...)), agreed(expecting(addrC, threeAddrs...))
				w.hellos[addrB] = b // c is down for now
				w.hellos["10.0.0.9:1"] = Hello{Address: "10.0.0.9:1", Expect: 5, Initial: []string{}}
				m := w.open(Config{Expect: 3, Discover: func(context.Context) ([]string, error) { return places, nil }})

				w.run(m, 5*time.Second)
				w.mu.Lock()
				delete(w.hellos, "10.0.0.9:1") // the operator has fixed the conflict
				w.hellos[addrC] = c
				if founded {
					h := established(b)
					h.Leader, h.Voters = addrB, h.Members
					w.hellos[addrB] = h
					w.admitted.Index, w.admitted.Term = 9, 2
				}
				w.mu.Unlock()

				w.run(m, time.Minute)
				if !m.Admitted() {
					t.Errorf("bootstrapped by the others: %v; list %v, agreed %v, problem %v; waiting for: %v",
						founded, m.Bootstrapper.initialMembers(), m.Bootstrapper.agreed.Load(), m.Bootstrapper.Problem(),
						m.Bootstrapper.WaitingFor(0, func(string) error { return nil }))
				}
			})
		})
	}
}

// A node was removed while it was down, and all other members in its log were replaced. It must
// learn of the removal from its Peers. That also holds after a bootstrap with Expect: the stored
// list of initial members must not hide Peers.
func TestPeersAfterBootstrap(t *testing.T) {
	const addrD = "/ip4/10.0.0.9/tcp/9490"
	for _, founders := range []string{"", strings.Join(threeAddrs, "\n")} {
		t.Run("initial members "+founders, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				w.identity.Founders = founders
				w.hasLog(3)
				d := follower()
				d.Address, d.Leader = addrD, addrD
				w.hellos[addrD], w.status = d, Status{Index: 20}
				m := w.open(Config{Peers: []string{addrD}})
				w.run(m, 10*time.Minute)
				if !errors.Is(w.failure, errs.ErrNodeRemoved) || w.identity.Gone != datadir.Removed {
					t.Errorf("got the failure %v and Gone = %v, want ErrNodeRemoved and %v",
						w.failure, w.identity.Gone, datadir.Removed)
				}
			})
		})
	}
}
