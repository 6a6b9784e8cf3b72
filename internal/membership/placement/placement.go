// Package placement decides which members of a cluster vote and which member leads, so that the
// cluster survives the loss of a zone or a region.
//
// [Next] is a pure function of the members' state, and returns a single change. A [Controller] on
// the leader applies the change and calls Next again. To replace a live voter, it promotes the new
// voter first. To replace a lost voter, it demotes the lost voter first: an extra voter could raise
// the quorum size, and the quorum would then depend on the new voter.
package placement

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Domain is a failure domain: a set of nodes that can fail together.
type Domain = string

// The failure domains.
const (
	Node   Domain = "node"
	Zone   Domain = "zone"
	Region Domain = "region"
)

// Policy specifies the failures that a cluster should survive. The public package documents the
// fields.
type Policy struct {
	Voters       int
	Survive      Domain
	Prefer       []string
	ReplaceAfter time.Duration
	RemoveAfter  time.Duration
}

// Check returns an error if the policy is invalid.
func (p Policy) Check() error {
	switch {
	case p.Survive != Node && p.Survive != Zone && p.Survive != Region:
		return fmt.Errorf("it cannot survive the loss of a %.100q, but of a node, a zone or a region", p.Survive)
	case p.Voters < 3:
		return fmt.Errorf("%d voters cannot survive the loss of a %s: that needs three", p.Voters, p.Survive)
	case p.ReplaceAfter < 0:
		return fmt.Errorf("the time of %v is negative", p.ReplaceAfter)
	case p.RemoveAfter != 0 && p.RemoveAfter < max(time.Minute, p.ReplaceAfter):
		return fmt.Errorf("members would be removed after %v; that needs at least a minute, and as long as for a replacement",
			p.RemoveAfter)
	}

	for i, region := range p.Prefer {
		if region == "" || slices.Contains(p.Prefer[:i], region) {
			return fmt.Errorf("the preferred regions %.200s have an empty or repeated name",
				fmt.Sprintf("%.100q", p.Prefer))
		}
	}
	return nil
}

// Member is the state of one member, as input to Next.
type Member struct {
	Address      string
	Region, Zone string // zones are per region: equal names in two regions are two zones
	Voter        bool
	Leader       bool
	Standby      bool // may be promoted; other nonvoters are read replicas
	// Healthy means that the member is reliable. A voter stays healthy until it has been
	// unresponsive for Policy.ReplaceAfter. A nonvoter is healthy only if it is Stable.
	Healthy bool
	Stable  bool // responsive and in sync for Policy.ReplaceAfter
	Expired bool // unresponsive for Policy.RemoveAfter
}

// Kind is the type of a Change.
type Kind string

// The kinds of changes.
const (
	None     Kind = ""
	Promote  Kind = "promote"
	Demote   Kind = "demote"
	Transfer Kind = "transfer" // leadership transfer
	Remove   Kind = "remove"
)

// Change is the next change, with its reason.
type Change struct {
	Kind    Kind
	Address string
	By      string // Demote: the member that will replace the voter, if any
	Reason  string
}

// Standby returns the standby that gets a vote by this change or by the next one, or "".
func (c Change) Standby() string {
	if c.Kind == Promote {
		return c.Address
	}
	return c.By
}

// Decision is the next change, and how well the policy is currently met.
type Decision struct {
	Change
	Degraded string // why the policy is not met; "" if it is met
}

// Next returns the next change on the shortest path to the best set of voters.
func Next(p Policy, members []Member) Decision {
	members = slices.Clone(members)
	slices.SortFunc(members, func(a, b Member) int { return cmp.Compare(a.Address, b.Address) })
	voters := filter(members, func(m Member) bool { return m.Voter })
	d := Decision{Degraded: p.degraded(voters)}

	wanted := p.chooseVoters(members)
	// missing should vote but do not. surplus vote but should not, and can be demoted without
	// losing the quorum.
	missing := filter(wanted, func(m Member) bool { return !m.Voter })
	surplus := filter(voters, func(m Member) bool {
		return !slices.Contains(wanted, m) && hasQuorum(without(voters, m))
	})
	// lost voters first
	slices.SortStableFunc(surplus, func(a, b Member) int { return compareBool(a.Healthy, b.Healthy) })

	switch {
	case len(missing) > 0 && len(surplus) > 0 && !surplus[0].Healthy && len(voters) >= len(wanted):
		// Demote the lost voter first. An extra voter could raise the quorum size, and the quorum
		// would then depend on the standby.
		d.Change = Change{
			Kind:    Demote,
			Address: surplus[0].Address,
			By:      missing[0].Address,
			Reason:  fmt.Sprintf("it is lost, and %s takes its place", missing[0].Address),
		}
		return d
	case len(missing) > 0:
		d.Change = Change{Kind: Promote, Address: missing[0].Address, Reason: p.whyPromote(missing[0], voters)}
		return d
	case len(surplus) > 0:
		d.Change = Change{
			Kind:    Demote,
			Address: surplus[0].Address,
			Reason:  whyDemote(surplus[0], len(voters), len(wanted)),
		}
		return d
	}

	for _, m := range members {
		if m.Expired && !m.Voter {
			d.Change = Change{
				Kind:    Remove,
				Address: m.Address,
				Reason:  fmt.Sprintf("it was lost for %v", p.RemoveAfter),
			}
			return d
		}
	}

	d.Change = p.leaderTransfer(voters)
	return d
}

// Wants reports whether the cluster has too few voters, and the member at address is among the
// members that should vote.
func (p Policy) Wants(members []Member, address string) bool {
	voters := filter(members, func(m Member) bool { return m.Voter })
	return len(voters) < p.Voters && slices.Contains(addresses(p.chooseVoters(members)), address)
}

// leaderTransfer returns the leadership transfer to the most preferred region with a stable voter,
// or the zero Change if no transfer is needed.
func (p Policy) leaderTransfer(voters []Member) Change {
	leader := slices.IndexFunc(voters, func(m Member) bool { return m.Leader })
	for _, region := range p.Prefer {
		if leader < 0 || voters[leader].Region == region {
			break
		}
		for _, m := range voters {
			if m.Region == region && m.Stable {
				return Change{
					Kind:    Transfer,
					Address: m.Address,
					Reason:  fmt.Sprintf("the leader should be in region %s", region),
				}
			}
		}
	}
	return Change{}
}

// chooseVoters returns the members that should vote. It keeps a lost voter if there is no
// replacement. The candidates are the current voters and the healthy standbys (nonvoters that may
// be promoted).
func (p Policy) chooseVoters(members []Member) []Member {
	candidates := filter(members, func(m Member) bool { return m.Voter || m.Healthy && m.Standby })
	healthy := filter(candidates, func(m Member) bool { return m.Healthy })

	n := p.voterCount(candidates)
	chosen := p.spread(healthy, min(n, len(healthy)))
	for _, m := range candidates {
		if !m.Healthy && len(chosen) < n {
			chosen = append(chosen, m)
		}
	}
	return chosen
}

// voterCount returns how many of the candidates should vote, at most Voters. It chooses the count
// with the fewest failure domains (nodes, zones or regions) whose loss would cost the quorum, then
// the count that tolerates the most node failures, and then the larger count.
func (p Policy) voterCount(candidates []Member) int {
	candidates = slices.Clone(candidates)
	for i := range candidates {
		candidates[i].Healthy = true // assume that it returns or is replaced
	}

	var bestCount, bestFatal, bestTolerated int
	minVoters := min(2, len(candidates)) // a single voter tolerates no failure, and holds the only copy
	for n := min(len(candidates), p.Voters); n >= minVoters; n-- {
		voters := p.spread(candidates, n)
		fatal := len(p.fatalLosses(voters)) // domains whose loss would cost the quorum
		tolerated := (n - 1) / 2            // node failures
		if bestCount == 0 || fatal < bestFatal || fatal == bestFatal && tolerated > bestTolerated {
			bestCount = n
			bestFatal = fatal
			bestTolerated = tolerated
		}
	}
	return bestCount
}

// spread chooses n members. It minimizes the number of chosen members in any one domain, and keeps
// as many current voters as possible. A greedy choice is optimal: the sets that respect a limit per
// region and per zone are the independent sets of a laminar matroid (Edmonds, Matroids and the
// greedy algorithm, 1971).
func (p Policy) spread(members []Member, n int) []Member {
	perRegion, perZone := n, n
	if p.Survive == Region {
		perRegion = smallestLimit(n, func(limit int) bool { return capacity(members, limit, n) >= n })
	}
	if p.Survive != Node {
		perZone = smallestLimit(n, func(limit int) bool { return capacity(members, perRegion, limit) >= n })
	}
	return p.pick(members, n, perRegion, perZone)
}

// smallestLimit returns the smallest number in [1, n) for which enough is true, or else n.
func smallestLimit(n int, enough func(int) bool) int {
	for i := 1; i < n; i++ {
		if enough(i) {
			return i
		}
	}
	return n
}

// capacity returns how many members can be chosen with at most perRegion per region and perZone per
// zone.
func capacity(members []Member, perRegion, perZone int) (n int) {
	zones, regions := map[[2]string]int{}, map[string]int{}
	for _, m := range members {
		zone := [2]string{m.Region, m.Zone}
		if zones[zone] < perZone && regions[m.Region] < perRegion {
			zones[zone]++
			regions[m.Region]++
			n++
		}
	}
	return n
}

// pick greedily chooses up to n members, with at most perRegion per region and perZone per zone.
// The first member comes from the best region in Prefer, so that the leader can be there. Any first
// choice is safe, because every one-member set can be extended to the full size.
func (p Policy) pick(members []Member, n, perRegion, perZone int) (picked []Member) {
	remaining := slices.Clone(members)
	for len(picked) < n {
		eligible := filter(remaining, func(m Member) bool {
			return countInDomain(picked, Region, m) < perRegion && countInDomain(picked, Zone, m) < perZone
		})
		if len(eligible) == 0 {
			break
		}
		if len(picked) == 0 {
			eligible = p.preferred(eligible)
		}

		// Prefer the leader and the current voters, to avoid needless changes. After that, prefer
		// another zone in the same region, then another region (which is far away), and last the
		// same zone. Among equal regions, prefer the first member's, so that a majority is near
		// the leader.
		first := picked[:min(len(picked), 1)]
		next := slices.MinFunc(eligible, func(a, b Member) int {
			return cmp.Or(
				-compareBool(a.Leader, b.Leader),
				-compareBool(a.Voter, b.Voter),
				cmp.Compare(countInDomain(picked, Zone, a), countInDomain(picked, Zone, b)),
				-cmp.Compare(countInDomain(picked, Region, a), countInDomain(picked, Region, b)),
				-cmp.Compare(countInDomain(first, Region, a), countInDomain(first, Region, b)),
				cmp.Compare(a.Address, b.Address),
			)
		})

		picked = append(picked, next)
		remaining = without(remaining, next)
	}
	return picked
}

// preferred returns the members in the first region of Prefer that has members. If no such region
// exists, it returns all members.
func (p Policy) preferred(members []Member) []Member {
	for _, region := range p.Prefer {
		if in := filter(members, func(m Member) bool { return m.Region == region }); len(in) > 0 {
			return in
		}
	}
	return members
}

// domainOf returns the name of the failure domain that a member is in: its region, its
// "region/zone", or its address.
func domainOf(d Domain, m Member) string {
	switch d {
	case Region:
		return m.Region
	case Zone:
		return strings.TrimPrefix(m.Region+"/"+m.Zone, "/")
	}
	return m.Address
}

// countInDomain returns how many members share m's region or zone, as selected by d.
func countInDomain(members []Member, d Domain, m Member) (n int) {
	for _, o := range members {
		if o.Region == m.Region && (d == Region || o.Zone == m.Zone) {
			n++
		}
	}
	return n
}

// fatalLosses returns the failure domains, of the kind in p.Survive, whose loss would leave the
// voters without a quorum, sorted.
func (p Policy) fatalLosses(voters []Member) (fatal []string) {
	for _, v := range voters {
		d := domainOf(p.Survive, v)
		survivors := filter(voters, func(o Member) bool { return o.Healthy && domainOf(p.Survive, o) != d })
		if len(survivors) <= len(voters)/2 {
			fatal = append(fatal, d)
		}
	}
	slices.Sort(fatal)
	return slices.Compact(fatal)
}

// degraded returns why the voters do not meet the policy, or "" if they do.
func (p Policy) degraded(voters []Member) string {
	fatal := p.fatalLosses(voters)
	why := ""
	switch {
	case len(fatal) > 0:
		why = fmt.Sprintf("the cluster would not survive the loss of %s %s", p.Survive, strings.Join(fatal, " or "))
	case len(voters) < p.Voters:
		why = fmt.Sprintf("it has %d of %d voters", len(voters), p.Voters)
	}

	if lost := addresses(filter(voters, func(m Member) bool { return !m.Healthy })); why != "" && len(lost) > 0 {
		why += "; lost voters: " + strings.Join(lost, ", ")
	}
	return why
}

// Misplaced returns why the policy may not have its intended effect: a member has no zone or
// region, or a preferred region has no member. It returns "" if nothing is wrong.
func (p Policy) Misplaced(members []Member) string {
	withRegion := filter(members, func(m Member) bool { return m.Region != "" })
	for _, m := range members {
		switch {
		case !m.Voter && !m.Standby: // a read replica's location does not matter
		case p.Survive == Zone && m.Zone == "":
			return m.Address + " has no zone"
		case m.Region == "" && (p.Survive == Region || p.Survive == Zone && len(withRegion) > 0):
			return m.Address + " has no region"
		}
	}

	for _, region := range p.Prefer {
		if !slices.ContainsFunc(members, func(m Member) bool { return m.Region == region }) {
			return "no member is in region " + region
		}
	}
	return ""
}

func addresses(members []Member) (all []string) {
	for _, m := range members {
		all = append(all, m.Address)
	}
	return all
}

// whyPromote returns the Change.Reason for promoting m.
func (p Policy) whyPromote(m Member, voters []Member) string {
	lost := filter(voters, func(v Member) bool { return !v.Healthy })
	switch {
	case len(lost) > 0:
		return fmt.Sprintf("%s is lost", lost[0].Address)
	case len(voters) < p.Voters:
		return fmt.Sprintf("the cluster has %d of %d voters", len(voters), p.Voters)
	case len(p.Prefer) > 0 && countInDomain(voters, Region, m) == 0:
		return fmt.Sprintf("region %s has no voter", m.Region)
	}
	return fmt.Sprintf("%s %s has fewer voters than others", p.Survive, domainOf(p.Survive, m))
}

func whyDemote(m Member, voters, wanted int) string {
	if !m.Healthy {
		return "it is lost, and the others are enough"
	}
	return fmt.Sprintf("the cluster has %d voters, and needs %d", voters, wanted)
}

// hasQuorum reports whether a majority of the voters is healthy.
func hasQuorum(voters []Member) bool {
	return len(filter(voters, func(v Member) bool { return v.Healthy })) > len(voters)/2
}

func filter(members []Member, keep func(Member) bool) (kept []Member) {
	for _, m := range members {
		if keep(m) {
			kept = append(kept, m)
		}
	}
	return kept
}

func without(members []Member, m Member) []Member {
	return filter(members, func(o Member) bool { return o.Address != m.Address })
}

// compareBool orders false before true.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}
