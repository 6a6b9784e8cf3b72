package readmodel

import (
	"flag"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

var runLarge = flag.Bool("readmodel.large", false, "also run the searches of more than a million states")

// size is the cost of a search, which decides when it runs.
type size int

const (
	tiny  size = iota // always
	small             // below a million states, with SKIFF_TEST_DEEP
	large             // with -readmodel.large
)

// The protocol keeps its invariants in each configuration.
func TestInvariantsHold(t *testing.T) {
	for _, c := range []struct {
		config
		size size
	}{
		{twoTerms, tiny},
		{threeTerms, small},
		{twoChanges, small},
		{changeThreeTerms, small},
		{replacedProcess, small},
		{nonvoter, small},
		{fourVoters, small},
		{nonvoterTwoChanges, large},
		{nonvoterThreeTerms, large},
		{fourVotersTwoChanges, large},
		{leaseTwoTerms, tiny},
		{leaseThreeTerms, small},
		{leaseTwoChanges, small},
		{leaseNonvoter, large},
	} {
		t.Run(c.name, func(t *testing.T) { wantResult(t, c.config, unchanged, c.size, "") })
	}
}

// Each of these conditions is necessary: without it, the search finds a counterexample.
func TestMutationsHaveCounterexamples(t *testing.T) {
	for _, c := range []struct {
		mutation mutation
		config   config
		size     size
		want     violation
	}{
		{noFollowerTermCheck, threeTerms, small, staleRead},
		{noFollowerChecks, threeTerms, large, staleRead},
		{appliedIndexLast, threeTerms, small, falseDivergence},
		{termFalls, threeTerms, small, lostEntry},

		{noFirstVouchCheck, threeTerms, small, staleRead},
		{noLeaderOrTermMatch, threeTerms, large, staleRead},
		{noMajorityCheck, nonvoter, small, staleRead},
		{nonvoterCounts, nonvoter, small, staleRead},
		{noLastVouchCheck, nonvoterTwoChanges, large, staleRead},
		{noReplacedCheck, replacedProcess, small, staleRead},

		{oldAcksCount, threeTerms, small, staleRead},
		{noLastRoundCheck, twoChanges, small, staleRead},
		{lateReadJoins, threeTerms, small, staleRead},
		{noReadyCheck, threeTerms, small, staleRead},

		{leaseDuringTransfer, leaseThreeTerms, small, staleRead},
		{leaseAfterTransfer, leaseTwoTerms, tiny, staleRead},
		{staleTransferFlag, leaseThreeTerms, small, staleRead},
		{restartedNodeVotes, leaseThreeTerms, small, staleRead},
		{stickyNodeCampaigns, leaseThreeTerms, small, staleRead},
		{noLastLeaseCheck, leaseTwoChanges, small, staleRead},
		{markedReplyCounts, leaseTwoTerms, tiny, staleRead},
		{markEndsPromise, leaseTwoTerms, tiny, staleRead},
	} {
		t.Run(string(c.mutation), func(t *testing.T) { wantResult(t, c.config, c.mutation, c.size, c.want) })
	}
}

// These mutations have no counterexample within the bounds. The first two remove checks that back
// each other up; noLeaderOrTermMatch removes both.
func TestMutationsWithoutCounterexamples(t *testing.T) {
	for _, c := range []struct {
		mutation mutation
		config   config
		size     size
	}{
		{noLatestLeaderCheck, twoChanges, small},
		{noVouchTermMatch, twoChanges, small},
		{committedConfig, twoChanges, small},
		{committedConfig, nonvoterTwoChanges, large},
		{committedConfig, fourVotersTwoChanges, large},
	} {
		t.Run(string(c.mutation)+"/"+c.config.name, func(t *testing.T) { wantResult(t, c.config, c.mutation, c.size, "") })
	}
}

// wantResult runs a search, unless it is too large for this run. want is "" if the invariants must
// hold. Large searches run one at a time, because of their memory.
func wantResult(t *testing.T, c config, m mutation, s size, want violation) {
	t.Helper()
	switch {
	case s == large && !*runLarge:
		t.Skip("has more than a million states, and runs with -readmodel.large")
	case s == small && !*runLarge:
		testmode.OnlyDeep(t)
	}
	if s != large {
		t.Parallel()
	}
	got := check(c, m)
	t.Logf("%s: %d states\n%s", c.name, got.states, got.trace)
	if got.violation != want {
		t.Errorf("got the violation %q, want %q", got.violation, want)
	}
}
