// Package commitlevel decides whether a committed write has reached its commit level: all voters,
// named members, or voters in several zones or regions.
package commitlevel

import (
	"context"
	"fmt"
	"slices"
	"time"
)

// Goal is a commit level: the members that must have applied a write. The zero value requires only
// the Raft commit.
type Goal struct {
	All     bool     // all voters
	Zones   int      // voters in this many zones
	Regions int      // voters in this many regions
	Members []string // these members, voters or not; their zones and regions count too
}

// Member is a member of the cluster.
type Member struct {
	Address string
	Zone    string // qualified by the region; empty if unknown
	Region  string // empty if unknown
	Voter   bool
}

// Request asks a node whether the write with a version has reached a goal. Version 0 asks whether a
// new write could reach the goal now.
type Request struct {
	Goal
	Version uint64
	Wait    time.Duration // how long the node may wait for members to apply the version
}

// Reply reports whether a goal is reached, and which members are missing.
type Reply struct {
	Reached bool
	Missing []string // addresses of members
	Needed  []string // for version 0: the members that count towards the goal
	// Never is the reason why waiting cannot reach the goal, or empty.
	Never string
}

// MaxMembers is the maximum number of members in a goal.
const MaxMembers = 256

// MaxWait is the longest time that a node waits to answer a request.
const MaxWait = 5 * time.Second

// Check reports whether the members that have applied a write satisfy the commit level g, and which
// members are missing. hasApplied reports whether a member has applied the write.
func (g Goal) Check(members []Member, hasApplied func(address string) bool) (r Reply) {
	for _, m := range members {
		required := (g.All && m.Voter) || slices.Contains(g.Members, m.Address)
		if required && !hasApplied(m.Address) {
			r.Missing = append(r.Missing, m.Address)
		}
	}
	for _, named := range g.Members {
		if !slices.ContainsFunc(members, func(m Member) bool { return m.Address == named }) {
			r.Missing = append(r.Missing, named)
			r.Never = "not a member" // the reason why waiting cannot help
		}
	}

	g.checkSpread(&r, "zones", g.Zones, members, func(m Member) string { return m.Zone }, hasApplied)
	g.checkSpread(&r, "regions", g.Regions, members, func(m Member) string { return m.Region }, hasApplied)

	slices.Sort(r.Missing)
	r.Missing = slices.Compact(r.Missing)
	r.Reached = len(r.Missing) == 0 && r.Never == ""
	return r
}

// checkSpread checks that the write is applied in want different failure domains. domainKind is
// "zones" or "regions", and domainOf returns a member's zone or region. If too few domains have the
// write, checkSpread adds the eligible members of the other domains to r.Missing. If fewer than
// want domains exist, waiting cannot help, and it puts that reason in r.Never.
func (g Goal) checkSpread(
	r *Reply, domainKind string, want int, members []Member,
	domainOf func(Member) string, hasApplied func(address string) bool,
) {
	appliedIn := map[string]bool{} // per zone or region: whether a member there has the write
	for _, m := range members {
		if domain := domainOf(m); domain != "" && g.canCount(m) {
			appliedIn[domain] = appliedIn[domain] || hasApplied(m.Address)
		}
	}

	count := 0
	for _, applied := range appliedIn {
		if applied {
			count++
		}
	}
	switch {
	case count >= want:
		return
	case len(appliedIn) < want:
		r.Never = fmt.Sprintf("there are voters in %d %s, and not in %d", len(appliedIn), domainKind, want)
	}

	for _, m := range members {
		if applied, eligible := appliedIn[domainOf(m)]; eligible && !applied && g.canCount(m) {
			r.Missing = append(r.Missing, m.Address)
		}
	}
}

// canCount reports whether a member can count towards the goal: it is a voter, or the goal names
// it.
func (g Goal) canCount(m Member) bool { return m.Voter || slices.Contains(g.Members, m.Address) }

// Await calls ask concurrently for all members that can count towards the goal. ask returns nil
// when the member has applied the write, and must return when its context is done. Await returns
// when the goal is reached, when all calls have returned, or when ctx is done.
func (g Goal) Await(ctx context.Context, members []Member, ask func(ctx context.Context, address string) error) Reply {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	type answer struct {
		address string
		err     error
	}
	answers := make(chan answer)
	waiting := 0
	for _, m := range members {
		if g.canCount(m) {
			waiting++
			go func() { answers <- answer{address: m.Address, err: ask(ctx, m.Address)} }()
		}
	}

	applied := map[string]bool{}
	hasApplied := func(address string) bool { return applied[address] }
	reply := g.Check(members, hasApplied)
	for ; waiting > 0; waiting-- { // drain even after the goal is reached, so that no goroutine leaks
		a := <-answers
		if reply.Reached {
			continue
		}
		applied[a.address] = a.err == nil
		reply = g.Check(members, hasApplied)
		if reply.Reached {
			cancel()
		}
	}
	return reply
}
