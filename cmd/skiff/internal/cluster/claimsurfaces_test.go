package cluster_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/console"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/web"
)

// A claim is what one surface, such as the web UI, says about a fact.
type claim struct {
	surface string
	fact    fact
	holds   bool
	text    string // the surface's own words
}

// adviceSurface is the web UI's advice to restart a node.
const adviceSurface = "web UI, advice"

// informative lists the surfaces whose false claims are only counted. The probes and "skiff wait"
// promise nothing about later requests, and "skiff top" states no fault tolerance.
var informative = []string{"/readyz", "/readyz on all others", "WaitReady", "skiff wait", "skiff top"}

// phrases are what the web UI and "skiff peers" say about facts.
var phrases = []struct {
	pattern *regexp.Regexp
	fact    fact
	holds   bool
}{
	{regexp.MustCompile(`Healthy:|Writes continue|survives? (\d|another)`), writesCommit, true},
	{regexp.MustCompile(`Writes are blocked|(?i:read-only)|warning: no (quorum|leader)`), writesCommit, false},
	{regexp.MustCompile(`survives [12] more`), survives(1), true},
	{regexp.MustCompile(`survives 2 more`), survives(2), true},
	{regexp.MustCompile(`cannot survive another`), survives(1), false},
}

func claimsIn(surface, text string) (claims []claim) {
	for _, p := range phrases {
		if p.pattern.MatchString(text) {
			claims = append(claims, claim{surface, p.fact, p.holds, text})
		}
	}
	return claims
}

// collect returns the claims of all responding nodes.
func (s *scene) collect(ask func(i int) []claim) []claim {
	claims := make([][]claim, len(s.Members()))
	s.atEachNode(func(i int) {
		for _, c := range ask(i) {
			c.text = fmt.Sprintf("at node %d: %s", i, c.text)
			claims[i] = append(claims[i], c)
		}
	})
	return slices.Concat(claims...)
}

// pageClaims opens the web UI at each node, and reads it at once and after 30 s.
func (s *scene) pageClaims() []claim {
	return s.collect(func(i int) []claim {
		handler := console.Handler(s.Node(i))
		read := func() string {
			var page struct{ Head, Todo string }
			if err := json.Unmarshal(get(handler, "/state").Body.Bytes(), &page); err != nil {
				s.t.Error(err)
			}
			return page.Head + " " + page.Todo
		}

		first := read()
		last := first
		for opened := time.Now(); time.Since(opened) < 30*time.Second; last = read() {
			time.Sleep(3 * time.Second)
		}

		s.recordAdvice(first)
		s.recordAdvice(last)
		return slices.Concat(claimsIn("web UI, just opened", first), claimsIn("web UI", last))
	})
}

// restartAdvice matches a sentence such as "Restart 10.0.0.2 or 10.0.0.3."
var restartAdvice = regexp.MustCompile(`Restart .*?\.( |$)`)

// recordAdvice records the nodes that a text of the web UI advises to restart.
func (s *scene) recordAdvice(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range s.Members() {
		host, _, _ := strings.Cut(address.Short(s.Address(i)), ":")
		if s.responds(i) && strings.Contains(restartAdvice.FindString(text), host) {
			s.advice[i] = text
		}
	}
}

// statusClaims asks each node's commands, metrics and probes.
func (s *scene) statusClaims() []claim {
	return s.collect(func(i int) []claim {
		claims := claimsIn("skiff peers", s.skiff(i, "peers").Stderr)

		top := s.skiff(i, "top", "--count", "1")
		if top.Stderr == "" && strings.Count(top.Stdout, " follower ") == len(s.Members())-1 {
			claims = append(claims, claim{"skiff top", survives(s.voters / 2), true, top.Stdout})
		}

		if stats := s.Node(i).Stats(); stats.State == skiff.StateLeader {
			spare, text := stats.ReachedVoters-s.voters/2-1, fmt.Sprint(stats.ReachedVoters)
			claims = append(claims,
				claim{"skiff_reached_voters", writesCommit, spare >= 0, text},
				claim{"skiff_reached_voters", survives(1), spare >= 1, text},
				claim{"skiff_reached_voters", survives(2), spare >= 2, text})
		}

		ctx, cancel := context.WithTimeout(s.t.Context(), 10*time.Second)
		defer cancel()
		return append(claims,
			claim{"/readyz", readsWork(i), s.isReady(i), ""}, // skiff_ready is the same value
			claim{"WaitReady", readsWork(i), s.Node(i).WaitReady(ctx) == nil && ctx.Err() == nil, ""},
			claim{"skiff wait", readsWork(i), s.skiff(i, "wait", s.Address(i)).Code == 0, ""})
	})
}

// restartClaims returns the green lights for stopping a voter: the web UI's advice, and the rules
// for a rolling restart.
func (s *scene) restartClaims(victim int) (claims []claim) {
	others := slices.DeleteFunc(s.Members()[:s.voters], func(i int) bool { return i == victim })
	via := others[0]
	allReady, allInSync := true, true
	for _, i := range others {
		allReady = allReady && s.isReady(i)
		allInSync = allInSync && s.skiff(via, "wait", s.Address(i)).Code == 0
	}
	hasSpareVoter := strings.Contains(s.skiff(via, "peers").Stderr, "the cluster survives")

	for rule, green := range map[string]bool{
		adviceSurface:           s.advice[victim] != "",
		"/readyz on all others": allReady,
		"the manual's rule":     allInSync && hasSpareVoter, // "Upgrades" in docs/operations.md
	} {
		if green {
			claims = append(claims, claim{rule, survives(1), true, s.advice[victim]})
		}
	}
	return claims
}

func (s *scene) isReady(i int) bool {
	return s.responds(i) && get(web.Probes(s.Node(i), nil), "/readyz").Code == http.StatusOK
}

// skiff runs a command with --node. Like an operator's command, it may fail over to other members.
func (s *scene) skiff(node int, args ...string) clitest.Result {
	network := skiff.DialOptions{Transport: s.Transport("operator")}
	return clitest.RunOn(s.t.Context(), network, nil, append(args, "--node", s.Address(node))...)
}

func get(h http.Handler, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w
}
