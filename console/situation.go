package console

import (
	"cmp"
	"slices"
	"time"

	"github.com/skiffdb/skiff"
)

// situation is what is known about a cluster at one moment. What the page says follows from it alone.
type situation struct {
	now             time.Time
	members         []member      // in the order of the page
	leaderSince     time.Time     // since when the leader leads; zero if that is not known
	leaderlessSince time.Time     // since when there is no leader
	tenure          time.Duration // the leader has led for at least so long

	self    skiff.Stats // of the page's own node; not set in a playground
	problem string      // why that node has stopped

	playground bool
	cuts       [][2]int // lines of a playground that are cut
}

// member is a member of the cluster.
type member struct {
	skiff.MemberStatus
	name             [3]string     // see shorten
	unreachableSince time.Time     // since when it does not answer; zero if it does, or if that is not known
	minLatency       time.Duration // what it needs for an answer at best, of the latest ones
	slow             bool          // it needs much longer than the others
	lagging          bool          // it is far behind, and does not catch up
	partitioned      bool          // it runs, but the leader does not reach it
	cutOffFromHere   bool          // the page's node cannot reach it, but it is the leader or answers the leader
	received         float64       // the part of a snapshot that it has; 1 if it needs none
	keys             keyList       // in a playground
}

func (m *member) short() string { return m.name[1] }

// runs reports whether the member has answered the page's node.
func (m *member) runs() bool { return m.Stats != nil }

// down reports whether nobody reaches the member, as far as that is known.
func (m *member) down() bool { return !m.runs() && !m.cutOffFromHere }

func shorts(members []*member) []string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.short()
	}
	return names
}

// filter returns the members for which a condition holds.
func (s *situation) filter(condition func(*member) bool) (some []*member) {
	for i := range s.members {
		if condition(&s.members[i]) {
			some = append(some, &s.members[i])
		}
	}
	return some
}

// first returns the first member for which a condition holds, nil if there is none.
func (s *situation) first(condition func(*member) bool) *member {
	return append(s.filter(condition), nil)[0]
}

func (s *situation) voters() []*member { return s.filter(func(m *member) bool { return m.Voter }) }
func (s *situation) lostVoters() []*member {
	return s.filter(func(m *member) bool { return m.Voter && m.down() })
}

// majority returns how many voters have to agree.
func (s *situation) majority() int { return len(s.voters())/2 + 1 }

// leader returns the member that leads, nil if there is none. Of two, the one with the older term does not know yet that
// it was replaced.
func (s *situation) leader() *member {
	leaders := s.filter(func(m *member) bool { return m.Role == skiff.StateLeader && m.runs() })
	if len(leaders) == 0 {
		return nil
	}
	return slices.MaxFunc(leaders, func(a, b *member) int { return cmp.Compare(a.Stats.Term, b.Stats.Term) })
}

// indexOf returns the number of a member, -1 for nil.
func (s *situation) indexOf(m *member) int {
	return slices.IndexFunc(s.members, func(other member) bool { return m != nil && other.Address == m.Address })
}

// isCut reports whether a line of a playground is cut.
func (s *situation) isCut(a, b *member) bool {
	pair := [2]int{s.indexOf(a), s.indexOf(b)}
	slices.Sort(pair[:])
	return slices.Contains(s.cuts, pair)
}

// spare returns how many voters are reachable beyond a quorum. It is negative without a quorum.
func (s *situation) spare() int { return len(s.voters()) - len(s.lostVoters()) - s.majority() }

// tolerance returns how many more voters can fail without a loss of the quorum. Unlike spare, it
// counts only voters that take part in commits.
func (s *situation) tolerance() int {
	up := len(s.filter(func(m *member) bool { return m.Voter && !m.down() && !m.partitioned && m.Role != skiff.StateWaiting }))
	// The leader's own count also covers a stalled disk. It dips with each late heartbeat, so it is
	// used only if there is another sign of trouble.
	if leader := s.leader(); leader != nil && leader.Stats.ReachedVoters > 0 && len(s.filter((*member).unready)) > 0 {
		up = min(up, leader.Stats.ReachedVoters)
	}
	// The cluster is read-only if its quorum depends on a full disk.
	return up - len(s.filter(func(m *member) bool { return m.Voter && m.diskFull() })) - s.majority()
}

// downFor returns a lower bound for the time in which the leader has not reached a member. The
// leader's last contact alone is none: it can be from an earlier term, or be missing.
func (s *situation) downFor(m *member) time.Duration {
	if m.LastContact < 0 {
		return s.tenure
	}
	return min(m.LastContact, s.tenure)
}

func (m *member) unready() bool { return m.runs() && !m.Stats.Ready }

// manyBehind is a lag in log entries that is more than those of the moment.
const manyBehind = 1000

// failsToKeepUp reports whether a member gets writes more slowly than they come, as with a slow disk. A snapshot takes its time.
func (m *member) failsToKeepUp() bool { return m.lagging && m.received == 1 }

// catchesUp reports whether a member has not got the data yet.
func (m *member) catchesUp() bool { return m.runs() && (m.received < 1 || m.Lag > manyBehind) }
