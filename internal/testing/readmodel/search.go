package readmodel

import (
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
)

// violation names a broken invariant.
type violation string

const (
	staleRead       violation = "stale read"
	falseDivergence violation = "a healthy follower stops as diverged"
	lostEntry       violation = "a committed entry is lost"
)

// model computes the successors of states. It is not safe for concurrent use.
type model struct {
	config
	mutation mutation
	describe bool // fill in descriptions, which is too slow for the search

	// The results of expand.
	successors   []state
	descriptions []string // of the action that leads to each successor
	violation    violation
	evidence     string
}

// has reports whether the model has one of these mutations.
func (m *model) has(mutations ...mutation) bool { return slices.Contains(mutations, m.mutation) }

// expand applies all enabled actions to a state. Their order is deterministic.
func (m *model) expand(s *state) {
	m.successors, m.descriptions = m.successors[:0], m.descriptions[:0]
	m.actions(s)
}

// emit records a copy of a successor, and the description of its action.
func (m *model) emit(next *state, format string, args ...any) {
	if m.readIsSafe(next) {
		return
	}
	m.successors = append(m.successors, *next)
	if m.describe {
		m.descriptions = append(m.descriptions, fmt.Sprintf(format, args...))
	}
}

// violate records that an action of the expanded state breaks an invariant.
func (m *model) violate(v violation, format string, args ...any) {
	m.violation, m.evidence = v, fmt.Sprintf(format, args...)
}

// result is the result of a search.
type result struct {
	states    int       // how many distinct states were reached
	violation violation // "" if all invariants hold
	trace     string    // a shortest sequence of actions that leads to the violation
}

// origin says how the search first reached a state. States are numbered in the order in which they
// were reached, so the initial states come first.
type origin struct {
	parent    uint32 // the number of the predecessor
	successor uint32 // the position among its successors
}

// search is a breadth-first search. It keeps only the states of two levels in memory. For all
// others it keeps a hash, and the origin from which a trace can compute them again.
type search struct {
	model
	seed    maphash.Seed
	seen    map[uint64]struct{}
	origins []origin
}

// check searches all reachable states of a configuration, until one violates an invariant.
func check(c config, mu mutation) result {
	level := c.initialStates()
	s := search{
		config:   c,
		mutation: mu,
		seed:     maphash.MakeSeed(),
		seen:     map[uint64]struct{}{},
		origins:  make([]origin, len(level)),
	}

	var nextLevel []state
	for number := uint32(0); len(level) > 0; level, nextLevel = nextLevel, level[:0] {
		for i := range level {
			s.expand(&level[i])
			nextLevel = s.appendUnseen(nextLevel, number)
			if s.violation != "" {
				return result{states: len(s.origins), violation: s.violation, trace: s.trace(number)}
			}
			number++
		}
	}
	return result{states: len(s.origins)}
}

// appendUnseen appends the new successors of the state that was just expanded.
func (s *search) appendUnseen(level []state, parent uint32) []state {
	for i := range s.successors {
		hash := maphash.Comparable(s.seed, s.successors[i])
		if _, seen := s.seen[hash]; !seen {
			s.seen[hash] = struct{}{}
			s.origins = append(s.origins, origin{parent: parent, successor: uint32(i)})
			level = append(level, s.successors[i])
		}
	}
	return level
}

// trace describes the actions that lead to the state with the violation.
func (s *search) trace(number uint32) string {
	initial := s.initialStates()
	var path []uint32
	for ; int(number) >= len(initial); number = s.origins[number].parent {
		path = append(path, s.origins[number].successor)
	}
	slices.Reverse(path)

	current, replay := initial[number], model{config: s.config, mutation: s.mutation, describe: true}
	var b strings.Builder
	fmt.Fprintf(&b, "    n0 leads term 1 with the voters %v, and has committed index %d\n",
		current.votersOf(0), current.committed)
	for i, successor := range path {
		replay.expand(&current)
		current = replay.successors[successor]
		fmt.Fprintf(&b, "%2d. %s\n", i+1, replay.descriptions[successor])
	}
	fmt.Fprintf(&b, "    %s: %s", s.violation, s.evidence)
	return b.String()
}
