package membership_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
)

// membersOf returns a status for each word, at the addresses a, b, c and so on.
func membersOf(words string) (members []skiff.MemberStatus) {
	for i, word := range strings.Fields(words) {
		m := skiff.MemberStatus{Address: string(rune('a' + i)), Voter: true, Connected: true, Role: skiff.StateFollower}
		m.Stats = &skiff.Stats{LastIndex: 1, Leader: "a", Uptime: time.Hour}
		switch word {
		case "leader":
			m.Role = skiff.StateLeader
		case "replica":
			m.Voter = false
		case "down":
			m.Stats, m.Connected, m.LastContact = nil, false, time.Minute
		case "cutoff":
			m.Stats, m.Connected = nil, false
		case "partitioned":
			m.LastContact = time.Minute
		case "unlinked":
			m.CannotReach = []string{"b"}
		case "leaderless":
			m.Stats.Leader = ""
		case "stalled":
			m.Stalled = true
		case "full":
			m.Stats.DiskReserve = 1
		}
		members = append(members, m)
	}
	return members
}

func TestDiagnose(t *testing.T) {
	for _, test := range []struct {
		members   string
		writes    skiff.WriteHealth
		tolerance int
		safe      string
	}{
		{members: "leader", writes: skiff.WritesCommit},
		{members: "leader up replica", writes: skiff.WritesCommit, safe: "c"},
		{members: "leader up up", writes: skiff.WritesCommit, tolerance: 1, safe: "abc"},
		{members: "leader up down", writes: skiff.WritesCommit, safe: "c"},
		{members: "leader up partitioned", writes: skiff.WritesCommit, safe: "c"},
		{members: "leader up stalled", writes: skiff.WritesCommit, safe: "c"},
		{members: "leader up full", writes: skiff.WritesCommit, safe: "c"},
		{members: "leader up unlinked", writes: skiff.WritesCommit},
		{members: "leader up unlinked up up", writes: skiff.WritesCommit, tolerance: 1, safe: "abcde"},
		{members: "leader up cutoff", writes: skiff.WritesCommit},
		{members: "leader stalled cutoff", writes: skiff.WritesUnknown, tolerance: -1},
		{members: "leader up up up down", writes: skiff.WritesCommit, tolerance: 1, safe: "abcde"},
		{members: "leader full full", writes: skiff.WritesReadOnly, tolerance: -1, safe: "abc"},
		{members: "leader full down", writes: skiff.WritesReadOnly, tolerance: -1, safe: "c"},
		{members: "leader stalled down", writes: skiff.WritesNoQuorum, tolerance: -1, safe: "c"},
		// The node that was asked may be the isolated one.
		{members: "down down leaderless", writes: skiff.WritesNoQuorum, tolerance: -1},
		{members: "down up up", writes: skiff.WritesUnknown, tolerance: -1},
	} {
		v := skiff.Diagnose(membersOf(test.members))
		safe := strings.Join(v.SafeToStop, "")
		if v.Writes != test.writes || v.Tolerance != test.tolerance || safe != test.safe {
			t.Errorf("%s: got %s, tolerance %d, safe %q; want %+v", test.members, v.Writes, v.Tolerance, safe, test)
		}
	}
}
