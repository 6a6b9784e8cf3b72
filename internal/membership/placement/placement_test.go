package placement

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// placements calls do for every placement of up to n members in up to three regions of up to three
// zones each. It skips placements that differ only in their names.
func placements(n int, do func([]Member)) {
	var regions [][3]int // members by zone, descending
	for a := 0; a <= n; a++ {
		for b := 0; b <= min(a, n-a); b++ {
			for c := 0; c <= min(b, n-a-b); c++ {
				regions = append(regions, [3]int{a, b, c})
			}
		}
	}

	for i, x := range regions {
		for j, y := range regions[:i+1] {
			for _, z := range regions[:j+1] {
				var members []Member
				for r, zones := range [][3]int{x, y, z} {
					for zone, count := range zones {
						for range count {
							members = append(members, Member{
								Address: fmt.Sprint("m", len(members)),
								Region:  string(rune('A' + r)),
								Zone:    string(rune('a' + zone)),
								Standby: true,
								Healthy: true,
							})
						}
					}
				}

				if len(members) > 0 && len(members) <= n {
					do(members)
				}
			}
		}
	}
}

// cost ranks a set of voters under the policy. Its elements are the most voters in one region, the
// most voters in one zone, and the number of preferred regions before the first region with a
// voter.
func cost(p Policy, voters []Member) (cost [3]int) {
	for _, region := range p.Prefer {
		if slices.ContainsFunc(voters, func(m Member) bool { return m.Region == region }) {
			break
		}
		cost[2]++
	}
	for _, v := range voters {
		if p.Survive == Region {
			cost[0] = max(cost[0], countInDomain(voters, Region, v))
		}
		if p.Survive != Node {
			cost[1] = max(cost[1], countInDomain(voters, Zone, v))
		}
	}
	return cost
}

// fewestChanges tries all sets of n voters. It returns the fewest changes that lead to a best set,
// and the cost of the best sets.
func fewestChanges(p Policy, members []Member, n int) (changes int, best [3]int) {
	changes = -1
	for set := range 1 << len(members) {
		if bits.OnesCount(uint(set)) != n {
			continue
		}

		var voters []Member
		differ := 0
		for i, m := range members {
			in := set&(1<<i) != 0
			if in {
				voters = append(voters, m)
			}
			if in != m.Voter {
				differ++
			}
		}

		c := cost(p, voters)
		if changes < 0 || slices.Compare(c[:], best[:]) < 0 || c == best && differ < changes {
			changes, best = differ, c
		}
	}
	return changes, best
}

func describe(members []Member) string {
	var b strings.Builder
	for _, m := range members {
		fmt.Fprintf(&b, "%s/%s", m.Region, m.Zone)
		for flag, set := range map[string]bool{"+": m.Voter, "!": !m.Healthy} {
			if set {
				b.WriteString(flag)
			}
		}
		b.WriteString(" ")
	}
	return b.String()
}

// follow applies changes until Next returns no more, and returns their number.
func follow(t *testing.T, p Policy, members []Member) (changes int) {
	t.Helper()
	healthy := filter(members, func(m Member) bool { return m.Healthy })
	fewest := min(len(filter(healthy, func(m Member) bool { return m.Voter })), p.voterCount(members), p.voterCount(healthy))

	for ; ; changes++ {
		d := Next(p, members)
		if d.Kind == None {
			return changes
		}
		i := slices.IndexFunc(members, func(m Member) bool { return m.Address == d.Address })
		members[i].Voter = d.Kind == Promote

		voters := filter(members, func(m Member) bool { return m.Voter })
		if live := len(filter(voters, func(m Member) bool { return m.Healthy })); live < fewest {
			t.Fatalf("%+v: %s: got %d healthy voters after %+v, want at least %d", p, describe(members), live, d, fewest)
		}
		if !hasQuorum(voters) {
			t.Fatalf("%+v: %s: no quorum after %+v", p, describe(members), d)
		}
		if changes > 2*len(members) {
			t.Fatalf("%+v: %s: got %+v after %d changes, want none after more than %d",
				p, describe(members), d, changes, 2*len(members))
		}
	}
}

// For all placements of up to six members (nine in scripts/deep) in up to three regions, and for
// different initial voters, the changes reach a best set of voters by the shortest path. Each loss
// that the policy covers then leaves a quorum, and after the loss the cluster has as many live
// voters as possible.
func TestAllPlacements(t *testing.T) {
	testmode.OnlyFull(t)
	r := rand.New(rand.NewPCG(1, 1))
	cases, most := 0, 6
	if testmode.Deep() {
		most = 9
	}

	for _, p := range []Policy{
		{Voters: 3, Survive: Node},
		{Voters: 3, Survive: Zone},
		{Voters: 5, Survive: Zone, Prefer: []string{"A", "B", "C"}},
		{Voters: 5, Survive: Region, Prefer: []string{"A"}},
	} {
		placements(most, func(members []Member) {
			for range 3 {
				for i, region := range r.Perm(3)[:len(p.Prefer)] {
					p.Prefer[i] = string(rune('A' + region))
				}
				members := slices.Clone(members)
				for _, i := range r.Perm(len(members))[:1+r.IntN(len(members))] {
					members[i].Voter = true
				}

				before := describe(members)
				n := p.voterCount(members)
				want, best := fewestChanges(p, members, n)

				got := follow(t, p, members)
				voters := filter(members, func(m Member) bool { return m.Voter })
				if got != want || len(voters) != n || cost(p, voters) != best {
					t.Fatalf("%+v: %s became %s by %d changes, want %d changes to %d voters of cost %v",
						p, before, describe(members), got, want, n, best)
				}

				checkLosses(t, p, members)
				cases++
			}
		})
	}

	t.Logf("%d cases", cases)
}

// checkLosses simulates the loss of each domain.
func checkLosses(t *testing.T, p Policy, members []Member) {
	voters := filter(members, func(m Member) bool { return m.Voter })
	survives := len(p.fatalLosses(voters)) == 0
	if d := Next(p, members); survives != (d.Degraded == "" || strings.Contains(d.Degraded, "it has")) {
		t.Fatalf("%+v: %s: got %+v, want Degraded to name a fatal loss: %v", p, describe(members), d, !survives)
	}

	for _, lost := range members {
		after := slices.Clone(members)
		for i := range after {
			after[i].Healthy = domainOf(p.Survive, after[i]) != domainOf(p.Survive, lost)
		}
		if !hasQuorum(filter(after, func(m Member) bool { return m.Voter })) {
			if survives {
				t.Fatalf("%+v: %s does not survive the loss of %s", p, describe(members), domainOf(p.Survive, lost))
			}
			continue
		}

		follow(t, p, after)
		live := len(filter(after, func(m Member) bool { return m.Voter && m.Healthy }))
		if want := min(p.voterCount(members), p.voterCount(filter(after, func(m Member) bool { return m.Healthy }))); live < want {
			t.Fatalf("%+v: after the loss of %s: %s: %d live voters, want %d", p, domainOf(p.Survive, lost), describe(after), live, want)
		}
	}
}

func TestNext(t *testing.T) {
	at := func(region, zone, flags string) Member {
		return Member{
			Region:  region,
			Zone:    zone,
			Voter:   strings.Contains(flags, "v"),
			Healthy: !strings.Contains(flags, "lost"),
			Standby: !strings.Contains(flags, "replica"),
			Leader:  strings.Contains(flags, "leader"),
			Stable:  strings.Contains(flags, "stable"),
			Expired: strings.Contains(flags, "expired"),
		}
	}
	europe := Policy{Voters: 3, Survive: Region, Prefer: []string{"eu", "us"}}
	for _, test := range []struct {
		name    string
		policy  Policy
		members []Member
		want    Change // without the reason
	}{
		{
			"all is well", Policy{Voters: 3, Survive: Zone},
			[]Member{at("eu", "a", "v"), at("eu", "b", "v"), at("eu", "c", "v"), at("eu", "a", "")},
			Change{},
		},
		{
			"a lost voter without a standby stays", Policy{Voters: 3, Survive: Zone},
			[]Member{at("eu", "a", "v lost"), at("eu", "b", "v"), at("eu", "c", "v")},
			Change{},
		},
		{
			"a read replica is no standby", Policy{Voters: 3, Survive: Zone},
			[]Member{at("eu", "a", "v lost"), at("eu", "b", "v"), at("eu", "c", "v"), at("eu", "a", "replica")},
			Change{},
		},
		{
			"a lost voter goes first", Policy{Voters: 3, Survive: Zone},
			[]Member{at("eu", "a", "v lost"), at("eu", "b", "v"), at("eu", "c", "v"), at("eu", "a", "")},
			Change{Kind: Demote, Address: "0"},
		},
		{
			"its zone is best", Policy{Voters: 3, Survive: Zone},
			[]Member{at("eu", "a", "lost"), at("eu", "b", "v"), at("eu", "c", "v"), at("eu", "b", ""), at("eu", "a", "")},
			Change{Kind: Promote, Address: "4"},
		},
		{
			"another zone before another region", Policy{Voters: 3, Survive: Zone},
			[]Member{at("eu", "a", "lost"), at("eu", "b", "v"), at("eu", "c", "v"), at("us", "a", ""), at("eu", "d", "")},
			Change{Kind: Promote, Address: "4"},
		},
		{
			"another region before the same zone", Policy{Voters: 3, Survive: Zone},
			[]Member{at("eu", "a", "lost"), at("eu", "b", "v"), at("eu", "c", "v"), at("eu", "b", ""), at("us", "a", "")},
			Change{Kind: Promote, Address: "4"},
		},
		{
			"the same zone before none", Policy{Voters: 3, Survive: Zone},
			[]Member{at("eu", "a", "lost"), at("eu", "b", "v"), at("eu", "c", "v"), at("eu", "b", "")},
			Change{Kind: Promote, Address: "3"},
		},
		{
			"then the lost one leaves", Policy{Voters: 3, Survive: Zone},
			[]Member{at("eu", "a", "v lost"), at("eu", "b", "v"), at("eu", "c", "v"), at("eu", "b", "v")},
			Change{Kind: Demote, Address: "0"},
		},
		{
			"three of four members in three zones", Policy{Voters: 5, Survive: Zone},
			[]Member{at("eu", "a", "v"), at("eu", "a", "v"), at("eu", "b", "v"), at("eu", "c", "v")},
			Change{Kind: Demote, Address: "1"},
		},
		{
			"another member where there are enough already", Policy{Voters: 5, Survive: Zone},
			[]Member{at("eu", "a", "v"), at("eu", "b", "v"), at("eu", "c", "v"), at("eu", "a", ""), at("eu", "a", "")},
			Change{},
		},
		{
			"the leader keeps its vote", Policy{Voters: 3, Survive: Node},
			[]Member{at("", "", "v"), at("", "", "v"), at("", "", "v"), at("", "", "v leader")},
			Change{Kind: Demote, Address: "2"},
		},
		{
			"the leader moves", europe,
			[]Member{at("us", "a", "v leader"), at("eu", "a", "v"), at("eu", "b", "v stable")},
			Change{Kind: Transfer, Address: "2"},
		},
		{
			"the leader stays until its region has been well", europe,
			[]Member{at("us", "a", "v leader"), at("eu", "a", "v"), at("eu", "b", "v")},
			Change{},
		},
		{
			"the second best region", europe,
			[]Member{at("asia", "a", "v leader"), at("us", "a", "v stable"), at("eu", "b", "v lost")},
			Change{Kind: Transfer, Address: "1"},
		},
		{
			"the preferred region gets a voter", Policy{Voters: 3, Survive: Node, Prefer: []string{"eu"}},
			[]Member{at("us", "a", "v"), at("us", "b", "v"), at("us", "c", "v"), at("eu", "a", "")},
			Change{Kind: Promote, Address: "3"},
		},
		{
			"a member is removed", Policy{Voters: 3, Survive: Zone},
			[]Member{at("eu", "a", "v"), at("eu", "b", "v"), at("eu", "c", "v"), at("eu", "a", "lost expired")},
			Change{Kind: Remove, Address: "3"},
		},
		{
			"a voter without a replacement is not removed", Policy{Voters: 3, Survive: Zone},
			[]Member{at("eu", "a", "v"), at("eu", "b", "v"), at("eu", "c", "v lost expired")},
			Change{},
		},
	} {
		for i := range test.members {
			test.members[i].Address = fmt.Sprint(i)
		}
		got := Next(test.policy, test.members).Change
		got.Reason, got.By = "", ""
		if got != test.want {
			t.Errorf("%s: %+v, want %+v", test.name, got, test.want)
		}
	}
}
