package placement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// simulated is a cluster whose changes succeed at once, unless they are refused.
type simulated struct {
	mu      sync.Mutex
	policy  Policy
	members []Observation
	leads   bool
	refused []string // members whose changes fail
	changes []string
}

func (s *simulated) Policy() (Policy, bool) { return s.policy, s.policy.Voters > 0 }

func (s *simulated) Observe(context.Context) ([]Observation, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.members), s.leads
}

func (s *simulated) Apply(_ context.Context, c Change) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.Contains(s.refused, c.Address) || slices.Contains(s.refused, c.By) {
		s.changes = append(s.changes, fmt.Sprintf("failed to %s %s", c.Kind, c.Address))
		return errors.New("refused")
	}
	s.changes = append(s.changes, fmt.Sprintf("%s %s", c.Kind, c.Address))
	s.of(c.Address).Voter = c.Kind == Promote
	return nil
}

func (s *simulated) of(address string) *Observation {
	return &s.members[slices.IndexFunc(s.members, func(m Observation) bool { return m.Address == address })]
}

// keep runs a Controller for a cluster with the voters a, b and c and the standbys d and e. a is
// the leader. Each character of script is one second: a letter names the unresponsive member, and a
// dot means that all members respond.
func keep(t *testing.T, s *simulated, script string) (changes string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s.policy, s.leads = Policy{Voters: 3, Survive: Node, ReplaceAfter: 5 * time.Second}, true
		for address := range strings.SplitSeq("abcde", "") {
			s.members = append(s.members, Observation{
				Address: address,
				Voter:   address < "d",
				Leader:  address == "a",
				Standby: true,
				Answers: true,
			})
		}

		ctx, cancel := context.WithCancel(t.Context())
		var k Controller
		ended := make(chan struct{})
		go func() { k.Run(ctx, s, time.Second); close(ended) }()

		for _, away := range script {
			synctest.Wait()
			s.mu.Lock()
			for i := range s.members {
				s.members[i].Answers = s.members[i].Address != string(away)
			}
			s.mu.Unlock()
			time.Sleep(time.Second)
		}

		cancel()
		<-ended
	})
	return strings.Join(s.changes, ", ")
}

func TestController(t *testing.T) {
	for _, test := range []struct {
		name, script string
		refused      []string
		want         string
	}{
		{"all is well", "....................", nil, ""},
		{"a lost voter", "..........ccccccccccccc", nil, "demote c, promote d"},
		{"a short absence", "..........cccc..........", nil, ""},
		{"one that comes and goes", "..........cccc.cccc.cccc.cccc.cccc", nil, ""},
		{"a new leader retryAt", "ccccc", nil, ""},
		{"and acts then", "ccccccccccccc", nil, "demote c, promote d"},
		{"the standby refuses", "..........ccccccccccccccc", []string{"d"}, "failed to demote c, demote c, promote e"},
	} {
		s := &simulated{refused: test.refused}
		if got := keep(t, s, test.script); got != test.want {
			t.Errorf("%s: %q, want %q", test.name, got, test.want)
		}
	}
}

// The plan lists the conditions that the leader is waiting for, and is empty when all is well.
func TestPlanSaysWhatItWaitsFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var k Controller
		p := Policy{Voters: 3, Survive: Node, ReplaceAfter: 5 * time.Second}
		seen := []Observation{
			{Address: "a", Voter: true, Answers: true},
			{Address: "b", Voter: true, Answers: true},
			{Address: "c", Voter: true, Answers: true},
		}
		check := func(want string) {
			t.Helper()
			plan := k.Plan(p, nil)
			if got := strings.Join(append(plan.Waiting, plan.Degraded), "; "); got != want {
				t.Errorf("%q, want %q", got, want)
			}
		}
		look := func() { k.observe(time.Now(), p, seen) }

		check("the leader has not observed these members yet; ")
		look()
		time.Sleep(2 * time.Second)
		check("the leader has watched the members for 2s, and makes no change before 8.75s; ")
		time.Sleep(7 * time.Second)
		check("")

		seen[2].Answers = false
		look()
		time.Sleep(time.Second)
		check("c has been unreachable for 1s, and counts as lost after 5s; ")
		time.Sleep(5 * time.Second)
		look()
		check("the cluster would not survive the loss of node a or b; lost voters: c")

		seen[2].Answers = true
		look()
		check("c has been reachable for 0s, and counts as healthy after 5s; " +
			"the cluster would not survive the loss of node a or b; lost voters: c")

		if plan := k.Plan(p, map[string]bool{"a": true, "b": true}); len(plan.Waiting) == 0 {
			t.Error("a change of the membership counts at once")
		}

		k.forget()
		check("the leader has not observed these members yet; ")
	})
}
