package membership

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/base/errs"
)

// TestDecideBootstrap checks the next step of a node without a configuration, for every order of
// its peers' replies.
func TestDecideBootstrap(t *testing.T) {
	three := []string{"a", "b", "c"}
	five := []string{"a", "b", "c", "d", "e"}
	fresh := func(addr string, initial []string) Hello { return expecting(addr, initial...) }
	member := func(addr string, members ...string) Hello {
		return Hello{Address: addr, Initial: three, Members: members, Established: true}
	}
	founder := func(addr string, members ...string) Hello {
		return bootstrapped(agreed(expecting(addr, members...)))
	}
	joiner := Hello{Address: "d", Initial: []string{"d"}, Established: true}
	for _, test := range []struct {
		name    string
		initial []string // of node a, which decides
		answers []Hello
		want    Step
		err     error
	}{
		{"one node", []string{"a"}, nil, Bootstrap, nil},
		{"three nodes, no replies", three, nil, Wait, nil},
		{"three nodes, one answers", three, []Hello{fresh("b", three)}, Wait, nil},
		{"three nodes, both answer", three, []Hello{fresh("b", three), fresh("c", three)}, Agree, nil},
		{"two nodes, the other does not answer", three[:2], nil, Wait, nil},
		{"two nodes, the other answers", three[:2], []Hello{fresh("b", three[:2])}, Agree, nil},
		{"four nodes, one answers", five[:4], []Hello{fresh("b", five[:4])}, Wait, nil},
		{"four nodes, two answer", five[:4], []Hello{fresh("b", five[:4]), fresh("c", five[:4])}, Wait, nil},
		{"five nodes, one answers", five, []Hello{fresh("b", five)}, Wait, nil},
		{"five nodes, two answer", five, []Hello{fresh("b", five), fresh("e", five)}, Wait, nil},

		{"one lists fewer", three, []Hello{fresh("b", three[:2])}, Wait, errs.ErrPeersDisagree},
		{"one lists more", three, []Hello{fresh("b", five)}, Wait, errs.ErrPeersDisagree},
		{"one lists others", three, []Hello{fresh("b", []string{"a", "b", "d"})}, Wait, errs.ErrPeersDisagree},
		{"a peer has an empty list", three, []Hello{fresh("b", nil)}, Wait, errs.ErrPeersDisagree},
		{"one does not list this node", three, []Hello{fresh("b", []string{"b", "c"})}, Wait, errs.ErrPeersDisagree},
		{"one disagrees, and a majority agrees", three, []Hello{fresh("b", three), fresh("c", five)}, Wait, errs.ErrPeersDisagree},
		{
			"one of five disagrees", five,
			[]Hello{fresh("b", five), fresh("c", five), fresh("d", five), fresh("e", three)}, Wait, errs.ErrPeersDisagree,
		},

		{"one is in a cluster with this node", three, []Hello{member("b", three...)}, AskAdmission, nil},
		{"all are", three, []Hello{member("b", three...), member("c", three...)}, AskAdmission, nil},
		{"one is, and the other starts too", three, []Hello{member("b", three...), fresh("c", three)}, AskAdmission, nil},
		{
			"one is, of five that else would form one", five,
			[]Hello{member("b", five...), fresh("c", five), fresh("d", five)}, AskAdmission, nil,
		},
		{"it has grown since", three, []Hello{member("b", five...)}, AskAdmission, nil},
		{
			"it has other initial members", three,
			[]Hello{{Address: "b", Initial: five, Members: three, Established: true}}, AskAdmission, nil,
		},

		{"another node joins this node's cluster", three, []Hello{member("b", three...), joiner}, AskAdmission, nil},
		{"another node joins a cluster without this node", three, []Hello{member("b", "b"), joiner}, Wait, errs.ErrNotMember},
		{"only a joining node knows of a cluster", three, []Hello{fresh("b", three), joiner}, Wait, nil},

		{"a peer has bootstrapped, no leader yet", three, []Hello{founder("b", three...)}, Wait, nil},
		{"both peers have bootstrapped", three, []Hello{founder("b", three...), founder("c", three...)}, Wait, nil},
		{"one of five has bootstrapped", five, []Hello{founder("b", five...)}, Wait, nil},
		{"a peer has bootstrapped another cluster", three, []Hello{founder("b", five...)}, Wait, errs.ErrPeersDisagree},
		{"a peer has bootstrapped without this node", three, []Hello{founder("b", "b", "c")}, Wait, errs.ErrNotMember},
		{
			"one peer has bootstrapped, the other is established", three,
			[]Hello{founder("b", three...), member("c", three...)}, AskAdmission, nil,
		},

		{"one is in a cluster without this node", three, []Hello{member("b", "b", "c")}, Wait, errs.ErrNotMember},
		{"both are", three, []Hello{member("b", "b", "c"), member("c", "b", "c")}, Wait, errs.ErrNotMember},
		{
			"one is in another cluster, and a majority agrees", three,
			[]Hello{fresh("b", three), member("c", "c", "d")}, Wait, errs.ErrNotMember,
		},
		{
			"one is in another cluster, one in this node's", three,
			[]Hello{member("b", three...), member("c", "c", "d")}, Wait, errs.ErrNotMember,
		},
	} {
		for answers := range permutations(test.answers) {
			self := Hello{Address: "a", Initial: test.initial}
			if len(test.initial) > 1 {
				self.Expect = 3 // as in the answers
			}
			got, err := DecideBootstrap(self, answers)
			if got != test.want || !errors.Is(err, test.err) || (err == nil) != (test.err == nil) {
				t.Errorf("%s: answers %v: got %v, %v; want %v, %v", test.name, answers, got, err, test.want, test.err)
			}
		}
	}
}

func permutations[T any](all []T) func(func([]T) bool) {
	return func(yield func([]T) bool) {
		var permute func(head, rest []T) bool
		permute = func(head, rest []T) bool {
			if len(rest) == 0 {
				return yield(head)
			}
			for i := range rest {
				if !permute(append(slices.Clone(head), rest[i]), append(slices.Clone(rest[:i]), rest[i+1:]...)) {
					return false
				}
			}
			return true
		}
		permute(nil, all)
	}
}

// For any replies, a node agrees to bootstrap only if all its peers have replied with the same list,
// and none of them is in a cluster.
func TestNeverTwoClusters(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		names := []string{"a", "b", "c", "d", "e"}
		list := func(label string, min int) []string {
			l := slices.DeleteFunc(slices.Clone(names), func(string) bool { return rapid.Bool().Draw(t, label) })
			if len(l) < min {
				return names[:3]
			}
			return l
		}
		self := Hello{Address: "a", Initial: list("own list", 1)}
		if !slices.Contains(self.Initial, "a") {
			self.Initial = append([]string{"a"}, self.Initial...)
		}
		self.Expect = len(self.Initial)
		var answers []Hello
		for _, peer := range self.Initial {
			if peer == "a" || rapid.Bool().Draw(t, "silent") {
				continue
			}
			h := Hello{Address: peer, Initial: self.Initial, Expect: self.Expect}
			switch rapid.IntRange(0, 5).Draw(t, "kind") {
			case 0:
				h.Initial = list("list", 0)
			case 1:
				h.Members, h.Established = list("members", 1), true
			case 2:
				h.Members = h.Initial
			}
			answers = append(answers, h)
		}
		got, err := DecideBootstrap(self, answers)
		agree := !slices.ContainsFunc(answers, func(h Hello) bool {
			return len(h.Members) > 0 || !slices.Equal(h.Initial, self.Initial)
		})
		all := len(answers)+1 == len(self.Initial)
		if want := agree && all; (got == Agree) != want || got == Bootstrap {
			t.Fatalf("got %v, %v; want a cluster: %v", got, err, want)
		}
		if got == AskAdmission && !slices.ContainsFunc(answers, func(h Hello) bool { return slices.Contains(h.Members, "a") }) {
			t.Fatal("joins a cluster that it is no member of")
		}
		if err != nil && got != Wait {
			t.Fatalf("acts (%v) in spite of %v", got, err)
		}
	})
}

func TestDecideBootstrapErrors(t *testing.T) {
	_, err := DecideBootstrap(Hello{Address: "a", Initial: []string{"a", "b"}}, []Hello{{Address: "b", Initial: []string{"b", "c"}}})
	if want := fmt.Sprintf("%v: a lists a, b; b lists b, c; give all nodes the same list, and start them again",
		errs.ErrPeersDisagree); err == nil || err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}

// A node that knows of an established cluster does not bootstrap again, even if its peers know of
// no cluster.
func TestDecideBootstrapWithKnownCluster(t *testing.T) {
	three := []string{"a", "b", "c"}
	self := Hello{Address: "a", Initial: three, Expect: 3, Established: true}
	fresh := func(addr string) Hello { return expecting(addr, three...) }
	founder := func(addr string) Hello { return bootstrapped(fresh(addr)) }
	member := Hello{Address: "b", Initial: three, Members: three, Established: true}
	for _, test := range []struct {
		name    string
		answers []Hello
		want    Step
		err     error
	}{
		{"no replies", nil, Wait, nil},
		{"one starts too", []Hello{fresh("b")}, Wait, nil},
		{"both start too", []Hello{fresh("b"), fresh("c")}, Wait, nil},
		{"a peer has bootstrapped, no leader yet", []Hello{founder("b"), fresh("c")}, Wait, nil},
		{"both peers have bootstrapped", []Hello{founder("b"), founder("c")}, Wait, nil},
		{"one is a member", []Hello{member, fresh("c")}, AskAdmission, nil},
		{"one lists others", []Hello{{Address: "b", Initial: three[:2]}}, Wait, errs.ErrPeersDisagree},
	} {
		for answers := range permutations(test.answers) {
			if got, err := DecideBootstrap(self, answers); got != test.want ||
				!errors.Is(err, test.err) || (err == nil) != (test.err == nil) {
				t.Errorf("%s: answers %v: got %v, %v; want %v, %v", test.name, answers, got, err, test.want, test.err)
			}
		}
	}
	alone := Hello{Address: "a", Initial: three[:1], Established: true}
	if got, err := DecideBootstrap(alone, nil); got != Wait || err != nil {
		t.Errorf("without peers: got %v, %v; want to wait", got, err)
	}
}
