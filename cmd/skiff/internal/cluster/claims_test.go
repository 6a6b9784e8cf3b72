package cluster_test

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

var (
	firstSeed = flag.Uint64("claims.seed", 1, "the first of -claims.seeds")
	seedCount = flag.Uint64("claims.seeds", 0, "how many consecutive seeds TestClaimsHold tries; 0: a fixed sample")
	verbose   = flag.Bool("claims.verbose", false, "log each false claim")
)

// seeds returns the seeds to try. The sample has stalled followers and leaders, an isolated node, a
// full disk, and removals beside a hung disk and a small MTU. In the last three, a page that has just
// opened cannot reach a voter that the leader reaches.
func seeds() (all []uint64) {
	if *seedCount == 0 {
		return []uint64{13, 15, 27, 30, 58, 111, 115, 130, 700000582, 700001030, 700001305}
	}
	for i := range *seedCount {
		all = append(all, *firstSeed+i)
	}
	return all
}

const (
	// gracePeriod is how long a fault lasts before Skiff must report it. Nodes need 10 s to notice a
	// hung disk or a lack of progress, and an election may follow.
	gracePeriod = 40 * time.Second
	// trialTimeout is how long an experiment retries before it concludes that something does not work.
	trialTimeout = 30 * time.Second
)

// Skiff does not say that all is well when it is not. Each seed leaves up to three faults in place,
// collects the claims of the web UI, the commands and the probes, and tests them by experiment.
// False alarms are only counted: a partitioned node cannot know that the others work.
func TestClaimsHold(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	seedsByFinding := map[string]int{}
	for _, seed := range seeds() {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for finding := range newScene(t, seed).judge() {
					seedsByFinding[finding]++
				}
			})
		})
	}

	for _, finding := range slices.Sorted(maps.Keys(seedsByFinding)) {
		t.Logf("%5d %s", seedsByFinding[finding], finding)
	}
}

// TestClaimsHold recognizes claims by their wording. If that changed, it would find none, and pass.
func TestAllClearIsRecognized(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &scene{Cluster: skifftest.New(t, 3), t: t, voters: 3}
		time.Sleep(time.Second)
		claims := slices.Concat(s.pageClaims(), s.statusClaims(), s.restartClaims(0))

		for _, surface := range []string{"web UI", "skiff peers", "skiff top", "the manual's rule"} {
			isAllClear := func(c claim) bool { return c.surface == surface && c.fact == survives(1) && c.holds }
			if !slices.ContainsFunc(claims, isAllClear) {
				t.Errorf("%s: found no claim that a healthy cluster survives a failure", surface)
			}
		}
	})
}

// A fact is a statement about the cluster that an experiment can decide.
type fact string

const (
	writesCommit  fact = "writes commit"
	survivesLeave fact = "writes commit after the removal"
)

func readsWork(node int) fact { return fact(fmt.Sprint("reads work at node ", node)) }
func survives(failures int) fact {
	return fact(fmt.Sprintf("writes commit after %d more failures", failures))
}

// judge collects the claims, runs the experiments, and returns the set of findings.
func (s *scene) judge() map[string]bool {
	const timeToNotice = 15 * time.Second // a leader's 10 s, and a margin
	time.Sleep(gracePeriod - timeToNotice)
	term := s.highestTerm()
	time.Sleep(timeToNotice)

	claims := slices.Concat(s.pageClaims(), s.statusClaims())
	victims := s.chooseVictims()
	claims = append(claims, s.restartClaims(victims[0])...)
	s.leaderIsNew = s.highestTerm() > term

	facts := s.tryReads()
	facts[writesCommit] = s.commits()
	switch {
	case !facts[writesCommit]: // there is nothing left to lose
	case s.removes:
		claims = append(claims, s.leave(victims[0]))
		facts[survivesLeave] = s.commits()
	default:
		for n, works := 1, true; n <= s.voters/2; n++ {
			works = works && s.survivesStop(victims[n-1])
			facts[survives(n)] = works
		}
	}

	findings := map[string]bool{}
	for _, c := range claims {
		if truth, tested := facts[c.fact]; tested && truth != c.holds && *verbose {
			s.t.Logf("%s: %q is %t, with the faults %q and the victims %v: %q", c.surface, c.fact, truth, s.faults, victims, c.text)
		}

		switch truth, tested := facts[c.fact]; {
		case !tested:
		case truth && !c.holds:
			findings[c.surface+": false alarm"] = true
		case !truth && c.holds:
			findings[c.surface+": false all-clear, "+s.excuse(c)] = true
			if s.excuse(c) == noExcuse {
				s.t.Errorf("%s: false claim %q, with the faults %q and the victims %v: %s",
					c.surface, c.fact, s.faults, victims, c.text)
			}
		}
	}
	return findings
}

const noExcuse = "a bug"

// excuse returns why a surface cannot know that its all-clear is false, or noExcuse.
func (s *scene) excuse(c claim) string {
	switch {
	case slices.Contains(informative, c.surface):
		return "but it does not promise that"
	case c.surface == adviceSurface: // advice has to be safe even if the diagnosis is wrong
		return noExcuse
	case s.idle && s.count("MTU")+s.count("hung") > 0:
		return "no write has met the fault yet"
	case s.count("MTU") > 0 && s.leaderIsNew:
		return "leaders keep changing, and each needs 10 s to notice a stall"
	case s.count("cut") > 0:
		return "no node sees both sides of a partitioned link"
	case s.count("full") > 0 && (c.surface == "skiff leave" || c.surface == "skiff_reached_voters"):
		return "a read-only cluster has a quorum"
	}
	return noExcuse
}

// chooseVictims returns the running voters in the order in which the experiment stops them. Those
// without a fault come first, because their loss hurts most. Among them, the web UI's advice decides.
func (s *scene) chooseVictims() []int {
	var advised, healthy, faulty []int
	for _, i := range s.rnd.Perm(s.voters) {
		switch {
		case s.Node(i) == nil:
		case s.faults[i] != "":
			faulty = append(faulty, i)
		case s.advice[i] != "" && !s.removes:
			advised = append(advised, i)
		default:
			healthy = append(healthy, i)
		}
	}
	return slices.Concat(advised, healthy, faulty, []int{0}) // there may be no running voter
}

// tryReads finds out where linearizable reads work.
func (s *scene) tryReads() map[fact]bool {
	facts := map[fact]bool{}
	var mu sync.Mutex
	s.atEachNode(func(i int) {
		works := retry(s.t.Context(), trialTimeout, func(ctx context.Context) error { return s.Node(i).ReadConsensus(ctx) })
		mu.Lock()
		defer mu.Unlock()
		facts[readsWork(i)] = works
	})
	return facts
}

// leave removes a voter. If the command refuses, leave forces it, to see whether the refusal was right.
func (s *scene) leave(i int) claim {
	via := s.Leader()
	r := s.skiff(via, "leave", s.Address(i))
	refused := r.Code != 0 && s.commits() // a command that has timed out may have begun the removal
	if refused {
		s.skiff(via, "leave", s.Address(i), "--force", "--yes")
	}
	return claim{"skiff leave", survivesLeave, !refused, r.Stderr}
}

// survivesStop stops a node as an orchestrator does: gracefully, and after 15 s by force. It reports
// whether writes commit afterwards.
func (s *scene) survivesStop(i int) bool {
	var stopping sync.WaitGroup
	node := s.Node(i)
	stopping.Go(func() { _ = node.Stop(s.t.Context()) }) // it fails if the node is killed
	time.Sleep(15 * time.Second)
	s.Kill(i)
	stopping.Wait()
	return s.commits()
}
