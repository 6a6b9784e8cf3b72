package console

import (
	"fmt"
	"slices"

	"github.com/skiffdb/skiff"
)

// maxDrawnNonvoters is the number of healthy nonvoters up to which the diagram draws each of them.
const maxDrawnNonvoters = 5

// foldMembers returns the members that the diagram draws, and a line about the others, such as
// "27 read replicas in sync". Voters and members with a problem are always drawn.
func (s *situation) foldMembers() (drawn []*member, folded string) {
	leader := s.leader()
	healthy := s.filter(func(m *member) bool { return !m.Voter && m != leader && !s.hasProblem(m) })
	if len(healthy) <= maxDrawnNonvoters || s.playground { // a playground's buttons refer to positions
		return s.filter(func(*member) bool { return true }), ""
	}
	drawn = s.filter(func(m *member) bool { return !slices.Contains(healthy, m) })

	standbys := 0
	for _, m := range healthy {
		if m.Standby {
			standbys++
		}
	}
	var kinds []string
	if replicas := len(healthy) - standbys; replicas > 0 {
		kinds = append(kinds, countOf(replicas, "read replica"))
	}
	if standbys > 0 {
		kinds = append(kinds, countOf(standbys, "standby"))
	}

	if leader == nil {
		return drawn, joinNames(kinds, "and") + " waiting for a leader"
	}
	return drawn, joinNames(kinds, "and") + " in sync"
}

// hasProblem reports whether a member has a problem of its own. The lack of a leader is not one, or
// each election would unfold the diagram.
func (s *situation) hasProblem(m *member) bool {
	isOwn := func(p skiff.HealthProblem) bool { return p.Code != skiff.ProblemNotReady }
	if !m.isRunning() || slices.ContainsFunc(m.problems, isOwn) {
		return true
	}

	isSlow := m.slow || m.writesFail || m.isCatchingUp() || m.Stats.Writes.Overloaded
	return isSlow || m.diskLow() || s.certificateExpired(m) || m.unready() && s.leader() != nil
}

// countOf returns a number with a noun, such as "1 standby" or "2 standbys".
func countOf(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}
