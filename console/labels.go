package console

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/bytesize"
)

// roleAndState returns the two labels that are shown below a member.
func (s *situation) roleAndState(m *member) (role, state string) {
	leader := s.leader()
	switch {
	case m.removed:
		return "removed", "not a member"
	case m.cutOffFromHere:
		return "running", "unreachable from here"
	case m.Role == skiff.StateFailed:
		return "failed", strings.TrimSpace(s.sinceSuffix(m.unreachableSince))
	case !m.isRunning():
		return "unreachable", strings.TrimSpace(s.sinceSuffix(m.unreachableSince))
	case m == leader:
		return "leader", strings.TrimSpace(s.sinceSuffix(s.leaderSince))
	case m.Role == skiff.StateCandidate && leader == nil:
		return "candidate", "requesting votes"
	}

	role = "follower"
	switch {
	case m.Standby:
		role = "standby"
	case !m.Voter:
		role = "read replica"
	case m.Role == skiff.StateWeakened:
		role = "weakened"
	}

	switch {
	case m.isStalled():
		state = "stalled"
	case m.isReceivingSnapshot():
		state = "receiving a snapshot"
	case m.Stats.Damage != "":
		state = "damaged"
	case m.slow:
		state = "slow: " + formatMilliseconds(m.minLatency.Round(time.Millisecond))
	case m.has(skiff.ProblemPartitioned):
		state = "partitioned"
	case leader == nil:
		state = "waiting for a leader"
	case m.Lag > behindThreshold:
		state = "behind, lag " + formatCount(m.Lag)
	case m.unready():
		state = "not ready"
	default:
		state = "in sync, lag " + formatCount(max(m.Lag, 0))
	}
	return role, state
}

// caption returns the caption of the cluster diagram.
func (s *situation) caption() string {
	voters := len(s.voters())
	quorum := s.majority()
	for _, m := range s.members {
		if m.isReceivingSnapshot() {
			return m.shortName() +
				" needs entries that the leader's log no longer has, so the leader sends it a snapshot."
		}
	}

	switch {
	case voters == 0:
		return ""
	case s.leader() == nil:
		return fmt.Sprintf("A candidate needs the votes of %d of %d voters. Writes wait until there is a leader.",
			quorum, voters)
	case voters == 1:
		return "A write is committed when the only voter has it on disk."
	}

	text := fmt.Sprintf(
		"A write, in slow motion: the leader replicates it, and it is committed when %d of %d voters have it on disk.",
		quorum, voters)
	if len(s.filter(func(m *member) bool { return m.Standby })) > 0 {
		text += " A standby is promoted when a voter is lost."
	}
	return text
}

// hint returns a suggestion for the next action in a playground, the demo cluster in which a user
// stops nodes and partitions links.
func (s *situation) hint() string {
	down := s.filter((*member).down)
	leader := s.leader()
	switch {
	case s.spareVoters() < 0: // fewer voters are reachable than a quorum
		return "Without a quorum, no write can commit. Start a node."
	case s.cutsPreventQuorum():
		return "Without a quorum, no write can commit. Reconnect a link."
	case leader == nil:
		return "Nodes that can reach a majority elect a new leader."
	case len(down) > 0 && down[0].removed:
		return "Start " + down[0].shortName() + ": it joins the cluster again."
	case len(s.cuts) > 0:
		return "Write a key: only nodes that are connected to the leader receive it."
	case len(down) > 0 && !slices.Equal(down[0].keys.newest, leader.keys.newest): // it has missed a write
		return "Start " + down[0].shortName() + " again: it catches up."
	case len(down) > 0:
		return "Write a key: the others still have a quorum. Then start " + down[0].shortName() + " again."
	}
	return "Write a key and watch it replicate. Then stop the leader, or disconnect a link."
}

// raftMetrics returns the cluster's Raft state as pairs of name and value. The commit index is the
// highest that a member reports. So is the term if there is no leader.
func (s *situation) raftMetrics() [][2]string {
	running := s.filter((*member).isRunning)
	if len(running) == 0 || len(s.voters()) == 0 {
		return nil
	}

	var term, commit uint64
	for _, m := range running {
		term = max(term, m.Stats.Term)
		commit = max(commit, m.Stats.CommitIndex)
	}
	if leader := s.leader(); leader != nil {
		term = leader.Stats.Term // a partitioned candidate can have a higher one
	}

	figures := [][2]string{
		{"Term", formatCount(term)},
		{"Commit index", formatCount(commit)},
		{"Quorum needs", fmt.Sprintf("%d of %d", s.majority(), len(s.voters()))},
		{"Failures tolerated", formatCount(max(s.verdict.Tolerance, 0))},
	}
	if versions := versionsOf(running); len(versions) > 1 {
		figures = append(figures, [2]string{"Mixed versions", joinNames(versions, "and")})
	}
	return figures
}

// versionsOf returns the distinct versions of members. Shorter ones come first, so 0.9.0 precedes 0.10.0.
func versionsOf(members []*member) (versions []string) {
	for _, m := range members {
		versions = append(versions, m.Version)
	}
	slices.SortFunc(versions, func(a, b string) int { return cmp.Or(len(a)-len(b), strings.Compare(a, b)) })
	return slices.Compact(versions)
}

// errorText returns why a member did not report its status, or "". It omits the prefix
// "unreachable: ", which the page shows beside it.
func (m *member) errorText() string {
	if m.Error == "" {
		return ""
	}
	text := detail(m.problems, skiff.ProblemUnreachable, skiff.ProblemCutOff)
	return withoutKeys(strings.TrimPrefix(text, skiff.ErrUnreachable.Error()+": "))
}

// memberTable returns the member table: a header row, and then a row for each member. loads holds
// the members' request rates, by address.
func (s *situation) memberTable(loads map[string]load) [][]string {
	rows := [][]string{{
		"address", "role", "state", "zone", "term", "commit index", "lag",
		"latency", "writes/s", "reads/s", "disk free", "uptime", "version", "tags",
	}}
	for i := range s.members {
		m := &s.members[i]
		role, state := s.roleAndState(m)
		if reason := m.errorText(); reason != "" {
			state = strings.TrimPrefix(state+": "+reason, ": ")
		}
		row := []string{hostPort(m.Address), role, state, zone(m)}
		if m.isRunning() {
			row = append(row, m.cells(loads[m.Address])...)
		}
		emptyCells := make([]string, len(rows[0])-len(row))
		rows = append(rows, append(row, emptyCells...))
	}
	return rows
}

// cells returns the member table's columns from "term" on, which only a reachable member has.
func (m *member) cells(l load) []string {
	var lag, free string
	if m.Lag >= 0 {
		lag = formatCount(m.Lag)
	}
	if m.knowsDisk() {
		free = bytesize.Format(m.Stats.DiskFree)
	}

	var tags []string
	for name, value := range m.Tags {
		tags = append(tags, name+"="+value)
	}
	slices.Sort(tags)

	return []string{
		formatCount(m.Stats.Term), formatCount(m.Stats.CommitIndex), lag,
		formatMilliseconds(m.minLatency.Round(100 * time.Microsecond)),
		formatCount(int64(math.Round(l.writes))), formatCount(int64(math.Round(l.reads))),
		free, formatUptime(m.Stats.Uptime), m.Version, strings.Join(tags, ", "),
	}
}

// formatUptime formats a duration in one unit, rounded down, such as "47 h".
func formatUptime(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 2*day:
		return fmt.Sprintf("%d h", d/time.Hour)
	}
	return fmt.Sprintf("%d d", d/day)
}

func formatMilliseconds(d time.Duration) string {
	return strconv.FormatFloat(float64(d)/float64(time.Millisecond), 'f', -1, 64) + " ms"
}

// formatCount formats a number with thousands separators.
func formatCount[N int | int64 | uint64](n N) string {
	text := fmt.Sprint(n)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}
