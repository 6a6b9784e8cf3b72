package console

import (
	"cmp"
	"slices"
	"time"

	"github.com/skiffdb/skiff"
)

// situation is the observed state of a cluster at one moment. The page's diagnosis is a function of
// it alone.
type situation struct {
	now             time.Time
	members         []member      // in display order
	verdict         skiff.Verdict // on members; see judge
	leaderSince     time.Time     // when the leader was elected; zero if unknown
	leaderlessSince time.Time     // zero while there is a leader
	tenure          time.Duration // lower bound for how long the leader has led
	noQuorumAt      time.Time     // the latest poll at which no quorum was reachable; zero if none
	removeAfter     time.Duration // of the placement policy; 0 if the leader removes no members

	self       skiff.Stats // stats of the page's own node; not set in a playground
	stopReason string      // why that node has stopped

	playground bool     // the cluster is an in-process demo; see Playground
	cuts       [][2]int // partitioned network links of a playground
}

// member is a member's reported status, with the observer's conclusions.
type member struct {
	skiff.MemberStatus
	name             [3]string             // prefix, short name and suffix; see shorten
	unreachableSince time.Time             // zero if it is reachable, or if the time is unknown
	minLatency       time.Duration         // the lowest of its recent response times
	slow             bool                  // it responds much more slowly than the others
	lagging          bool                  // it is far behind, and is not catching up
	problems         []skiff.HealthProblem // those of the verdict that concern it
	cutOffFromHere   bool                  // the page's node cannot reach it, but it is the leader or responds to the leader
	transferProgress float64               // progress of its snapshot transfer, from 0 to 0.99, or noTransfer
	removed          bool                  // it is a playground's node that is not a member of the cluster
	keys             keyList               // set only in a playground
	writesFail       bool                  // many of the recent writes through it have failed
}

// judge sets the verdict, and each member's problems.
func (s *situation) judge() {
	statuses := make([]skiff.MemberStatus, len(s.members))
	for i, m := range s.members {
		statuses[i] = m.MemberStatus
	}
	s.verdict = skiff.Diagnose(statuses)

	for i := range s.members {
		m := &s.members[i]
		isOfOther := func(p skiff.HealthProblem) bool { return p.Member != m.Address }
		m.problems = slices.DeleteFunc(slices.Clone(s.verdict.Problems), isOfOther)
	}
}

// detail returns the detail of the first problem that has one of the codes, or "".
func detail(problems []skiff.HealthProblem, codes ...skiff.ProblemCode) string {
	for _, p := range problems {
		if slices.Contains(codes, p.Code) {
			return cmp.Or(p.Detail, string(p.Code))
		}
	}
	return ""
}

// has reports whether a member has a problem with one of the codes.
func (m *member) has(codes ...skiff.ProblemCode) bool { return detail(m.problems, codes...) != "" }

// having returns the members that have a problem.
func (s *situation) having(code skiff.ProblemCode) []*member {
	return s.filter(func(m *member) bool { return m.has(code) })
}

// shortName returns the member's display name, without the prefix and suffix that shorten splits
// off.
func (m *member) shortName() string { return m.name[1] }

// isRunning reports whether the member has responded to the poll of the page's node.
func (m *member) isRunning() bool { return m.Stats != nil }

// down reports whether neither the page's node nor, as far as is known, the leader can reach the
// member.
func (m *member) down() bool { return !m.isRunning() && !m.cutOffFromHere }

func shortNames(members []*member) []string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.shortName()
	}
	return names
}

// filter returns the members for which a condition holds.
func (s *situation) filter(condition func(*member) bool) (matches []*member) {
	for i := range s.members {
		if condition(&s.members[i]) {
			matches = append(matches, &s.members[i])
		}
	}
	return matches
}

// first returns the first member for which a condition holds, or nil.
func (s *situation) first(condition func(*member) bool) *member {
	return append(s.filter(condition), nil)[0] // the appended nil is first if nothing matches
}

func (s *situation) voters() []*member { return s.filter(func(m *member) bool { return m.Voter }) }
func (s *situation) lostVoters() []*member {
	return s.filter(func(m *member) bool { return m.Voter && m.down() })
}

// majority returns the quorum size.
func (s *situation) majority() int { return len(s.voters())/2 + 1 }

// leader returns the leader, or nil.
func (s *situation) leader() *member {
	return s.first(func(m *member) bool { return m.Address == s.verdict.Leader })
}

// indexOf returns the index of m in s.members, or -1 for nil.
func (s *situation) indexOf(m *member) int {
	return slices.IndexFunc(s.members, func(other member) bool { return m != nil && other.Address == m.Address })
}

// isCut reports whether the playground's network link between two members is partitioned.
func (s *situation) isCut(a, b *member) bool {
	pair := [2]int{s.indexOf(a), s.indexOf(b)}
	slices.Sort(pair[:])
	return slices.Contains(s.cuts, pair)
}

// cutsPreventQuorum reports whether a playground's partitions leave no voter connected to a majority.
func (s *situation) cutsPreventQuorum() bool {
	running := s.filter(func(m *member) bool { return m.Voter && m.isRunning() })
	return len(s.cuts) > 0 && !slices.ContainsFunc(running, func(candidate *member) bool {
		reached := slices.DeleteFunc(slices.Clone(running), func(m *member) bool { return s.isCut(candidate, m) })
		return len(reached) >= s.majority()
	})
}

// spareVoters returns how many voters are reachable beyond a quorum. It is negative without a quorum.
func (s *situation) spareVoters() int { return len(s.voters()) - len(s.lostVoters()) - s.majority() }

// electionIsSlow reports whether a quorum has been reachable for slowElection without electing a leader.
// The time without a quorum does not count. The voters' uptime shows it even if no page was open.
func (s *situation) electionIsSlow() bool {
	if s.leaderlessSince.IsZero() {
		return false
	}
	lasts := s.now.Sub(s.leaderlessSince) > slowElection && s.now.Sub(s.noQuorumAt) > slowElection
	longRunning := s.filter(func(m *member) bool { return m.Voter && m.isRunning() && m.Stats.Uptime > slowElection })
	return lasts && len(longRunning) >= s.majority()
}

// downFor returns a lower bound for how long the leader has been unable to reach a member.
// LastContact alone is not such a bound: it can be from an earlier term, or be missing (-1).
// s.tenure is how long the leader has led at least.
func (s *situation) downFor(m *member) time.Duration {
	if m.LastContact < 0 {
		return s.tenure
	}
	return min(m.LastContact, s.tenure)
}

func (m *member) isStalled() bool { return m.has(skiff.ProblemStalled, skiff.ProblemDiskHung) }

// certificateExpired reports whether a running member's TLS certificate has expired. The page gives
// no earlier warning, because a certificate's whole lifetime can be a few hours.
func (s *situation) certificateExpired(m *member) bool {
	return m.isRunning() && !m.Stats.CertificateExpiry.IsZero() && s.now.After(m.Stats.CertificateExpiry)
}

func (m *member) unready() bool { return m.isRunning() && !m.Stats.Ready }

// behindThreshold is the lag, in log entries, above which a member counts as behind. A smaller lag can
// be entries in flight.
const behindThreshold = 1000

// failsToKeepUp reports whether a member replicates writes more slowly than they arrive, as with a
// slow disk. A member that is receiving a snapshot does not count.
func (m *member) failsToKeepUp() bool { return m.lagging && m.transferProgress == noTransfer }

// noTransfer is the transferProgress of a member that is not receiving a snapshot.
const noTransfer = 1

func (m *member) isReceivingSnapshot() bool { return m.transferProgress < noTransfer }

// isCatchingUp reports whether a running member is receiving a snapshot, or is far behind.
func (m *member) isCatchingUp() bool {
	return m.isRunning() && (m.isReceivingSnapshot() || m.Lag > behindThreshold)
}
